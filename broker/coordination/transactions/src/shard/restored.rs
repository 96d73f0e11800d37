//! Producers whose ids were assigned before the cluster was restored from its store. Such an id is *stale*.
//!
//! The restore has lost the newest writes. The client may be many epochs ahead of the log, may be in a transaction whose first records
//! are lost, or may be unknown to the coordinator. A stale id therefore never writes or commits again. The client gets an abortable
//! error, and then a new producer id from InitProducerId or, with the second protocol, from its abort.

use aquifer_coordinator::{Now, ReplyId};

use super::{TransactionShard, write};
use crate::{
    TransactionError,
    event::{Answer, Effect, ProducerOutcome, Response},
    transaction::{NO_EPOCH, NO_ID, Phase, Producer, Protocol, Transaction},
};

impl TransactionShard {
    pub(super) fn is_stale(&self, producer: Producer) -> bool {
        self.image.is_producer_from_before_restore(producer.id)
    }

    /// Whether InitProducerId must replace a stale producer id.
    pub(super) fn needs_renewal(&self, id: &str, expected: Option<Producer>) -> bool {
        let stored = self.transactions.get(id).map(|known| known.producer);
        stored.into_iter().chain(expected).any(|producer| self.is_stale(producer))
    }

    /// Gives the transactional id a new producer id. `client` is the stale producer that continues, or `None` for a new instance.
    pub(super) fn renew(
        &self,
        (id, reply): (String, ReplyId),
        client: Option<Producer>,
        timeout_ms: i32,
        new_id: Option<i64>,
        now: Now,
        respond: fn(Answer<Producer>) -> Response,
    ) -> Vec<Effect> {
        let answer = |answer| vec![Effect::Reply { to: reply, response: respond(answer) }];
        if let Some(known) = self.transactions.get(&id) {
            if client.is_some_and(|client| self.is_replaced(&id, known, client)) {
                return answer(Err(TransactionError::ProducerFenced));
            }
            if known.phase.is_ending() {
                return answer(Err(TransactionError::ConcurrentTransactions));
            }
            if known.phase == Phase::Ongoing {
                let come_again = respond(Err(TransactionError::ConcurrentTransactions));
                return vec![write(id, known.fenced(self.protocol, now.wall_ms), Some((reply, come_again)))];
            }
            // A coordinator that has loaded the log does not know `last_epoch`. It allocates another id, so that two instances never
            // share one.
            let renewed_for = Producer { id: known.previous_id, epoch: known.last_epoch };
            if !self.is_stale(known.producer) && client == Some(renewed_for) {
                return answer(Ok(ProducerOutcome::Done(known.producer)));
            }
        }
        let Some(new_id) = new_id else { return answer(Ok(ProducerOutcome::NeedsId)) };
        let producer = Producer { id: new_id, epoch: 0 };
        let next = Transaction {
            producer,
            previous_id: client.map_or(NO_ID, |client| client.id),
            last_epoch: client.map_or(NO_EPOCH, |client| client.epoch),
            ..Transaction::new(new_id, 0, timeout_ms, now.wall_ms)
        };
        vec![write(id, next, Some((reply, respond(Ok(ProducerOutcome::Done(producer))))))]
    }

    /// Remembers the stale producer if `next` is the state that [`renew`](Self::renew) has written for it.
    pub(super) fn note_renewal(&mut self, id: &str, next: &Transaction) {
        let client = Producer { id: next.previous_id, epoch: next.last_epoch };
        if self.is_stale(client) && !self.is_stale(next.producer) {
            self.renewed_for.insert(id.to_owned(), client);
        }
    }

    /// EndTxn with an abort. The coordinator aborts the part of the transaction that was restored without any request.
    pub(super) fn abort_stale(
        &self,
        (id, reply): (String, ReplyId),
        client: Producer,
        protocol: Protocol,
        new_id: Option<i64>,
        now: Now,
    ) -> Vec<Effect> {
        let known = self.transactions.get(&id);
        if protocol == Protocol::Two {
            // Only InitProducerId carries the timeout. The maximum aborts no transaction earlier than its producer expects.
            let timeout_ms = known.map_or(self.config.max_timeout_ms, |known| known.timeout_ms);
            return self.renew((id, reply), Some(client), timeout_ms, new_id, now, Response::End);
        }
        let answer = match known {
            Some(known) if self.is_replaced(&id, known, client) => Err(TransactionError::ProducerFenced),
            _ => Ok(ProducerOutcome::Done(client)),
        };
        vec![Effect::Reply { to: reply, response: Response::End(answer) }]
    }

    /// EndTxn with a commit. It succeeds only as a retry of the commit in the log, which the second protocol identifies by its epoch.
    pub(super) fn commit_stale(&self, id: &str, client: Producer) -> Answer<Producer> {
        let is_retry = |known: &&Transaction| {
            known.producer.id == client.id && is_one_behind(known, client) && committed_with_bump(known)
        };
        let known = self.transactions.get(id).filter(is_retry).ok_or(TransactionError::FromBeforeRestore)?;
        Ok(ProducerOutcome::Done(known.successor()))
    }

    /// Whether another instance has taken the transactional id from a stale client, before or after the restore.
    fn is_replaced(&self, id: &str, known: &Transaction, client: Producer) -> bool {
        if !self.is_stale(known.producer) {
            // An instance that was fenced in the lost writes may have come first. Its successor has a higher epoch.
            let is_successor = |first: &Producer| first.id == client.id && first.epoch < client.epoch;
            // The first use of the new producer id overwrites `previous_id`.
            let is_retry = known.previous_id == client.id && client.epoch >= known.last_epoch;
            return !is_retry && !self.renewed_for.get(id).is_some_and(is_successor);
        }
        // The end of a transaction may raise the epoch without the client's knowledge.
        let has_raised =
            matches!(known.phase, Phase::PrepareAbort | Phase::CompleteAbort) || committed_with_bump(known);
        let is_behind = client.id == known.producer.id && client.epoch < known.producer.epoch;
        is_behind && !(has_raised && is_one_behind(known, client))
    }
}

fn is_one_behind(known: &Transaction, client: Producer) -> bool {
    client.epoch.checked_add(1) == Some(known.producer.epoch)
}

fn committed_with_bump(known: &Transaction) -> bool {
    matches!(known.phase, Phase::PrepareCommit | Phase::CompleteCommit) && known.protocol == Protocol::Two
}
