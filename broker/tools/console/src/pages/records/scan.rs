//! Reads ranges of offsets within a time limit. Decompression, decoding and rendering run on a blocking thread.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use aquifer_kafka_client::{At, ConsumedRecord, Fetched, Topic, TopicPartition};
use aquifer_runtime::Backoff;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep};

use super::{PageContext, PageError};

/// How long a partition may fail with a retriable error, as it does during a move, before the scan omits it.
const RETRY_LIMIT: Duration = Duration::from_secs(3);
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// The offsets that remain to be read, by partition.
pub(super) type Ranges = BTreeMap<i32, Range<i64>>;

/// What a scan does after a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Continue,
    EndPartition,
    Stop,
}

/// Receives records on a blocking thread. A record shares the memory of its batch, so a sink keeps only what it has rendered.
pub(super) trait Sink: Send + 'static {
    fn accept(&mut self, record: &ConsumedRecord) -> Flow;

    /// The first offset from `next` on that the sink needs. The scan does not fetch the records before it.
    fn seek(&self, _partition: i32, next: i64) -> i64 {
        next
    }
}

/// One request's access to a topic.
pub(super) struct Scan<'a> {
    context: &'a PageContext<'a>,
    topic: Cow<'a, Topic>,
    committed_only: bool,
    deadline: Instant,
    /// Why records were not read, by partition.
    pub(super) problems: BTreeMap<i32, String>,
    _permit: SemaphorePermit<'a>,
}

/// The part of a scan that moves to the blocking thread and back.
struct Work<S> {
    sink: S,
    ranges: Ranges,
    problems: BTreeMap<i32, String>,
    stopped: bool,
}

impl<'a> Scan<'a> {
    /// Waits for a reader's place. `limit` is the time after which the scan starts no further work.
    pub(super) async fn new(
        context: &'a PageContext<'a>,
        topic: &'a Topic,
        committed_only: bool,
        limit: Duration,
    ) -> Self {
        let permit = context.readers.acquire().await.expect("the semaphore is never closed");
        let (topic, deadline) = (Cow::Borrowed(topic), Instant::now() + limit);
        Self { context, topic, committed_only, deadline, problems: BTreeMap::new(), _permit: permit }
    }

    pub(super) fn has_time(&self) -> bool {
        Instant::now() < self.deadline
    }

    /// Fails if any records could not be read.
    pub(super) fn check(&self) -> Result<(), PageError> {
        self.problems.first_key_value().map_or(Ok(()), |(index, reason)| {
            Err(PageError::Form(format!("Partition {index} cannot be read: {reason}.")))
        })
    }

    /// The offsets from the start of each partition to its readable end. Unavailable partitions are omitted and reported.
    pub(super) async fn extents(&mut self, partitions: &[i32]) -> Result<Ranges, PageError> {
        let end = if self.committed_only { At::CopiedStable } else { At::CopiedEnd };
        let begins = self.offsets(partitions.iter().copied(), At::Begin).await?;
        let ends = self.offsets(begins.keys().copied(), end).await?;
        Ok(ends
            .into_iter()
            .filter_map(|(index, end)| Some((index, (*begins.get(&index)?).min(end)..end)))
            .collect())
    }

    /// The offset of the first record in each range whose timestamp is at least `ms`, or the end of the range.
    pub(super) async fn offsets_at(
        &mut self,
        ranges: &Ranges,
        ms: i64,
    ) -> Result<BTreeMap<i32, i64>, PageError> {
        let filled =
            ranges.iter().filter(|(_, range)| !range.is_empty()).map(|(index, _)| *index).collect::<Vec<_>>();
        let found = self.offsets(filled, At::Time(ms)).await?;
        let within = |(index, range): (&i32, &Range<i64>)| {
            let offset = if range.is_empty() { range.end } else { *found.get(index)? };
            Some((*index, if offset < 0 { range.end } else { offset.max(range.start).min(range.end) }))
        };
        Ok(ranges.iter().filter_map(within).collect())
    }

    async fn offsets(
        &mut self,
        partitions: impl IntoIterator<Item = i32>,
        at: At,
    ) -> Result<BTreeMap<i32, i64>, PageError> {
        let mut missing: Vec<_> =
            partitions.into_iter().map(|index| TopicPartition::new(&self.topic.name, index)).collect();
        let (mut found, begun) = (BTreeMap::new(), Instant::now());
        let mut backoff = Backoff::new(RETRY_PAUSES.0, RETRY_PAUSES.1);
        loop {
            let known =
                self.context.client.known_offsets(std::slice::from_ref(&*self.topic), &missing, at).await;
            missing.retain(|place| !known.contains_key(place));
            found.extend(known.into_iter().map(|(place, offset)| (place.partition, offset)));
            if missing.is_empty() || begun.elapsed() > RETRY_LIMIT {
                break;
            }
            self.refresh(&mut backoff).await?;
        }
        let reason = "its leader is unavailable or returned no offsets";
        self.problems.extend(missing.iter().map(|place| (place.partition, reason.to_owned())));
        Ok(found)
    }

