use std::collections::VecDeque;
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{Stream, TryStreamExt as _, stream};
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, RaftLogReader};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::backend::{LogBackend, StateKey, WriteBatch};
use super::entry::{self, EntryError};
use super::sizes::EntrySizes;
use super::sync::{self, Progress, SyncQueue, Waiter};
use super::view::LogView;
use crate::raft::{Entry, LogId, TypeConfig, Vote};
use crate::wire;
use crate::witness::{Position, Witness};

/// The number of decoded entries in the cache, which serves nearly all reads for applying and replication.
const CACHE_ENTRIES: usize = 4_096;
/// Encoded bytes of commands in one message to a follower; one command may exceed it alone.
const MESSAGE_BYTES: usize = 1 << 20;
/// Encoded bytes of the entries kept decoded.
const CACHE_BYTES: usize = 16 << 20;
/// A packed command counts this many times, because it grows more when it is decoded.
const PACKED_WEIGHT: usize = 4;
/// Entries that are read at a time when a long range is checked or applied.
const READ_ENTRIES: u64 = 64;
/// The newest entries, which are decoded when the log is opened. Only the checksums of older entries are verified.
const DECODED_ON_OPEN: u64 = 256;

/// openraft's log storage over a [`LogBackend`]. Clones share one log.
#[derive(Clone)]
pub(crate) struct RaftLog {
    shared: Arc<Shared>,
}

struct Shared {
    backend: Arc<dyn LogBackend>,
    sync: SyncQueue,
    state: Mutex<State>,
    /// Has its own lock, so that its readers never wait for the disk.
    sizes: Arc<Mutex<EntrySizes>>,
    progress: Arc<Progress>,
}

struct State {
    purged: Option<LogId>,
    /// The first entry present, if any is.
    first: Option<u64>,
    /// The last entry present, or the last one purged.
    last: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    /// The newest entries, without a gap up to `last`, with their encoded sizes.
    cache: VecDeque<(Entry, usize)>,
    cache_bytes: usize,
}

impl RaftLog {
    /// Reads and checks the whole log. The returned
    /// future syncs the log and must be run until it ends, which it does when the last clone is dropped. Blocks.
    pub(crate) fn open(
        backend: Arc<dyn LogBackend>,
    ) -> Result<(Self, impl Future<Output = io::Result<()>> + Send + 'static), EntryError> {
        let purged = read_state::<wire::LogId>(&*backend, StateKey::Purged)?.map(LogId::from);
        let mut state = State {
            purged,
            first: None,
            last: purged,
            vote: read_state::<wire::Vote>(&*backend, StateKey::Vote)?.map(Vote::from),
            committed: read_state::<wire::LogId>(&*backend, StateKey::Committed)?.map(LogId::from),
            cache: VecDeque::new(),
            cache_bytes: 0,
        };
        let mut sizes = EntrySizes::default();
        if let Some((first, last)) = backend.bounds()? {
            let expected = purged.map_or(0, |purged| purged.index + 1);
            if first != expected {
                return Err(EntryError::Damaged(format!(
                    "the log begins at entry {first} instead of {expected}"
                )));
            }
            state.first = Some(first);
            for start in (first..=last).step_by(READ_ENTRIES as usize) {
                let end = (start + READ_ENTRIES).min(last + 1);
                let entries = backend.entries(start..end)?;
                if entries.len() as u64 != end - start {
                    return Err(EntryError::Damaged(format!(
                        "entries are missing between {start} and {end}"
                    )));
                }
                for (index, bytes) in entries {
                    let size = bytes.len();
                    sizes.push(index, size);
                    if last - index < DECODED_ON_OPEN {
                        state.push(entry::decode(index, bytes)?, size);
                    } else {
                        entry::encoded_command(index, bytes)?;
                    }
                }
            }
        }
        let (sync, waiting) = sync::queue();
        let progress = Arc::new(Progress::default());
        state.publish(&progress);
        let run = sync::run(backend.clone(), progress.clone(), waiting);
        let (state, sizes) = (Mutex::new(state), Arc::new(Mutex::new(sizes)));
        Ok((Self { shared: Arc::new(Shared { backend, sync, state, sizes, progress }) }, run))
    }

