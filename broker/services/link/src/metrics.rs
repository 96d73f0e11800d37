//! The figures that a broker exports for each link.

use aquifer_image::{LinkState, LinkStop};

use crate::ErrorKind;
use crate::failures::FENCE;
use crate::groups::GroupState;
use crate::progress::Reporter;
use crate::status::{BEHIND_SECONDS, STANDBY_BEHIND_SECONDS};
use crate::topics::needs_source;

/// A link's figures on one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkMetrics {
    /// The name of the link.
    pub link: String,
    /// Offsets that the source has and this broker's partitions lack.
    pub copy_lag: u64,
    /// The time since these partitions last had all records of the source.
    pub copy_lag_seconds: u64,
    /// Whether the link is a standby, and that time is too long or something cannot be copied.
    pub is_standby_behind: bool,
    /// Whether the link has failed over, and cannot fence a source that responds.
    pub is_source_unfenced: bool,
    /// Whether a switch has begun and has not ended.
    pub is_switching: bool,
    /// Offsets of this broker's partitions that the source lacks, while it is kept current.
    pub return_lag: u64,
    /// For how long the source has lacked the oldest committed record among them.
    pub return_lag_seconds: u64,
    /// This broker's partitions that the link has stopped working on.
    pub stopped_partitions: u64,
    /// Tasks and partitions whose last attempt has failed.
    pub failures: u64,
    /// Moved groups that have members on the source.
    pub groups_on_both: u64,
    /// Bytes copied from the source.
    pub copied_bytes: u64,
    /// Bytes of producers that were forwarded to the source.
    pub forwarded_bytes: u64,
    /// Bytes appended to the source to keep it current.
    pub returned_bytes: u64,
}

impl LinkMetrics {
    /// Whether the source is too far behind to count as current.
    pub fn is_source_behind(&self) -> bool {
        self.return_lag_seconds >= BEHIND_SECONDS
    }
}

/// The figures of a link on this broker, except for the counters of bytes.
pub(crate) fn of(reporter: &Reporter) -> LinkMetrics {
    let context = &reporter.context;
    let (image, progress, now_ms) =
        (context.broker.image(), reporter.progress(None), context.broker.now_ms());
    let mut metrics = LinkMetrics {
        link: context.name.to_string(),
        groups_on_both: progress.groups.iter().filter(|it| it.state == GroupState::OnBoth).count() as u64,
        is_source_unfenced: progress.failure_kinds.contains_key(FENCE),
        is_switching: context.link(&image).is_ok_and(|link| link.switch.is_some()),
        ..LinkMetrics::default()
    };
    if needs_source(&image, &context.name) {
        metrics.failures = (progress.failures.len()
            + progress.groups.iter().filter(|it| it.failure.is_some()).count())
            as u64;
    }
    for (key, partition) in &progress.partitions {
        let Some(link) = image.topic(key.0).and_then(|topic| topic.link.as_ref()) else { continue };
        let is_stopped = link.stopped.contains_key(&key.1);
        metrics.return_lag_seconds =
            metrics.return_lag_seconds.max(partition.return_lag_ms.unsigned_abs() / 1000);
        let is_deleted = link.stopped.get(&key.1) == Some(&LinkStop::Deleted);
        let lag_seconds = partition.lag_seconds(now_ms).filter(|_| !is_deleted).unwrap_or(0);
        metrics.copy_lag_seconds = metrics.copy_lag_seconds.max(lag_seconds);
        metrics.stopped_partitions += u64::from(is_stopped);
        metrics.failures +=
            u64::from(partition.failure.is_some() && !is_stopped && link.state != LinkState::Promoted);
        *(if link.state.follows() { &mut metrics.copy_lag } else { &mut metrics.return_lag }) +=
            partition.lag().unwrap_or(0);
    }
    // Topics, positions or ACLs that are not copied at all add nothing to the lag.
    let of_groups = progress.groups.iter().filter_map(|it| it.failure_kind);
    let is_incomplete = progress
        .failure_kinds
        .into_values()
        .chain(of_groups)
        .any(|kind| ![ErrorKind::Unreachable, ErrorKind::Cancelled].contains(&kind));
    metrics.is_standby_behind = context.is_standby()
        && (metrics.copy_lag_seconds >= STANDBY_BEHIND_SECONDS
            || (is_incomplete && !context.following.is_cancelled()));
    metrics
}
