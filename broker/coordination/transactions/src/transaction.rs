//! The state of one transactional id, and how it may change.
//!
//! ```text
//!            add partitions         end               markers written
//!   Empty ─────────────────> Ongoing ───> PrepareCommit ───────────> CompleteCommit ──┐
//!     ^                        ^     └──> PrepareAbort  ───────────> CompleteAbort  ──┤
//!     └── new producer ────────┼──────────────────────────────────────────────────────┤
//!                              └── next transaction ───────────────────────────────────┘
//! ```
//!
//! Each function returns the next state without applying it. A state takes effect once it is in the log.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::TransactionError;

/// The value for "no producer id".
pub(crate) const NO_ID: i64 = -1;
/// The value for "no epoch", used for a transactional id that was never written and for a fenced producer.
pub(crate) const NO_EPOCH: i16 = -1;
/// The last epoch that a producer is given. One more is left to fence it, and no transaction may begin in that one: a second abort could
/// not raise the epoch again, so the producer would continue and commit the rest of an aborted transaction.
const LAST_EPOCH: i16 = i16::MAX - 1;

/// A producer id and its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// Its id.
    pub id: i64,
    /// The epoch, which distinguishes the producer from earlier ones with the same transactional id.
    pub epoch: i16,
}

/// How producer and coordinator agree on the end of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    /// An epoch lasts until the next producer initializes.
    One,
    /// Each transaction has its own epoch (KIP-890), so a delayed request cannot affect the next transaction.
    Two,
}

impl Protocol {
    /// The protocol for a level of the feature `transaction.version`.
    pub fn of_level(level: i16) -> Self {
        if level >= 2 { Self::Two } else { Self::One }
    }

    /// The `transaction.version` of this protocol.
    pub(crate) fn level(self) -> i16 {
        match self {
            Self::One => 1,
            Self::Two => 2,
        }
    }
}

/// The phase of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The producer has not begun a transaction.
    Empty,
    /// Partitions were added.
    Ongoing,
    /// The commit is decided, and its markers are being written.
    PrepareCommit,
    /// The abort is decided, and its markers are being written.
    PrepareAbort,
    /// All partitions have the commit marker.
    CompleteCommit,
    /// All partitions have the abort marker.
    CompleteAbort,
}

impl Phase {
    /// All phases, indexed by their stored code.
    const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// The code that the log stores for this phase.
    pub(crate) fn code(self) -> i8 {
        self as i8
    }

    pub(crate) fn from_code(code: i8) -> Option<Self> {
        Self::ALL.get(usize::try_from(code).ok()?).copied()
    }

    /// Kafka's name of the phase.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// The phase of that name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|phase| phase.name() == name)
    }

    /// Whether the markers are still being written.
    pub(crate) fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The partitions of a transaction, by topic.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// The state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer that may write.
    pub producer: Producer,
    /// The producer id before the last change, for a producer that repeats a request.
    pub(crate) previous_id: i64,
    /// The producer id that the producer uses next, if this one's epochs are used up.
    pub(crate) next_id: i64,
    /// The previous epoch, if its producer may continue with the current one. Not stored in the log.
    pub(crate) last_epoch: i16,
    /// How long a transaction may be open.
    pub timeout_ms: i32,
    /// The transaction's phase.
    pub phase: Phase,
    /// The transaction's partitions that have no marker yet.
    pub partitions: Partitions,
    /// When the transaction began; -1 if there was none.
    pub started_ms: i64,
    /// When the state changed last.
    pub(crate) updated_ms: i64,
    /// The protocol that was used for the last change.
    pub(crate) protocol: Protocol,
}

/// The result of a state transition.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Write this state.
    State(Transaction),
    /// No change is needed.
    Unchanged,
    /// The producer id has no epochs left. Repeat the call with a new id.
    NeedsId,
}