    /// From now on, each sync records its position in `witness`.
    pub(crate) fn set_witness(&self, witness: Arc<dyn Witness>) {
        assert!(self.shared.progress.witness.set(witness).is_ok(), "a log has one witness");
    }

    /// Why Raft cannot start from this log and a snapshot that ends with `snapshot`.
    pub(crate) fn mismatch_with(&self, snapshot: Option<LogId>) -> Option<String> {
        let State { purged, last, committed, .. } = *self.state();
        let is_purged_beyond_snapshot = purged > snapshot;
        if is_purged_beyond_snapshot && let Some(purged) = purged {
            return Some(format!("the snapshot with the entries up to {} is missing", purged.index));
        }
        let ends_before_commit = last.max(snapshot) < committed;
        if ends_before_commit && let Some(committed) = committed {
            return Some(format!("the log lacks the committed entry {}", committed.index));
        }
        None
    }

    /// Makes an empty store a log that is committed and purged through `last`. Blocks.
    pub(crate) fn create_after(backend: &dyn LogBackend, vote: &Vote, last: &LogId) -> io::Result<()> {
        backend.write(state_write(StateKey::Vote, &wire::Vote::from(*vote)))?;
        backend.write(state_write(StateKey::Committed, &wire::LogId::from(*last)))?;
        backend.write(state_write(StateKey::Purged, &wire::LogId::from(*last)))?;
        backend.sync()
    }

    /// Passes all entries after `after` to `visit`, committed or not, and returns the log's position. Blocks.
    pub(crate) fn replay(
        backend: Arc<dyn LogBackend>,
        after: Option<u64>,
        mut visit: impl FnMut(Entry),
    ) -> io::Result<Position> {
        let (log, _sync) = Self::open(backend).map_err(io::Error::other)?;
        let first = after.map_or(0, |after| after + 1);
        if log.state().purged.is_some_and(|purged| purged.index >= first) {
            return Err(io::Error::other("the log does not continue the snapshot"));
        }
        for start in (first..=log.last_index()).step_by(READ_ENTRIES as usize) {
            log.read(start..start + READ_ENTRIES)?.into_iter().for_each(&mut visit);
        }
        Ok(log.view().position())
    }

    /// Read access for users other than Raft.
    pub(crate) fn view(&self) -> LogView {
        LogView::new(self.shared.backend.clone(), self.shared.sizes.clone(), self.shared.progress.clone())
    }

    /// The last entry present, or the last one purged.
    fn last_index(&self) -> u64 {
        self.state().last.map_or(0, |last| last.index)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The state is changed only after the backend has taken a change, in steps that do not panic.
        self.shared.state.lock()
    }

    async fn queue(&self, waiter: Waiter) -> io::Result<()> {
        self.shared
            .sync
            .send(waiter)
            .await
            .map_err(|_| io::Error::other("the metadata log's sync task has stopped"))
    }

    fn read(&self, range: impl RangeBounds<u64>) -> io::Result<Vec<Entry>> {
        let state = self.state();
        let (start, end) = bounds(&range);
        let start = start.max(state.first.unwrap_or(u64::MAX));
        let end = end.min(state.last.map_or(0, |last| last.index + 1));
        if start >= end {
            return Ok(Vec::new());
        }
        if let Some(cached) = state.cached(start, end) {
            return Ok(cached);
        }
        // The lock excludes a concurrent truncation or purge. Only a voter that lags far behind causes this
        // read.
        let entries = aquifer_runtime::in_place(|| self.shared.backend.entries(start..end))?;
        if entries.len() as u64 != end - start {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("entries are missing in {start}..{end}"),
            ));
        }
        let decoded = entries.into_iter().map(|(index, bytes)| {
            entry::decode(index, bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
        });
        decoded.collect()
    }
}

