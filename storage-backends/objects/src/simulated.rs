//! An in-memory object store with seeded fault injection.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{Clock, Random};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::backend::SimulatedBackend;
use crate::error::{AttemptError, ErrorKind};
use crate::options::StoreOptions;
use crate::store::{ObjectInfo, Store};

/// The faults of a [`SimulatedStore`]. By default, it responds immediately.
#[derive(Clone, Debug, Default)]
pub struct StoreFaults {
    /// The maximum latency of a request, in milliseconds of tokio's clock. Each latency is random. A request
    /// takes effect even if its caller has given up.
    pub latency_ms: u64,
    /// The store does not respond. Requests in flight still take effect.
    pub down: bool,
    /// Every request is rejected, as with expired credentials.
    pub denied: bool,
    /// Every new object is rejected for lack of space.
    pub full: bool,
    /// Every new object is rejected without a reason, as by a proxy in front of a full store.
    pub rejects_writes: bool,
    /// Every deletion is rejected, as by a read-only store.
    pub rejects_deletions: bool,
    /// Rejected requests per 1000.
    pub refused_per_mille: u64,
    /// Requests per 1000 that take effect but get no response.
    pub unanswered_per_mille: u64,
    /// Objects per 1000 that are acknowledged but lost. This is a planted fault that tests must detect.
    pub lost_per_mille: u64,
    /// Objects per 1000 that are stored with a flipped bit.
    pub damaged_per_mille: u64,
}

/// The fixed time that the requests of a [`SimulatedStore`] take, in addition to [`StoreFaults::latency_ms`].
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreLatency {
    /// The time of a GET, including a whole download, and of every other request that uploads no data.
    pub get: Duration,
    /// The time of a PUT, and of each part of a streaming upload.
    pub put: Duration,
}

/// The requests that all processes have sent to a [`SimulatedStore`], including those that failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreTraffic {
    /// GET requests. A download is one request unless it is interrupted.
    pub gets: u64,
    /// The bytes that GET requests have returned.
    pub read_bytes: u64,
    /// PUT requests, and parts of streaming uploads.
    pub puts: u64,
    /// The bytes of PUT requests and parts.
    pub written_bytes: u64,
    /// DELETE requests.
    pub deletes: u64,
    /// Pages of listings, of objects or of incomplete uploads.
    pub lists: u64,
    /// The deleted keys after the start of these pages, whose delete markers a bucket with versioning would scan.
    pub scanned_markers: u64,
    /// All other requests: HEAD, and the start and completion of streaming uploads.
    pub others: u64,
}

/// The kinds of request that [`StoreTraffic`] counts.
#[derive(Clone, Copy)]
pub(crate) enum Request {
    Get,
    Put { bytes: usize },
    Delete,
    List,
    Other,
}

impl StoreTraffic {
    fn count(&mut self, request: Request) {
        match request {
            Request::Get => self.gets += 1,
            Request::Put { bytes } => {
                self.puts += 1;
                self.written_bytes += bytes as u64;
            }
            Request::Delete => self.deletes += 1,
            Request::List => self.lists += 1,
            Request::Other => self.others += 1,
        }
    }
}

/// A store that outlives the processes which [`attach`](Self::attach) to it. Cheap to clone.
///
/// Everything is a function of the seed and of the calls, when it runs in one thread with tokio's clock paused.
#[derive(Clone, Debug)]
pub struct SimulatedStore(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    faults: StoreFaults,
    latency: StoreLatency,
    traffic: StoreTraffic,
    random: Random,
    /// Decides which downloads break, so that their length has no effect on the faults of later requests.
    transfer_random: Random,
    clock: Clock,
    objects: BTreeMap<String, (Bytes, i64)>,
    deleted: BTreeSet<String>,
    unreadable: BTreeSet<String>,
    undeletable: BTreeSet<String>,
    stalls_downloads: bool,
    /// The real objects while a substitute answers in the place of the store.
    hidden: Option<BTreeMap<String, (Bytes, i64)>>,
    /// The original bytes of the objects that the store has [lost](SimulatedStore::lose).
    lost: BTreeMap<String, Bytes>,
    /// Writes in flight, by arrival time and sequence number.
    writes: BTreeMap<(Instant, u64), (Write, Slot)>,
    issued: u64,
    processes: u64,
    dead: BTreeSet<u64>,
    /// The processes that have no route to the store.
    cut_off: BTreeSet<u64>,
}

