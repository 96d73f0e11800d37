//! The cost of the metadata, which every node bears for the uploads of all brokers.

use serde::Serialize;

use crate::broker::{self, Broker};
use crate::flow::upload_seconds;
use crate::site::Site;
use crate::units::DAY;

/// The cost of a range from its commit to its merge, and the additional cost of an upload.
struct UnitCost {
    range: f64,
    upload: f64,
}

/// CPU seconds on a broker.
const BROKER_CPU: UnitCost = UnitCost { range: 3.2e-6, upload: 100e-6 };
/// CPU seconds on the active controller.
const CONTROLLER_CPU: UnitCost = UnitCost { range: 4.3e-6, upload: 1e-3 };
/// Bytes in the metadata log, which every broker receives.
const LOG_BYTES: UnitCost = UnitCost { range: 12.4, upload: 200.0 };
/// Bytes that a controller writes to its drive, including snapshots.
const DRIVE_BYTES: UnitCost = UnitCost { range: 24.8, upload: 16e3 };
/// The controllers, which share the feed.
const CONTROLLERS: f64 = 3.0;

/// The work that the uploads of the whole cluster cause.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Metadata {
    /// The size of a full upload.
    pub upload_bytes: f64,
    /// The ranges that uploads commit.
    pub ranges_per_second: f64,
    /// The cores with which each broker applies them.
    pub broker_cores: f64,
    /// The same for the active controller, which also logs and distributes them.
    pub controller_cores: f64,
    /// The feed that each controller sends.
    pub feed_bytes_per_second: f64,
    /// The writes to each controller's drive.
    pub drive_bytes_per_day: f64,
}

impl Metadata {
    /// The work at `factor` times the average write rate.
    pub(crate) fn of(site: &Site, brokers: u32, factor: f64) -> Self {
        let (total, writers) = (site.load.write_bytes_per_second * factor, broker::writers(site, brokers));
        let upload_bytes =
            broker::upload_bytes(site, brokers, total, Broker::of(site, brokers).backlog_bytes());
        let uploads = writers / upload_seconds(site, total / writers, upload_bytes);
        let ranges = uploads * broker::ranges_per_upload(site, brokers, total / uploads);
        let cost = |unit: UnitCost| ranges * unit.range + uploads * unit.upload;
        Self {
            upload_bytes,
            ranges_per_second: ranges,
            broker_cores: cost(BROKER_CPU),
            controller_cores: cost(CONTROLLER_CPU),
            feed_bytes_per_second: cost(LOG_BYTES)
                * (f64::from(brokers) / CONTROLLERS).max(CONTROLLERS - 1.0),
            drive_bytes_per_day: cost(DRIVE_BYTES) * DAY,
        }
    }
}
