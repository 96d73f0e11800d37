//! The producer and the consumer of one partition in a drill, and the audit of what they have seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_partition::{AppendRequest, Partition, ReadRequest};
use aquifer_record::{BatchBuilder, Compression, NewRecord, Records};
use aquifer_types::LogIndex;
use tokio::time::timeout;

use super::commands::Printed;
use super::{NO_SKIP, PRINTED, RECOVERS, STEP_LIMIT, Violation};
use crate::clients::{RecordId, TOPIC, back_off, call, classify, topic_id};
use crate::restore::Log;
use crate::world::{NOON_MS, World};
use crate::{event, journal};

const READ_BYTES: usize = 64 << 10;
/// The most records with which the producer overtakes the consumer's position after a recovery.
const MOST_OVERTAKING: i64 = 300;

#[derive(Debug, Default)]
pub(super) struct Clients {
    partition: i32,
    next_record: u64,
    /// The acknowledged records by offset. Each has the newest metadata entry at its time, so every later point contains it.
    acknowledged: BTreeMap<i64, (RecordId, LogIndex)>,
    position: i64,
    /// The leader epoch of the last batch that the consumer has read.
    epoch: Option<i32>,
    consumed: BTreeSet<RecordId>,
    /// The offsets below `position` at which the consumer has received a record.
    received: BTreeSet<i64>,
}

impl Clients {
    pub(super) fn new(partition: i32) -> Self {
        Self { partition, ..Self::default() }
    }

    pub(super) async fn run(&mut self, world: &World) {
        loop {
            self.produce(world, 1).await;
            self.consume(world).await;
            back_off(world).await;
        }
    }

    /// Checks a recovered cluster. `published` is the last restore point before the disaster.
    pub(super) async fn audit(
        &mut self,
        world: &World,
        printed: &Printed,
        published: LogIndex,
    ) -> Result<(), Violation> {
        let index = self.partition;
        let broken = |rule, text| (rule, format!("{TOPIC}-{index}: {text}"));
        let read =
            async || Log::read(world, TOPIC, index, STEP_LIMIT).await.map_err(|text| broken(RECOVERS, text));
        let log = read().await?;
        let is_lost =
            |offset: &i64, (id, _): &mut (RecordId, _)| log.records.get(offset).is_none_or(|it| it.id != *id);
        for (offset, (id, at)) in self.acknowledged.extract_if(.., is_lost) {
            if !printed.covers(index, offset.unsigned_abs(), at < published) {
                return Err(broken(
                    PRINTED,
                    format!("{id} at offset {offset} is lost; the commands printed {printed:?}"),
                ));
            }
        }
        // The survivor's WAL can end with records that a takeover had dropped, and whose offsets were then reused. Leader epochs
        // cannot show this, as after an unclean election in Kafka.
        for (offset, record) in log.records.range(..self.position) {
            let is_from_wal = printed.revives_records && printed.covers(index, offset.unsigned_abs(), false);
            if is_from_wal && self.received.contains(offset) && !self.acknowledged.contains_key(offset) {
                self.consumed.insert(record.id);
            }
        }
        if printed.restarts_consumers {
            (self.position, self.epoch) = (0, None);
        }
        // If the consumer's position were beyond the end, it would notice the loss even without leader epochs.
        let records = (self.position - log.high_watermark + 1).clamp(1, MOST_OVERTAKING);
        let continuing = async {
            while self.produce(world, records).await.is_none() {
                back_off(world).await;
            }
            while self.consume(world).await.is_none_or(|end| self.position < end) {
                back_off(world).await;
            }
        };
        timeout(STEP_LIMIT, continuing)
            .await
            .map_err(|_| broken(RECOVERS, "the clients do not continue".to_owned()))?;
        match read().await?.records.range(..self.position).find(|(_, it)| !self.consumed.contains(&it.id)) {
            Some((offset, record)) => {
                Err(broken(NO_SKIP, format!("{} at offset {offset} was skipped", record.id)))
            }
            None => Ok(()),
        }
    }

    async fn produce(&mut self, world: &World, records: i64) -> Option<()> {
        let (producer, first) = (self.partition.unsigned_abs().into(), self.next_record);
        self.next_record += records.unsigned_abs();
        let ids = (first..self.next_record).map(|number| RecordId { producer, number });
        let mut builder = BatchBuilder::new(Compression::None);
        for id in ids.clone() {
            let value = id.value(2_000 / records as usize);
            builder.push(NewRecord { timestamp_ms: NOON_MS, value: Some(&value), ..NewRecord::default() });
        }
        let append = async |partition: Arc<Partition>| {
            let request = AppendRequest::client();
            let appended = partition.append(builder.build(), &request).ok()?;
            appended.ticket.wait().await.ok().map(|()| appended.base_offset)
        };
        let base_offset = self.request(world, append).await?;
        self.acknowledged.extend((base_offset..).zip(ids.map(|id| (id, journal::position(world)))));
        Some(())
    }

    /// Fetches once, and returns the high watermark. As Kafka's consumer, it validates its position if the leader epoch has risen.
    async fn consume(&mut self, world: &World) -> Option<i64> {
        let (position, epoch) = (self.position, self.epoch);
        let fetch = async |partition: Arc<Partition>| {
            let valid = match epoch.filter(|epoch| *epoch < partition.leader_epoch()) {
                Some(epoch) => position.min(partition.epoch_end_offset(epoch)?.1),
                None => position,
            };
            Some((valid, partition.read(&ReadRequest::new(valid, READ_BYTES)).await.ok()?))
        };
        let (valid, result) = self.request(world, fetch).await?;
        if valid < position {
            event!(
                world.trace,
                "the consumer of {TOPIC}-{} detects a truncation from {position} to {valid}",
                self.partition
            );
        }
        self.position = valid;
        self.received.split_off(&valid);
        for (_, header, batch) in classify(result.records, Vec::new()).ok()? {
            for record in Records::new(&batch).ok()?.flatten().filter(|record| record.offset >= valid) {
                self.received.insert(record.offset);
                self.consumed.extend(record.value.and_then(|value| RecordId::parse(&value)));
            }
            (self.position, self.epoch) = (header.end_offset(), Some(header.partition_leader_epoch));
        }
        Some(result.high_watermark)
    }

    async fn request<T>(
        &self,
        world: &World,
        handler: impl AsyncFnOnce(Arc<Partition>) -> Option<T>,
    ) -> Option<T> {
        let (topic, index) = (topic_id(world), self.partition);
        let leader = world.newest_image()?.partition(topic, index)?.leader?;
        let response = call(world, leader, |process| async move {
            handler(process.partitions.get(topic, index).ok()?).await
        });
        response.await.ok()?
    }
}