impl State {
    fn is_silent_for(&self, process: u64) -> bool {
        self.faults.down || self.dead.contains(&process) || self.cut_off.contains(&process)
    }
}

/// The fault, if any, that is injected into a request.
pub(crate) enum SimulatedOutcome {
    Refused(ErrorKind),
    /// It never arrives, and is not answered.
    Silent,
    Arrives {
        at: Instant,
        answered: bool,
    },
}

#[derive(Debug)]
pub(crate) enum Write {
    Put { key: String, bytes: Bytes, replaces: bool },
    Delete { key: String },
}

/// Where the result of a write will be.
pub(crate) type Slot = Arc<Mutex<Option<Result<(), AttemptError>>>>;

impl SimulatedStore {
    /// An empty store. `clock` is its own.
    pub fn new(seed: u64, faults: StoreFaults, clock: Clock) -> Self {
        Self(Arc::new(Mutex::new(State {
            faults,
            latency: StoreLatency::default(),
            traffic: StoreTraffic::default(),
            random: Random::seeded(seed),
            transfer_random: Random::seeded(!seed),
            clock,
            objects: BTreeMap::new(),
            deleted: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            undeletable: BTreeSet::new(),
            stalls_downloads: false,
            hidden: None,
            lost: BTreeMap::new(),
            writes: BTreeMap::new(),
            issued: 0,
            processes: 0,
            dead: BTreeSet::new(),
            cut_off: BTreeSet::new(),
        })))
    }

    /// Connects a process to the store. Also returns the process's id for [`kill`](Self::kill).
    pub fn attach(&self, options: &StoreOptions, clock: Clock, random: Random) -> (Store, u64) {
        let process = {
            let mut state = self.state();
            state.processes += 1;
            state.processes
        };
        let backend = Box::new(SimulatedBackend::new(self.clone(), process));
        (Store::new("simulated:".into(), backend, Arc::default(), options, clock, random), process)
    }

    /// Simulates the death of a process. Its requests in flight still arrive, but later requests do not.
    pub fn kill(&self, process: u64) {
        self.state().dead.insert(process);
    }

    /// Sets whether the requests of one process go unanswered.
    pub fn set_cut_off(&self, process: u64, is_cut_off: bool) {
        let cut_off = &mut self.state().cut_off;
        if is_cut_off {
            cut_off.insert(process);
        } else {
            cut_off.remove(&process);
        }
    }

    /// Sets the faults for later requests.
    pub fn set_faults(&self, faults: StoreFaults) {
        self.state().faults = faults;
    }

    /// Sets the fixed time of all later requests.
    pub fn set_latency(&self, latency: StoreLatency) {
        self.state().latency = latency;
    }

    /// The requests and bytes since the store was created.
    pub fn traffic(&self) -> StoreTraffic {
        self.state().traffic
    }

    /// The current faults.
    pub fn faults(&self) -> StoreFaults {
        self.state().faults.clone()
    }

    /// Keys and sizes of all objects, as the store itself knows them. Those of a [substitute](Self::substitute) do not count.
    pub fn objects(&self) -> BTreeMap<String, u64> {
        let state = self.settled();
        let real = state.hidden.as_ref().unwrap_or(&state.objects);
        let objects = real.iter().map(|(key, (bytes, _))| (key, bytes)).chain(&state.lost);
        objects.map(|(key, bytes)| (key.clone(), bytes.len() as u64)).collect()
    }

