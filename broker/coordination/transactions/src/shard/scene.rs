//! A test fixture: a shard in simulated time, with a log that can reject writes.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use aquifer_coordinator::{Event, LogRecord, Now, Refusal, Replayed, ReplyId, Shard};
use aquifer_image::{Bootstrap, Command, Generation, Image, Restore};
use aquifer_types::{ClusterId, NodeId};
use uuid::Uuid;

use super::{TransactionShard, waiting::LIMIT_MS};
use crate::{
    Partitions, Producer, Protocol, Transaction, TransactionConfig, TransactionError,
    event::{After, Effect, Ending, ProducerOutcome, Query, Request, Response, View},
};

pub(super) const ID: &str = "copy";
const START_MS: i64 = 1_700_000_000_000;

pub(super) struct Scene {
    pub(super) shard: TransactionShard,
    /// How the coordinator ends transactions by itself.
    pub(super) protocol: Protocol,
    pub(super) refuse_writes: bool,
    /// The number of durable records in the log. By default, all are durable.
    pub(super) durable: i64,
    image: Arc<Image>,
    log: Vec<LogRecord>,
    now_ms: i64,
    next_reply: u64,
    next_id: i64,
    answers: BTreeMap<ReplyId, Response>,
}

pub(super) fn partitions(topic: &str, indexes: &[i32]) -> Partitions {
    Partitions::from([(topic.to_owned(), indexes.iter().copied().collect())])
}

impl Scene {
    pub(super) fn new(protocol: Protocol) -> Self {
        let mut scene = Self {
            shard: TransactionShard::new(Arc::default()),
            protocol,
            refuse_writes: false,
            durable: i64::MAX,
            image: Arc::new(Image::new()),
            log: Vec::new(),
            now_ms: 0,
            next_reply: 0,
            next_id: 100,
            answers: BTreeMap::new(),
        };
        scene.restart();
        scene
    }

    fn now(&self) -> Now {
        let wall_ms = START_MS + self.now_ms;
        Now { wall_ms, expiry_ms: wall_ms, timer_ms: self.now_ms, durable: self.durable, checkpoint: 0 }
    }

    /// A new coordinator that reads the log from its start.
    pub(super) fn restart(&mut self) {
        let now = self.now();
        self.shard = TransactionShard::new(Arc::new(TransactionConfig::default()));
        for record in &self.log {
            assert_eq!(self.shard.replay(record, now), Ok(Replayed::Known));
        }
        let effects = self.shard.loaded(&self.image, now);
        self.shard.protocol = self.protocol;
        self.perform(effects);
        self.answers.clear();
    }

    /// The cluster is restored to the present log.
    pub(super) fn restore(&mut self) {
        let mut image = Image::new();
        let bootstrap = Bootstrap::new(ClusterId(Uuid::from_u128(1)));
        image.apply(image.applied().next(), &bootstrap.into()).expect("the first command");
        image.restore(Restore {
            newest: &self.image,
            brokers: &[NodeId(1)].into(),
            generation: Generation { number: 1, token: Uuid::nil() },
            keeps_other_store: false,
            now_ms: START_MS,
        });
        self.next_id = image.next_producer().get();
        self.image = Arc::new(image);
        self.restart();
    }

    /// Applies commands to the metadata. The shard sees only the result of the last one.
    pub(super) fn change_image(&mut self, commands: &[Command]) {
        let before = Arc::clone(&self.image);
        let image = Arc::make_mut(&mut self.image);
        for command in commands {
            image.apply(image.applied().next(), command).expect("a valid command");
        }
        let effects = self.shard.topics_changed(&before, &self.image, self.now());
        self.shard.protocol = self.protocol;
        self.perform(effects);
    }

    /// Posts a request; the answer may come later.
    pub(super) fn ask(&mut self, request: Request) -> ReplyId {
        self.next_reply += 1;
        let reply = ReplyId(self.next_reply);
        let effects = self.shard.apply(Event { request, reply, uuid: Uuid::nil() }, self.now());
        self.perform(effects);
        reply
    }

