//! The `/metrics` page. Each layer keeps its own counters, and a scrape reads and encodes them.

mod balance;
mod catalog;
mod encoder;
mod erasure;
mod groups;
mod jmx;
mod kafka;
mod links;
mod partitions;
mod recovery;
#[cfg(test)]
mod reference;
mod shares;
mod spool;
mod store;
mod tables;
mod timestamped;
mod topics;

use std::fmt::Result;
use std::sync::Arc;

use aquifer_admin::{BuildInfo, JournalMonitor};
use aquifer_client::MetadataClient;
use aquifer_group_apis::ShareSessions;
use aquifer_groups::Groups;
use aquifer_kafka_client::{Condition, Finding};
use aquifer_mirror::{PeerCopies, Takeovers};
use aquifer_oauth::OAuthBearer;
use aquifer_objects::Store;
use aquifer_partition::Partitions;
use aquifer_peer::NodeTls;
use aquifer_quorum::{Quorum, Role};
use aquifer_rebalancing::BalancerHandle;
use aquifer_server::Server;
use aquifer_settings::MetricsOptions;
use aquifer_stream::Streams;
use aquifer_tls::{Tls, Truststore};
use aquifer_transactions::Transactions;
use aquifer_types::NodeId;
use tokio::sync::watch;

use self::encoder::{Encoder, Metric};
pub(crate) use self::timestamped::render_kafka_exporter;
use self::topics::Topics;
use crate::lag::Lags;
use crate::process_use::ProcessUse;

/// The layers that a scrape reads.
pub(crate) struct Page {
    /// Absent on a node that is only a controller.
    pub(crate) broker: Option<BrokerLayers>,
    /// Present if the node has opened a WAL.
    pub(crate) wal_device: Option<aquifer_disk::DeviceInfo>,
    /// Absent on a node that is only a broker.
    pub(crate) quorum: Option<Quorum>,
    /// Present on a controller of a cluster.
    pub(crate) balancer: Option<BalancerHandle>,
    pub(crate) certificates: Vec<(String, Certificate)>,
    /// By listener.
    pub(crate) identity_providers: Vec<(String, Arc<OAuthBearer>)>,
    /// Absent on a node that is only a controller.
    pub(crate) lags: Option<watch::Receiver<Arc<Lags>>>,
    pub(crate) clock: aquifer_runtime::Clock,
    pub(crate) options: MetricsOptions,
}

/// A listener's certificate.
pub(crate) enum Certificate {
    /// The certificate of a client listener or of the HTTP port.
    Listener(Arc<Tls>),
    /// The certificate of the internal port.
    Internal(Arc<NodeTls>),
}

impl Certificate {
    /// Why changed files are not in use.
    pub(crate) fn refusal(&self) -> Option<String> {
        match self {
            Self::Listener(tls) => tls.refusal(),
            Self::Internal(tls) => tls.refusal(),
        }
    }

    /// Why changed revocation lists were not loaded.
    pub(crate) fn crl_reload_failure(&self) -> Option<String> {
        match self {
            Self::Listener(tls) => tls.crl_failure(),
            Self::Internal(tls) => tls.crl_failure(),
        }
    }

    pub(crate) fn truststore(&self) -> Option<Arc<Truststore>> {
        match self {
            Self::Listener(tls) => tls.truststore(),
            Self::Internal(tls) => Some(tls.truststore()),
        }
    }

    fn crl_next_update(&self) -> Option<i64> {
        Some(self.truststore()?.revocations()?.next_update(aquifer_runtime::Clock::system().wall_ms() / 1000))
    }

    fn ends_at(&self) -> i64 {
        match self {
            Self::Listener(tls) => tls.ends_at(),
            Self::Internal(tls) => tls.validity().1,
        }
    }
}

/// The layers of a broker.
pub(crate) struct BrokerLayers {
    pub(crate) node: NodeId,
    pub(crate) groups: Groups,
    pub(crate) metadata: MetadataClient,
    pub(crate) server: Server,
    pub(crate) share_sessions: ShareSessions,
    pub(crate) streams: Streams,
    pub(crate) partitions: Partitions,
    pub(crate) eraser: aquifer_admin::Eraser,
    pub(crate) transactions: Transactions,
    pub(crate) journal: JournalMonitor,
    pub(crate) recovery: aquifer_admin::StoreRecovery,
    pub(crate) links: aquifer_link::Links,
    pub(crate) tables: aquifer_tables::Tables,
    pub(crate) directory: Option<Arc<aquifer_ldap::Directory>>,
    /// Present in a cluster.
    pub(crate) takeovers: Option<Takeovers<PeerCopies>>,
}