    /// The bytes of an object, as the store itself has them. A [substitute](Self::substitute) is ignored.
    pub fn content(&self, key: &str) -> Option<Bytes> {
        let state = self.settled();
        let real = state.hidden.as_ref().unwrap_or(&state.objects);
        state.lost.get(key).or(real.get(key).map(|(bytes, _)| bytes)).cloned()
    }

    /// Loses an object, or replaces it with `damaged` bytes. [`objects`](Self::objects) and [`content`](Self::content) show the
    /// original until [`end_loss`](Self::end_loss).
    pub fn lose(&self, key: &str, damaged: Option<Bytes>) {
        let mut state = self.settled();
        let Some((original, modified_ms)) = state.objects.remove(key) else { return };
        state.lost.insert(key.to_owned(), original);
        state.objects.extend(damaged.map(|bytes| (key.to_owned(), (bytes, modified_ms))));
    }

    /// Whether a [lost](Self::lose) object has its original bytes again.
    pub fn is_healed(&self, key: &str) -> bool {
        let state = self.settled();
        state.objects.get(key).is_some_and(|(bytes, _)| state.lost.get(key) == Some(bytes))
    }

    /// Forgets the original of a [lost](Self::lose) object, after writing it back if the caller `restores` it.
    pub fn end_loss(&self, key: &str, restores: bool) {
        let mut state = self.settled();
        let (original, now_ms) = (state.lost.remove(key).filter(|_| restores), state.clock.wall_ms());
        state.objects.extend(original.map(|bytes| (key.to_owned(), (bytes, now_ms))));
    }

    /// Lets another store answer at the same address, with copies of the objects whose keys `has` accepts.
    pub fn substitute(&self, has: impl Fn(&str) -> bool) {
        self.end_substitute();
        let mut state = self.settled();
        let mut copy = state.objects.clone();
        copy.retain(|key, _| has(key));
        state.hidden = Some(std::mem::replace(&mut state.objects, copy));
    }

    /// Brings the real store back, and discards the substitute. Returns the keys that only the substitute had.
    pub fn end_substitute(&self) -> Vec<String> {
        let mut state = self.settled();
        let Some(real) = state.hidden.take() else { return Vec::new() };
        let substitute = std::mem::replace(&mut state.objects, real);
        substitute.into_keys().filter(|key| !state.objects.contains_key(key)).collect()
    }

    /// Removes an object directly, bypassing the attached processes.
    pub fn remove(&self, key: &str) {
        self.state().objects.remove(key);
    }

    /// Sets whether downloads receive no data, while all other requests succeed.
    pub fn stall_downloads(&self, stalls: bool) {
        self.state().stalls_downloads = stalls;
    }

    /// Makes all ranged reads of an object fail until it is deleted, as if the servers with its data were down.
    pub fn refuse_reads(&self, key: &str) {
        self.state().unreadable.insert(key.to_owned());
    }

    /// Makes every deletion of an object fail, as if the object were locked.
    pub fn refuse_deletion(&self, key: &str) {
        self.state().undeletable.insert(key.to_owned());
    }

    pub(crate) fn is_unreadable(&self, key: &str) -> bool {
        self.state().unreadable.contains(key)
    }

    pub(crate) fn request(&self, process: u64, request: Request) -> SimulatedOutcome {
        let mut state = self.settled();
        state.traffic.count(request);
        if state.is_silent_for(process) {
            return SimulatedOutcome::Silent;
        }
        let faults = &state.faults;
        if faults.denied {
            return SimulatedOutcome::Refused(ErrorKind::Denied);
        }
        if state.random.below(1000) < faults.refused_per_mille {
            return SimulatedOutcome::Refused(ErrorKind::Unavailable);
        }
        let answered = state.random.below(1000) >= faults.unanswered_per_mille;
        let latency = Duration::from_millis(state.random.below(faults.latency_ms + 1));
        let fixed =
            if matches!(request, Request::Put { .. }) { state.latency.put } else { state.latency.get };
        SimulatedOutcome::Arrives { at: Instant::now() + fixed + latency, answered }
    }