    /// Posts a request, and lets time pass until it is answered.
    fn call(&mut self, request: Request) -> Response {
        let reply = self.ask(request);
        if !self.answers.contains_key(&reply) {
            self.advance(LIMIT_MS);
        }
        self.take(reply).expect("an answer")
    }

    pub(super) fn take(&mut self, reply: ReplyId) -> Option<Response> {
        self.answers.remove(&reply)
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Write { records, after } => {
                    if !self.refuse_writes {
                        self.log.extend(records);
                    }
                    let then = self.written(after);
                    then.into_iter().rev().for_each(|effect| effects.push_front(effect));
                }
                Effect::Reply { to, response } => {
                    assert!(self.answers.insert(to, response).is_none(), "one answer per request");
                }
                Effect::WriteOpen { .. } | Effect::End { .. } => unreachable!("this log has no transactions"),
            }
        }
    }

    fn written(&mut self, after: After) -> Vec<Effect> {
        let end = i64::try_from(self.log.len()).expect("a few");
        let taken = if self.refuse_writes { Err(Refusal::NotAvailable) } else { Ok(end) };
        self.shard.written(after, taken, self.now())
    }

    /// Advances the time, and fires each timer that becomes due, in order.
    pub(super) fn advance(&mut self, ms: i64) {
        let end_ms = self.now_ms + ms;
        while let Some(at_ms) = self.shard.next_ms().filter(|at_ms| *at_ms <= end_ms) {
            self.now_ms = self.now_ms.max(at_ms);
            let effects = self.shard.tick(self.now());
            self.perform(effects);
        }
        self.now_ms = end_ms;
    }

    /// InitProducerId, with new producer ids as the shard asks for them.
    pub(super) fn init(&mut self, expected: Option<Producer>) -> Result<Producer, TransactionError> {
        let init = |new_id| Request::Init { id: ID.to_owned(), expected, timeout_ms: 60_000, new_id };
        self.producer(init)
    }

    pub(super) fn join(&mut self, producer: Producer, index: i32) -> Result<(), TransactionError> {
        let (id, protocol) = (ID.to_owned(), self.protocol);
        let request = Request::Join { id, producer, partitions: partitions("t", &[index]), protocol };
        match self.call(request) {
            Response::Join(joined) => joined,
            other => panic!("not a join: {other:?}"),
        }
    }

    pub(super) fn end(&mut self, producer: Producer, commit: bool) -> Result<Producer, TransactionError> {
        let protocol = self.protocol;
        self.producer(|new_id| Request::End { id: ID.to_owned(), producer, commit, protocol, new_id })
    }

    fn producer(&mut self, request: impl Fn(Option<i64>) -> Request) -> Result<Producer, TransactionError> {
        for new_id in [None, Some(self.next_id)] {
            match self.call(request(new_id)) {
                Response::Init(answer) | Response::End(answer) => match answer? {
                    ProducerOutcome::Done(producer) => return Ok(producer),
                    ProducerOutcome::NeedsId => self.next_id += 1,
                },
                other => panic!("not a producer: {other:?}"),
            }
        }
        panic!("it has a new id")
    }

    /// The ended transactions that the shard passes to the marker sender, if any.
    pub(super) fn endings(&mut self) -> Vec<Ending> {
        let reply = self.ask(Request::Endings);
        match self.take(reply) {
            Some(Response::Endings(endings)) => endings,
            None => Vec::new(),
            Some(other) => panic!("not endings: {other:?}"),
        }
    }

    /// Reports all markers as written.
    pub(super) fn send_markers(&mut self) -> Vec<Ending> {
        let endings = self.endings();
        for ending in &endings {
            assert_eq!(self.call(Request::MarkersWritten(ending.clone())), Response::Noted(Ok(())));
        }
        endings
    }

    pub(super) fn run_query(&self, query: Query) -> View {
        self.shard.run_query(query, self.now())
    }

    pub(super) fn describe(&self) -> Option<Transaction> {
        match self.run_query(Query::Describe(ID.to_owned())) {
            View::Describe(found) => found.map(|found| *found),
            other => panic!("not a description: {other:?}"),
        }
    }
}
