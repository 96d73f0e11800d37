use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::CreateTopic;
use aquifer_partition::{AppendRequest, LookupError, ReadRequest};
use aquifer_record::{BatchBuilder, Batches, Compression, NewRecord, Records};
use aquifer_types::TopicId;
use bytes::BytesMut;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{Guess, RecordId, back_off, call};
use crate::checkers::Observation;
use crate::event;
use crate::planted::Planted;
use crate::process::Process;
use crate::world::World;

/// The compacted topic, of one partition.
pub(crate) const PRICES: &str = "prices";
/// The number of keys per upserter. It is large enough that some keys receive their last write during faults.
const KEYS: u64 = 40;
/// The size of one read. It is small, so that many reads begin in a gap.
const READ_BYTES: usize = 400;

/// A producer that repeatedly overwrites its keys.
pub(crate) struct Upserter {
    world: Arc<World>,
    number: u64,
    leader: Guess,
}

/// Why a request to the partition did not succeed.
enum Refusal {
    Lookup(LookupError),
    Other(String),
}

impl Refusal {
    /// An error from the partition itself.
    fn other(error: impl std::fmt::Display) -> Self {
        Self::Other(error.to_string())
    }

    /// Finds the next node to ask.
    fn lead(&self, world: &World, leader: &mut Guess) {
        match self {
            Self::Lookup(error) => leader.after(world, Some(error)),
            Self::Other(error) => {
                event!(world.trace, "{PRICES}: node {} refuses: {error}", leader.0);
                leader.after(world, None);
            }
        }
    }
}

impl Upserter {
    pub(crate) fn new(world: &Arc<World>, number: u64) -> Self {
        Self { world: world.clone(), number, leader: Guess(world.any_node()) }
    }

    /// Writes until `enough`, and ends when the last record is acknowledged.
    pub(crate) async fn run(mut self, enough: watch::Receiver<bool>) {
        for number in 0.. {
            if *enough.borrow() {
                return;
            }
            let id = RecordId { producer: self.number, number };
            let key = self.world.random.below(KEYS);
            while !self.send(id, key).await {
                back_off(&self.world).await;
            }
            self.world.observe(&Observation::Upserted { key, record: id });
            let pause = self.world.random.below(self.world.scenario.pause_ms);
            sleep(Duration::from_millis(pause)).await;
        }
    }

    async fn send(&mut self, id: RecordId, key: u64) -> bool {
        // If two writers share a key, compaction keeps only one of their values.
        let owner = if self.world.scenario.planted == Some(Planted::SharedKeys) { 0 } else { self.number };
        let key = [owner.to_be_bytes(), key.to_be_bytes()].concat();
        let mut builder = BatchBuilder::new(Compression::None);
        let value = id.value(20);
        builder.push(NewRecord {
            timestamp_ms: crate::world::NOON_MS,
            key: Some(&key),
            value: Some(&value),
            headers: &[],
        });
        let batch = builder.build();
        match call(&self.world, self.leader.0, |process| append(process, batch)).await {
            Ok(Ok(())) => return true,
            Ok(Err(refusal)) => refusal.lead(&self.world, &mut self.leader),
            Err(_) => self.leader.after(&self.world, None),
        }
        false
    }
}

/// Imitates the Produce handler for one batch with acks=all.
async fn append(process: Arc<Process>, batch: BytesMut) -> Result<(), Refusal> {
    let partition = process.partitions.get_by_name(PRICES, 0).map_err(Refusal::Lookup)?;
    let request = AppendRequest::client();
    let appended = partition.append(batch, &request).map_err(Refusal::other)?;
    appended.ticket.wait().await.map_err(Refusal::other)
}

/// Reads the topic up to its high watermark, and reports its contents to the checkers. Returns false if that
/// takes longer than `limit`.
pub(crate) async fn read_prices(world: &Arc<World>, limit: Duration) -> bool {
    let deadline = Instant::now() + limit;
    let (mut leader, mut next, mut newest) = (Guess(world.any_node()), 0, BTreeMap::new());
    while Instant::now() < deadline {
        let answer = call(world, leader.0, move |process| async move {
            let partition = process.partitions.get_by_name(PRICES, 0).map_err(Refusal::Lookup)?;
            partition.read(&ReadRequest::new(next, READ_BYTES)).await.map_err(Refusal::other)
        });
        let read = match answer.await {
            Ok(Ok(read)) => read,
            Ok(Err(refusal)) => {
                refusal.lead(world, &mut leader);
                back_off(world).await;
                continue;
            }
            Err(_) => {
                leader.after(world, None);
                back_off(world).await;
                continue;
            }
        };
        for batch in read.records.into_iter().flat_map(Batches::new) {
            let (header, batch) = batch.expect("batches are whole");
            for record in Records::new(&batch).expect("readable") {
                let record = record.expect("readable");
                let key = record.key.as_deref().and_then(|key| key.last_chunk::<8>());
                let id = record.value.as_deref().and_then(RecordId::parse);
                let (key, id) = key.zip(id).expect("what was sent");
                newest.insert((id.producer, u64::from_be_bytes(*key)), id.number);
            }
            next = header.end_offset();
        }
        if next >= read.high_watermark {
            event!(world.trace, "{PRICES} is read up to {next}: {} keys", newest.len());
            world.observe(&Observation::Newest { values: &newest });
            return true;
        }
    }
    false
}

/// The topic is configured so that records are compacted immediately.
pub(crate) fn prices_topic(world: &World) -> CreateTopic {
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "1000"),
    ];
    CreateTopic {
        name: PRICES.to_owned(),
        id: TopicId(Uuid::from_u128(u128::from(world.scenario.seed) | 4 << 64)),
        replication_factor: 1,
        configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec(),
        leaders: vec![world.first_node()],
    }
}