impl Transaction {
    /// The state of a new transactional id. Its first producer gets `first_epoch`.
    pub(crate) fn new(id: i64, first_epoch: i16, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            producer: Producer { id, epoch: first_epoch.clamp(0, LAST_EPOCH) - 1 },
            previous_id: NO_ID,
            next_id: NO_ID,
            last_epoch: NO_EPOCH,
            timeout_ms,
            phase: Phase::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: now_ms,
            protocol: Protocol::One,
        }
    }

    /// Checks whether a producer may initialize with this transactional id. A producer that recovers from an
    /// error passes its previous identity as `expected` (KIP-360), and is admitted only if no other producer
    /// has initialized since.
    pub(crate) fn admits(&self, expected: Option<Producer>) -> Result<(), TransactionError> {
        if self.phase.is_ending() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        let Some(expected) = expected.filter(|_| self.producer.epoch != NO_EPOCH) else { return Ok(()) };
        let is_known = expected.id == self.producer.id
            || (expected.id == self.previous_id && expected.epoch >= LAST_EPOCH);
        let is_last = expected.epoch == self.producer.epoch || expected.epoch == self.last_epoch;
        if is_known && is_last { Ok(()) } else { Err(TransactionError::ProducerFenced) }
    }

    /// A producer begins to use the transactional id, which [admits](Self::admits) it and has no open transaction.
    pub(crate) fn initialised(
        &self,
        expected: Option<Producer>,
        timeout_ms: i32,
        new_id: Option<i64>,
        now_ms: i64,
    ) -> Next {
        let current = self.producer;
        let epoch = expected.map(|expected| expected.epoch);
        let is_current = epoch.is_none_or(|epoch| current.epoch == NO_EPOCH || epoch == current.epoch);
        let needs_id = self.is_exhausted() || (is_current && current.epoch == LAST_EPOCH);
        let (producer, previous_id, last_epoch) = if needs_id {
            let Some(id) = new_id else { return Next::NeedsId };
            (Producer { id, epoch: 0 }, current.id, epoch.unwrap_or(NO_EPOCH))
        } else if is_current {
            let raised = Producer { epoch: current.epoch + 1, ..current };
            (raised, current.id, epoch.map_or(NO_EPOCH, |_| current.epoch))
        } else {
            // A retry after a lost response, and no other producer has initialized since.
            (current, self.previous_id, self.last_epoch)
        };
        Next::State(Self {
            producer,
            previous_id,
            next_id: NO_ID,
            last_epoch,
            timeout_ms,
            phase: Phase::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: now_ms,
            protocol: self.protocol,
        })
    }

    /// Partitions join the transaction, which begins with the first of them.
    pub(crate) fn joined(
        &self,
        producer: Producer,
        partitions: Partitions,
        protocol: Protocol,
        now_ms: i64,
    ) -> Result<Next, TransactionError> {
        // Check this first: the producer may have received an id that takes effect only after all markers are
        // written.
        if self.phase.is_ending() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        self.check(producer)?;
        let is_open = self.phase == Phase::Ongoing;
        if !is_open && self.is_exhausted() {
            return Err(TransactionError::ProducerFenced);
        }
        if is_open && self.has(&partitions) {
            return Ok(Next::Unchanged);
        }
        let mut next = Self {
            previous_id: self.producer.id,
            phase: Phase::Ongoing,
            started_ms: if is_open { self.started_ms } else { now_ms },
            updated_ms: now_ms,
            protocol,
            ..self.clone()
        };
        for (topic, indexes) in partitions {
            next.partitions.entry(topic).or_default().extend(indexes);
        }
        Ok(Next::State(next))
    }

    /// Whether batches of the producer for these partitions belong to the transaction.
    pub(crate) fn verify(&self, producer: Producer, partitions: &Partitions) -> Result<(), TransactionError> {
        self.check(producer)?;
        if self.phase.is_ending() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        if self.has(partitions) { Ok(()) } else { Err(TransactionError::Abortable) }
    }

    /// The producer commits or aborts.
    pub(crate) fn ended(
        &self,
        producer: Producer,
        commit: bool,
        protocol: Protocol,
        new_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Next, TransactionError> {
        match protocol {
            Protocol::One => self.ended_in_epoch(producer, commit, now_ms),
            Protocol::Two => self.ended_with_epoch(producer, commit, new_id, now_ms),
        }
    }

    fn ended_in_epoch(
        &self,
        producer: Producer,
        commit: bool,
        now_ms: i64,
    ) -> Result<Next, TransactionError> {
        self.check(producer)?;
        match (self.phase, commit) {
            (Phase::Ongoing, _) => Ok(Next::State(Self {
                previous_id: self.producer.id,
                phase: if commit { Phase::PrepareCommit } else { Phase::PrepareAbort },
                updated_ms: now_ms,
                protocol: Protocol::One,
                ..self.clone()
            })),
            (Phase::PrepareCommit | Phase::PrepareAbort, _) => Err(TransactionError::ConcurrentTransactions),
            // A retry after a lost response.
            (Phase::CompleteCommit, true) | (Phase::CompleteAbort, false) => Ok(Next::Unchanged),
            (Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort, _) => {
                Err(TransactionError::InvalidState)
            }
        }
    }

    fn ended_with_epoch(
        &self,
        producer: Producer,
        commit: bool,
        new_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Next, TransactionError> {
        // Check this first: the producer receives its next epoch or id before all markers are written.
        if self.phase.is_ending() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        let current = self.producer;
        let got_new_id =
            producer.id == self.previous_id && producer.epoch == LAST_EPOCH && current.epoch == 0;
        if producer.id != current.id && !got_new_id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        // A retry after the loss of the response that contained the current epoch.
        let is_repeated = got_new_id || producer.epoch.checked_add(1) == Some(current.epoch);
        if !is_repeated && producer.epoch != current.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        match (self.phase, commit, is_repeated) {
            (Phase::Ongoing | Phase::Empty, _, true) => Err(TransactionError::ProducerFenced),
            (Phase::PrepareCommit | Phase::PrepareAbort, ..) => Err(TransactionError::ConcurrentTransactions),
            (Phase::CompleteCommit, true, true) | (Phase::CompleteAbort, false, true) => {
                Ok(self.ended_before(producer, new_id, now_ms))
            }
            // A producer retries only its own decision, so this abort was the coordinator's. Clients recover from being fenced, whereas
            // INVALID_TXN_STATE is fatal (KAFKA-20785).
            (Phase::CompleteAbort, true, _) if is_repeated || self.is_exhausted() => {
                Err(TransactionError::ProducerFenced)
            }
            // A producer may abort before any partition has joined: it cannot know whether its first batch has arrived.
            (Phase::Ongoing, _, false)
            | (Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort, false, false) => {
                self.ended_by(commit, new_id, now_ms)
            }
            (Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort, ..) => {
                Err(TransactionError::InvalidState)
            }
        }
    }

    /// The transaction has already ended as the producer requests. If the coordinator used up the epochs to abort it, the producer
    /// continues with a new producer id. That id is allocated here and not by the abort, which must not depend on the metadata quorum.
    fn ended_before(&self, producer: Producer, new_id: Option<i64>, now_ms: i64) -> Next {
        if !self.is_exhausted() {
            return Next::Unchanged;
        }
        let Some(id) = new_id else { return Next::NeedsId };
        Next::State(Self {
            producer: Producer { id, epoch: 0 },
            previous_id: self.producer.id,
            last_epoch: producer.epoch,
            updated_ms: now_ms,
            ..self.clone()
        })
    }

    /// The end of a transaction with a new epoch, which the markers carry.
    fn ended_by(&self, commit: bool, new_id: Option<i64>, now_ms: i64) -> Result<Next, TransactionError> {
        let current = self.producer;
        let next_id = match (current.epoch >= LAST_EPOCH, new_id) {
            (false, _) => NO_ID,
            (true, Some(id)) => id,
            (true, None) => return Ok(Next::NeedsId),
        };
        Ok(Next::State(Self {
            producer: Producer { epoch: current.epoch.saturating_add(1), ..current },
            previous_id: current.id,
            next_id,
            last_epoch: current.epoch,
            phase: if commit { Phase::PrepareCommit } else { Phase::PrepareAbort },
            started_ms: if self.phase == Phase::Ongoing { self.started_ms } else { now_ms },
            updated_ms: now_ms,
            protocol: Protocol::Two,
            ..self.clone()
        }))
    }

    /// Aborts the transaction and fences its producer. With the second protocol, the producer may request to
    /// continue with the new epoch, or with a new producer id if that epoch exceeds [`LAST_EPOCH`].
    pub(crate) fn fenced(&self, protocol: Protocol, now_ms: i64) -> Self {
        let current = self.producer;
        Self {
            producer: Producer { epoch: current.epoch.saturating_add(1), ..current },
            previous_id: current.id,
            last_epoch: if protocol == Protocol::Two { current.epoch } else { NO_EPOCH },
            phase: Phase::PrepareAbort,
            updated_ms: now_ms,
            protocol,
            ..self.clone()
        }
    }

    /// The state after all markers have been written.
    pub(crate) fn completed(&self, now_ms: i64) -> Self {
        let committed = self.phase == Phase::PrepareCommit;
        Self {
            producer: self.successor(),
            previous_id: self.producer.id,
            next_id: NO_ID,
            phase: if committed { Phase::CompleteCommit } else { Phase::CompleteAbort },
            partitions: Partitions::new(),
            updated_ms: now_ms,
            ..self.clone()
        }
    }

    /// The producer id and epoch for the next transaction.
    pub(crate) fn successor(&self) -> Producer {
        if self.next_id == NO_ID { self.producer } else { Producer { id: self.next_id, epoch: 0 } }
    }

    /// Whether the transaction has exceeded its timeout.
    pub(crate) fn is_overdue(&self, now_ms: i64) -> bool {
        self.phase == Phase::Ongoing && self.started_ms.saturating_add(i64::from(self.timeout_ms)) < now_ms
    }

    /// Whether the transactional id has been unused for the given time.
    pub(crate) fn is_expired(&self, now_ms: i64, expiration_ms: i64) -> bool {
        let rests = matches!(self.phase, Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort);
        rests && self.updated_ms <= now_ms.saturating_sub(expiration_ms)
    }

    /// Estimates the size of the record without encoding it.
    pub(crate) fn size(&self, id: &str) -> usize {
        /// The fixed-size fields of the key and the value, plus the overhead in a batch.
        const FIXED: usize = 96;
        let topic = |(name, indexes): (&String, &BTreeSet<i32>)| name.len() + 4 + 4 * indexes.len();
        FIXED + id.len() + self.partitions.iter().map(topic).sum::<usize>()
    }

    /// Whether the epoch is the one that is reserved for fencing.
    fn is_exhausted(&self) -> bool {
        self.producer.epoch > LAST_EPOCH
    }

    fn check(&self, producer: Producer) -> Result<(), TransactionError> {
        if producer.id != self.producer.id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        if producer.epoch != self.producer.epoch {
            return Err(TransactionError::ProducerFenced);
        }
        Ok(())
    }

    fn has(&self, partitions: &Partitions) -> bool {
        partitions.iter().all(|(topic, indexes)| {
            self.partitions.get(topic).is_some_and(|present| indexes.is_subset(present))
        })
    }
}