    async fn refresh(&mut self, backoff: &mut Backoff) -> Result<(), PageError> {
        sleep(backoff.next_delay()).await;
        self.topic = Cow::Owned(super::topic::named(self.context, &self.topic.name).await?);
        Ok(())
    }

    /// Passes records to `sink` until it stops, all ranges are empty, or the time is over. Returns the sink and the unread ranges.
    pub(super) async fn read<S: Sink>(&mut self, ranges: Ranges, sink: S) -> Result<(S, Ranges), PageError> {
        let mut work = Work { sink, ranges, problems: BTreeMap::new(), stopped: false };
        let mut failing_since = BTreeMap::new();
        let mut backoff = Backoff::new(RETRY_PAUSES.0, RETRY_PAUSES.1);
        loop {
            let unread = work.ranges.iter().filter(|(_, range)| !range.is_empty());
            let offsets: BTreeMap<_, _> = unread.map(|(index, range)| (*index, range.start)).collect();
            if offsets.is_empty() {
                break;
            }
            let before = work.ranges.clone();
            let fetched = self.context.client.fetch_once(&self.topic, &offsets, self.committed_only).await;
            let (failed, fetched): (Vec<_>, Vec<_>) = fetched.into_iter().partition(|it| it.error.is_some());
            failing_since.retain(|index, _| failed.iter().any(|it| it.partition == *index));
            self.recover(&failed, &mut failing_since, &mut work.ranges).await?;
            // A slow fetch still leaves time for its records; they would otherwise be fetched again and again.
            let deadline = self.deadline.max(Instant::now() + RETRY_PAUSES.1);
            let permit =
                self.context.decoders.clone().acquire_owned().await.expect("the semaphore is never closed");
            let task = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                work.process(fetched, deadline);
                work
            });
            work =
                task.await.map_err(|error| PageError::Form(format!("cannot read the records: {error}")))?;
            // A step must not end before it has given up on a partition, or a search would never get past that partition.
            let is_stuck = work.ranges == before;
            if work.stopped || !(self.has_time() || (is_stuck && !failing_since.is_empty())) {
                break;
            }
            if is_stuck || !failing_since.is_empty() {
                self.refresh(&mut backoff).await?;
            }
        }
        self.problems.append(&mut work.problems);
        Ok((work.sink, work.ranges))
    }

    /// Decides for each failed partition whether it is retried, resumed at its new start, or omitted.
    async fn recover(
        &mut self,
        failed: &[Fetched],
        since: &mut BTreeMap<i32, Instant>,
        ranges: &mut Ranges,
    ) -> Result<(), PageError> {
        let outside: Vec<_> =
            failed.iter().filter(|it| it.is_out_of_range()).map(|it| it.partition).collect();
        let begins = self.offsets(outside, At::Begin).await?;
        for fetched in failed {
            let index = fetched.partition;
            let (Some(range), Some(error)) = (ranges.get_mut(&index), &fetched.error) else { continue };
            if fetched.is_retriable()
                && since.entry(index).or_insert_with(Instant::now).elapsed() < RETRY_LIMIT
            {
                continue;
            }
            let begin = begins.get(&index).copied().filter(|begin| *begin > range.start);
            let deleted =
                |begin| format!("the records before offset {begin} were deleted before they were read");
            self.problems.insert(index, begin.map_or_else(|| error.to_string(), deleted));
            range.start = begin.unwrap_or(range.end).min(range.end);
            since.remove(&index);
        }
        Ok(())
    }
}

impl<S: Sink> Work<S> {
    fn process(&mut self, fetched: Vec<Fetched>, deadline: Instant) {
        for fetched in fetched {
            let index = fetched.partition;
            let Some(range) = self.ranges.get_mut(&index) else { continue };
            let (mut flow, before) = (Flow::Continue, range.start);
            let visited = fetched.visit(&mut range.start, range.end, |record| {
                flow = self.sink.accept(&record);
                match flow == Flow::Continue && Instant::now() < deadline {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            });
            if let Err(reason) = visited {
                self.problems
                    .insert(index, format!("the batch before offset {} was skipped: {reason}", range.start));
            }
            range.start = self.sink.seek(index, range.start);
            if flow == Flow::EndPartition {
                range.start = range.end;
            }
            if flow == Flow::Stop || (range.start > before && Instant::now() >= deadline) {
                self.stopped = true;
                return;
            }
        }
    }
}
