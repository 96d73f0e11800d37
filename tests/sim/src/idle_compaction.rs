//! A partition with transactions is compacted several times while nothing is written to it, and then gets a new leader.
//!
//! No upload renews its checkpoint between these compactions, so the next leader starts from a state that is older than the log.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{CreateTopic, MovePartition, MovePartitions};
use aquifer_partition::{AbortedTransaction, AppendRequest, Partition, ReadRequest, filler};
use aquifer_record::{BatchBuilder, BatchHeader, Compression, EndMarker, NewRecord, Records};
use aquifer_types::TopicId;
use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::event;
use crate::machine::Order;
use crate::operator::until;
use crate::planted::Planted;
use crate::process::Process;
use crate::simulation::create_topic;
use crate::world::World;

/// How long brokers remember an aborted transaction whose records were removed. No request lasts as long.
pub(crate) const FORGET_ABORTED_AFTER: Duration = Duration::from_secs(5);

const TOPIC: &str = "ledger";
const RULE: &str = "an idle compacted partition keeps its committed records";
/// Runs whose seed leaves this remainder have the partition. Idle time is too expensive for all runs.
const SEEDS: (u64, u64) = (1, 6);
/// Producer ids that the cluster never assigns in a run.
const FIRST_PRODUCER_ID: i64 = 1 << 40;
const REQUEST_LIMIT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How long one step may take, with all retries.
const STEP_LIMIT: Duration = Duration::from_secs(60);
/// How long the run waits for compactions or a move. It continues without them, as they have no deadline.
const WAIT_LIMIT: Duration = Duration::from_secs(30);

/// Runs the scenario in a cluster whose faults have ended, if the seed selects it.
pub(crate) async fn run(world: &World) {
    let scenario = &world.scenario;
    let is_selected = scenario.seed % SEEDS.1 == SEEDS.0 || scenario.planted == Some(Planted::ErasedMarkers);
    // The first release has neither transactions nor compaction.
    if is_selected
        && !scenario.upgrade
        && let Err(text) = explore(world).await
    {
        world.trace.violation(RULE, format_args!("{text}"));
    }
}

async fn explore(world: &World) -> Result<(), String> {
    let topic = topic(world);
    let id = topic.id;
    // Only a lost reply makes this fail, and then the topic exists.
    create_topic(world, topic).await;
    let committed = write_transactions(world).await?;
    let end = write_delayed_records(world).await?;
    let is_compacted = || {
        let image = world.newest_image();
        let compacted = image.and_then(|image| Some(image.stream(image.partition(id, 0)?.data)?.compacted));
        compacted.is_some_and(|compacted| compacted >= end.unsigned_abs())
    };
    let is_compacted = until(WAIT_LIMIT, is_compacted).await;
    event!(world.trace, "{TOPIC} has {} committed records; compacted: {is_compacted}", committed.len());
    if world.scenario.planted == Some(Planted::ErasedMarkers) {
        on_leader(world, erase_markers).await?;
    }
    replace_leader(world, id).await?;
    let (found, aborted, markers) = on_leader(world, |_, partition| read_committed(partition)).await?;
    if found != committed {
        return Err(format!("offsets {committed:?} were committed, and a consumer reads {found:?}"));
    }
    match aborted.iter().find(|transaction| !markers.contains(&transaction.last_offset)) {
        Some(transaction) => Err(format!("the leader lists {transaction:?}, whose marker was removed")),
        None => Ok(()),
    }
}

fn topic(world: &World) -> CreateTopic {
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("min.compaction.lag.ms", "1"),
        ("delete.retention.ms", "500"),
    ];
    CreateTopic {
        name: TOPIC.to_owned(),
        id: TopicId(Uuid::from_u128(u128::from(world.scenario.seed) | 0x1D1E << 64)),
        replication_factor: 1,
        configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec(),
        leaders: vec![world.first_node()],
    }
}

