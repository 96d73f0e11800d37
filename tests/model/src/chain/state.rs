use super::RECOVERERS;

/// Who leads the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Leader {
    /// The broker that owns the segments.
    Owner,
    /// The broker that succeeds the owner.
    Heir,
}

/// A segment's state in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Meta {
    /// The owner is writing to the segment.
    Open,
    /// The entry with this number fenced the owner or registered its next process.
    Sealing(u8),
    /// The segment ends at this LSN.
    Closed(u8),
    /// Ended by a takeover, and offloaded.
    Gone,
}

/// A segment, in the metadata and on disks.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Segment {
    /// The registration of the process that writes it.
    pub epoch: u8,
    /// Its state in the metadata.
    pub meta: Meta,
    /// The LSN from which the segment continues its predecessor, if it does.
    pub continues: Option<u8>,
    /// History: where a roll closed it.
    pub rolled_at: Option<u8>,
    /// The LSN of the first record in it.
    pub first: Option<u8>,
    /// The records that its owner wrote into it.
    pub written: Vec<u8>,
    /// The number of written records that each copy holds. The first copy is the owner's.
    pub held: [u8; super::COPIES],
    /// Whether each copy is sealed against further records.
    pub sealed: [bool; super::COPIES],
}

impl Segment {
    /// A segment that was just opened.
    pub fn opened(epoch: u8, continues: Option<u8>) -> Self {
        let (held, sealed) = ([0; super::COPIES], [false; super::COPIES]);
        let (first, rolled_at) = (None, None);
        Self { epoch, meta: Meta::Open, continues, rolled_at, first, written: Vec::new(), held, sealed }
    }

    /// The record at `lsn`, if it is among the segment's first `records` records.
    pub fn record(&self, lsn: u8, records: u8) -> Option<u8> {
        let place = lsn.checked_sub(self.first?)?;
        self.written.get(usize::from(place)).copied().filter(|_| place < records)
    }
}

/// An object, with the data for its commit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Object {
    /// The process that uploads it.
    pub epoch: u8,
    /// The first offset of its range.
    pub first: u8,
    /// Its records.
    pub records: Vec<u8>,
}

/// A committed range, recorded for the invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Range {
    /// The first offset.
    pub first: u8,
    /// The offset after the last.
    pub end: u8,
    /// Whether its committer had the epoch that was current.
    pub current: bool,
}

/// A recovered tail, which a recoverer proposes as a takeover.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Tail {
    /// Each segment, the seal under which it was read, and its end.
    pub ends: Vec<(usize, Option<u8>, u8)>,
    /// The object that continues the stream.
    pub object: Object,
    /// Whether the partition gets another leader.
    pub to_heir: bool,
}

/// The owner's proposal to hand the partition over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HandOver {
    /// The epoch of the proposing process.
    pub epoch: u8,
    /// The number of the move.
    pub asked: u8,
    /// Where the partition ends.
    pub end: u8,
}

/// The process that serves.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owner {
    /// Whether the process is running. It may be fenced without knowing it.
    pub runs: bool,
    /// The epoch of its registration.
    pub epoch: u8,
    /// The segment that it writes; none before it serves.
    pub writes: Option<usize>,
    /// The owner's view of the stream.
    pub log: Vec<u8>,
    /// The number of records that the owner has acknowledged.
    pub high_watermark: u8,
    /// The end that a pending roll proposes for the segment. Nothing is acknowledged meanwhile.
    pub rolling: Option<u8>,
    /// An object whose commit is proposed, with an unknown outcome.
    pub offloading: Option<Object>,
    /// The LSN up to which the WAL is trimmed.
    pub trimmed: u8,
    /// Whether the owner accepts records.
    pub admits: bool,
}

/// The complete state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Chain {
    /// The number of the last entry that fenced or registered; epochs and seals are such numbers.
    pub entry: u8,
    /// The owner's registration is fenced.
    pub fenced: bool,
    /// The owner's registration.
    pub epoch: u8,
    /// All segments ever opened.
    pub segments: Vec<Segment>,
    /// The stream's committed records.
    pub committed: Vec<u8>,
    /// History: the committed ranges.
    pub ranges: Vec<Range>,
    /// Who leads.
    pub leader: Leader,
    /// History: the committed end when the leader changed.
    pub led_from: Option<u8>,
    /// The number of the requested move, or 0 if there is none.
    pub moving: u8,
    /// A proposed HandOver that may still take effect.
    pub handing_over: Option<HandOver>,
    /// The process of the owner.
    pub owner: Owner,
    /// History: the records that the owner's producers and consumers have seen.
    pub seen: Vec<u8>,
    /// History: whether clients have seen different records at the same offset.
    pub contradicted: bool,
    /// Records sent so far.
    pub sent: u8,
    /// Rolls so far.
    pub rolls: u8,
    /// Fences so far.
    pub fences: u8,
    /// Restarts so far.
    pub restarts: u8,
    /// Moves asked for so far.
    pub moves: u8,
    /// The pending proposal of each recoverer.
    pub found: [Option<Tail>; RECOVERERS],
}

impl Chain {
    /// The initial state, in which the owner has just registered.
    pub fn registered() -> Self {
        let owner = Owner {
            runs: true,
            epoch: 1,
            writes: None,
            log: Vec::new(),
            high_watermark: 0,
            rolling: None,
            offloading: None,
            trimmed: 0,
            admits: true,
        };
        Self {
            entry: 1,
            fenced: false,
            epoch: 1,
            segments: Vec::new(),
            committed: Vec::new(),
            ranges: Vec::new(),
            leader: Leader::Owner,
            led_from: None,
            moving: 0,
            handing_over: None,
            owner,
            seen: Vec::new(),
            contradicted: false,
            sent: 0,
            rolls: 0,
            fences: 0,
            restarts: 0,
            moves: 0,
            found: [None, None],
        }
    }

    /// The stream's committed end.
    pub fn end(&self) -> u8 {
        self.committed.len() as u8
    }

    /// The segments of the owner's dead or fenced processes, which only a takeover can end.
    pub fn left(&self) -> impl Iterator<Item = usize> {
        let present = (!self.fenced).then_some(self.epoch);
        let left = move |segment: &Segment| segment.meta != Meta::Gone && Some(segment.epoch) != present;
        self.segments.iter().enumerate().filter(move |(_, segment)| left(segment)).map(|(at, _)| at)
    }
}
