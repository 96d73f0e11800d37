//! The same load on Apache Kafka, on the same kind of host.

use serde::Serialize;

use crate::flow::Flow;
use crate::limits::{self, PARTITIONS_PER_BROKER, USABLE};
use crate::plan::FEWEST_BROKERS;
use crate::site::{Prices, Site};
use crate::units::TB;

/// A way to carry the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum System {
    /// Aquifer with mirrored WALs.
    Aquifer,
    /// Kafka with all records on the brokers' disks.
    Kafka,
    /// Kafka with its older records in the object store.
    KafkaTiered,
}

/// What one system needs.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Alternative {
    /// The system.
    pub system: System,
    /// The number of brokers.
    pub brokers: u32,
    /// The raw capacity in all brokers: WAL drives, or Kafka's data disks.
    pub broker_raw_bytes: f64,
    /// The raw capacity of the object store.
    pub store_raw_bytes: f64,
    /// The average rate at which all brokers send.
    pub sent_bytes_per_second: f64,
    /// The records that are copied when a broker is replaced.
    pub replacement_bytes: f64,
    /// The total cost, if prices were given.
    pub cost: Option<f64>,
}

pub(crate) fn compare(site: &Site, brokers: u32, flow: &Flow, store_raw_bytes: f64) -> Vec<Alternative> {
    let aquifer = Alternative {
        system: System::Aquifer,
        brokers,
        broker_raw_bytes: f64::from(brokers) * site.host.drive_bytes,
        store_raw_bytes,
        sent_bytes_per_second: flow.sent_bytes_per_second,
        replacement_bytes: 0.0,
        cost: None,
    };
    let is_tiered = site.kafka.local_retention_seconds < site.load.history_seconds();
    let all = [Some(aquifer), Some(kafka(site, false)), is_tiered.then(|| kafka(site, true))];
    let priced = |it: Alternative| Alternative { cost: site.prices.map(|prices| cost(&it, &prices)), ..it };
    all.into_iter().flatten().map(priced).collect()
}

pub(crate) fn cheapest(alternatives: &[Alternative]) -> Option<System> {
    let costs = alternatives.iter().rev().filter_map(|it| Some((it.system, it.cost?)));
    costs.min_by(|one, other| one.1.total_cmp(&other.1)).map(|(system, _)| system)
}

fn kafka(site: &Site, is_tiered: bool) -> Alternative {
    let Site { load, host, store, kafka, .. } = site;
    let (rate, history) = (load.write_bytes_per_second, load.history_seconds());
    let local_bytes = kafka.replicas * rate * if is_tiered { kafka.local_retention_seconds } else { history };
    let sent = (kafka.replicas - 1.0 + load.readers + f64::from(is_tiered)) * rate;
    let received = (kafka.replicas + if is_tiered { load.late_readers } else { 0.0 }) * rate;
    // As for Aquifer, the traffic must fit while one broker is down. Kafka is credited with unlimited disk speed and endurance.
    let survivors = [
        sent.max(received) * load.peak / (host.network_bytes_per_second * USABLE),
        limits::cores(site, 0.0) * load.peak / (f64::from(host.cores) * USABLE),
        f64::from(load.partitions) / PARTITIONS_PER_BROKER,
    ];
    let broker_raw_bytes = local_bytes / store.fill;
    let brokers = survivors.into_iter().fold(0.0, f64::max).ceil() + 1.0;
    let brokers = brokers.max(broker_raw_bytes / kafka.disk_bytes).max(kafka.replicas).ceil() as u32;
    let brokers = brokers.max(FEWEST_BROKERS);
    Alternative {
        system: if is_tiered { System::KafkaTiered } else { System::Kafka },
        brokers,
        broker_raw_bytes,
        store_raw_bytes: if is_tiered { rate * history * store.overhead / store.fill } else { 0.0 },
        sent_bytes_per_second: sent,
        replacement_bytes: local_bytes / f64::from(brokers),
        cost: None,
    }
}

fn cost(alternative: &Alternative, prices: &Prices) -> f64 {
    let brokers = f64::from(alternative.brokers);
    let store = prices.store_fixed + alternative.store_raw_bytes / TB * prices.store_tb;
    let disks = alternative.broker_raw_bytes / TB * prices.kafka_tb;
    let storage = match alternative.system {
        System::Aquifer => brokers * prices.wal_drive + store,
        System::Kafka => disks,
        System::KafkaTiered => disks + store,
    };
    brokers * prices.host + storage
}
