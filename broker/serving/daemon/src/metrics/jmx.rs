//! Metrics under the names of the Prometheus JMX exporter, with its example configuration for Kafka 2.0 and later.
//!
//! A metric of Kafka that Aquifer cannot measure is absent. A constant in its place would make an alert look as if it worked.

use std::fmt::Result;

use aquifer_groups::{GroupKind, GroupPhase};
use aquifer_image::{Broker, Image};
use aquifer_kafka_client::code_name;
use aquifer_partition::Traffic;
use aquifer_quorum::{Quorum, Role};

use super::encoder::{Encoder, Metric};
use super::partitions::{Row, Rows};
use super::topics::Topics;
use super::{BrokerLayers, Page, catalog};
use crate::lag::Lags;
use crate::process_use::disk_bytes;
use crate::readiness::LEADER_SILENCE;

/// The values of Kafka's `BrokerState`.
const STARTING: u64 = 1;
const RUNNING: u64 = 3;

/// The metrics that a dedicated controller also has.
pub(super) fn write_node(out: &mut Encoder<'_>, page: &Page) -> Result {
    let status = page.quorum.as_ref().map(Quorum::status);
    // A leader keeps its role after the loss of its majority, whereas Kafka's resigns.
    let leads = status.as_ref().is_some_and(|it| it.role == Role::Leader);
    let has_majority = page.quorum.as_ref().is_some_and(|quorum| quorum.silence() < LEADER_SILENCE);
    out.single(catalog::JMX_ACTIVE_CONTROLLER, leads && has_majority)?;
    if let Some(status) = status {
        out.single(catalog::JMX_QUORUM_LEADER, status.leader.map_or(-1, |node| i64::from(node.get())))?;
        out.single(catalog::JMX_QUORUM_EPOCH, status.term)?;
        out.single(catalog::JMX_QUORUM_HIGH_WATERMARK, status.applied.get() + 1)?;
        out.single(catalog::JMX_QUORUM_LOG_END, status.last_log.get() + 1)?;
    }
    if let Some(broker) = &page.broker {
        write_cluster(out, &broker.metadata.image())?;
    } else if let Some(quorum) = &page.quorum {
        write_cluster(out, &quorum.image())?;
    }
    if let Some((read, written)) = disk_bytes() {
        out.single(catalog::JMX_DISK_READ, read)?;
        out.single(catalog::JMX_DISK_WRITTEN, written)?;
    }
    Ok(())
}

fn write_cluster(out: &mut Encoder<'_>, image: &Image) -> Result {
    let (live, fenced): (Vec<_>, Vec<_>) = image.brokers().partition(|broker| broker.serves());
    out.single(catalog::JMX_OFFLINE_PARTITIONS, image.partitions_without_leader())?;
    out.single(catalog::JMX_ACTIVE_BROKERS, live.len())?;
    out.single(catalog::JMX_FENCED_BROKERS, fenced.len())?;
    out.single(catalog::JMX_GLOBAL_TOPICS, image.topic_count())?;
    out.single(catalog::JMX_GLOBAL_PARTITIONS, image.partition_count())
}

pub(super) fn write_broker(
    out: &mut Encoder<'_>,
    broker: &BrokerLayers,
    topics: &Topics,
    lags: &Lags,
    limit: usize,
) -> Result {
    let serves = topics.image.broker(broker.node).is_some_and(Broker::serves);
    out.single(catalog::JMX_BROKER_STATE, if serves { RUNNING } else { STARTING })?;
    write_traffic(out, topics, limit)?;
    write_partitions(out, topics, limit)?;
    write_requests(out, broker)?;
    write_groups(out, lags)
}