/// Returns the whole page. `layers` is `None` while the node starts: readiness is exported even then, so that a start that hangs can
/// raise an alert.
pub(crate) fn render(
    build: BuildInfo,
    is_ready: bool,
    findings: Vec<Finding>,
    layers: Option<Arc<Page>>,
) -> String {
    encoder::render(move |out| {
        out.single(catalog::READY, is_ready)?;
        let mut family = out.family(catalog::CONDITION)?;
        for condition in Condition::ALL.iter().filter(|condition| condition.delay.is_some()) {
            family
                .series(&[condition.name, condition.severity], findings.iter().any(|it| it.is(*condition)))?;
        }
        if let Some(layers) = &layers {
            layers.write(out)?;
        }
        out.family(catalog::BUILD_INFO)?.series(&[build.version, build.commit], 1)?;
        write_process(out, &ProcessUse::now())
    })
}

impl Page {
    fn write(&self, out: &mut Encoder<'_>) -> Result {
        if let Some(broker) = &self.broker {
            broker.write_server(out)?;
            broker.write_availability(out)?;
            broker.write_streams(out)?;
            broker.write_metadata_size(out)?;
            broker.write_compaction(out)?;
            shares::write(out, &broker.share_sessions)?;
            spool::write(out, &broker.streams)?;
            store::write(out, broker.current_store())?;
            recovery::write(out, &broker.journal, &broker.metadata.image())?;
            erasure::write(out, &broker.metadata.image(), broker.streams.tier().context.clock.wall_ms())?;
            links::write(out, &broker.links)?;
            tables::write(out, &broker.tables)?;
            balance::write_recorded(out, &broker.metadata.image())?;
        }
        if let Some(guard) = self.clock.guard() {
            out.single(catalog::CLOCK_SKEW, guard.skew_ms() as f64 / 1e3)?;
        }
        if let Some(device) = &self.wal_device {
            let fallback = device.fallback.is_some().to_string();
            out.family(catalog::WAL_IO_ENGINE)?.series(&[device.engine, &fallback], 1)?;
        }
        if let Some(balancer) = &self.balancer {
            balance::write_balancer(out, balancer)?;
        }
        if let Some(quorum) = &self.quorum {
            write_quorum(out, quorum)?;
        }
        if !self.certificates.is_empty() {
            let mut family = out.family(catalog::CERTIFICATE_END)?;
            for (listener, certificate) in &self.certificates {
                family.series(&[listener], certificate.ends_at())?;
            }
        }
        let lists =
            self.certificates.iter().filter_map(|(listener, it)| Some((listener, it.crl_next_update()?)));
        if lists.clone().next().is_some() {
            let mut family = out.family(catalog::CRL_NEXT_UPDATE)?;
            for (listener, next_update) in lists {
                family.series(&[listener], next_update)?;
            }
        }
        self.write_identity_providers(out)?;
        if self.options.has_jmx_exporter() {
            jmx::write_node(out, self)?;
        }
        self.write_topics_and_groups(out)
    }

    /// The latest measurement of the groups.
    fn lags(&self) -> Arc<Lags> {
        self.lags.as_ref().map(|lags| lags.borrow().clone()).unwrap_or_default()
    }

    fn write_identity_providers(&self, out: &mut Encoder<'_>) -> Result {
        if self.identity_providers.is_empty() {
            return Ok(());
        }
        let mut family = out.family(catalog::IDENTITY_PROVIDER_AVAILABLE)?;
        for (listener, provider) in &self.identity_providers {
            family.series(&[listener], provider.problem().is_none())?;
        }
        let mut family = out.family(catalog::LOGINS_WITHOUT_GROUPS_CLAIM)?;
        for (listener, provider) in &self.identity_providers {
            family.series(&[listener], provider.logins_without_groups_claim())?;
        }
        Ok(())
    }

