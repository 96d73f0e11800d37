//! Incremental fetch sessions (KIP-227): the broker remembers a consumer's partitions and the offsets that it last reported for them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use aquifer_runtime::Random;
use aquifer_sasl::Principal;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use crate::session_cache::SessionCache;

/// Memory of one partition in a session's two maps, including their unused capacity.
const PARTITION_BYTES: usize = 320;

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

/// The offsets that a response reported for a partition. An incremental response omits the partition while they are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReportedOffsets {
    pub(crate) high_watermark: i64,
    pub(crate) log_start_offset: i64,
}

/// The session fields of a request.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionRequest {
    pub(crate) id: i32,
    pub(crate) epoch: i32,
    /// The request names topics by id.
    pub(crate) topic_ids: bool,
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
    /// In the order in which they are served.
    pub(crate) wanted: Vec<RequestedPartition>,
}

/// All sessions of the server, limited in number and in memory. A consumer that gets no session is served with full fetches.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    /// The most memory that one session may take.
    max_session_bytes: usize,
    random: Random,
    cache: Mutex<SessionCache<Arc<Mutex<Session>>>>,
}

#[derive(Debug)]
struct Session {
    epoch: i32,
    topic_ids: bool,
    /// Estimated memory of its partitions.
    bytes: usize,
    /// The partitions in serving order. A partition that returned records moves to the end, so that none starves.
    turns: BTreeMap<u64, (RequestedPartition, Option<ReportedOffsets>)>,
    by_key: HashMap<(TopicKey, i32), u64>,
    next_turn: u64,
}

impl TopicKey {
    /// Estimated memory of one partition of this topic in a session. Each of the two maps may hold its own copy of the name.
    fn partition_bytes(&self) -> usize {
        match self {
            Self::Name(name) => PARTITION_BYTES + 2 * name.len(),
            Self::Id(_) => PARTITION_BYTES,
        }
    }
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
                Ok(FetchPlan { session: 0, incremental: false, wanted: request.wanted })
            }
            INITIAL_EPOCH => {
                self.close(owner, request.id);
                let session = self.open(owner, &request).unwrap_or(0);
                Ok(FetchPlan { session, incremental: false, wanted: request.wanted })
            }
            _ => self.resume(owner, request),
        }
    }

    /// Records a response's offsets and which partitions had records. Returns, for each partition, whether an incremental response
    /// must include it.
    pub(crate) fn record_response(&self, session: i32, told: &[PartitionUpdate<'_>]) -> Vec<bool> {
        let Some(session) = self.lock().get(session).cloned() else { return vec![true; told.len()] };
        let mut session = session.lock();
        told.iter().map(|telling| session.record_response(telling)).collect()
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

    fn open(&self, owner: &Principal, request: &SessionRequest) -> Option<i32> {
        let bytes: usize = request.wanted.iter().map(|wanted| wanted.topic.partition_bytes()).sum();
        if request.wanted.is_empty() || bytes > self.max_session_bytes {
            return None;
        }
        let session = Arc::new(Mutex::new(Session {
            epoch: 1,
            topic_ids: request.topic_ids,
            bytes: 0,
            turns: BTreeMap::new(),
            by_key: HashMap::new(),
            next_turn: 0,
        }));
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
        for wanted in &request.wanted {
            filled.want(wanted.clone());
        }
        Some(id)
    }

    fn resume(&self, owner: &Principal, request: SessionRequest) -> Result<FetchPlan, Code> {
        let id = request.id;
        let session = self.lock().owned(owner, id).cloned().ok_or(Code::FetchSessionIdNotFound)?;
        let mut session = session.lock();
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
        for key in request.forgotten {
            session.forget(&key);
        }
        if !fits || !self.lock().touch(id, session.bytes) {
            // As after an eviction, the client continues with a full fetch.
            self.close(owner, id);
            return Err(Code::FetchSessionIdNotFound);
        }
        let wanted = session.turns.values().map(|(wanted, _)| wanted.clone()).collect();
        if session.turns.is_empty() {
            self.close(owner, id);
            return Ok(FetchPlan { session: 0, incremental: false, wanted });
        }
        Ok(FetchPlan { session: id, incremental: true, wanted })
    }
}

/// What the next response has to report about a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionUpdate<'a> {
    pub(crate) topic: &'a TopicKey,
    pub(crate) index: i32,
    /// `None` for an error. An error is always reported, and so is the next success.
    pub(crate) told: Option<ReportedOffsets>,
    pub(crate) has_records: bool,
    /// Whether the partition must be reported for another reason, such as a diverging epoch.
    pub(crate) urgent: bool,
}