fn write_traffic(out: &mut Encoder<'_>, topics: &Topics, limit: usize) -> Result {
    type Read = fn(&Traffic) -> u64;
    const TRAFFIC: [(Metric, Read); 7] = [
        (catalog::JMX_MESSAGES_IN, |traffic| traffic.written_records),
        (catalog::JMX_BYTES_IN, |traffic| traffic.written_bytes),
        (catalog::JMX_BYTES_OUT, |traffic| traffic.read_bytes),
        (catalog::JMX_PRODUCES, |traffic| traffic.appends),
        (catalog::JMX_FAILED_PRODUCES, |traffic| traffic.failed_appends),
        (catalog::JMX_FETCHES, |traffic| traffic.fetches),
        (catalog::JMX_FAILED_FETCHES, |traffic| traffic.failed_fetches),
    ];
    for (metric, value) in TRAFFIC {
        let mut family = out.family(metric)?;
        // As in Kafka: one series for all topics, then one for each topic.
        family.unlabelled(value(&topics.total))?;
        for (topic, used) in topics.by_name.iter().take(limit) {
            family.series(&[topic], value(&used.traffic))?;
        }
    }
    Ok(())
}

fn write_partitions(out: &mut Encoder<'_>, topics: &Topics, limit: usize) -> Result {
    let rows = Rows::new(topics, limit);
    rows.write(out, catalog::JMX_LOG_SIZE, |row| row.bytes as i64)?;
    rows.write(out, catalog::JMX_LOG_START, |row| row.partition.log_start_offset())?;
    rows.write(out, catalog::JMX_LOG_END, |row| row.partition.log_end_offset())?;
    rows.write(out, catalog::JMX_REPLICAS, |row| row.replicas.all as i64)?;
    rows.write(out, catalog::JMX_IN_SYNC_REPLICAS, |row| row.replicas.in_sync as i64)?;

    let count = rows.write_flag(out, catalog::JMX_IS_UNDER_REPLICATED, Row::is_under_replicated)?;
    out.single(catalog::JMX_UNDER_REPLICATED, count)?;
    let count = rows
        .write_flag(out, catalog::JMX_IS_UNDER_MIN_ISR, |row| row.partition.is_below_min_insync_replicas())?;
    out.single(catalog::JMX_UNDER_MIN_ISR, count)?;
    let count =
        rows.write_flag(out, catalog::JMX_IS_AT_MIN_ISR, |row| row.partition.is_at_min_insync_replicas())?;
    out.single(catalog::JMX_AT_MIN_ISR, count)?;

    out.single(catalog::JMX_LEADERS, topics.partitions.len())?;
    out.single(catalog::JMX_PARTITIONS, topics.partitions.len())
}

fn write_requests(out: &mut Encoder<'_>, broker: &BrokerLayers) -> Result {
    let mut family = out.family(catalog::JMX_REQUESTS)?;
    for (api, times) in broker.server.metrics().answer_times() {
        family.series(&[api], times.count())?;
    }
    let mut family = out.family(catalog::JMX_ERRORS)?;
    for (api, error, count) in broker.server.metrics().partition_errors() {
        family.series(&[&error.map_or_else(|| "NONE".to_owned(), code_name), api], count)?;
    }
    let mut family = out.family(catalog::JMX_CONNECTIONS)?;
    for (listener, open) in broker.server.connections_by_listener() {
        family.series(&[&listener], open)?;
    }
    Ok(())
}

/// As in Kafka, these metrics count only the groups of the classic protocol.
fn write_groups(out: &mut Encoder<'_>, lags: &Lags) -> Result {
    const STATES: [(Metric, GroupPhase); 4] = [
        (catalog::JMX_GROUPS_EMPTY, GroupPhase::Empty),
        (catalog::JMX_GROUPS_PREPARING, GroupPhase::PreparingRebalance),
        (catalog::JMX_GROUPS_COMPLETING, GroupPhase::CompletingRebalance),
        (catalog::JMX_GROUPS_STABLE, GroupPhase::Stable),
    ];
    let mut all = 0;
    for (metric, state) in STATES {
        // The counts are missing until the first measurement.
        let Some(&count) = lags.counts.get(&(GroupKind::Classic, state.name())) else { return Ok(()) };
        out.single(metric, count)?;
        all += count;
    }
    out.single(catalog::JMX_GROUPS, all)
}
