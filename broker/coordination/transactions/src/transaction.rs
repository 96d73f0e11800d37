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
//! Each function says what the next state would be, and changes nothing: a state is in force once the log has it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::TransactionError;

/// Stands for a producer id that is not there.
pub(crate) const NO_ID: i64 = -1;
/// Stands for an epoch that is not there: of a transactional id that was never written, and of a producer that was fenced.
pub(crate) const NO_EPOCH: i16 = -1;
/// The last epoch that a producer is given. One more is left to fence it, and no transaction may begin in that one: a second abort could
/// not raise the epoch again, so the producer would continue and commit the rest of an aborted transaction.
const LAST_EPOCH: i16 = i16::MAX - 1;

/// A producer, as clients name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producer {
    /// Its id.
    pub id: i64,
    /// The epoch tells it from earlier ones with the same transactional id.
    pub epoch: i16,
}

/// How producer and coordinator agree on the end of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protocol {
    /// An epoch lasts until the next producer comes.
    One,
    /// Each transaction has an epoch of its own (KIP-890), so that nothing that is late can touch the next one.
    Two,
}

impl Protocol {
    /// What a level of the feature `transaction.version` stands for.
    pub fn of_level(level: i16) -> Self {
        if level >= 2 { Self::Two } else { Self::One }
    }

    /// The level that stands for it.
    pub(crate) fn level(self) -> i16 {
        match self {
            Self::One => 1,
            Self::Two => 2,
        }
    }
}

/// Where a transaction stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The producer has not begun a transaction.
    Empty,
    /// Partitions were added.
    Ongoing,
    /// It is committed, and its partitions are being told.
    PrepareCommit,
    /// It is aborted, and its partitions are being told.
    PrepareAbort,
    /// All partitions know that it is committed.
    CompleteCommit,
    /// All partitions know that it is aborted.
    CompleteAbort,
}

impl Phase {
    /// All phases, each at the number that stands in the log.
    const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// As it stands in the log.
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

    /// Whether its partitions are still being told how it ended.
    pub(crate) fn is_ending(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The partitions of a transaction, by topic.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// What is known of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// The producer that may write.
    pub producer: Producer,
    /// The producer id before the last change, for a producer that repeats a request.
    pub(crate) previous_id: i64,
    /// The producer id that the producer uses next, if this one's epochs are used up.
    pub(crate) next_id: i64,
    /// The epoch before this one if its producer may go on with this one. Not in the log.
    pub(crate) last_epoch: i16,
    /// How long a transaction may be open.
    pub timeout_ms: i32,
    /// Where the transaction stands.
    pub phase: Phase,
    /// Its partitions that have not been told of its end.
    pub partitions: Partitions,
    /// When the transaction began; -1 if there was none.
    pub started_ms: i64,
    /// When the state changed last.
    pub(crate) updated_ms: i64,
    /// What producer and coordinator agreed on when it changed last.
    pub(crate) protocol: Protocol,
}

/// The next state, or what it takes to find it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Write this.
    State(Transaction),
    /// All is as it should be.
    Unchanged,
    /// The epochs of the producer id are used up: ask again with a new id.
    NeedsId,
}

impl Transaction {
    /// A transactional id that was not known. Its first producer gets `first_epoch`.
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

    /// Whether a producer may begin to use the transactional id. `expected` is who it was before, if it goes on after an error (KIP-360):
    /// then nobody else may have come since.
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
        // First of all: the producer may have been told of an id that is not in force before all partitions know of the end.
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
            // It did not hear the answer.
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
        // First of all: the producer is told of its next epoch, or id, before all partitions know of the end.
        if self.phase.is_ending() {
            return Err(TransactionError::ConcurrentTransactions);
        }
        let current = self.producer;
        let got_new_id =
            producer.id == self.previous_id && producer.epoch == LAST_EPOCH && current.epoch == 0;
        if producer.id != current.id && !got_new_id {
            return Err(TransactionError::InvalidProducerIdMapping);
        }
        // It did not hear the answer, which told of the epoch that is in force now.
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

    /// The coordinator aborts the transaction, and the producer may not write any more. With the second protocol it may go on with the
    /// new epoch if it asks for it, or with a new producer id if that epoch is beyond [`LAST_EPOCH`].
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

    /// All partitions know how the transaction ended.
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

    /// Who writes the next transaction.
    pub(crate) fn successor(&self) -> Producer {
        if self.next_id == NO_ID { self.producer } else { Producer { id: self.next_id, epoch: 0 } }
    }

    /// Whether the transaction is open for longer than its producer wanted.
    pub(crate) fn is_overdue(&self, now_ms: i64) -> bool {
        self.phase == Phase::Ongoing && self.started_ms.saturating_add(i64::from(self.timeout_ms)) < now_ms
    }

    /// Whether nobody has used the transactional id for so long.
    pub(crate) fn is_expired(&self, now_ms: i64, expiration_ms: i64) -> bool {
        let rests = matches!(self.phase, Phase::Empty | Phase::CompleteCommit | Phase::CompleteAbort);
        rests && self.updated_ms <= now_ms.saturating_sub(expiration_ms)
    }

    /// About how many bytes its record takes, without making it.
    pub(crate) fn size(&self, id: &str) -> usize {
        /// Fields of constant size in key and value, and what a batch adds.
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