    /// The metrics that have a series for each topic, partition or group.
    fn write_topics_and_groups(&self, out: &mut Encoder<'_>) -> Result {
        let Some(broker) = &self.broker else { return Ok(()) };
        let limit = self.options.max_series;
        let topics = Topics::snapshot(broker);
        let lags = self.lags();
        let all_groups: Vec<_> = lags.groups.iter().collect();
        topics::write(out, &topics, limit)?;
        groups::write(out, &lags, limit)?;
        if self.options.has_kafka_exporter() {
            kafka::write_broker(out, &topics.image, broker.node)?;
            kafka::write_topics(out, &topics, limit)?;
            kafka::write_groups(out, &all_groups, limit)?;
        }
        if self.options.has_jmx_exporter() {
            jmx::write_broker(out, broker, &topics, &lags, limit)?;
        }
        let mut family = out.family(catalog::LEFT_OUT)?;
        family.series(&["topics"], topics.by_name.len().saturating_sub(limit))?;
        // Only the metrics of the other exporters have per-partition series.
        let of_groups =
            if self.options.has_kafka_exporter() { kafka::left_out(&all_groups, limit) } else { 0 };
        if self.options.has_kafka_exporter() || self.options.has_jmx_exporter() {
            family.series(&["partitions"], topics.partitions.len().saturating_sub(limit) + of_groups)?;
        }
        family.series(&["groups"], groups::left_out(&lags, limit))
    }
}

impl BrokerLayers {
    /// The store that new objects are written to.
    pub(crate) fn current_store(&self) -> &Store {
        self.streams.stores().current(&self.metadata.image())
    }

    fn write_server(&self, out: &mut Encoder<'_>) -> Result {
        for sample in self.server.metrics().samples() {
            out.single(Metric::from(&sample), sample.value)?;
        }
        let (events, dropped) = self.server.audit().counts();
        if let Some(directory) = &self.directory {
            out.single(catalog::DIRECTORY_AVAILABLE, directory.is_available())?;
        }
        out.single(catalog::AUDIT_EVENTS, events)?;
        out.single(catalog::AUDIT_DROPPED, dropped)?;
        out.single(catalog::AUDIT_FAILING, self.server.audit().is_failing())?;
        if let Some(sequence) = self.server.audit().sequence() {
            out.single(catalog::AUDIT_SEQUENCE, sequence)?;
        }
        out.single(catalog::MAX_CONNECTIONS, self.server.max_connections())?;
        out.single(catalog::REQUEST_MEMORY, self.server.request_memory_bytes())?;
        let mut family = out.family(catalog::LEGACY_REQUESTS)?;
        for (api, version, requests) in self.server.legacy_requests() {
            family.series(&[api, &version.to_string()], requests)?;
        }
        let mut family = out.family(catalog::REQUEST_SECONDS)?;
        self.server.metrics().answer_times().try_for_each(|(api, times)| family.series(&[api], &times))
    }

    fn write_availability(&self, out: &mut Encoder<'_>) -> Result {
        let blocked = self.takeovers.as_ref().map_or(0, |takeovers| takeovers.blocked().len());
        out.single(catalog::PARTITIONS_WITHOUT_LEADER, self.metadata.image().partitions_without_leader())?;
        out.single(catalog::TRANSACTIONS_HANGING, self.transactions.hanging())?;
        out.single(catalog::TAKEOVERS_BLOCKED, blocked)
    }

