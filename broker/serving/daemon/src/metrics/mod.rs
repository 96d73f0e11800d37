//! The metrics page: what each layer counts, in Prometheus' text format, which every collector reads.

mod groups;
mod kafka;
mod spool;
mod store;
mod text;
mod topics;

use std::fmt::{Result, Write};
use std::sync::Arc;

use aquifer_client::MetadataClient;
use aquifer_mirror::{PeerCopies, Takeovers};
use aquifer_objects::Store;
use aquifer_partition::Partitions;
use aquifer_peer::NodeTls;
use aquifer_quorum::{Quorum, Role};
use aquifer_server::Server;
use aquifer_stream::Streams;
use aquifer_tls::Tls;
use aquifer_transactions::Transactions;
use tokio::sync::watch;

use crate::lag::Lags;
use crate::process_use::ProcessUse;
use aquifer_settings::MetricsOptions;
use text::{family, histogram, series, single};
use topics::Topics;

/// The layers whose numbers are shown.
#[derive(Default)]
pub(crate) struct Page {
    /// Absent on a node that is a controller only.
    pub(crate) broker: Option<BrokerLayers>,
    /// Absent on a node that is a broker only.
    pub(crate) quorum: Option<Quorum>,
    pub(crate) certificates: Vec<(String, Certificate)>,
    /// Absent on a node that is a controller only.
    pub(crate) lags: Option<watch::Receiver<Arc<Lags>>>,
    pub(crate) options: MetricsOptions,
}

/// A listener's certificate.
pub(crate) enum Certificate {
    /// Of a listener for clients, or of the HTTP port.
    Listener(Arc<Tls>),
    /// Of the internal port.
    Internal(Arc<NodeTls>),
}

impl Certificate {
    fn ends_at(&self) -> i64 {
        match self {
            Self::Listener(tls) => tls.ends_at(),
            Self::Internal(tls) => tls.validity().1,
        }
    }
}

/// The layers of a broker.
pub(crate) struct BrokerLayers {
    pub(crate) metadata: MetadataClient,
    pub(crate) server: Server,
    pub(crate) streams: Streams,
    pub(crate) partitions: Partitions,
    pub(crate) transactions: Transactions,
    pub(crate) store: Store,
    /// In a cluster.
    pub(crate) takeovers: Option<Takeovers<PeerCopies>>,
}

impl Page {
    /// All metrics now.
    pub(crate) fn render(&self) -> String {
        let mut text = String::with_capacity(16 << 10);
        self.write(&mut text).expect("writing to a string does not fail");
        text
    }

    fn write(&self, text: &mut String) -> Result {
        if let Some(broker) = &self.broker {
            for sample in broker.server.metrics().samples() {
                single(text, sample.name, sample.counter, sample.help, sample.value)?;
            }
            let (events, dropped) = broker.server.audit().counts();
            let help = "Events for the audit log.";
            single(text, "aquifer_audit_events_total", true, help, events)?;
            let help = "Events that are missing in the audit log, because they could not be written in time.";
            single(text, "aquifer_audit_dropped_events_total", true, help, dropped)?;
            let held = broker.server.request_memory_bytes() as u64;
            single(text, "aquifer_server_request_memory_bytes", false, "Memory that requests hold.", held)?;
            let (name, help) = (
                "aquifer_server_request_seconds",
                "Time from when a request was read to when its reply was ready.",
            );
            family(text, name, "histogram", help)?;
            for (api, times) in broker.server.metrics().answer_times() {
                histogram(text, name, &format!("api=\"{api}\""), &times)?;
            }
            single(
                text,
                "aquifer_partitions_without_leader",
                false,
                "Partitions of the cluster whose leader is dead or still starting: clients wait for it.",
                broker.metadata.image().partitions_without_leader() as u64,
            )?;
            single(
                text,
                "aquifer_transactions_hanging",
                false,
                "Transactions that are open for longer than any may be: read_committed consumers wait for them.",
                broker.transactions.hanging() as u64,
            )?;
            broker.streams(text)?;
            broker.wal_writes(text)?;
            broker.compaction(text)?;
            spool::write(text, &broker.streams)?;
            store::write(text, &broker.store)?;
        }
        if let Some(quorum) = &self.quorum {
            write_quorum(text, quorum)?;
        }
        self.certificates(text)?;
        self.by_name(text)?;
        process(text, &ProcessUse::now())
    }

