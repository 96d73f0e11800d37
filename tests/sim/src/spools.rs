//! The test's view of the spool disks: the copies that they hold, and the copies that the test has destroyed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_disk::{FileEntry, SimulatedDisk, SimulatedFile};
use aquifer_image::{Image, ObjectState};
use aquifer_runtime::Random;
use aquifer_types::{NodeId, ObjectId};
use tokio::time::Instant;

use crate::damage::Files;

/// File name suffixes.
const WHOLE: &str = ".object";
const EXCERPT: &str = ".excerpt";
/// A spooled object that is not committed within this time belongs to a takeover that lost to another, and
/// will never be committed.
const COMMIT_LIMIT: Duration = Duration::from_secs(15);

/// The contents of one machine's spool.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// Whole objects, including corrupted ones.
    pub(crate) whole: BTreeSet<ObjectId>,
    /// The objects whose files the test has damaged.
    pub(crate) rotten: BTreeSet<ObjectId>,
    pub(crate) excerpts: BTreeSet<ObjectId>,
    /// Objects of which the test has ever destroyed a copy here, and when.
    pub(crate) destroyed: BTreeMap<ObjectId, Instant>,
}

impl Copies {
    pub(crate) fn has_intact(&self, object: ObjectId) -> bool {
        self.whole.contains(&object) && !self.rotten.contains(&object)
    }

    /// Whether the spool has a copy, or had one that the test destroyed.
    pub(crate) fn accounts_for(&self, object: ObjectId) -> bool {
        self.whole.contains(&object) || self.destroyed.contains_key(&object)
    }
}

/// The contents of all spools.
pub(crate) type Spools = BTreeMap<NodeId, Copies>;

/// A machine's spool disk, and the damage that the test has done to it and to its predecessors.
#[derive(Debug)]
pub(crate) struct SpoolDisk {
    pub(crate) disk: SimulatedDisk,
    /// The damaged contents of each copy. A rewritten copy has none of them.
    rotten: BTreeMap<ObjectId, Vec<SimulatedFile>>,
    destroyed: BTreeMap<ObjectId, Instant>,
}

impl SpoolDisk {
    pub(crate) fn new(disk: SimulatedDisk) -> Self {
        Self { disk, rotten: BTreeMap::new(), destroyed: BTreeMap::new() }
    }

    pub(crate) fn replace(&mut self, disk: SimulatedDisk) {
        self.destroyed.extend(self.files(WHOLE).into_keys().map(|object| (object, Instant::now())));
        self.rotten.clear();
        self.disk = disk;
    }

    pub(crate) fn copies(&self) -> Copies {
        let whole = self.files(WHOLE);
        let is_rotten = |object: &ObjectId| {
            let content = whole.get(object).and_then(|file| self.disk.file(&file.name));
            content.is_some_and(|content| self.rotten[object].contains(&content))
        };
        Copies {
            rotten: self.rotten.keys().copied().filter(is_rotten).collect(),
            whole: whole.into_keys().collect(),
            excerpts: self.files(EXCERPT).into_keys().collect(),
            destroyed: self.destroyed.clone(),
        }
    }

    /// Silently flips a bit in about half of the files. Each file is corrupted only once, because a second
    /// flip could undo the first.
    pub(crate) fn rot(&mut self, random: &Random) {
        for (object, file) in self.files(WHOLE).into_iter().filter(|(_, file)| file.length > 0) {
            if random.below(2) == 0 && !self.rotten.contains_key(&object) {
                self.destroyed.insert(object, Instant::now());
                let position = random.below(file.length);
                self.disk.rot(&file.name, position, 1);
                self.rotten.entry(object).or_default().extend(self.disk.file(&file.name));
            }
        }
        for file in self.files(EXCERPT).into_values().filter(|file| file.length > 0 && random.below(2) == 0) {
            self.disk.rot(&file.name, random.below(file.length), 1);
        }
    }

    /// Records which copies differ from the files `before` some damage.
    pub(crate) fn note_damage(&mut self, before: &Files) {
        for (name, file) in before {
            let now = self.disk.file(name);
            if let Some(object) = object_of(name, WHOLE).filter(|_| now.as_ref() != Some(file)) {
                self.destroyed.insert(object, Instant::now());
                self.rotten.entry(object).or_default().extend(now);
            }
        }
    }

    /// Makes every excerpt unreadable.
    pub(crate) fn erase_excerpts(&self) {
        const HEAD: [u8; 8] = [0; 8];
        for file in self.files(EXCERPT).into_values() {
            self.disk.overwrite(&file.name, 0, &HEAD);
        }
    }

    fn files(&self, ending: &str) -> BTreeMap<ObjectId, FileEntry> {
        let numbered = |file: FileEntry| Some((object_of(&file.name, ending)?, file));
        self.disk.files().into_iter().filter_map(numbered).collect()
    }
}

fn object_of(name: &str, ending: &str) -> Option<ObjectId> {
    name.strip_suffix(ending)?.parse().ok().map(ObjectId)
}

/// Whether `node` has an excerpt of an object of which no other spool has anything.
pub(crate) fn has_sole_excerpt(spools: &Spools, node: NodeId) -> bool {
    let is_elsewhere = |object: &ObjectId| {
        let mut others = spools.iter().filter(|(other, _)| **other != node);
        others.any(|(_, copies)| copies.excerpts.contains(object) || copies.has_intact(*object))
    };
    !spools[&node].excerpts.iter().all(is_elsewhere)
}

/// Whether an object is prepared by a process that can still commit it, or is younger than the image.
pub(crate) fn may_be_committed(image: &Image, object: ObjectId) -> bool {
    match image.object(object) {
        Some(&ObjectState::Prepared { node, broker_epoch, .. }) => {
            image.is_live(node) && image.broker_epoch(node) == Some(broker_epoch)
        }
        Some(_) => false,
        None => object >= image.next_object(),
    }
}

/// Whether every object that has lost a copy has `min_copies` intact copies again, so that another loss is
/// allowed. Other objects are not checked, because the product must guarantee their redundancy.
pub(crate) fn lost_replicas_are_restored(image: &Image, spools: &Spools, min_copies: usize) -> bool {
    let is_whole = |object: ObjectId| {
        let holders = image.parked(object).map_or(&[][..], |parked| &parked.holders);
        holders.iter().filter(|holder| spools[*holder].has_intact(object)).count() >= min_copies
    };
    let has_lost_one = |object: ObjectId, holders: &[NodeId]| {
        // The copies of a removed broker count as lost, even if its disk survives.
        let has_left =
            |node: &NodeId, copies: &Copies| copies.whole.contains(&object) && !holders.contains(node);
        spools.iter().any(|(node, copies)| copies.destroyed.contains_key(&object) || has_left(node, copies))
    };
    let committed = image.backlog().filter(|(object, parked)| has_lost_one(*object, &parked.holders));
    // Their commit, and the command that lists the lost copy, may be in flight.
    let destroyed = spools.values().flat_map(|copies| &copies.destroyed);
    let prepared =
        destroyed.filter(|(object, at)| at.elapsed() < COMMIT_LIMIT && may_be_committed(image, **object));
    committed.map(|(object, _)| object).chain(prepared.map(|(object, _)| *object)).all(is_whole)
}
