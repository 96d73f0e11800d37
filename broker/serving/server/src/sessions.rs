//! Incremental fetch sessions (KIP-227): the broker remembers a consumer's partitions and the offsets that it last reported for them.

mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use aquifer_image::{Image, Topic};
use aquifer_partition::Subscription;
use aquifer_runtime::Random;
use aquifer_sasl::Principal;
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

pub(crate) use self::session::PartitionUpdate;
use self::session::Session;
use crate::session_cache::SessionCache;

/// One session may take at most one part in this many of the budget.
const SESSION_SHARE: usize = 4;

/// A topic as the request's version names it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum TopicKey {
    /// Up to version 12.
    Name(StrBytes),
    /// From version 13 on.
    Id(Uuid),
}

impl TopicKey {
    pub(crate) fn find<'a>(&self, image: &'a Image) -> Option<&'a Topic> {
        match self {
            Self::Name(name) => image.topic_by_name(name),
            Self::Id(id) => image.topic(TopicId(*id)),
        }
    }
}

/// One partition of a Fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestedPartition {
    pub(crate) topic: TopicKey,
    pub(crate) index: i32,
    pub(crate) offset: i64,
    pub(crate) max_bytes: i32,
    pub(crate) current_leader_epoch: i32,
    pub(crate) last_fetched_epoch: i32,
}

/// The session fields of a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionRequest {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    /// The request names topics by id.
    pub(crate) topic_ids: bool,
    pub(crate) read_committed: bool,
    pub(crate) wanted: Vec<RequestedPartition>,
    pub(crate) forgotten: Vec<(TopicKey, i32)>,
}

/// How a request is to be answered.
#[derive(Clone, Debug)]
pub(crate) struct FetchPlan {
    /// 0 without a session.
    pub(crate) session: i32,
    /// Whether the response omits unchanged partitions.
    pub(crate) incremental: bool,
    /// The partitions to read, in the order in which they are served.
    pub(crate) wanted: Vec<RequestedPartition>,
    /// The number of the session's other partitions, which have no news.
    pub(crate) quiet: usize,
    /// The session, and its epoch after this request.
    state: Option<(Arc<Mutex<Session>>, i32)>,
}

impl FetchPlan {
    fn without_session(wanted: Vec<RequestedPartition>) -> Self {
        Self { session: 0, incremental: false, wanted, quiet: 0, state: None }
    }

    /// The session, unless a later request has taken it over.
    fn state(&self) -> Option<MutexGuard<'_, Session>> {
        let (state, epoch) = self.state.as_ref()?;
        Some(state.lock()).filter(|state| state.epoch == *epoch)
    }

    /// Whether a later request of the session has arrived, which happens on another connection.
    pub(crate) fn is_superseded(&self) -> bool {
        self.state.is_some() && self.state().is_none()
    }

    /// Adds the partitions that have news by now.
    pub(crate) fn refresh(&mut self) {
        let state = self.state().filter(|_| self.incremental);
        if let Some((active, all)) = state.map(|mut state| (state.active(), state.len())) {
            (self.quiet, self.wanted) = (all - active.len(), active);
        }
    }

    /// Adds all partitions if one of their topics `is_denied`, so that a revoked permission is reported without news.
    pub(crate) fn check_topics(&mut self, is_denied: impl FnMut(&TopicKey) -> bool) {
        let Some(mut state) = self.state().filter(|_| self.quiet > 0) else { return };
        if state.topics().any(is_denied) {
            state.activate_all();
            drop(state);
            self.refresh();
        }
    }

    /// Reports the changes of the quiet partitions.
    pub(crate) fn subscription(&self) -> Subscription {
        self.state().map(|state| state.subscription.clone()).unwrap_or_default()
    }

    /// Records a response. Returns, for each partition, whether an incremental response must include it.
    pub(crate) fn record_response<'a>(
        &self,
        updates: impl Iterator<Item = PartitionUpdate<'a>>,
    ) -> Vec<bool> {
        let mut state = self.state();
        updates.map(|update| state.as_mut().is_none_or(|state| state.record_response(update))).collect()
    }
}

/// All sessions of the server, limited in number and in memory. A consumer that gets no session is served with full fetches.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    /// The most memory that one session may take.
    max_session_bytes: usize,
    random: Random,
    cache: Mutex<SessionCache<Arc<Mutex<Session>>>>,
}

