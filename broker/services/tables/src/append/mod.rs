//! One *pass*: converts the records that have been committed since the last version, and commits them.
//!
//! The partitions take turns until each has reached the end that it had at its first read. A partition that fails is left behind, and
//! the others continue. All rows of a pass have the same columns, so a schema that changes the columns begins the next pass.

mod decoders;
mod files;

use std::collections::{BTreeSet, VecDeque};

use aquifer_iceberg::{Content, Operation, Row};
use aquifer_image::Topic;
use aquifer_record::{Record, Records};
use aquifer_schemas::SchemaId;
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::future::join_all;
use tokio::task::yield_now;
use tokio::time::Instant;
use tracing::warn;

use self::decoders::{Decoders, Obstacle, TOO_MANY_HEADERS};
use self::files::Files;
use crate::error::Result;
use crate::progress::Position;
use crate::source::{self, Fetched, ReadFailure};
use crate::turn::{Draft, Turn, Version, WORK_LIMIT};

/// The partitions that are read concurrently. They share an eighth of the buffer's size.
const CONCURRENT_READS: usize = 8;
/// The rows between two checks of the time.
const ROWS_PER_STEP: u64 = 1_024;

/// The outcome of a pass.
#[derive(Default)]
pub(crate) struct Pass {
    /// When it began, if it has reached the end of every partition.
    pub(crate) complete_ms: Option<i64>,
    /// Whether it has ended before the partitions did, because of a limit or of new columns.
    pub(crate) was_cut_short: bool,
    /// Why the first of the partitions that were left behind has failed.
    pub(crate) failure: Option<String>,
    /// The schemas that have stopped a partition.
    pub(crate) unusable_schemas: BTreeSet<SchemaId>,
    /// Whether a partition has made no progress, because its next records follow an open transaction.
    is_held: bool,
    pub(crate) pending_offsets: u64,
    /// The partition with which the next pass begins.
    pub(crate) next_partition: i32,
}

/// A partition that has not reached its end.
#[derive(Clone, Copy)]
struct Lane {
    partition: i32,
    /// Unknown before the first read.
    end: Option<i64>,
}

/// How a partition continues after a read.
enum Flow {
    Again,
    Done,
    Failed(String),
    /// The pass must end before the partition's next record.
    CutShort,
}

struct Appender<'a> {
    draft: Draft<'a>,
    topic: &'a Topic,
    decoders: Decoders<'a>,
    files: Files,
    deadline: Instant,
    rows: u64,
    unresponsive: BTreeSet<NodeId>,
    pass: Pass,
}

/// `version` becomes the committed version, unless nothing has changed.
pub(crate) async fn run(
    turn: &Turn<'_>,
    version: &mut Version,
    topic: &Topic,
    first_partition: i32,
) -> Result<Pass> {
    let began_ms = turn.now_ms();
    let mut appender = Appender {
        decoders: Decoders::new(turn, version)?,
        files: Files::new(turn.broker.parts.options.buffer_bytes()),
        draft: turn.draft(version),
        topic,
        deadline: Instant::now() + WORK_LIMIT,
        rows: 0,
        unresponsive: BTreeSet::new(),
        pass: Pass::default(),
    };
    let partitions =
        (first_partition..topic.partition_count).chain(0..first_partition.min(topic.partition_count));
    appender.convert(partitions.map(|partition| Lane { partition, end: None }).collect()).await?;

    let Appender { mut draft, decoders, files, rows, mut pass, .. } = appender;
    decoders.record_in(&mut draft.next);
    files.finish(&mut draft, &decoders).await?;
    let has_changed = draft.next.progress != version.progress
        || draft.next.metadata.schema_id() != version.metadata.schema_id();
    if !pass.was_cut_short && !pass.is_held && pass.failure.is_none() {
        pass.complete_ms = Some(began_ms);
        draft.next.progress.complete_ms = began_ms;
    }
    if has_changed {
        draft.commit((rows > 0).then_some(Operation::Append), version).await?;
    }
    Ok(pass)
}

