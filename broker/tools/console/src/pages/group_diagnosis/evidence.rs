//! Everything that was measured about a group, and the figures that follow from it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use aquifer_kafka_client::{Group, GroupKind, Member, PartitionLag};

use crate::host::Gathered;
use crate::host::consumers::{GroupActivity, Progress, ReadConditions, Throttled, Unread};

/// Consumers commit every few seconds, so a delay below this is normal.
const CONSUMER_TOLERANCE_MS: i64 = 30_000;
/// Kafka Streams commits every 30 seconds by default.
const STREAMS_TOLERANCE_MS: i64 = 90_000;
/// Offsets advance in steps, so a forecast needs rates that cover several commits.
const CONSUMER_FORECAST_WINDOW_MS: i64 = 25_000;
const STREAMS_FORECAST_WINDOW_MS: i64 = 60_000;
/// The partitions whose oldest unread record is looked up. Each lookup can read from the object store.
pub(super) const MAX_LOOKUPS: usize = 64;

/// The measurements of one group at one time.
pub(super) struct Evidence<'a> {
    pub(super) now_ms: i64,
    pub(super) group: &'a Group,
    /// The partitions that are stalled come first, then those with the largest lag.
    pub(super) partitions: Vec<Row<'a>>,
    pub(super) activity: Result<GroupActivity, String>,
    pub(super) conditions: Gathered<ReadConditions>,
    /// Whether the user may see the users and the values of quotas.
    pub(super) may_see_quotas: bool,
    /// Whether any partition [lacks an offset](Row::lacks_offset).
    pub(super) has_unknown_backlog: bool,
}

/// The measurements of one partition.
pub(super) struct Row<'a> {
    pub(super) state: PartitionLag<'a>,
    pub(super) progress: Option<Progress>,
    pub(super) unread: Option<Unread>,
}

/// The sums over some partitions.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) partitions: usize,
    pub(super) lag: Option<i64>,
    /// The age of the oldest unread record that was looked up.
    pub(super) age_ms: Option<i64>,
    /// Records produced and consumed per second; `None` unless all partitions with an offset were measured over the same period.
    pub(super) rates: Option<(f64, f64)>,
    pub(super) forecast: Forecast,
}

/// How the lag will develop at the current rates.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Forecast {
    /// The rates are missing, or cover too few commits.
    #[default]
    NotMeasured,
    /// The lag shrinks, but the group has no offset in some partitions, whose records will also take its time.
    UnknownBacklog,
    NotShrinking,
    CatchesUp {
        records_per_second: f64,
        in_ms: i64,
    },
}

impl Row<'_> {
    /// Whether records wait for the group. Clients often leave a transaction marker at the end uncommitted.
    pub(super) fn has_unread(&self) -> bool {
        self.state.lag.is_some_and(|lag| lag > 0) && self.unread != Some(Unread::Nothing)
    }

    /// Whether the group has no offset, although the partition has had records.
    pub(super) fn lacks_offset(&self) -> bool {
        self.state.offset.is_none() && self.state.end != Some(0)
    }

    /// `None` also for a timestamp in the future, which says nothing about the age.
    pub(super) fn age_ms(&self, now_ms: i64) -> Option<i64> {
        let Some(Unread::Record { timestamp_ms, .. }) = self.unread else { return None };
        Some(now_ms.saturating_sub(timestamp_ms?))
            .filter(|age| *age > -CONSUMER_TOLERANCE_MS)
            .map(|age| age.max(0))
    }

    pub(super) fn stalled_ms(&self) -> i64 {
        self.progress.filter(|_| self.has_unread()).map_or(0, |progress| progress.stalled_ms)
    }
}

