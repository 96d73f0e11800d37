//! The journal of restore points in ordinary runs.

use std::time::Duration;

use aquifer_runtime::Random;
use aquifer_types::LogIndex;

use crate::operator::until;
use crate::world::World;

/// The default of `store.journal.interval.ms`.
pub(crate) const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
/// Runs with an interval up to this one take points while faults are injected.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a healthy cluster with a short interval may take to publish a point.
const PUBLISHING_LIMIT: Duration = Duration::from_secs(40);

/// `store.journal.interval.ms` of a seed. It is short in a sixth of the runs, because each point costs every broker three entries
/// and an upload. After the first point, deletions cause further points sooner than the interval.
pub(crate) fn interval(seed: u64) -> Duration {
    // Drawn separately, so that the rest of a seed's scenario does not depend on it.
    let random = Random::seeded(seed.wrapping_mul(43).wrapping_add(31));
    match random.below(6) {
        0 => Duration::from_millis(1_000 + random.below(4_000)),
        _ => DEFAULT_INTERVAL * (1 + random.below(4) as u32),
    }
}

/// The newest entry that any process has applied. A point with a higher id begins later.
pub(crate) fn position(world: &World) -> LogIndex {
    world.newest_image_ever().map_or_else(LogIndex::default, |image| image.applied())
}

/// Checks that a healthy cluster with a short interval publishes a point that began after the entry `after`.
pub(crate) async fn check_progress(world: &World, after: LogIndex) {
    let published = || world.newest_image().and_then(|image| image.restore_point()).map(|point| point.id);
    if world.scenario.journal_interval <= SHORT_INTERVAL
        && !until(PUBLISHING_LIMIT, || published() > Some(after)).await
    {
        let text = format_args!("no point has followed entry {after} within {PUBLISHING_LIMIT:?}");
        world.trace.violation("restore points are written", text);
    }
}