    fn certificates(&self, text: &mut String) -> Result {
        if self.certificates.is_empty() {
            return Ok(());
        }
        let name = "aquifer_certificate_end_timestamp_seconds";
        family(text, name, "gauge", "When the TLS certificate of a listener ends, since 1970.")?;
        self.certificates
            .iter()
            .try_for_each(|(listener, tls)| series(text, name, &[("listener", listener)], tls.ends_at()))
    }

    /// What has a series for each topic, partition or group.
    fn by_name(&self, text: &mut String) -> Result {
        let Some(broker) = &self.broker else { return Ok(()) };
        let most = self.options.max_series;
        let topics = Topics::look(broker);
        let lags = self.lags.as_ref().map(|lags| lags.borrow().clone()).unwrap_or_default();
        topics::write(text, &topics, most)?;
        groups::write(text, &lags, most)?;
        if self.options.has_kafka_exporter() {
            kafka::exporter(text, broker, &topics, &lags, most)?;
        }
        if self.options.has_jmx_exporter() {
            kafka::jmx(text, broker, &topics, self.quorum.as_ref(), most)?;
        }
        let name = "aquifer_metrics_left_out";
        family(
            text,
            name,
            "gauge",
            "Topics, partitions and groups without series of their own (metrics.max.series).",
        )?;
        series(text, name, &[("of", "topics")], topics.by_name.len().saturating_sub(most))?;
        // Only the other exporters' names have series by partition.
        let of_groups = if self.options.has_kafka_exporter() { kafka::left_out(&lags, most) } else { 0 };
        if self.options.has_kafka_exporter() || self.options.has_jmx_exporter() {
            let of_topics = topics.partitions.len().saturating_sub(most);
            series(text, name, &[("of", "partitions")], of_topics + of_groups)?;
        }
        series(text, name, &[("of", "groups")], groups::left_out(&lags, most))
    }
}

impl BrokerLayers {
    fn streams(&self, text: &mut String) -> Result {
        let stats = self.streams.stats();
        let samples: [(&str, bool, &str, u64); 19] = [
            (
                "aquifer_wal_unoffloaded_bytes",
                false,
                "Payload that only the WAL and memory hold.",
                stats.unoffloaded_bytes,
            ),
            (
                "aquifer_wal_unoffloaded_limit_bytes",
                false,
                "How much of it there may be.",
                stats.unoffloaded_limit_bytes,
            ),
            (
                "aquifer_wal_copies",
                false,
                "Copies of the WAL's present segment, this node's included; 0 while there are too few to write.",
                stats.wal_copies,
            ),
            (
                "aquifer_wal_rolls_total",
                true,
                "WAL segments that were begun because mirrors came or went.",
                stats.wal_rolls,
            ),
            (
                "aquifer_wal_stalled_seconds",
                false,
                "For how long this broker has been unable to commit writes; 0 while it acknowledges them.",
                stats.wal_stalled_seconds,
            ),
            (
                "aquifer_takeovers_blocked",
                false,
                "Dead brokers that cannot be taken over yet; the log says what is waited for.",
                self.takeovers.as_ref().map_or(0, |takeovers| takeovers.blocked().len() as u64),
            ),
            ("aquifer_cache_log_bytes", false, "Memory of the log caches.", stats.tail_cache_bytes),
            ("aquifer_cache_block_bytes", false, "Memory of the block cache.", stats.block_cache_bytes),
            ("aquifer_cache_index_bytes", false, "Memory of the index cache.", stats.index_cache_bytes),
            ("aquifer_objects_committed_total", true, "Objects committed.", stats.objects_committed),
            (
                "aquifer_objects_committed_bytes_total",
                true,
                "Bytes of objects committed.",
                stats.object_bytes_committed,
            ),
            (
                "aquifer_objects_deleted_total",
                true,
                "Objects deleted because nobody needs them.",
                stats.objects_deleted,
            ),
            (
                "aquifer_ranges_merged_total",
                true,
                "Small ranges of partitions in objects that became part of larger ones.",
                stats.ranges_merged,
            ),
            (
                "aquifer_upload_failures_total",
                true,
                "Attempts to upload or commit that failed.",
                stats.upload_failures,
            ),
            (
                "aquifer_cache_block_hits_total",
                true,
                "Blocks that reads found in the block cache.",
                stats.block_hits,
            ),
            ("aquifer_cache_block_misses_total", true, "Blocks that had to be fetched.", stats.block_misses),
            ("aquifer_cold_fetches_total", true, "Ranged reads from the store.", stats.fetches),
            ("aquifer_cold_fetched_bytes_total", true, "Bytes of those.", stats.fetched_bytes),
            (
                "aquifer_objects_damaged_total",
                true,
                "Blocks, indexes and footers that were not what was written.",
                stats.damaged,
            ),
        ];
        samples
            .into_iter()
            .try_for_each(|(name, counter, help, value)| single(text, name, counter, help, value))
    }

