//! A group's offsets as a part of transactions.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_coordinator::TransactionalProducer;
use aquifer_groups::{
    CommitRequest, FetchOffsetsRequest, GroupError, OFFSETS_TOPIC, OffsetToCommit, TopicPartition,
};
use aquifer_transactions::{Partitions, Producer};
use aquifer_types::NodeId;
use tokio::time::Instant;

use super::transactional::passes;
use super::{TRANSFERS, TRANSFERS_PARTITIONS, back_off, call, coordinator, offsets_partition};
use crate::event;
use crate::process::Process;
use crate::world::World;

/// The group, which has no members.
const GROUP: &str = "bookkeeping";

/// A TxnOffsetCommit request for one partition of [`TRANSFERS`].
#[derive(Clone, Copy)]
pub(super) struct OffsetCommit<'a> {
    pub(super) transactional_id: &'a str,
    pub(super) identity: Producer,
    /// Whether the group's partition joins the transaction with this request.
    pub(super) joins: bool,
    pub(super) partition: i32,
    pub(super) offset: i64,
}

enum Refusal {
    Retriable,
    Final(String),
}

impl From<GroupError> for Refusal {
    fn from(error: GroupError) -> Self {
        match error {
            GroupError::NotCoordinator
            | GroupError::CoordinatorLoadInProgress
            | GroupError::CoordinatorNotAvailable => Self::Retriable,
            error => Self::Final(error.to_string()),
        }
    }
}

impl OffsetCommit<'_> {
    /// Sends the request until it is answered. False if the transaction has to be aborted.
    pub(super) async fn send(self, world: &World) -> bool {
        loop {
            match call(world, find_coordinator(world), |it| async move { self.handle(&it).await }).await {
                Ok(Ok(())) => return true,
                Ok(Err(Refusal::Final(reason))) => {
                    event!(world.trace, "{}: its offset is refused: {reason}", self.transactional_id);
                    return false;
                }
                Ok(Err(Refusal::Retriable)) | Err(_) => back_off(world).await,
            }
        }
    }

    /// Imitates the TxnOffsetCommit handler.
    async fn handle(self, process: &Process) -> Result<(), Refusal> {
        let (Producer { id, epoch }, offset) = (self.identity, self.offset);
        let topic_id = process.metadata.image().topic_by_name(TRANSFERS).ok_or(Refusal::Retriable)?.id;
        let mut admitted = process.partitions.verification_guard();
        let log = process.partitions.get_by_name(OFFSETS_TOPIC, offsets_partition(GROUP));
        if !log.is_ok_and(|log| log.has_transaction(id, epoch)) {
            let asked = process.transactions.admit(
                self.transactional_id,
                self.identity,
                group_partition(),
                self.joins,
            );
            admitted = asked.await.map_err(|error| match passes(error) {
                true => Refusal::Retriable,
                false => Refusal::Final(error.to_string()),
            })?;
        }
        let to_commit = OffsetToCommit { topic_id, offset, leader_epoch: -1, metadata: None };
        let request = CommitRequest {
            group_id: GROUP.to_owned(),
            generation_id: -1,
            member_id: String::new(),
            instance_id: None,
            retention_ms: None,
            understands_group_id_not_found: true,
            transaction: Some(TransactionalProducer { id, epoch, admitted }),
            offsets: vec![(named(self.partition), to_commit)],
        };
        let results = process.groups.commit_offsets(request).await?;
        Ok(results.into_iter().try_for_each(|one| one.result)?)
    }
}

/// The partition that stores the group, as a transaction names it.
pub(super) fn group_partition() -> Partitions {
    Partitions::from([(OFFSETS_TOPIC.to_owned(), [offsets_partition(GROUP)].into())])
}

/// The group's offset of each partition, or -1, once no open transaction has a later one. `None` if that takes longer than `limit`.
pub(crate) async fn fetch_transactional_offsets(
    world: &World,
    limit: Duration,
) -> Option<BTreeMap<i32, i64>> {
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline {
        let request = FetchOffsetsRequest {
            group_id: GROUP.to_owned(),
            partitions: Some((0..TRANSFERS_PARTITIONS).map(named).collect()),
            require_stable: true,
            member: None,
        };
        let node = find_coordinator(world);
        let answer = call(world, node, |process| async move { process.groups.fetch_offsets(request).await });
        if let Ok(Ok(offsets)) = answer.await
            && offsets.iter().all(|offset| !offset.unstable)
        {
            return Some(offsets.into_iter().map(|it| (it.partition.partition, it.offset)).collect());
        }
        back_off(world).await;
    }
    None
}

/// The coordinator according to a random node.
fn find_coordinator(world: &World) -> NodeId {
    let node = world.any_node();
    world.process(node).and_then(|process| coordinator(&process.metadata.image(), GROUP)?.0).unwrap_or(node)
}

fn named(partition: i32) -> TopicPartition {
    TopicPartition { topic: TRANSFERS.to_owned(), partition }
}
