//! Tests of consumer groups on a shard with simulated time.

mod members;
mod migration;
mod properties;
mod storage;

use std::{collections::BTreeSet, sync::Arc};

use aquifer_coordinator::Shard;
use aquifer_group_configs::{ConsumerOptions, GroupOptions};

use super::*;
use crate::{
    event::{Query, Request, Response, View},
    shard::scene::{GROUP, Scene, commit},
};

const SESSION_MS: i64 = 45_000;
const REBALANCE_MS: i32 = 20_000;

/// A shard without an assignment interval. The topics `t` and `other` have three partitions each.
fn scene() -> Scene {
    scene_with(|_| {})
}

fn scene_with(change: impl FnOnce(&mut ConsumerOptions)) -> Scene {
    let mut options = GroupOptions::default();
    options.consumer.assignment_interval_ms = 0;
    change(&mut options.consumer);
    Scene::new(GroupConfig { options: Arc::new(options), ..GroupConfig::default() })
}

/// A client that uses each assignment as soon as it receives it.
#[derive(Debug, Clone)]
struct Client {
    id: String,
    instance_id: Option<String>,
    topics: Vec<String>,
    epoch: i32,
    owned: BTreeSet<PartitionId>,
}

impl Client {
    fn new(id: &str) -> Self {
        Self { id: id.into(), instance_id: None, topics: vec!["t".into()], epoch: 0, owned: BTreeSet::new() }
    }

    fn joined(id: &str, scene: &mut Scene) -> Self {
        let mut client = Self::new(id);
        client.heartbeat(scene).expect("joined");
        client
    }

    fn with_instance(id: &str, instance_id: &str) -> Self {
        Self { instance_id: Some(instance_id.into()), ..Self::new(id) }
    }

    fn request(&self) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: Some(REBALANCE_MS),
            topics: Some(self.topics.clone()),
            owned: Some(self.owned.clone()),
            ..ConsumerHeartbeat::default()
        }
    }

    /// Returns the member's epoch and its number of partitions.
    fn heartbeat(&mut self, scene: &mut Scene) -> Result<(i32, usize), GroupError> {
        let (response, _) = send(scene, self.request())?;
        self.epoch = response.member_epoch;
        self.owned = response.assignment.expect("a full request is answered with the assignment");
        Ok((self.epoch, self.owned.len()))
    }

    fn leave(&self, scene: &mut Scene, epoch: i32) -> Result<(), GroupError> {
        let request = LeaveHeartbeat {
            kind: GroupKind::Consumer,
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            instance_id: self.instance_id.clone(),
            epoch,
            shutdown_application: false,
        };
        match scene.call(Request::LeaveHeartbeat(request)) {
            Response::Done => Ok(()),
            Response::Failed(failure) => Err(failure.error),
            other => panic!("not a leave: {other:?}"),
        }
    }

    fn commit(&self, epoch: i32, partition: i32) -> CommitRequest {
        CommitRequest { member_id: self.id.clone(), generation_id: epoch, ..commit("t", partition, 1) }
    }
}

fn send(
    scene: &mut Scene,
    request: ConsumerHeartbeat,
) -> Result<(ConsumerHeartbeatResponse, Option<String>), GroupError> {
    match scene.call(Request::ConsumerHeartbeat(Box::new(request))) {
        Response::ConsumerHeartbeat { response, resolve } => Ok((response, resolve)),
        Response::Failed(failure) => Err(failure.error),
        other => panic!("not a heartbeat: {other:?}"),
    }
}

/// `None` if the group is not a consumer group.
fn describe(scene: &Scene) -> Option<ConsumerDescription> {
    match scene.shard.run_query(Query::DescribeConsumer(GROUP.into()), scene.now()) {
        View::DescribeConsumer(description) => Some(description),
        _ => None,
    }
}

/// The group's state and epoch.
fn state(scene: &Scene) -> (GroupPhase, i32) {
    describe(scene).map(|group| (group.state, group.group_epoch)).expect("a consumer group")
}

/// A stable group in epoch 3, in which `a` has partitions 0 and 1, and `b` has partition 2.
fn pair(scene: &mut Scene) -> (Client, Client) {
    let (mut a, mut b) = (Client::joined("a", scene), Client::joined("b", scene));
    assert_eq!(
        [a.heartbeat(scene), a.heartbeat(scene), b.heartbeat(scene)],
        [Ok((2, 2)), Ok((3, 2)), Ok((3, 1))]
    );
    (a, b)
}