impl Session {
    fn want(&mut self, wanted: RequestedPartition) {
        let key = (wanted.topic.clone(), wanted.index);
        if let Some(turn) = self.by_key.get(&key) {
            if let Some(entry) = self.turns.get_mut(turn) {
                entry.0 = wanted;
            }
            return;
        }
        self.bytes += key.0.partition_bytes();
        self.by_key.insert(key, self.next_turn);
        self.turns.insert(self.next_turn, (wanted, None));
        self.next_turn += 1;
    }

    fn forget(&mut self, key: &(TopicKey, i32)) {
        if let Some(turn) = self.by_key.remove(key) {
            self.turns.remove(&turn);
            self.bytes -= key.0.partition_bytes();
            if self.by_key.capacity() > 3 * self.by_key.len() {
                self.by_key.shrink_to_fit();
            }
        }
    }

    fn record_response(&mut self, telling: &PartitionUpdate<'_>) -> bool {
        let Some(turn) = self.by_key.get_mut(&(telling.topic.clone(), telling.index)) else { return true };
        let Some((wanted, before)) = self.turns.remove(turn) else { return true };
        let new = telling.has_records || telling.urgent || telling.told.is_none() || before != telling.told;
        if telling.has_records {
            *turn = self.next_turn;
            self.next_turn += 1;
        }
        self.turns.insert(*turn, (wanted, telling.told));
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session_cache::EVICTABLE_AFTER;

    fn sessions(slots: usize) -> FetchSessions {
        FetchSessions::new(slots, 1 << 20, Random::seeded(1))
    }

    fn begin(sessions: &FetchSessions, request: SessionRequest) -> Result<FetchPlan, Code> {
        sessions.begin(&Principal::anonymous(), request)
    }

    fn wanted(index: i32, offset: i64) -> RequestedPartition {
        let topic = TopicKey::Name(StrBytes::from_static_str("t"));
        RequestedPartition {
            topic,
            index,
            offset,
            max_bytes: 100,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        }
    }

    fn request(id: i32, epoch: i32, indexes: &[i32]) -> SessionRequest {
        let wanted = indexes.iter().map(|index| wanted(*index, 0)).collect();
        SessionRequest { id, epoch, wanted, ..SessionRequest::default() }
    }

    fn indexes(fetching: &FetchPlan) -> Vec<i32> {
        fetching.wanted.iter().map(|wanted| wanted.index).collect()
    }

    fn told(high_watermark: i64) -> Option<ReportedOffsets> {
        Some(ReportedOffsets { high_watermark, log_start_offset: 0 })
    }

    fn respond(
        sessions: &FetchSessions,
        id: i32,
        index: i32,
        told: Option<ReportedOffsets>,
        has_records: bool,
    ) -> bool {
        let topic = &TopicKey::Name(StrBytes::from_static_str("t"));
        sessions.record_response(id, &[PartitionUpdate { topic, index, told, has_records, urgent: false }])[0]
    }

    #[tokio::test]
    async fn a_session_remembers_adds_and_forgets_partitions() {
        let sessions = sessions(10);
        let opened = begin(&sessions, request(0, 0, &[1, 2])).expect("opens");
        assert!(!opened.incremental && opened.session > 0);
        let id = opened.session;
        let again = begin(&sessions, request(id, 1, &[3])).expect("goes on");
        assert_eq!((again.incremental, indexes(&again)), (true, vec![1, 2, 3]));
        let mut forgetting = request(id, 2, &[]);
        forgetting.forgotten = vec![(TopicKey::Name(StrBytes::from_static_str("t")), 2)];
        assert_eq!(indexes(&begin(&sessions, forgetting).expect("goes on")), [1, 3]);
    }

    #[tokio::test]
    async fn wrong_sessions_and_epochs_are_refused_by_their_codes() {
        let sessions = sessions(10);
        let id = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
        assert_eq!(
            begin(&sessions, request(id ^ 1, 1, &[])).expect_err("unknown"),
            Code::FetchSessionIdNotFound
        );
        assert_eq!(begin(&sessions, request(id, 5, &[])).expect_err("epoch"), Code::InvalidFetchSessionEpoch);
        let by_id = SessionRequest { topic_ids: true, ..request(id, 1, &[]) };
        assert_eq!(begin(&sessions, by_id).expect_err("ids"), Code::FetchSessionTopicIdError);
        let closed = begin(&sessions, request(id, -1, &[1])).expect("closes");
        assert_eq!((closed.session, sessions.len()), (0, 0));
    }

    #[tokio::test]
    async fn a_session_is_its_owners_alone() {
        let sessions = sessions(10);
        let id = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
        let other = Principal::user("mallory");
        assert_eq!(
            sessions.begin(&other, request(id, 1, &[])).expect_err("not theirs"),
            Code::FetchSessionIdNotFound
        );
        sessions.begin(&other, request(id, -1, &[])).expect("closes nothing");
        assert!(begin(&sessions, request(id, 1, &[])).expect("goes on").incremental);
    }

    #[tokio::test]
    async fn only_news_is_told_and_records_go_round() {
        let sessions = sessions(10);
        let id = begin(&sessions, request(0, 0, &[1, 2])).expect("opens").session;
        assert!(respond(&sessions, id, 1, told(5), false));
        assert!(!respond(&sessions, id, 1, told(5), false));
        assert!(respond(&sessions, id, 1, told(6), false));
        assert!(respond(&sessions, id, 1, None, false), "an error is told");
        assert!(respond(&sessions, id, 1, told(6), false), "and so is its end");
        assert!(respond(&sessions, id, 1, told(6), true));
        assert_eq!(indexes(&begin(&sessions, request(id, 1, &[])).expect("goes on")), [2, 1]);
    }

    #[tokio::test]
    async fn a_session_that_outgrows_its_share_is_closed_and_its_client_served_without_one() {
        let sessions = sessions(10);
        let (first, more): (Vec<i32>, Vec<i32>) = ((0..500).collect(), (500..1000).collect());
        let id = begin(&sessions, request(0, 0, &first)).expect("opens").session;
        let bytes = sessions.bytes();
        begin(&sessions, request(id, 1, &first)).expect("known partitions take no more");
        assert!(bytes > 0 && sessions.bytes() == bytes);
        assert_eq!(
            begin(&sessions, request(id, 2, &more)).expect_err("too large"),
            Code::FetchSessionIdNotFound
        );
        assert_eq!(sessions.bytes(), 0);
        let full = begin(&sessions, request(id, 0, &[first, more].concat())).expect("served");
        assert_eq!((full.session, full.wanted.len(), sessions.bytes()), (0, 1000, 0));
    }

    #[tokio::test]
    async fn topic_names_count_and_forgotten_partitions_free_their_memory() {
        let sessions = sessions(10);
        let id = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
        let before = sessions.bytes();
        let topic = TopicKey::Name(StrBytes::from_string("n".repeat(30_000)));
        let long = vec![RequestedPartition { topic: topic.clone(), ..wanted(0, 0) }];
        begin(&sessions, SessionRequest { wanted: long, ..request(id, 1, &[]) }).expect("fits");
        assert!(sessions.bytes() > before + 30_000);
        begin(&sessions, SessionRequest { forgotten: vec![(topic, 0)], ..request(id, 2, &[]) })
            .expect("fits");
        assert_eq!(sessions.bytes(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_house_serves_without_a_session_until_one_is_old() {
        let sessions = sessions(1);
        let first = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
        assert_eq!(begin(&sessions, request(0, 0, &[1])).expect("serves").session, 0);
        tokio::time::advance(EVICTABLE_AFTER).await;
        let second = begin(&sessions, request(0, 0, &[1])).expect("opens").session;
        assert!(second != 0 && second != first);
        assert_eq!(sessions.len(), 1);
    }
}