/// Sends a request to whichever broker leads the partition, until it succeeds.
async fn on_leader<T, F>(
    world: &World,
    request: impl Fn(Arc<Process>, Arc<Partition>) -> F,
) -> Result<T, String>
where
    F: Future<Output = Result<T, String>>,
{
    let (deadline, mut error) = (Instant::now() + STEP_LIMIT, "no broker leads it".to_owned());
    while Instant::now() < deadline {
        let with_partition = |process: Arc<Process>| {
            let partition = process.partitions.get_by_name(TOPIC, 0).ok()?;
            Some((process, partition))
        };
        let leader = world.processes().filter_map(with_partition).max_by_key(|(_, it)| it.leader_epoch());
        if let Some((process, partition)) = leader {
            let dead = process.body.dead.clone();
            match dead.run_until_cancelled(timeout(REQUEST_LIMIT, request(process, partition))).await {
                Some(Ok(Ok(response))) => return Ok(response),
                Some(Ok(Err(text))) => error = text,
                Some(Err(_)) | None => error = "no response".to_owned(),
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(format!("{TOPIC} is not served: {error}"))
}

/// Appends a batch that is safe to repeat, and returns its offset.
async fn append(process: Arc<Process>, partition: Arc<Partition>, batch: BytesMut) -> Result<i64, String> {
    let request = AppendRequest {
        admitted: Some(process.partitions.verification_guard().into()),
        ..AppendRequest::client()
    };
    let appended = partition.append(batch, &request).map_err(|error| error.to_string())?;
    appended.ticket.wait().await.map_err(|error| error.to_string())?;
    Ok(appended.base_offset)
}

/// A batch of one record, whose key no other record has.
fn batch(producer_id: i64, sequence: i32, timestamp_ms: i64) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None).producer(producer_id, 0, sequence);
    let key = format!("{producer_id}-{sequence}");
    builder.push(NewRecord { timestamp_ms, key: Some(key.as_bytes()), value: Some(b"v"), headers: &[] });
    builder
}

/// Two producers commit and abort at random. Returns the offsets of the committed records.
async fn write_transactions(world: &World) -> Result<Vec<i64>, String> {
    let (mut sequences, mut committed) = ([0; 2], Vec::new());
    for _ in 0..3 + world.random.below(6) {
        let (producer, commit) = (world.random.below(2) as usize, world.random.below(2) == 0);
        let (producer_id, sequence) = (FIRST_PRODUCER_ID + producer as i64, sequences[producer]);
        sequences[producer] += 1;
        let offset = on_leader(world, |process, partition| {
            let now_ms = world.machines[&process.node].clock.wall_ms();
            append(process, partition, batch(producer_id, sequence, now_ms).transactional().build())
        });
        let offset = offset.await?;
        let marker = EndMarker { producer_id, producer_epoch: 0, coordinator_epoch: 0, commit };
        on_leader(world, |_, partition| async move {
            partition.end_transaction(marker, 0).await.map_err(|error| error.to_string())
        })
        .await?;
        committed.extend(commit.then_some(offset));
    }
    Ok(committed)
}

/// Uploads records with timestamps in the future, each of which causes a compaction later. Returns the end of the log.
async fn write_delayed_records(world: &World) -> Result<i64, String> {
    let flush = || {
        on_leader(world, |process, _| async move {
            process.streams.flush().await.map_err(|error| error.to_string())
        })
    };
    flush().await?;
    let (mut delay_ms, mut end) = (5_000 + world.random.below(6_000), 0);
    for sequence in 0..2 {
        let offset = on_leader(world, |process, partition| {
            let timestamp_ms = world.machines[&process.node].clock.wall_ms() + delay_ms.cast_signed();
            append(process, partition, batch(FIRST_PRODUCER_ID + 2, sequence, timestamp_ms).build())
        });
        end = offset.await? + 1;
        flush().await?;
        delay_ms += 1_000 + world.random.below(3_000);
    }
    Ok(end)
}

/// Moves the partition to another broker, or restarts its leader.
async fn replace_leader(world: &World, topic: TopicId) -> Result<(), String> {
    let (leader, epoch) = on_leader(world, |_, partition| async move { Ok(partition.leader()) }).await?;
    let to = world.any_node();
    if to == leader {
        let _ = world.machines[&leader].order(Order::Stop { down: RETRY_PAUSE });
    } else {
        let moves = vec![MovePartition { topic, index: 0, to: Some(to), replicas: None }];
        let proposed = on_leader(world, |process, _| {
            let command = MovePartitions { moves: moves.clone() };
            async move { Ok(process.metadata.propose(command).await.is_ok()) }
        });
        if !proposed.await? {
            return Ok(());
        }
    }
    let is_newer = |process: Arc<Process>| {
        process.partitions.get_by_name(TOPIC, 0).is_ok_and(|partition| partition.leader_epoch() > epoch)
    };
    let is_replaced = until(WAIT_LIMIT, || world.processes().any(is_newer)).await;
    event!(world.trace, "{TOPIC} was led by node {leader}; it has a new leader: {is_replaced}");
    Ok(())
}

/// The offsets of the transactional records that a `read_committed` consumer gets, the aborted transactions that the leader lists, and the
/// offsets of the markers.
async fn read_committed(
    partition: Arc<Partition>,
) -> Result<(Vec<i64>, Vec<AbortedTransaction>, Vec<i64>), String> {
    let (mut next, mut found, mut markers) = (0, Vec::new(), Vec::new());
    while next < partition.high_watermark() {
        let request = ReadRequest { read_committed: true, ..ReadRequest::new(next, 1 << 20) };
        let read = partition.read(&request).await.map_err(|error| error.to_string())?;
        if read.records.is_empty() {
            return Err(format!("nothing can be read at offset {next}"));
        }
        let mut aborted = read.aborted.unwrap_or_default();
        for batch in &read.records {
            let (header, marker) = parse(batch);
            let is_open = |it: &AbortedTransaction| {
                it.producer_id == header.producer_id && it.first_offset <= header.last_offset()
            };
            if let Some(marker) = marker {
                markers.push(header.base_offset);
                aborted.retain(|transaction| marker.commit || !is_open(transaction));
            } else if header.is_transactional() && !aborted.iter().any(is_open) {
                found.extend(Records::new(batch).expect("readable").map(|it| it.expect("readable").offset));
            }
            next = header.end_offset();
        }
    }
    Ok((found, partition.aborted(0, next).await.map_err(|error| error.to_string())?, markers))
}

fn parse(batch: &Bytes) -> (BatchHeader, Option<EndMarker>) {
    let header = BatchHeader::parse(batch).expect("batches are whole");
    (header, EndMarker::parse(&header, batch).expect("markers are readable"))
}

/// The planted cleaner: removes abort markers without regard to the stored checkpoint.
async fn erase_markers(process: Arc<Process>, partition: Arc<Partition>) -> Result<(), String> {
    let erased = async {
        let metadata = process.metadata.image().partition(partition.id().topic_id, 0).copied();
        let metadata = metadata.ok_or("the partition is unknown")?;
        let stream = process.streams.stream(metadata.data, metadata.meta)?;
        let mut scan = stream.scan(0, u64::MAX).await?.ok_or("nothing is uploaded")?;
        let mut new = scan.rewrite().await?;
        while let Some(batches) = scan.next().await? {
            for batch in batches {
                let is_abort = parse(&batch.payload).1.is_some_and(|marker| !marker.commit);
                for batch in if is_abort { filler(batch.first..batch.end) } else { vec![batch] } {
                    new.add(batch).await?;
                }
            }
        }
        new.commit().await?;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
    };
    erased.await.map_err(|error| error.to_string())
}