const FINAL_EPOCH: i32 = -1;
const INITIAL_EPOCH: i32 = 0;

impl FetchSessions {
    pub(crate) fn new(slots: usize, budget_bytes: usize, random: Random) -> Self {
        let cache = Mutex::new(SessionCache::new(slots, budget_bytes));
        Self { max_session_bytes: budget_bytes / SESSION_SHARE, random, cache }
    }

    /// Applies a request to its session, and returns the partitions to fetch.
    pub(crate) fn begin(&self, owner: &Principal, request: SessionRequest) -> Result<FetchPlan, Code> {
        match request.epoch {
            FINAL_EPOCH => {
                self.close(owner, request.id);
                Ok(FetchPlan::without_session(request.wanted))
            }
            INITIAL_EPOCH => {
                self.close(owner, request.id);
                let (session, state) = self.open(owner, &request).unzip();
                Ok(FetchPlan {
                    session: session.unwrap_or(0),
                    state: state.map(|state| (state, 1)),
                    ..FetchPlan::without_session(request.wanted)
                })
            }
            _ => self.resume(owner, request),
        }
    }

    /// Open sessions.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.lock().len()
    }

    /// Estimated memory of all sessions.
    pub(crate) fn bytes(&self) -> usize {
        self.lock().bytes()
    }

    fn lock(&self) -> MutexGuard<'_, SessionCache<Arc<Mutex<Session>>>> {
        self.cache.lock()
    }

    /// Closes a session if it belongs to `owner`.
    pub(crate) fn close(&self, owner: &Principal, id: i32) {
        let mut cache = self.lock();
        if cache.owned(owner, id).is_some() {
            cache.remove(id);
        }
    }

    fn open(&self, owner: &Principal, request: &SessionRequest) -> Option<(i32, Arc<Mutex<Session>>)> {
        let bytes: usize = request.wanted.iter().map(|wanted| wanted.topic.partition_bytes()).sum();
        if request.wanted.is_empty() || bytes > self.max_session_bytes {
            return None;
        }
        let session = Arc::<Mutex<Session>>::default();
        // The memory is reserved first, and the session is filled without the lock of the cache.
        let mut filled = session.lock();
        let mut cache = self.lock();
        let id = loop {
            // The id is positive and random, so that another client does not use it by accident.
            let id = (self.random.next_u64() & 0x7fff_ffff) as i32;
            if id != 0 && cache.get(id).is_none() {
                break id;
            }
        };
        if !cache.insert(id, owner, bytes, session.clone()) {
            return None;
        }
        drop(cache);
        (filled.epoch, filled.topic_ids, filled.read_committed) =
            (1, request.topic_ids, request.read_committed);
        for wanted in &request.wanted {
            filled.want(wanted.clone());
        }
        drop(filled);
        Some((id, session))
    }

    fn resume(&self, owner: &Principal, request: SessionRequest) -> Result<FetchPlan, Code> {
        let id = request.id;
        let state = self.lock().owned(owner, id).cloned().ok_or(Code::FetchSessionIdNotFound)?;
        let mut session = state.lock();
        if session.epoch != request.epoch {
            return Err(Code::InvalidFetchSessionEpoch);
        }
        if session.topic_ids != request.topic_ids {
            return Err(Code::FetchSessionTopicIdError);
        }
        session.epoch = if request.epoch == i32::MAX { 1 } else { request.epoch + 1 };
        let fits = request.wanted.into_iter().all(|wanted| {
            session.want(wanted);
            session.bytes <= self.max_session_bytes
        });
        for (topic, index) in request.forgotten {
            session.forget(&topic, index);
        }
        if !fits || !self.lock().touch(id, session.bytes) {
            // As after an eviction, the client continues with a full fetch.
            self.close(owner, id);
            return Err(Code::FetchSessionIdNotFound);
        }
        if session.len() == 0 {
            self.close(owner, id);
            return Ok(FetchPlan::without_session(Vec::new()));
        }
        if std::mem::replace(&mut session.read_committed, request.read_committed) != request.read_committed {
            session.activate_all();
        }
        let epoch = session.epoch;
        drop(session);
        let mut plan = FetchPlan {
            session: id,
            incremental: true,
            wanted: Vec::new(),
            quiet: 0,
            state: Some((state, epoch)),
        };
        plan.refresh();
        Ok(plan)
    }
}
