use std::fmt;

use super::MOST_BROKERS;

/// Some of the brokers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Brokers(u8);

impl Brokers {
    /// Whether this broker is among them.
    pub fn has(self, broker: usize) -> bool {
        self.0 & (1 << broker) != 0
    }

    /// These, and this one.
    pub fn with(self, broker: usize) -> Self {
        Self(self.0 | (1 << broker))
    }

    /// These, but for this one.
    pub fn without(self, broker: usize) -> Self {
        Self(self.0 & !(1 << broker))
    }

    /// These and those.
    pub fn and(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    /// How many they are.
    pub fn count(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Each of them.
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

/// What a broker's disk has of the object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnDisk {
    /// No copy.
    #[default]
    Nothing,
    /// A copy that a crash takes away.
    Unsynced,
    /// A synced copy.
    Intact,
    /// A damaged copy; nobody has noticed.
    Rotten,
}

/// What a PUT carries, and the store then has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Bytes {
    /// The object.
    Right,
    /// Something else.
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

/// What an image says of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum View {
    /// The id was not given out yet.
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
    /// All of them.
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

/// The process that writes the object. What it asked for stays on its way, and may take effect more than once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Writer {
    /// It is fenced, or another process took its place. It may not know, and go on.
    pub fenced: bool,
    /// It began a PUT.
    pub puts: bool,
    /// Who answered for a copy.
    pub answered: Brokers,
    /// The holders in its ParkObject.
    pub parks: Option<Brokers>,
    /// It proposed CommitObject.
    pub commits: bool,
}

/// Proposals of one kind that are on their way, by the broker that they name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Proposals {
    /// The entry has not changed since they were made.
    pub current: Brokers,
    /// It has: they are late, or duplicates. Remembered only under a bug that takes them.
    pub outdated: Brokers,
}

/// Everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Spool {
    /// The object's state in the metadata.
    pub meta: Meta,
    /// Its holders there, while it is parked.
    pub parked: Option<Brokers>,
    /// Brokers that left for good.
    pub forgotten: Brokers,
    /// History: what the metadata said so far, one bit for each [`View`]. An image that lags says any of it.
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
    /// What the store has under the object's key.
    pub store: Option<Bytes>,
    /// History: MarkStored removed the entry.
    pub marked_stored: bool,
    /// History: a holder gave a copy to another broker after a loss.
    pub repaired: bool,
    /// Disks lost and copies rotten so far.
    pub losses: u8,
}

impl Spool {
    /// The writer has just got the id.
    pub fn prepared() -> Self {
        let mut state = Self { views: 1 << View::Unknown as u8, ..Self::default() };
        state.publish();
        state
    }

    /// Images may say from now on what the metadata says now.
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

    /// Whether some image may say this.
    pub fn shows(&self, view: View) -> bool {
        self.views & (1 << view as u8) != 0
    }

    /// The holders that the metadata lists.
    pub fn holders(&self) -> Brokers {
        self.parked.unwrap_or_default()
    }

    /// Those of them that have a synced, intact copy.
    pub fn sound(&self) -> Brokers {
        self.holders().each().filter(|&broker| self.disks[broker] == OnDisk::Intact).collect()
    }

    /// Whether readers depend on the holders: the object is committed, and parked.
    pub fn is_read_from_holders(&self) -> bool {
        self.meta == Meta::Committed && self.parked.is_some()
    }
}
