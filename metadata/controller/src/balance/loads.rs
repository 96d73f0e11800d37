//! The load of each partition, estimated from the brokers' reports.
//!
//! Samples belong to partitions and are summed for their present leaders. A move therefore shows in the sums immediately, and the
//! balancer does not correct the same imbalance twice.

use std::collections::BTreeMap;
use std::ops::{Add, Mul};

use aquifer_image::Image;
use aquifer_types::NodeId;

use crate::PartitionKey;
use crate::report::{LoadReport, Usage};

/// The number of samples that are kept for each partition.
pub(super) const SAMPLES: usize = 6;

/// The number of the newest samples that make up the recent load. The oldest one is left out, because a change that all samples
/// show may have begun in the middle of it.
pub(super) const RECENT: usize = SAMPLES - 1;

/// The time constant of the long-term average, in samples.
const AVERAGED_SAMPLES: u32 = 60;

/// A report about a longer interval does not describe the present. It is the first one after a time without a controller.
const LONGEST_INTERVAL_MS: u64 = 15_000;

/// The number of samples that are skipped after a partition has moved. Its clients pause and then catch up meanwhile.
const SKIPPED_AFTER_MOVE: u8 = 2;

/// A written byte crosses the network five times: from the producer, to two mirrors, to the store, and in a merge. A byte that is
/// read crosses it once, and once more if it comes from the store.
const READ_COST: f64 = 0.25;

/// The cost of a batch or a fetch, in written bytes.
const REQUEST_COST: f64 = 512.0;

/// Work per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Sample {
    pub(super) written: f64,
    pub(super) read: f64,
    pub(super) store: f64,
    pub(super) requests: f64,
}

impl Sample {
    fn of(usage: Usage, interval_ms: u64) -> Self {
        let total = Self {
            written: usage.written_bytes as f64,
            read: usage.read_bytes as f64,
            store: usage.store_bytes as f64,
            requests: usage.requests as f64,
        };
        total * (1000.0 / interval_ms as f64)
    }

    /// The whole work, in written bytes per second.
    pub(super) fn load(self) -> f64 {
        self.written + (self.read + self.store) * READ_COST + self.requests * REQUEST_COST
    }
}

impl Add for Sample {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            written: self.written + other.written,
            read: self.read + other.read,
            store: self.store + other.store,
            requests: self.requests + other.requests,
        }
    }
}

impl Mul<f64> for Sample {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self {
            written: self.written * factor,
            read: self.read * factor,
            store: self.store * factor,
            requests: self.requests * factor,
        }
    }
}

/// The period that a load refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Period {
    /// One sample, by its age. The newest one is 0.
    Sample(usize),
    /// The mean of the last [`RECENT`] samples.
    Recent,
    /// The long-term average.
    Average,
}

/// The samples of one partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Track {
    /// Newest first.
    samples: [Sample; SAMPLES],
    recent: Sample,
    average: Sample,
    to_skip: u8,
}

impl Track {
    pub(super) fn over(&self, period: Period) -> Sample {
        match period {
            Period::Sample(age) => self.samples[age],
            Period::Recent => self.recent,
            Period::Average => self.average,
        }
    }

    /// Adds a sample. Without a measurement, the partition is assumed to continue as before.
    /// `averaged` is the number of samples in the average, including this one.
    fn push(&mut self, measured: Option<Sample>, averaged: u32) {
        // On a new controller, the recent load still includes zeros for the samples that have not been taken.
        let before = if averaged as usize <= RECENT { self.average } else { self.recent };
        let sample = measured.filter(|_| self.to_skip == 0).unwrap_or(before);
        let average_weight = 1.0 / f64::from(averaged);
        self.to_skip = self.to_skip.saturating_sub(1);
        self.samples.copy_within(..SAMPLES - 1, 1);
        self.samples[0] = sample;
        self.recent =
            self.samples[..RECENT].iter().copied().fold(Sample::default(), Add::add) * (1.0 / RECENT as f64);
        self.average = self.average * (1.0 - average_weight) + sample * average_weight;
    }

    fn is_idle(&self) -> bool {
        self.average.load() < 1.0 && self.samples.iter().all(|sample| sample.load() < 1.0)
    }
}

/// The sums over the partitions that a broker leads.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) recent: Sample,
    pub(super) average: Sample,
    /// The recent load of the busiest partition.
    pub(super) largest: f64,
}

impl Totals {
    fn with(self, track: &Track) -> Self {
        let largest = self.largest.max(track.recent.load());
        Self { recent: self.recent + track.recent, average: self.average + track.average, largest }
    }
}

/// The tracks of all partitions that have had traffic, by leader.
#[derive(Debug, Default)]
pub(super) struct Loads {
    tracks: BTreeMap<NodeId, BTreeMap<PartitionKey, Track>>,
    /// The totals of the brokers whose tracks have not changed since the last sample.
    totals: BTreeMap<NodeId, Totals>,
    /// The image whose leaders `tracks` follows.
    image: Option<Image>,
    /// The number of samples that were taken.
    taken: usize,
    /// The number of samples in the averages.
    averaged: u32,
    /// The value of `taken` after each broker's last usable report.
    heard: BTreeMap<NodeId, usize>,
}

