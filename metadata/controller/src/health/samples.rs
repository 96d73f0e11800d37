//! One broker's recent reports, and the statistics that are derived from them.

use std::collections::VecDeque;

use crate::LoadReport;

/// The period that the statistics cover.
pub(super) const WINDOW_MS: u64 = 20_000;
/// Stalls are kept for longer, because most reports of a stalling broker may contain none.
const STALL_WINDOW_MS: u64 = 30_000;
/// The minimum time between the first and the last bad report. The first report also covers the interval before it.
const SUSTAINED_MS: u64 = 13_000;
/// The minimum number of bad reports.
const MIN_BAD_REPORTS: usize = 4;
/// Stalls have ended if there was none for this long.
const STALLS_ENDED_MS: u64 = 10_000;
/// A report that covers a longer interval does not describe the present. A new controller's first report can be such a report.
const MAX_INTERVAL_MS: u64 = 15_000;

/// The reports of one broker, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Samples {
    samples: VecDeque<Sample>,
    now_ms: u64,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at_ms: u64,
    interval_ms: u64,
    disk_us: Option<f64>,
    stalled_ms: u64,
    /// The part of `stalled_ms` for which the process was paused.
    paused_ms: u64,
    written_bytes: f64,
}

impl Samples {
    /// Advances the time at which all windows end.
    pub(super) fn expire(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.samples.retain(|sample| now_ms < sample.at_ms + STALL_WINDOW_MS);
    }

    /// Adds a report, and returns whether it is usable. `delay` is the fraction of the time for which the broker has held up commits.
    pub(super) fn push(&mut self, report: &LoadReport, delay: f64, at_ms: u64) -> bool {
        if !(1..=MAX_INTERVAL_MS).contains(&report.interval_ms) {
            return false;
        }
        let usages = report.partitions.iter().flat_map(|(_, partitions)| partitions);
        let delayed_ms = (delay * report.interval_ms as f64) as u64;
        self.samples.push_back(Sample {
            at_ms,
            interval_ms: report.interval_ms,
            disk_us: report.vitals.disk_latency_us.map(|micros| micros as f64),
            stalled_ms: report.vitals.stalled_ms.max(delayed_ms).min(STALL_WINDOW_MS),
            paused_ms: report.vitals.stalled_ms.min(STALL_WINDOW_MS),
            written_bytes: usages.map(|(_, usage)| usage.written_bytes as f64).sum(),
        });
        true
    }

    pub(super) fn newest_ms(&self) -> Option<u64> {
        self.samples.back().map(|sample| sample.at_ms)
    }

    /// Written bytes per second.
    pub(super) fn write_rate(&self) -> Option<f64> {
        self.per_ms(WINDOW_MS, |sample| sample.written_bytes).map(|rate| rate * 1e3)
    }

    /// The median disk latency.
    pub(super) fn disk_us(&self) -> Option<f64> {
        median(self.disk_latencies().map(|(_, micros)| micros))
    }

    /// Whether three quarters of the measurements reach `limit_us`, including the newest one, and have done so for long enough.
    pub(super) fn has_sustained_disk_latency(&self, limit_us: f64) -> bool {
        let slow = || self.disk_latencies().filter(|(_, micros)| *micros >= limit_us);
        let (Some((first_ms, _)), Some((last_ms, last_us))) = (slow().next(), self.disk_latencies().last())
        else {
            return false;
        };
        last_us >= limit_us
            && last_ms >= first_ms + SUSTAINED_MS
            && slow().count() >= MIN_BAD_REPORTS
            && slow().count() * 4 >= self.disk_latencies().count() * 3
    }

    /// Whether the newest measurement reaches `limit_us`, and is not the only one that does.
    pub(super) fn disk_is_slow_again(&self, limit_us: f64) -> bool {
        self.disk_latencies().last().is_some_and(|(_, micros)| micros >= limit_us)
            && self.disk_latencies().filter(|(_, micros)| *micros >= limit_us).count() > 1
    }

    /// The fraction of the last `window_ms` for which the broker was stalled.
    pub(super) fn stalled_fraction(&self, window_ms: u64) -> Option<f64> {
        self.per_ms(window_ms, |sample| sample.stalled_ms as f64).map(|fraction| fraction.min(1.0))
    }

    /// Whether the disk explains the stalls: its recent latencies reach `limit_us`, and the process was mostly running.
    pub(super) fn stalls_are_due_to_disk(&self, limit_us: f64) -> bool {
        let total = |ms: fn(&Sample) -> u64| self.within(WINDOW_MS).map(ms).sum::<u64>();
        self.disk_is_slow_again(limit_us)
            && 2 * total(|sample| sample.paused_ms) < total(|sample| sample.stalled_ms)
    }

    pub(super) fn has_just_stalled(&self) -> bool {
        self.samples.back().is_some_and(|sample| sample.stalled_ms > 0)
    }

    /// Whether several reports contain stalls, which together reach `fraction` of the time.
    pub(super) fn stalls_repeatedly(&self, fraction: f64) -> bool {
        self.within(WINDOW_MS).filter(|sample| sample.stalled_ms > 0).count() > 1
            && self.stalled_fraction(WINDOW_MS).is_some_and(|stalled| stalled >= fraction)
    }

    /// If stalls have recurred for long enough: the paused fraction of the time since the first one, and a window that includes them all.
    ///
    /// The longest stall is left out, so that a single long pause does not turn a few short ones into a symptom.
    pub(super) fn sustained_stalls(&self) -> Option<(f64, u64)> {
        let stalls = || self.samples.iter().filter(|sample| sample.stalled_ms > 0);
        let (first_ms, last_ms) = (stalls().next()?.at_ms, stalls().next_back()?.at_ms);
        if stalls().count() < MIN_BAD_REPORTS
            || last_ms < first_ms + SUSTAINED_MS
            || self.now_ms >= last_ms + STALLS_ENDED_MS
        {
            return None;
        }
        let lengths = || stalls().map(|sample| sample.stalled_ms);
        let stalled_ms = lengths().sum::<u64>() - lengths().max()?;
        let span_ms = self.now_ms.saturating_sub(first_ms);
        let measured_ms: u64 = self.within(span_ms).map(|sample| sample.interval_ms).sum();
        Some((stalled_ms as f64 / measured_ms.max(1) as f64, span_ms + 1))
    }

    fn within(&self, window_ms: u64) -> impl Iterator<Item = &Sample> {
        self.samples.iter().filter(move |sample| self.now_ms < sample.at_ms + window_ms)
    }

    fn disk_latencies(&self) -> impl Iterator<Item = (u64, f64)> {
        self.within(WINDOW_MS).filter_map(|sample| Some((sample.at_ms, sample.disk_us?)))
    }

    fn per_ms(&self, window_ms: u64, amount: impl Fn(&Sample) -> f64) -> Option<f64> {
        let measured_ms: u64 = self.within(window_ms).map(|sample| sample.interval_ms).sum();
        (measured_ms > 0).then(|| self.within(window_ms).map(amount).sum::<f64>() / measured_ms as f64)
    }
}

/// The upper median. A broker with two peers is thus compared with the slower one.
pub(super) fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}
