//! Metrics of the records that share groups have in flight on this broker.

use std::fmt::Result;

use aquifer_group_apis::ShareSessions;
use aquifer_shares::ShareStats;

use super::catalog;
use super::encoder::Encoder;

pub(super) fn write(out: &mut Encoder<'_>, sessions: &ShareSessions) -> Result {
    let stats = sessions.shares().stats();
    out.single(catalog::SHARE_SESSIONS, sessions.count())?;
    out.single(catalog::SHARE_PARTITIONS, stats.partitions)?;
    out.single(catalog::SHARE_LOCKED, stats.locked_records)?;
    out.single(catalog::SHARE_DELIVERED, stats.first_deliveries)?;
    out.single(catalog::SHARE_REDELIVERED, stats.redeliveries)?;
    out.single(catalog::SHARE_EXPIRED, stats.expired_locks)?;
    out.single(catalog::SHARE_DEAD_LETTERS, stats.dead_letters)?;
    out.single(catalog::SHARE_DEAD_LETTERS_DROPPED, stats.dropped_dead_letters)?;
    out.single(catalog::SHARE_COORDINATOR_RETRIES, stats.coordinator_retries)?;
    let mut family = out.family(catalog::SHARE_ACKNOWLEDGED)?;
    let mut by_type = ShareStats::ACK_TYPES.into_iter().zip(stats.acknowledged);
    by_type.try_for_each(|(kind, records)| family.series(&[kind], records))
}