impl State {
    /// Call it after the backend has taken a change, and before the change's sync is requested.
    fn publish(&self, progress: &Progress) {
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
        *progress.written.lock() = (Position::new(self.vote, self.last), self.last);
    }

    /// `purged < first <= first cached entry <= last`, by index.
    fn check_invariants(&self) {
        let purged = self.purged.map(|id| id.index);
        let last = self.last.map(|id| id.index);
        if self.first.is_none() {
            assert!(self.cache.is_empty(), "the cache has only entries of the log");
        } else {
            assert!(purged < self.first, "a purged entry never returns");
            assert!(self.first <= last, "the first entry is not beyond the last one");
        }
        if let (Some((oldest, _)), Some((newest, _))) = (self.cache.front(), self.cache.back()) {
            assert!(self.first <= Some(oldest.log_id.index), "the cache has no purged entry");
            assert_eq!(Some(newest.log_id.index), last, "the cache ends with the last entry");
        }
        assert_eq!(self.cache.is_empty(), self.cache_bytes == 0, "the cache's size follows its entries");
    }

    fn push(&mut self, entry: Entry, size: usize) {
        self.first.get_or_insert(entry.log_id.index);
        self.last = Some(entry.log_id());
        let is_packed =
            matches!(&entry.payload, EntryPayload::Normal(it) if aquifer_image::is_packed(it.encoded()));
        let size = if is_packed { size * PACKED_WEIGHT } else { size };
        self.cache.push_back((entry, size));
        self.cache_bytes += size;
        while self.cache.len() > CACHE_ENTRIES || (self.cache_bytes > CACHE_BYTES && self.cache.len() > 1) {
            self.drop_first();
        }
    }

    fn drop_first(&mut self) {
        if let Some((_, size)) = self.cache.pop_front() {
            self.cache_bytes -= size;
        }
    }