impl<'a> Evidence<'a> {
    /// The evidence without the conditions on the brokers.
    pub(super) fn new(
        group: &'a Group,
        partitions: Vec<PartitionLag<'a>>,
        activity: Result<GroupActivity, String>,
        now_ms: i64,
    ) -> Self {
        let measured = activity.iter().flat_map(|activity| &activity.progress);
        let progress: HashMap<_, _> =
            measured.map(|(topic, index, it)| ((topic.as_str(), *index), *it)).collect();
        let row = |state: PartitionLag<'a>| {
            let progress =
                progress.get(&(state.partition.topic.as_str(), state.partition.partition)).copied();
            Row { state, progress, unread: None }
        };
        let mut partitions: Vec<_> = partitions.into_iter().map(row).collect();
        let tolerance_ms = tolerance_ms(group);
        // A lag of one is usually a transaction marker, which must not displace the other partitions from the lookups.
        partitions.sort_by_key(|row| {
            Reverse((row.stalled_ms() >= tolerance_ms && row.state.lag > Some(1), row.state.lag))
        });
        let has_unknown_backlog = partitions.iter().any(Row::lacks_offset);
        let conditions = Gathered::default();
        Self { now_ms, group, partitions, activity, conditions, may_see_quotas: false, has_unknown_backlog }
    }

    /// The topic, partition and offset of the records that are worth looking up.
    pub(super) fn positions(&self) -> Vec<(String, i32, i64)> {
        let lagging = self.partitions.iter().filter(|row| row.has_unread()).map(|row| &row.state);
        let positions =
            lagging.filter_map(|it| Some((it.partition.topic.clone(), it.partition.partition, it.offset?)));
        positions.take(MAX_LOOKUPS).collect()
    }

    pub(super) fn set_conditions(&mut self, conditions: Gathered<ReadConditions>) {
        let found = conditions.responses.values().flat_map(|response| &response.unread);
        let found: HashMap<_, _> =
            found.map(|(topic, index, unread)| ((topic.as_str(), *index), unread)).collect();
        for row in &mut self.partitions {
            let place = &row.state.partition;
            row.unread = found.get(&(place.topic.as_str(), place.partition)).map(|unread| (*unread).clone());
        }
        self.conditions = conditions;
    }

    pub(super) fn tolerance_ms(&self) -> i64 {
        tolerance_ms(self.group)
    }

    /// Whether a partition is behind by more than the tolerance; `None` if the measurements cannot decide that.
    pub(super) fn is_behind(&self, row: &Row<'_>) -> Option<bool> {
        let (lag, tolerance_ms) = (row.state.lag?, self.tolerance_ms());
        if !row.has_unread() || self.is_stalled(row) {
            return Some(row.has_unread());
        }
        match row.age_ms(self.now_ms) {
            Some(age_ms) => Some(age_ms >= tolerance_ms),
            None => {
                let produced = row.progress.map(|progress| progress.produced).filter(|rate| *rate > 0.0)?;
                Some(lag as f64 / produced * 1000.0 >= tolerance_ms as f64)
            }
        }
    }

    pub(super) fn is_stalled(&self, row: &Row<'_>) -> bool {
        // The offset may have rested on a transaction marker long before the waiting record arrived.
        row.stalled_ms().min(row.age_ms(self.now_ms).unwrap_or(i64::MAX)) >= self.tolerance_ms()
    }

    pub(super) fn behind(&self) -> Vec<&Row<'a>> {
        self.rows(|row| self.is_behind(row) == Some(true))
    }

    pub(super) fn rows(&self, is_wanted: impl Fn(&Row<'a>) -> bool) -> Vec<&Row<'a>> {
        self.partitions.iter().filter(|row| is_wanted(row)).collect()
    }

    pub(super) fn totals(&self, rows: &[&Row<'a>]) -> Totals {
        let lag = rows.iter().filter_map(|row| row.state.lag).reduce(i64::saturating_add);
        let progress = total_progress(rows);
        Totals {
            partitions: rows.len(),
            lag,
            age_ms: rows.iter().filter_map(|row| row.age_ms(self.now_ms)).max(),
            rates: progress.map(|it| (it.produced, it.consumed)),
            forecast: self.forecast(lag, progress),
        }
    }

    fn forecast(&self, lag: Option<i64>, progress: Option<Progress>) -> Forecast {
        let (Some(lag), Some(progress)) = (lag, progress) else { return Forecast::NotMeasured };
        let is_streams = self.group.kind == GroupKind::Streams;
        let min_window_ms = if is_streams { STREAMS_FORECAST_WINDOW_MS } else { CONSUMER_FORECAST_WINDOW_MS };
        let records_per_second = progress.consumed - progress.produced;
        if progress.window_ms < min_window_ms {
            Forecast::NotMeasured
        } else if records_per_second <= 0.0 {
            Forecast::NotShrinking
        } else if self.has_unknown_backlog {
            Forecast::UnknownBacklog
        } else {
            Forecast::CatchesUp {
                records_per_second,
                in_ms: (lag as f64 / records_per_second * 1000.0) as i64,
            }
        }
    }

    pub(super) fn total(&self) -> Totals {
        self.totals(&self.rows(|_| true))
    }

    /// The members with the sums over their partitions, the largest lag first. Empty for a share group, whose members share partitions.
    pub(super) fn members(&self) -> Vec<(&'a Member, Totals)> {
        if self.group.kind == GroupKind::Share {
            return Vec::new();
        }
        let mut rows = BTreeMap::<&str, Vec<&Row<'a>>>::new();
        for row in &self.partitions {
            for member in &row.state.members {
                rows.entry(&member.id).or_default().push(row);
            }
        }
        let totals = |member: &Member| {
            self.totals(rows.get(member.id.as_str()).map(Vec::as_slice).unwrap_or_default())
        };
        let mut members: Vec<_> = self.group.members.iter().map(|member| (member, totals(member))).collect();
        members.sort_by_key(|(_, totals)| Reverse(totals.lag));
        members
    }

    /// The throttled clients with their brokers, the longest pauses first.
    pub(super) fn throttled(&self) -> Vec<(u32, &Throttled)> {
        let mut all = Vec::new();
        for (node, response) in &self.conditions.responses {
            all.extend(response.throttled.iter().map(|client| (*node, client)));
        }
        all.sort_by(|(_, one), (_, other)| other.paused_share.total_cmp(&one.paused_share));
        all
    }

    /// The bytes per second that are fetched from the group's topics, and the part from the store; `None` unless all brokers measured them.
    pub(super) fn topic_reads(&self) -> Option<(f64, f64)> {
        let Gathered { responses, missing } = &self.conditions;
        let sums = responses
            .values()
            .try_fold((0.0, 0.0), |(all, store), it| Some((all + it.bytes_out?, store + it.store_bytes_out)));
        sums.filter(|_| missing.is_empty() && !responses.is_empty())
    }
}

/// The sum of the rates of the partitions with an offset; `None` unless all of them were measured over the same period.
fn total_progress(rows: &[&Row<'_>]) -> Option<Progress> {
    let mut measured = rows.iter().filter(|row| row.state.offset.is_some()).map(|row| row.progress);
    let mut total = measured.next()??;
    for progress in measured {
        let progress = progress?;
        if progress.window_ms != total.window_ms {
            return None;
        }
        total.produced += progress.produced;
        total.consumed += progress.consumed;
    }
    Some(total)
}

fn tolerance_ms(group: &Group) -> i64 {
    if group.kind == GroupKind::Streams { STREAMS_TOLERANCE_MS } else { CONSUMER_TOLERANCE_MS }
}
