//! The pure state of one partition of `__transaction_state`: its transactional ids.

mod restored;
mod undeleted;
mod waiting;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

use aquifer_coordinator::{Event, LogRecord, Now, Refusal, Replayed, ReplyId, SchemaError, Shard, Slice};
use aquifer_image::{Image, features::TRANSACTION_VERSION};

use crate::{
    TransactionConfig, TransactionError,
    event::{After, Effect, Ending, ListedTransaction, ProducerOutcome, Query, Request, Response, View},
    schema,
    transaction::{Next, Phase, Producer, Protocol, Transaction},
};

use waiting::WaitingRequests;

/// The maximum number of ended transactions per response to the marker sender.
const MAX_ENDINGS_PER_RESPONSE: usize = 256;
/// The maximum number of transactional ids that one batch expires.
const MAX_EXPIRED_PER_BATCH: usize = 1_000;

/// All transactional ids of one partition.
#[derive(Debug)]
pub(crate) struct TransactionShard {
    config: Arc<TransactionConfig>,
    transactions: BTreeMap<String, Transaction>,
    /// The ids whose transaction is ongoing, so that the search for overdue transactions does not depend on the number of idle ids.
    ongoing: BTreeSet<String>,
    /// The end offset of each transactional id's last record, kept until that record is durable.
    written: VecDeque<(i64, String)>,
    /// The protocol with which the coordinator itself ends transactions. It follows the cluster's
    /// `transaction.version`.
    protocol: Protocol,
    /// The cluster metadata as of the last change to topics or features.
    image: Arc<Image>,
    /// The stale producer for which each transactional id was renewed, until a new instance takes the id. Not in the log.
    renewed_for: BTreeMap<String, Producer>,
    /// The transactional ids that need markers and have not been passed to the marker sender yet.
    endings: VecDeque<String>,
    /// The marker sender's pending request.
    marker_sender: Option<ReplyId>,
    /// The requests that wait for a transaction to complete.
    waiting: WaitingRequests,
    /// The time of the next check for timed-out transactions, on the monotonic clock.
    next_abort_ms: i64,
    /// The time of the next check for expired transactional ids.
    next_expiry_ms: i64,
}

impl Shard for TransactionShard {
    type Request = Request;
    type Response = Response;
    type Query = Query;
    type View = View;
    type After = After;

    fn replay(&mut self, record: &LogRecord, _now: Now) -> Result<Replayed, SchemaError> {
        let Some(id) = schema::decode_key(&record.key)? else { return Ok(Replayed::Unknown) };
        match &record.value {
            Some(value) => self.insert(id, schema::decode(value)?),
            None => self.remove(&id),
        }
        Ok(Replayed::Known)
    }

    fn loaded(&mut self, topics: &Arc<Image>, now: Now) -> Vec<Effect> {
        self.follow(topics);
        self.next_abort_ms = now.timer_ms.saturating_add(self.config.abort_interval_ms);
        self.next_expiry_ms = now.timer_ms.saturating_add(self.config.expiry_interval_ms);
        let ending = self.transactions.iter().filter(|(_, transaction)| transaction.phase.is_ending());
        self.endings = ending.map(|(id, _)| id.clone()).collect();
        let mut effects = self.mark_deleted_topics(topics);
        effects.extend(self.abort_where(|known| self.is_stale(known.producer), now));
        effects
    }

    fn topics_changed(&mut self, before: &Arc<Image>, topics: &Arc<Image>, _now: Now) -> Vec<Effect> {
        self.follow(topics);
        self.mark_deleted_topics(before)
    }

    fn apply(&mut self, event: Event<Request>, now: Now) -> Vec<Effect> {
        let Event { request, reply, .. } = event;
        if request.waits_for().is_some_and(|id| self.is_ending(id)) {
            self.waiting.push(request, reply, now.timer_ms);
            return Vec::new();
        }
        self.decide(request, reply, now)
    }

    fn run_query(&self, query: Query, now: Now) -> View {
        match query {
            Query::Verify { id, producer, partitions } => {
                // Most states are already durable. Verifications of the others must wait for the disk.
                let is_written =
                    !self.written.iter().any(|(end, written)| *end > now.durable && *written == id);
                let verify =
                    || self.find(&id, producer).and_then(|known| known.verify(producer, &partitions));
                View::Verify(is_written.then(verify))
            }
            Query::Describe(id) => View::Describe(
                self.transactions.get(&id).map(|known| Box::new(undeleted::without_marks(known))),
            ),
            Query::List => {
                let listed = self.transactions.iter().map(|(id, known)| ListedTransaction {
                    id: id.clone(),
                    producer_id: known.producer.id,
                    phase: known.phase,
                    started_ms: known.started_ms,
                });
                View::List(listed.collect())
            }
        }
    }