    fn wal_writes(&self, text: &mut String) -> Result {
        let name = "aquifer_wal_write_seconds";
        family(
            text,
            name,
            "histogram",
            "Time until a write of the WAL is durable: on this disk, on all copies it needs.",
        )?;
        let [disk, copies] = self.streams.wal_write_times();
        histogram(text, name, "durable=\"disk\"", &disk)?;
        histogram(text, name, "durable=\"copies\"", &copies)
    }
}

impl BrokerLayers {
    fn compaction(&self, text: &mut String) -> Result {
        let stats = self.partitions.compaction_stats();
        let counters = [
            ("partitions", "Partitions compacted.", stats.partitions),
            ("removed_records", "Records that compaction removed.", stats.records_removed),
            ("read_bytes", "Bytes that compaction read from the store.", stats.read_bytes),
            ("written_bytes", "Bytes that compaction wrote to the store.", stats.written_bytes),
            ("failures", "Compactions that failed.", stats.failures),
        ];
        for (name, help, value) in counters {
            single(text, &format!("aquifer_compaction_{name}_total"), true, help, value)?;
        }
        let name = "aquifer_compaction_max_dirty_ratio";
        family(text, name, "gauge", "The largest share of a partition that waits for compaction.")?;
        writeln!(text, "{name} {}", stats.max_dirty_ratio)?;
        let name = "aquifer_compaction_last_round_timestamp_seconds";
        let help = "When all partitions that were due were last compacted, since 1970; 0 before.";
        single(text, name, false, help, stats.last_round_ms.unsigned_abs() / 1000)?;
        let name = "aquifer_compaction_failing";
        family(text, name, "gauge", "Partitions whose last compaction failed; the log says why.")?;
        stats.failing.iter().try_for_each(|of| {
            writeln!(text, "{name}{{topic=\"{}\",partition=\"{}\"}} 1", of.topic, of.index)
        })
    }
}

/// The answer of `/readyz` as a metric. It exists before any layer does, so that a start that hangs can raise an alert.
pub(crate) fn readiness_gauge(is_ready: bool) -> String {
    let mut text = String::new();
    let help = "1 if /readyz answers 200; 0 while the node starts, stops or cannot serve.";
    single(&mut text, "aquifer_ready", false, help, is_ready.into())
        .expect("writing to a string does not fail");
    text
}

fn write_quorum(text: &mut String, quorum: &Quorum) -> Result {
    let status = quorum.status();
    let leads = u64::from(status.role == Role::Leader);
    single(text, "aquifer_quorum_leader", false, "Whether this member leads the quorum.", leads)?;
    let help = "Time since this member heard from the quorum's leader; on the leader, from a majority.";
    single(text, "aquifer_quorum_silence_seconds", false, help, quorum.silence().as_secs())?;
    single(text, "aquifer_quorum_voters", false, "Voters of the quorum.", status.voters.len() as u64)?;
    single(text, "aquifer_quorum_applied_index", false, "Last entry applied.", status.applied.get())?;
    if let Some(free) = status.free_bytes {
        single(text, "aquifer_metadata_free_bytes", false, "Bytes free under metadata.dir.", free)?;
    }
    Ok(())
}

/// Under the names that Prometheus' own clients give them, so that dashboards know them.
fn process(text: &mut String, used: &ProcessUse) -> Result {
    family(text, "aquifer_build_info", "gauge", "Always 1; the label is the version that runs.")?;
    writeln!(text, "aquifer_build_info{{version=\"{}\"}} 1", env!("CARGO_PKG_VERSION"))?;
    if let Some(seconds) = used.cpu_seconds {
        family(text, "process_cpu_seconds_total", "counter", "CPU time spent, of the user and the system.")?;
        writeln!(text, "process_cpu_seconds_total {seconds}")?;
    }
    let resident = "Resident memory.";
    let samples = [
        ("process_resident_memory_bytes", resident, used.resident_bytes),
        ("process_open_fds", "Open file descriptors.", used.open_fds),
        ("process_max_fds", "The most file descriptors there may be.", used.max_fds),
    ];
    samples
        .into_iter()
        .filter_map(|(name, help, value)| Some((name, help, value?)))
        .try_for_each(|(name, help, value)| single(text, name, false, help, value))
}