    fn cached(&self, start: u64, end: u64) -> Option<Vec<Entry>> {
        let first = self.cache.front()?.0.log_id.index;
        let skip = usize::try_from(start.checked_sub(first)?).ok()?;
        let count = usize::try_from(end - start).ok()?;
        Some(self.cache.range(skip..skip + count).map(|(entry, _)| entry.clone()).collect())
    }
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read(range)
    }

    /// Reads in steps, so that a long read from the disk does not hold the log's lock throughout.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let (log, (start, end)) = (self.clone(), bounds(&range));
        let (start, end) = {
            let state = log.state();
            (start.max(state.first.unwrap_or(u64::MAX)), end.min(state.last.map_or(0, |last| last.index + 1)))
        };
        let steps = (start..end).step_by(READ_ENTRIES as usize).map(move |start| {
            let entries = log.read(start..end.min(start + READ_ENTRIES))?;
            io::Result::Ok(stream::iter(entries.into_iter().map(io::Result::Ok)))
        });
        stream::iter(steps).try_flatten()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = self.read(start..end)?;
        let mut bytes = 0;
        let mut fitting = 0;
        for entry in &entries {
            bytes += match &entry.payload {
                EntryPayload::Normal(proposal) => proposal.encoded().len(),
                EntryPayload::Blank | EntryPayload::Membership(_) => 0,
            };
            if bytes > MESSAGE_BYTES {
                break;
            }
            fitting += 1;
        }
        entries.truncate(fitting.max(1));
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.state().vote)
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.state();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        {
            let mut state = self.state();
            let previous = state.vote.map(|previous| previous.leader_id);
            debug_assert!(previous <= Some(vote.leader_id), "a member never returns to an earlier vote");
            self.shared.backend.write(state_write(StateKey::Vote, &wire::Vote::from(*vote)))?;
            state.vote = Some(*vote);
            state.publish(&self.shared.progress);
        }
        let (sender, synced) = oneshot::channel();
        self.queue(Waiter::Vote(sender)).await?;
        synced.await.map_err(|_| io::Error::other("the metadata log's sync task has stopped"))?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // Not synced: with a stale value, a restarted member only has to relearn which entries are committed.
        if let Some(committed) = committed {
            let mut state = self.state();
            self.shared.backend.write(state_write(StateKey::Committed, &wire::LogId::from(committed)))?;
            state.committed = Some(committed);
            self.shared.progress.committed.store(committed.index, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.state().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        {
            let encoded: Vec<(Entry, Vec<u8>)> = entries
                .into_iter()
                .map(|entry| {
                    let bytes = entry::encode(&entry);
                    (entry, bytes)
                })
                .collect();
            let mut state = self.state();
            let mut batch = WriteBatch::default();
            let mut sized = Vec::with_capacity(encoded.len());
            for (entry, bytes) in encoded {
                sized.push((entry, bytes.len()));
                batch.put.push((sized[sized.len() - 1].0.log_id.index, bytes));
            }
            self.shared.backend.write(batch)?;
            for (entry, size) in sized {
                let follows_last = state.last.is_none_or(|last| last.index + 1 == entry.log_id.index);
                debug_assert!(follows_last, "the log has no gaps");
                self.shared.sizes.lock().push(entry.log_id.index, size);
                state.push(entry, size);
            }
            state.publish(&self.shared.progress);
        }
        self.queue(Waiter::Append(callback)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let mut state = self.state();
        let start = last.map_or(0, |last| last.index + 1);
        let end = state.last.map_or(0, |last| last.index + 1);
        if start >= end {
            return Ok(());
        }
        self.shared.backend.write(WriteBatch { remove: start..end, ..WriteBatch::default() })?;
        self.shared.sizes.lock().truncate(start);
        while state.cache.back().is_some_and(|(entry, _)| entry.log_id.index >= start) {
            if let Some((_, size)) = state.cache.pop_back() {
                state.cache_bytes -= size;
            }
        }
        if state.first.is_some_and(|first| first >= start) {
            state.first = None;
        }
        state.last = last;
        state.publish(&self.shared.progress);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut state = self.state();
        if state.purged >= Some(upto) {
            return Ok(());
        }
        let start = state.purged.map_or(0, |purged| purged.index + 1);
        let mut batch = state_write(StateKey::Purged, &wire::LogId::from(upto));
        batch.remove = start..upto.index + 1;
        self.shared.backend.write(batch)?;
        self.shared.sizes.lock().purge(upto.index);
        while state.cache.front().is_some_and(|(entry, _)| entry.log_id.index <= upto.index) {
            state.drop_first();
        }
        state.purged = Some(upto);
        if state.last.is_none_or(|last| last.index <= upto.index) {
            state.last = Some(upto);
            state.first = None;
        } else {
            state.first = state.first.map(|first| first.max(upto.index + 1));
        }
        state.publish(&self.shared.progress);
        // With a full queue, a sync follows anyway.
        let _ = self.shared.sync.try_send(Waiter::Purge);
        Ok(())
    }
}

/// The first index of `range`, and the index after its last.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&end) => end + 1,
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

fn state_write(key: StateKey, value: &impl Serialize) -> WriteBatch {
    let value = rmp_serde::to_vec_named(value).expect("votes and log ids always encode");
    WriteBatch { state: vec![(key, value)], ..WriteBatch::default() }
}

fn read_state<T: DeserializeOwned>(backend: &dyn LogBackend, key: StateKey) -> Result<Option<T>, EntryError> {
    let value = backend.state(key)?;
    let decode = |value: Vec<u8>| {
        rmp_serde::from_slice(&value)
            .map_err(|error| EntryError::Damaged(format!("the {key:?} cannot be read: {error}")))
    };
    value.map(decode).transpose()
}