    fn written(&mut self, after: After, taken: Result<i64, Refusal>, now: Now) -> Vec<Effect> {
        match (after, taken) {
            (After::Changed { id, next, reply }, Ok(end)) => {
                while self.written.pop_front_if(|(end, _)| *end <= now.durable).is_some() {}
                self.written.push_back((end, id.clone()));
                let is_ending = next.phase.is_ending();
                self.note_renewal(&id, &next);
                self.insert(id.clone(), *next);
                let mut effects: Vec<_> =
                    reply.map(|(to, response)| Effect::Reply { to, response }).into_iter().collect();
                if is_ending {
                    self.endings.push_back(id);
                    effects.extend(self.hand_out());
                } else {
                    effects.extend(self.resume(&id, now));
                }
                effects
            }
            (After::Changed { id, reply, .. }, Err(refusal)) => {
                let refuse =
                    |(to, response)| Effect::Reply { to, response: refused(response, refusal.into()) };
                reply.map(refuse).into_iter().chain(self.resume(&id, now)).collect()
            }
            (After::Expired(ids), Ok(_)) => {
                ids.iter().for_each(|id| self.remove(id));
                Vec::new()
            }
            // The next expiry check finds these ids again.
            (After::Expired(_), Err(_)) => Vec::new(),
        }
    }

    fn next_ms(&self) -> Option<i64> {
        let due = [self.next_abort_ms, self.next_expiry_ms, self.waiting.next_ms().unwrap_or(i64::MAX)];
        due.into_iter().min().filter(|at_ms| *at_ms != i64::MAX)
    }

    fn tick(&mut self, now: Now) -> Vec<Effect> {
        if let Some((request, reply)) = self.waiting.pop_late(now.timer_ms) {
            return self.decide(request, reply, now);
        }
        let mut effects = Vec::new();
        if now.timer_ms >= self.next_abort_ms {
            self.next_abort_ms = now.timer_ms.saturating_add(self.config.abort_interval_ms.max(1));
            // The log may have refused the abort of a stale transaction at the load.
            let is_due = |known: &Transaction| known.is_overdue(now.wall_ms) || self.is_stale(known.producer);
            effects.extend(self.abort_where(is_due, now));
        }
        if now.timer_ms >= self.next_expiry_ms {
            self.next_expiry_ms = now.timer_ms.saturating_add(self.config.expiry_interval_ms.max(1));
            effects.extend(self.expire(now));
        }
        effects
    }

    fn live_bytes(&self) -> usize {
        self.transactions.iter().map(|(id, transaction)| transaction.size(id)).sum()
    }

    fn slice(&self, after: Option<&str>, max_bytes: usize) -> Slice {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut slice = Slice { records: Vec::new(), last: None };
        let mut bytes = 0;
        for (id, transaction) in self.transactions.range::<str, _>((from, Bound::Unbounded)) {
            if bytes >= max_bytes {
                break;
            }
            let record = schema::record(id, Some(transaction));
            bytes += record.size();
            slice.records.push(record);
            slice.last = Some(id.clone());
        }
        slice
    }
}

impl TransactionShard {
    pub(crate) fn new(config: Arc<TransactionConfig>) -> Self {
        Self {
            config,
            transactions: BTreeMap::new(),
            ongoing: BTreeSet::new(),
            written: VecDeque::new(),
            protocol: Protocol::One,
            image: Arc::default(),
            renewed_for: BTreeMap::new(),
            endings: VecDeque::new(),
            marker_sender: None,
            waiting: WaitingRequests::default(),
            next_abort_ms: i64::MAX,
            next_expiry_ms: i64::MAX,
        }
    }