impl Appender<'_> {
    async fn convert(&mut self, mut lanes: VecDeque<Lane>) -> Result<()> {
        while !lanes.is_empty() && !self.pass.was_cut_short {
            let round: Vec<_> = lanes.iter().take(CONCURRENT_READS).map(|lane| lane.partition).collect();
            for fetched in self.read(&round).await {
                let mut lane = lanes.pop_front().expect("each read has a lane");
                match self.process(&mut lane, fetched).await? {
                    Flow::Again => lanes.push_back(lane),
                    Flow::Done => {}
                    Flow::Failed(reason) => {
                        self.count_pending(lane);
                        self.pass.failure.get_or_insert(format!("partition {}: {reason}", lane.partition));
                    }
                    Flow::CutShort => {
                        lanes.push_front(lane);
                        self.pass.was_cut_short = true;
                        break;
                    }
                }
            }
            self.pass.was_cut_short |= !lanes.is_empty() && self.is_exhausted();
        }
        self.pass.next_partition = lanes.front().map_or(0, |lane| lane.partition);
        lanes.into_iter().for_each(|lane| self.count_pending(lane));
        Ok(())
    }

    /// All reads end before the conversion begins. A suspended read could keep memory that consumers are waiting for.
    async fn read(&mut self, partitions: &[i32]) -> Vec<Result<Fetched, ReadFailure>> {
        let (broker, topic) = (self.draft.turn.broker, self.topic.id);
        let max_bytes = broker.parts.options.buffer_bytes() / 8 / partitions.len();
        let reads = partitions.iter().map(|&partition| {
            let position = *self.draft.next.progress.position(partition);
            let leader = broker.image().partition(topic, partition).and_then(|found| found.leader);
            let unresponsive = leader.filter(|leader| self.unresponsive.contains(leader));
            Box::pin(async move {
                match unresponsive {
                    Some(leader) => {
                        Err(ReadFailure { reason: format!("broker {leader} does not respond"), unresponsive })
                    }
                    None => source::read(broker, topic, partition, position, max_bytes).await,
                }
            })
        });
        join_all(reads.collect::<Vec<_>>()).await
    }

    async fn process(&mut self, lane: &mut Lane, fetched: Result<Fetched, ReadFailure>) -> Result<Flow> {
        let (partition, before) = (lane.partition, *self.position(lane.partition));
        let (batches, next, end) = match fetched {
            Ok(Fetched::Records { batches, next, end, unstable }) => {
                if lane.end.is_none() {
                    self.pass.pending_offsets += unstable;
                    self.pass.is_held |= unstable > 0 && before.offset >= end;
                }
                (batches, next, *lane.end.get_or_insert(end))
            }
            Ok(Fetched::Trimmed(offset) | Fetched::Diverged(offset)) => {
                self.jump(partition, offset);
                return Ok(Flow::Again);
            }
            Err(ReadFailure { reason, unresponsive }) => {
                self.unresponsive.extend(unresponsive);
                return Ok(Flow::Failed(format!("could not read offset {}: {reason}", before.offset.max(0))));
            }
        };
        for batch in &batches {
            match self.convert_batch(partition, batch).await? {
                Flow::Again => {}
                stopped => return Ok(stopped),
            }
        }
        *self.position(partition) = next;
        Ok(match next {
            _ if next.offset >= end => Flow::Done,
            _ if next == before => {
                Flow::Failed(format!("its leader returned no records at offset {}", next.offset))
            }
            _ => Flow::Again,
        })
    }

    async fn convert_batch(&mut self, partition: i32, batch: &Bytes) -> Result<Flow> {
        let first = self.position(partition).offset;
        let damaged = |error| Flow::Failed(format!("could not decode the batch at offset {first}: {error}"));
        let records = match Records::new(batch) {
            Ok(records) => records.with_max_headers(TOO_MANY_HEADERS),
            Err(error) => return Ok(damaged(error)),
        };
        let epoch = records.header().partition_leader_epoch;
        for record in records {
            let record = match record {
                Ok(record) if record.offset < first => continue,
                Ok(record) => record,
                Err(error) => return Ok(damaged(error)),
            };
            while let Err(need) = self.add_row(partition, &record)? {
                match Box::pin(self.decoders.prepare(need, self.rows > 0)).await {
                    Ok(()) => {}
                    Err(obstacle) => return Ok(self.stop_at(record.offset, obstacle)),
                }
            }
            *self.position(partition) = Position { offset: record.offset + 1, epoch };
            if self.files.is_buffer_full() {
                Box::pin(self.files.flush_largest(&mut self.draft, &self.decoders)).await?;
            }
            if self.rows.is_multiple_of(ROWS_PER_STEP) {
                yield_now().await;
                if self.is_exhausted() {
                    return Ok(Flow::CutShort);
                }
            }
        }
        Ok(Flow::Again)
    }

    /// The inner error names what must be prepared before the record can be decoded.
    fn add_row(&mut self, partition: i32, record: &Record) -> Result<Result<(), decoders::Need>> {
        let (binding, content) = match self.decoders.decode(record) {
            Ok(decoded) => decoded,
            Err(need) => return Ok(Err(need)),
        };
        self.draft.next.progress.undecodable_rows +=
            u64::from(matches!(content, Content::Undecodable { .. }));
        let row = Row {
            partition,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            headers: record.headers.iter().map(|header| (&*header.key, header.value.as_deref())).collect(),
            content,
        };
        self.files.push(self.decoders.layout(), binding, &row)?;
        self.rows += 1;
        Ok(Ok(()))
    }

    fn stop_at(&mut self, offset: i64, obstacle: Obstacle) -> Flow {
        match obstacle {
            Obstacle::NewColumns => Flow::CutShort,
            Obstacle::Registry(reason) => {
                Flow::Failed(format!("offset {offset} waits for its schema: {reason}"))
            }
            Obstacle::Withheld(schema, reason) => {
                self.pass.unusable_schemas.insert(schema);
                Flow::Failed(format!(
                    "offset {offset} waits for its schema {schema}: {reason}; if the value has no schema, `aquifer table resume` stores it \
                     undecoded, in _kafka.raw_value"
                ))
            }
            Obstacle::Incompatible(schema, reason) => {
                self.pass.unusable_schemas.insert(schema);
                Flow::Failed(format!(
                    "offset {offset} has the schema {schema}, which is incompatible: {reason}; `aquifer table resume` stores the records \
                     of this schema undecoded, in _kafka.raw_value"
                ))
            }
        }
    }

    /// Continues at another offset, because the log no longer has the position.
    fn jump(&mut self, partition: i32, to: i64) {
        let (topic, now_ms) = (&*self.topic.name, self.draft.turn.now_ms());
        let from = std::mem::replace(self.position(partition), Position::at(to)).offset;
        if from < 0 {
            return;
        }
        if to > from {
            warn!(
                topic,
                partition,
                from,
                to,
                "a table lacks these offsets, because the topic has deleted them before they were read"
            );
            self.draft.next.progress.skipped.add(to.abs_diff(from), now_ms);
        } else {
            warn!(
                topic,
                partition,
                from,
                to,
                "a topic has lost records that its table keeps; the table reads their offsets again"
            );
            self.draft.next.progress.reused.add(to.abs_diff(from), now_ms);
        }
    }

    fn count_pending(&mut self, Lane { partition, end }: Lane) {
        let offset = self.position(partition).offset;
        self.pass.pending_offsets += end.map_or(0, |end| u64::try_from(end - offset).unwrap_or(0));
    }

    fn is_exhausted(&self) -> bool {
        Instant::now() >= self.deadline || self.files.has_enough_files()
    }

    fn position(&mut self, partition: i32) -> &mut Position {
        self.draft.next.progress.position(partition)
    }
}