    /// Whether the connection of a download survives the next chunk. `None` if the store is silent.
    pub(crate) fn transfer(&self, process: u64) -> Option<bool> {
        let state = self.state();
        let silent = state.is_silent_for(process) || state.stalls_downloads;
        (!silent).then(|| state.transfer_random.below(1000) >= state.faults.refused_per_mille)
    }

    pub(crate) fn count_read(&self, bytes: usize) {
        self.state().traffic.read_bytes += bytes as u64;
    }

    pub(crate) fn issue(&self, at: Instant, write: Write) -> Slot {
        let mut state = self.state();
        let slot = Slot::default();
        state.issued += 1;
        let key = (at, state.issued);
        state.writes.insert(key, (write, Slot::clone(&slot)));
        slot
    }

    /// Applies every write that is due.
    pub(crate) fn settle(&self) {
        drop(self.settled());
    }

    pub(crate) fn is_dead(&self, process: u64) -> bool {
        self.state().dead.contains(&process)
    }

    pub(crate) fn object(&self, key: &str) -> Option<(Bytes, i64)> {
        self.settled().objects.get(key).cloned()
    }

    pub(crate) fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<ObjectInfo> {
        let mut state = self.settled();
        let folder = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        let start = after.unwrap_or_default().max(folder.as_str());
        let deleted = state.deleted.range::<str, _>((Bound::Excluded(start), Bound::Unbounded));
        state.traffic.scanned_markers += deleted.take_while(|key| key.starts_with(&folder)).count() as u64;
        let following = state.objects.range::<str, _>((Bound::Excluded(start), Bound::Unbounded));
        let found = following.take_while(|(key, _)| key.starts_with(&folder)).take(limit);
        let info = |(key, (bytes, modified_ms)): (&String, &(Bytes, i64))| ObjectInfo {
            key: key.clone(),
            size: bytes.len() as u64,
            modified_ms: *modified_ms,
        };
        found.map(info).collect()
    }

    fn settled(&self) -> MutexGuard<'_, State> {
        let mut state = self.state();
        let now = Instant::now();
        while let Some(write) = state.writes.first_entry().filter(|write| write.key().0 <= now) {
            let (write, slot) = write.remove();
            let result = state.carry_out(write);
            *slot.lock() = Some(result);
        }
        state
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn carry_out(&mut self, write: Write) -> Result<(), AttemptError> {
        match write {
            Write::Put { key, replaces: false, .. } if self.objects.contains_key(&key) => {
                Err(AttemptError::none(ErrorKind::AlreadyExists, ""))
            }
            Write::Put { .. } if self.faults.full => {
                Err(AttemptError::none(ErrorKind::Full, "simulated quota"))
            }
            Write::Put { .. } if self.faults.rejects_writes => {
                Err(AttemptError::none(ErrorKind::Unavailable, "simulated rejection"))
            }
            Write::Delete { key } if self.faults.rejects_deletions || self.undeletable.contains(&key) => {
                Err(AttemptError::none(ErrorKind::Unavailable, "simulated rejection"))
            }
            Write::Put { .. } if self.random.below(1000) < self.faults.lost_per_mille => Ok(()),
            Write::Put { key, mut bytes, .. } => {
                if !bytes.is_empty() && self.random.below(1000) < self.faults.damaged_per_mille {
                    let mut damaged = bytes.to_vec();
                    let at = self.random.below(damaged.len() as u64) as usize;
                    damaged[at] ^= 1;
                    bytes = damaged.into();
                }
                self.objects.insert(key, (bytes, self.clock.wall_ms()));
                Ok(())
            }
            Write::Delete { key } => {
                self.objects.remove(&key);
                self.unreadable.remove(&key);
                self.deleted.insert(key);
                Ok(())
            }
        }
    }
}