    /// Handles a request. Only its first effect may write, because each decision depends on the previous one.
    fn decide(&mut self, request: Request, reply: ReplyId, now: Now) -> Vec<Effect> {
        match request {
            Request::Init { id, expected, timeout_ms, new_id } if self.needs_renewal(&id, expected) => {
                self.renew((id, reply), expected, timeout_ms, new_id, now, Response::Init)
            }
            Request::End { id, producer, commit: false, protocol, new_id } if self.is_stale(producer) => {
                self.abort_stale((id, reply), producer, protocol, new_id, now)
            }
            Request::End { id, producer, .. } if self.is_stale(producer) => {
                vec![Effect::Reply { to: reply, response: Response::End(self.commit_stale(&id, producer)) }]
            }
            Request::Init { id, expected, timeout_ms, new_id } => {
                self.init((id, reply), expected, timeout_ms, new_id, now)
            }
            Request::Join { id, producer, partitions, protocol } => {
                let joined = self
                    .find(&id, producer)
                    .and_then(|known| known.joined(producer, partitions, protocol, now.wall_ms));
                change(id, reply, joined, |next| Response::Join(next.map(drop)))
            }
            Request::Verify { id, producer, partitions } => {
                let verified = self.find(&id, producer).and_then(|known| known.verify(producer, &partitions));
                vec![Effect::Reply { to: reply, response: Response::Verify(verified) }]
            }
            Request::End { id, producer, commit: true, .. } if self.is_torn(&id, producer) => {
                vec![Effect::Reply {
                    to: reply,
                    response: Response::End(Err(TransactionError::TopicUndeleted)),
                }]
            }
            Request::End { id, producer, commit, protocol, new_id } => {
                let ended = self.find(&id, producer).and_then(|known| {
                    let next = known.ended(producer, commit, protocol, new_id, now.wall_ms)?;
                    Ok((known.producer, next))
                });
                let (present, ended) =
                    ended.map_or_else(|e| (producer, Err(e)), |(now, next)| (now, Ok(next)));
                change(id, reply, ended, |next| {
                    Response::End(next.map(|next| match next {
                        Next::State(next) => ProducerOutcome::Done(next.successor()),
                        Next::Unchanged => ProducerOutcome::Done(present),
                        Next::NeedsId => ProducerOutcome::NeedsId,
                    }))
                })
            }
            Request::Endings => {
                // The previous caller is no longer waiting.
                self.marker_sender = Some(reply);
                self.hand_out().into_iter().collect()
            }
            Request::MarkersWritten(ending) => self.markers_written(ending, reply, now),
            Request::RetryMarkers(ending) => {
                if self.is_current(&ending) {
                    self.endings.push_back(ending.id);
                }
                let noted = Effect::Reply { to: reply, response: Response::Noted(Ok(())) };
                std::iter::once(noted).chain(self.hand_out()).collect()
            }
        }
    }

    /// Whether the transaction's markers are being written.
    fn is_ending(&self, id: &str) -> bool {
        self.transactions.get(id).is_some_and(|known| known.phase.is_ending())
    }

    /// Resumes the requests that waited for a transaction to complete. Stops after the first request that
    /// writes; the next one resumes after that write.
    fn resume(&mut self, id: &str, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        while !self.is_ending(id) && !effects.iter().any(|effect| matches!(effect, Effect::Write { .. })) {
            let Some((request, reply)) = self.waiting.pop_for(id) else { break };
            effects.extend(self.decide(request, reply, now));
        }
        effects
    }

    fn follow(&mut self, image: &Arc<Image>) {
        self.protocol = Protocol::of_level(image.feature(TRANSACTION_VERSION));
        self.image = Arc::clone(image);
    }

    /// The state of the transactional id in a request of `producer`.
    fn find(&self, id: &str, producer: Producer) -> Result<&Transaction, TransactionError> {
        if self.is_stale(producer) {
            return Err(TransactionError::FromBeforeRestore);
        }
        self.transactions.get(id).ok_or(TransactionError::InvalidProducerIdMapping)
    }

    fn init(
        &mut self,
        (id, reply): (String, ReplyId),
        expected: Option<Producer>,
        timeout_ms: i32,
        new_id: Option<i64>,
        now: Now,
    ) -> Vec<Effect> {
        if expected.is_none() {
            self.renewed_for.remove(&id);
        }
        let initialised = |known: &Transaction| known.initialised(expected, timeout_ms, new_id, now.wall_ms);
        // A new instance gives up a producer id that the source of a link may have assigned too.
        let is_kept = |known: &&Transaction| {
            expected.is_some()
                || known.producer.id >= self.image.lowest_usable_producer()
                || known.phase == Phase::Ongoing
                || known.phase.is_ending()
        };
        let next = match self.transactions.get(&id).filter(is_kept) {
            Some(known) => match known.admits(expected) {
                // The previous producer may still write, so fence it first. The new producer retries.
                Ok(()) if known.phase == Phase::Ongoing => {
                    let fenced = known.fenced(self.protocol, now.wall_ms);
                    let come_again = Response::Init(Err(TransactionError::ConcurrentTransactions));
                    return vec![write(id, fenced, Some((reply, come_again)))];
                }
                admitted => admitted.map(|()| initialised(known)),
            },
            None => Ok(new_id.map_or(Next::NeedsId, |new_id| {
                initialised(&Transaction::new(new_id, self.config.first_epoch, timeout_ms, now.wall_ms))
            })),
        };
        change(id, reply, next, |next| {
            Response::Init(next.map(|next| match next {
                Next::State(next) => ProducerOutcome::Done(next.producer),
                Next::Unchanged | Next::NeedsId => ProducerOutcome::NeedsId,
            }))
        })
    }

