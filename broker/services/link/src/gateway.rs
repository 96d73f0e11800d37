//! Passes the requests of moved clients to the links that they concern.

use std::time::Duration;

use aquifer_coordinator::{
    CreationMode, Forwarded, ForwardedBatch, LinkGateway, OffsetQuery, SourceCreations, SourceOffset,
    SourceRefusal, SourceTransaction, TopicCreation,
};
use aquifer_partition::Partition;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{EndTxnRequest, ProducerId, TransactionalId};
use kafka_protocol::protocol::StrBytes;

use crate::changes::{creation, records};
use crate::context::Context;
use crate::links::Links;
use crate::view::{QUERY_LIMIT, within};
use crate::{Result, ends, forward};

impl LinkGateway for Links {
    fn forward(
        &self,
        batches: Vec<ForwardedBatch>,
        acks: i16,
        limit: Duration,
    ) -> BoxFuture<'_, Vec<Forwarded>> {
        Box::pin(async move {
            let workers = self.workers();
            let forwarders: Vec<_> = workers.iter().map(|worker| &worker.forwarder).collect();
            forward::run(&forwarders, batches, acks, limit).await
        })
    }

    fn admit_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, std::result::Result<(), String>> {
        Box::pin(async move {
            for worker in self.workers() {
                worker.groups.admit_group(group).await?;
            }
            Ok(())
        })
    }

    fn complete_group<'a>(
        &'a self,
        group: &'a str,
        partitions: Option<&'a [(&'a str, i32)]>,
    ) -> BoxFuture<'a, std::result::Result<(), String>> {
        Box::pin(async move {
            for worker in self.following() {
                worker.groups.complete_group(group, partitions).await?;
            }
            Ok(())
        })
    }

    fn refresh_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for worker in self.following() {
                worker.groups.refresh_group(group).await;
            }
        })
    }

    fn create_topics<'a>(
        &'a self,
        topics: &'a [TopicCreation],
        mode: CreationMode,
    ) -> BoxFuture<'a, SourceCreations> {
        Box::pin(async move {
            let workers = self.workers();
            let changes: Vec<_> = workers.iter().map(|worker| &worker.changes).collect();
            creation::run(&changes, topics, mode).await
        })
    }

    fn delete_records<'a>(
        &'a self,
        partition: &'a Partition,
        offset: i64,
    ) -> BoxFuture<'a, std::result::Result<i64, SourceRefusal>> {
        Box::pin(async move {
            let workers = self.workers();
            let changes: Vec<_> = workers.iter().map(|worker| &worker.changes).collect();
            records::delete(&self.broker, &changes, partition, offset).await
        })
    }

    fn source_offsets(&self, queries: Vec<OffsetQuery>) -> BoxFuture<'_, Vec<SourceOffset>> {
        Box::pin(async move {
            let ends: Vec<_> = self.workers().iter().map(|worker| worker.ends.clone()).collect();
            ends::query_all(&self.broker, &ends, queries).await
        })
    }

    fn end_transaction<'a>(
        &'a self,
        transaction: SourceTransaction<'a>,
    ) -> BoxFuture<'a, Option<(i16, i64, i16)>> {
        Box::pin(async move {
            for worker in self.following().into_iter().filter(|worker| !worker.context.is_standby()) {
                let ended = within(QUERY_LIMIT, end_transaction(&worker.context, transaction)).await;
                match ended.unwrap_or((Code::CoordinatorNotAvailable.code(), -1, -1)) {
                    (code, ..) if code == Code::InvalidProducerIdMapping.code() => {}
                    ended => return Some(ended),
                }
            }
            None
        })
    }
}

async fn end_transaction(context: &Context, transaction: SourceTransaction<'_>) -> Result<(i16, i64, i16)> {
    let SourceTransaction { id, producer_id, producer_epoch, commit, version } = transaction;
    let client = &context.view()?.client;
    // The request has the link's permissions, so it must not decide a transaction of other topics. Kafka 2.8 cannot describe one.
    let partitions = match client.describe_transaction(id).await {
        Err(error) if error.is_retriable() => return Err(error.into()),
        described => described.map(|found| found.partitions).unwrap_or_default(),
    };
    let image = context.broker.image();
    let is_linked = |topic: &str| {
        image.topic_by_name(topic).and_then(|it| it.link.as_ref()).is_some_and(|it| it.link == context.name)
    };
    if !partitions.is_empty() && !partitions.iter().any(|place| is_linked(&place.topic)) {
        return Ok((Code::InvalidProducerIdMapping.code(), -1, -1));
    }
    let (_, address) = client.transaction_coordinator(id).await?;
    let request = EndTxnRequest::default()
        .with_transactional_id(TransactionalId(StrBytes::from_string(id.to_owned())))
        .with_producer_id(ProducerId(producer_id))
        .with_producer_epoch(producer_epoch)
        .with_committed(commit);
    let response = client.to_in_versions(&address, &request, 0..=version).await?;
    // Older versions of the response have no producer, because it stays the same.
    let next = Some((response.producer_id.0, response.producer_epoch)).filter(|(id, _)| *id >= 0);
    let (id, epoch) = next.unwrap_or((producer_id, producer_epoch));
    Ok((response.error_code, id, epoch))
}