    fn write_streams(&self, out: &mut Encoder<'_>) -> Result {
        let stats = self.streams.stats();
        for (metric, value) in [
            (catalog::WAL_UNOFFLOADED, stats.unoffloaded_bytes),
            (catalog::WAL_UNOFFLOADED_LIMIT, stats.unoffloaded_limit_bytes),
            (catalog::WAL_UPLOAD_TARGET, stats.upload_target_bytes),
            (catalog::WAL_COPIES, stats.wal_copies),
            (catalog::WAL_REDUCED_COPIES, stats.wal_reduced_seconds),
            (catalog::WAL_ROLLS, stats.wal_rolls),
            (catalog::WAL_STALLED, stats.wal_stalled_seconds),
            (catalog::CACHE_LOG, stats.log_cache_bytes),
            (catalog::CACHE_BLOCK, stats.block_cache_bytes),
            (catalog::CACHE_INDEX, stats.index_cache_bytes),
            (catalog::OBJECTS_COMMITTED, stats.objects_committed),
            (catalog::OBJECTS_COMMITTED_BYTES, stats.object_bytes_committed),
            (catalog::OBJECTS_DELETED, stats.objects_deleted),
            (catalog::RANGES_MERGED, stats.ranges_merged),
            (catalog::MERGED_BYTES, stats.merged_bytes),
            (catalog::MERGE_FAILURES, stats.merge_failures),
            (catalog::MERGE_BACKLOG, stats.merge_backlog_seconds),
            (catalog::MERGE_BACKLOG_RANGES, stats.merge_backlog_ranges),
            (catalog::MERGE_THROTTLING, u64::from(stats.is_throttled_by_merging)),
            (catalog::RANGES_SEALED, stats.ranges_sealed),
            (catalog::UPLOAD_FAILURES, stats.upload_failures),
            (catalog::CACHE_BLOCK_HITS, stats.block_hits),
            (catalog::CACHE_BLOCK_MISSES, stats.block_misses),
            (catalog::COLD_FETCHES, stats.fetches),
            (catalog::COLD_FETCHED_BYTES, stats.fetched_bytes),
            (catalog::OBJECTS_MISSING, self.streams.tier().missing_objects().len() as u64),
            (catalog::OBJECTS_HEALED, stats.objects_healed),
            (catalog::OBJECTS_DAMAGED, stats.damaged),
        ] {
            out.single(metric, value)?;
        }
        let [disk, copies] = self.streams.wal_write_times();
        let mut family = out.family(catalog::WAL_WRITE_SECONDS)?;
        family.series(&["disk"], &disk)?;
        family.series(&["copies"], &copies)
    }

    fn write_metadata_size(&self, out: &mut Encoder<'_>) -> Result {
        let image = self.metadata.image();
        out.single(catalog::METADATA_RANGES, image.range_count())?;
        out.single(catalog::METADATA_MANIFESTS, image.all_manifests().len())?;
        out.single(catalog::METADATA_OBJECTS, image.object_count())?;
        out.single(catalog::METADATA_MARKED_OBJECTS, image.marked_count())
    }

    fn write_compaction(&self, out: &mut Encoder<'_>) -> Result {
        let stats = self.partitions.compaction_stats();
        out.single(catalog::COMPACTION_PARTITIONS, stats.partitions)?;
        out.single(catalog::COMPACTION_REMOVED, stats.records_removed)?;
        out.single(catalog::COMPACTION_READ, stats.read_bytes)?;
        out.single(catalog::COMPACTION_WRITTEN, stats.written_bytes)?;
        out.single(catalog::COMPACTION_FAILURES, stats.failures)?;
        out.single(catalog::COMPACTION_DIRTY_RATIO, stats.max_dirty_ratio)?;
        out.single(catalog::COMPACTION_LAST_ROUND, stats.last_round_ms.unsigned_abs() / 1000)?;
        let mut family = out.family(catalog::COMPACTION_FAILING)?;
        stats
            .failing
            .iter()
            .try_for_each(|failed| family.series(&[&failed.topic, &failed.index.to_string()], 1))
    }
}

fn write_quorum(out: &mut Encoder<'_>, quorum: &Quorum) -> Result {
    let status = quorum.status();
    out.single(catalog::QUORUM_LEADER, status.role == Role::Leader)?;
    out.single(catalog::QUORUM_SILENCE, quorum.silence().as_secs())?;
    out.single(catalog::QUORUM_VOTERS, status.voters.len())?;
    out.single(catalog::QUORUM_APPLIED, status.applied.get())?;
    out.single(catalog::METADATA_SNAPSHOT, status.snapshot_bytes)?;
    out.single(catalog::METADATA_LOG, status.log_bytes)?;
    out.single(catalog::METADATA_APPENDED, status.appended_bytes)?;
    status.free_bytes.map_or(Ok(()), |free| out.single(catalog::METADATA_FREE, free))
}

/// Uses the names of Prometheus' own client libraries, which existing dashboards know.
fn write_process(out: &mut Encoder<'_>, used: &ProcessUse) -> Result {
    if let Some(seconds) = used.cpu_seconds {
        out.single(catalog::PROCESS_CPU, seconds)?;
    }
    for (metric, value) in [
        (catalog::PROCESS_RESIDENT_MEMORY, used.resident_bytes),
        (catalog::PROCESS_OPEN_FDS, used.open_fds),
        (catalog::PROCESS_MAX_FDS, used.max_fds),
    ] {
        value.map_or(Ok(()), |value| out.single(metric, value))?;
    }
    Ok(())
}