impl Loads {
    /// Moves the tracks to the leaders that `image` names. The cost is proportional to the changes.
    pub(super) fn follow(&mut self, image: &Image) {
        let Some(older) = self.image.replace(image.clone()) else { return };
        for change in image.partition_changes(&older) {
            let key = (change.topic, change.index);
            let (from, to) = (change.old.and_then(|it| it.leader), change.new.and_then(|it| it.leader));
            let is_moving = change.new.is_some_and(|partition| partition.moving.is_some());
            if from == to && !is_moving {
                continue;
            }
            for node in from.iter().chain(&to) {
                self.totals.remove(node);
            }
            let track = from.and_then(|from| self.tracks.get_mut(&from)?.remove(&key));
            if let (Some(track), Some(to)) = (track, to) {
                let track = Track { to_skip: SKIPPED_AFTER_MOVE, ..track };
                self.tracks.entry(to).or_default().insert(key, track);
            }
        }
    }

    /// Takes one sample of every partition.
    pub(super) fn observe(&mut self, image: &Image, reports: &BTreeMap<NodeId, LoadReport>) {
        self.follow(image);
        self.tracks.retain(|node, _| image.broker(*node).is_some());
        self.heard.retain(|node, _| image.broker(*node).is_some());
        self.totals.clear();
        self.taken += 1;
        self.averaged = (self.averaged + 1).min(AVERAGED_SAMPLES);

        for node in image.brokers().map(|broker| broker.node) {
            let tracks = self.tracks.entry(node).or_default();
            let is_usable = |report: &&LoadReport| (1..=LONGEST_INTERVAL_MS).contains(&report.interval_ms);
            let Some(measured) = reports.get(&node).filter(is_usable).map(samples) else {
                tracks.values_mut().for_each(|track| track.push(None, self.averaged));
                continue;
            };
            self.heard.insert(node, self.taken);
            // Both are sorted, so one pass pairs the samples with their tracks.
            let (mut measured, mut untracked) = (measured.into_iter().peekable(), Vec::new());
            tracks.retain(|key, track| {
                while let Some(earlier) = measured.next_if(|(next, _)| next < key) {
                    untracked.push(earlier);
                }
                let sample = measured.next_if(|(next, _)| next == key).map(|(_, sample)| sample);
                track.push(Some(sample.unwrap_or_default()), self.averaged);
                !track.is_idle()
            });
            for ((topic, index), sample) in untracked.into_iter().chain(measured) {
                if image.partition(topic, index).is_some_and(|partition| partition.leader == Some(node)) {
                    tracks.entry((topic, index)).or_default().push(Some(sample), self.averaged);
                }
            }
            self.totals.insert(node, tracks.values().fold(Totals::default(), Totals::with));
        }
    }

    /// Starts the averages again from the recent load. After a step, the old averages would call for the opposite moves.
    pub(super) fn restart_averages(&mut self) {
        self.totals.clear();
        self.averaged = RECENT as u32;
        for track in self.tracks.values_mut().flat_map(BTreeMap::values_mut) {
            track.average = track.recent;
        }
    }

    /// Whether all samples have been measured.
    pub(super) fn is_complete(&self) -> bool {
        self.taken >= SAMPLES
    }

    /// Whether at least one of the broker's recent samples has been measured.
    pub(super) fn has_heard(&self, node: NodeId) -> bool {
        self.heard.get(&node).is_some_and(|heard| self.taken - heard < RECENT)
    }

    /// The tracks of the partitions that a broker leads.
    pub(super) fn of(&self, node: NodeId) -> impl Iterator<Item = (PartitionKey, &Track)> {
        self.tracks.get(&node).into_iter().flatten().map(|(key, track)| (*key, track))
    }

    /// The load of a partition that `node` leads.
    pub(super) fn partition(&self, node: NodeId, key: PartitionKey, period: Period) -> f64 {
        let track = self.tracks.get(&node).and_then(|tracks| tracks.get(&key));
        track.map_or(0.0, |track| track.over(period).load())
    }

    pub(super) fn broker(&self, node: NodeId) -> Totals {
        let sum = || self.of(node).map(|(_, track)| track).fold(Totals::default(), Totals::with);
        self.totals.get(&node).copied().unwrap_or_else(sum)
    }
}

/// The samples of a report, by partition.
fn samples(report: &LoadReport) -> Vec<(PartitionKey, Sample)> {
    let mut samples = Vec::new();
    for (topic, used) in &report.partitions {
        samples
            .extend(used.iter().map(|(index, it)| ((*topic, *index), Sample::of(*it, report.interval_ms))));
    }
    samples.sort_unstable_by_key(|(key, _)| *key);
    samples
}
