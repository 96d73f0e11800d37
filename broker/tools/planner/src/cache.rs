//! The disk cache of a broker, and whether the hardware can afford it.

use serde::Serialize;

use crate::broker::{self, Broker};
use crate::flow::Flow;
use crate::limits::{self, Limit, Resource};
use crate::plan::Plan;
use crate::site::Site;
use crate::units::DAY;

/// The disk cache of one broker. All amounts are 0 if the cache is disabled.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct DiskCache {
    /// Its capacity while the spool is empty.
    pub bytes: f64,
    /// The history that it holds at the average rate.
    pub seconds: f64,
    /// Its part of the writes to the WAL drive.
    pub drive_bytes_per_day: f64,
    /// Set if a cache needs more hardware than the load itself.
    pub conflict: Option<CacheConflict>,
}

/// A limit that the disk cache exceeds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct CacheConflict {
    /// The number of brokers in a plan without the cache.
    pub brokers: u32,
    /// The limit that these brokers exceed with the cache.
    pub limit: Limit,
    /// The number of brokers on which the load fits with the cache, if the plan may choose it.
    pub brokers_with_cache: Option<u32>,
}

impl DiskCache {
    pub(crate) fn of(site: &Site, brokers: u32, flow: &Flow) -> Self {
        let (bytes, writers) = (Broker::of(site, brokers).cache_bytes(site), broker::writers(site, brokers));
        Self {
            bytes,
            seconds: (bytes * writers / site.load.write_bytes_per_second).min(site.load.history_seconds()),
            drive_bytes_per_day: flow.cache_written_bytes_per_second * DAY / writers,
            conflict: None,
        }
    }
}

impl CacheConflict {
    /// Compares the plans of a site with and without the cache.
    pub(crate) fn between(site: &Site, with: &Plan, without: &Plan) -> Option<Self> {
        let brokers = without.brokers;
        if with.disk_cache.bytes <= 0.0 || (with.fits() && with.brokers <= brokers) {
            return None;
        }
        // A drive that wears out anyway wears out sooner with the cache.
        let is_due_to_cache = |resource| {
            resource == Resource::DriveEndurance
                || !without.limits.iter().any(|limit| limit.resource == resource && limit.is_exceeded())
        };
        let limits = limits::limits(site, brokers, &Flow::of(site, brokers));
        let limit =
            limits.into_iter().find(|limit| limit.is_exceeded() && is_due_to_cache(limit.resource))?;
        Some(Self { brokers, limit, brokers_with_cache: with.fits().then_some(with.brokers) })
    }
}