    /// Responds to the marker sender if any transaction needs markers.
    fn hand_out(&mut self) -> Option<Effect> {
        let to = self.marker_sender?;
        let mut endings = Vec::new();
        while endings.len() < MAX_ENDINGS_PER_RESPONSE {
            let Some(id) = self.endings.pop_front() else { break };
            let known = self.transactions.get(&id).filter(|known| known.phase.is_ending());
            endings.extend(known.map(|known| Ending {
                producer: known.producer,
                commit: known.phase == Phase::PrepareCommit,
                protocol: known.protocol,
                partitions: known.partitions.clone(),
                id,
            }));
        }
        if endings.is_empty() {
            return None;
        }
        self.marker_sender = None;
        Some(Effect::Reply { to, response: Response::Endings(endings) })
    }

    /// Whether the transaction still needs its markers.
    fn is_current(&self, ending: &Ending) -> bool {
        self.transactions
            .get(&ending.id)
            .is_some_and(|known| known.phase.is_ending() && known.producer == ending.producer)
    }

    fn markers_written(&mut self, ending: Ending, reply: ReplyId, now: Now) -> Vec<Effect> {
        if !self.is_current(&ending) {
            return vec![Effect::Reply { to: reply, response: Response::Noted(Ok(())) }];
        }
        let next = self.transactions[&ending.id].completed(now.wall_ms);
        vec![write(ending.id, next, Some((reply, Response::Noted(Ok(())))))]
    }

    fn insert(&mut self, id: String, transaction: Transaction) {
        if transaction.phase != Phase::Ongoing {
            self.ongoing.remove(&id);
        } else if !self.ongoing.contains(&id) {
            self.ongoing.insert(id.clone());
        }
        self.transactions.insert(id, transaction);
    }

    fn remove(&mut self, id: &str) {
        self.ongoing.remove(id);
        self.renewed_for.remove(id);
        self.transactions.remove(id);
    }

    /// Aborts the ongoing transactions that `is_due` selects.
    fn abort_where(&self, is_due: impl Fn(&Transaction) -> bool, now: Now) -> Vec<Effect> {
        let ongoing = self.ongoing.iter().map(|id| (id, &self.transactions[id]));
        let due = ongoing.filter(|(_, known)| is_due(known));
        let abort = |(id, known): (&String, &Transaction)| {
            let (producer, timeout_ms) = (known.producer.id, known.timeout_ms);
            if self.is_stale(known.producer) {
                tracing::info!(id, producer, "aborting a transaction that was open at the restore point");
            } else {
                tracing::info!(id, producer, timeout_ms, "aborting a transaction that exceeded its timeout");
            }
            write(id.clone(), known.fenced(self.protocol, now.wall_ms), None)
        };
        due.map(abort).collect()
    }

    fn expire(&self, now: Now) -> Vec<Effect> {
        let expiration_ms = self.config.id_expiration_ms;
        let expired = self.transactions.iter().filter(|(_, it)| it.is_expired(now.expiry_ms, expiration_ms));
        let expired: Vec<_> = expired.map(|(id, _)| id.clone()).collect();
        let forget = |ids: &[String]| Effect::Write {
            records: ids.iter().map(|id| schema::record(id, None)).collect(),
            after: After::Expired(ids.to_vec()),
        };
        expired.chunks(MAX_EXPIRED_PER_BATCH).map(forget).collect()
    }
}

#[cfg(test)]
mod after_restore;
#[cfg(test)]
mod after_undelete;
#[cfg(test)]
mod last_epoch;
#[cfg(test)]
mod scene;
#[cfg(test)]
mod tests;

/// Writes the next state, if there is one, and replies with the response that `respond` derives from it.
fn change(
    id: String,
    reply: ReplyId,
    next: Result<Next, TransactionError>,
    respond: impl FnOnce(Result<&Next, TransactionError>) -> Response,
) -> Vec<Effect> {
    let response = respond(next.as_ref().map_err(|error| *error));
    match next {
        Ok(Next::State(next)) => vec![write(id, next, Some((reply, response)))],
        Ok(Next::Unchanged | Next::NeedsId) | Err(_) => vec![Effect::Reply { to: reply, response }],
    }
}

fn write(id: String, next: Transaction, reply: Option<(ReplyId, Response)>) -> Effect {
    let records = vec![schema::record(&id, Some(&next))];
    Effect::Write { records, after: After::Changed { id, next: Box::new(next), reply } }
}

/// The error response that replaces this one if the log rejects the write.
fn refused(response: Response, error: TransactionError) -> Response {
    match response {
        Response::Init(_) => Response::Init(Err(error)),
        Response::Join(_) => Response::Join(Err(error)),
        Response::Verify(_) => Response::Verify(Err(error)),
        Response::End(_) => Response::End(Err(error)),
        Response::Noted(_) => Response::Noted(Err(error)),
        response @ Response::Endings(_) => response,
    }
}
