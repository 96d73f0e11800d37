use std::fmt;

use super::MOST_BROKERS;

/// A set of brokers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Brokers(u8);

impl Brokers {
    /// Whether the set contains this broker.
    pub fn has(self, broker: usize) -> bool {
        self.0 & (1 << broker) != 0
    }

    /// The set with this broker added.
    pub fn with(self, broker: usize) -> Self {
        Self(self.0 | (1 << broker))
    }

    /// The set with this broker removed.
    pub fn without(self, broker: usize) -> Self {
        Self(self.0 & !(1 << broker))
    }

    /// The union of both sets.
    pub fn and(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    /// The number of brokers.
    pub fn count(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Iterates over the brokers.
    pub fn each(self) -> impl Iterator<Item = usize> {
        (0..MOST_BROKERS).filter(move |&broker| self.has(broker))
    }
}

impl FromIterator<usize> for Brokers {
    fn from_iter<I: IntoIterator<Item = usize>>(brokers: I) -> Self {
        brokers.into_iter().fold(Self::default(), Self::with)
    }
}

impl fmt::Debug for Brokers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.each()).finish()
    }
}

/// The state of the object's copy on a broker's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnDisk {
    /// No copy.
    #[default]
    Nothing,
    /// An unsynced copy, which a crash loses.
    Unsynced,
    /// A synced copy.
    Intact,
    /// A copy with undetected damage.
    Rotten,
}

/// The content of a PUT, and of the stored object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bytes {
    /// The correct bytes.
    Right,
    /// Corrupted bytes.
    Wrong,
}

/// The object's state in the metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Meta {
    /// Its writer may commit it.
    #[default]
    Prepared,
    /// It has a live range, and the WAL is trimmed.
    Committed,
    /// It is to be deleted.
    Marked,
}

/// The object's state as an image shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum View {
    /// The id has not been allocated yet.
    Unknown,
    /// Prepared by a live process, and not parked.
    Prepared,
    /// Prepared by a process that is fenced, and not parked.
    Abandoned,
    /// Parked, and not committed.
    Parked,
    /// Parked and committed.
    Movable,
    /// Committed, and not parked.
    Stored,
    /// To be deleted.
    Marked,
}

impl View {
    /// All views.
    pub const ALL: [Self; 7] = [
        Self::Unknown,
        Self::Prepared,
        Self::Abandoned,
        Self::Parked,
        Self::Movable,
        Self::Stored,
        Self::Marked,
    ];
}

/// The process that writes the object. Its requests stay in flight, and may take effect more than once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Writer {
    /// Whether the writer has been fenced or replaced. It may continue without knowing that.
    pub fenced: bool,
    /// It began a PUT.
    pub puts: bool,
    /// The brokers that have confirmed a copy.
    pub answered: Brokers,
    /// The holders in its ParkObject.
    pub parks: Option<Brokers>,
    /// It proposed CommitObject.
    pub commits: bool,
}

/// The proposals of one kind that are in flight, by the broker that they name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Proposals {
    /// The proposals made since the entry last changed.
    pub current: Brokers,
    /// Late or duplicate proposals. They are tracked only if a planted bug accepts them.
    pub outdated: Brokers,
}

/// The complete state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Spool {
    /// The object's state in the metadata.
    pub meta: Meta,
    /// The holders that the metadata lists while the object is spooled.
    pub parked: Option<Brokers>,
    /// The brokers that were removed permanently.
    pub forgotten: Brokers,
    /// History: one bit for each [`View`] that the metadata has had. A lagging image may show any of them.
    pub views: u8,
    /// Its writer.
    pub writer: Writer,
    /// The brokers' disks.
    pub disks: [OnDisk; MOST_BROKERS],
    /// ParkObject of holders, each for one broker.
    pub parks: Proposals,
    /// DropCopies.
    pub drops: Proposals,
    /// Whether a mover began a PUT, for each kind of [`Bytes`].
    pub moves: [bool; 2],
    /// A mover proposed MarkStored.
    pub marks: bool,
    /// The content stored under the object's key.
    pub store: Option<Bytes>,
    /// History: MarkStored removed the entry.
    pub marked_stored: bool,
    /// History: a holder gave a copy to another broker after a loss.
    pub repaired: bool,
    /// Disks lost and copies corrupted so far.
    pub losses: u8,
}

impl Spool {
    /// The initial state, in which the writer has just received the id.
    pub fn prepared() -> Self {
        let mut state = Self { views: 1 << View::Unknown as u8, ..Self::default() };
        state.publish();
        state
    }

    /// Adds the current view to those that an image may show.
    pub fn publish(&mut self) {
        let view = match (self.meta, self.parked) {
            (Meta::Prepared, None) if self.writer.fenced => View::Abandoned,
            (Meta::Prepared, None) => View::Prepared,
            (Meta::Prepared, Some(_)) => View::Parked,
            (Meta::Committed, Some(_)) => View::Movable,
            (Meta::Committed, None) => View::Stored,
            (Meta::Marked, _) => View::Marked,
        };
        self.views |= 1 << view as u8;
    }

    /// Whether some image may show this view.
    pub fn shows(&self, view: View) -> bool {
        self.views & (1 << view as u8) != 0
    }

    /// The holders that the metadata lists.
    pub fn holders(&self) -> Brokers {
        self.parked.unwrap_or_default()
    }

    /// The listed holders that have a synced, intact copy.
    pub fn sound(&self) -> Brokers {
        self.holders().each().filter(|&broker| self.disks[broker] == OnDisk::Intact).collect()
    }

    /// Whether readers depend on the holders: the object is committed, and parked.
    pub fn is_read_from_holders(&self) -> bool {
        self.meta == Meta::Committed && self.parked.is_some()
    }
}
