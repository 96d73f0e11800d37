//! The table of topic configs, with the broker options that provide their defaults.

use aquifer_options::{Kind, MILLIS, NATURAL, POSITIVE, Spec, Update, int, kafka, long, ours};

/// One topic config.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// Its name, type, default and documentation.
    pub option: Spec,
    /// The broker options that provide its default, in order of precedence.
    pub brokers: &'static [BrokerDefault],
}

/// A broker option that provides the default of a topic config, possibly in a different unit.
#[derive(Clone, Copy, Debug)]
pub struct BrokerDefault {
    /// The option.
    pub name: &'static str,
    /// The factor that converts the option's value to the unit of the topic config.
    pub factor: i64,
    /// Its type and default, where they are not those of the topic config.
    own: Option<(Kind, Option<&'static str>)>,
}

const FOREVER: &str = "9223372036854775807";
const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
/// The steps of an erasure take most of a minute even if there is little to rewrite.
pub(super) const MIN_ERASE_DELAY_MS: i64 = MINUTE;
pub(super) const MAX_ERASE_DELAY_MS: i64 = 366 * 24 * HOUR;

/// An option with the type and the default of the topic config.
const fn same(name: &'static str) -> BrokerDefault {
    BrokerDefault { name, factor: 1, own: None }
}

/// An option with a type and a default of its own.
const fn own(name: &'static str, factor: i64, kind: Kind, default: Option<&'static str>) -> BrokerDefault {
    BrokerDefault { name, factor, own: Some((kind, default)) }
}

const fn bytes(min: i64, max: i64) -> Kind {
    Kind::Bytes { min, max }
}

const fn topic(option: Spec, brokers: &'static [BrokerDefault]) -> Definition {
    Definition { option, brokers }
}

const INT: i64 = i32::MAX as i64;
const LONG: i64 = i64::MAX;

const DURABLE: &str = "every batch is durable before it is acknowledged";
const INDEX: &str = "each object contains its own index";
const MOVES: &str = "partitions are reassigned without copying their records";
const CUT: &str = "object size is controlled by 'store.offload.bytes' and 'store.offload.interval.ms'";
const TIERS: &str = "the object store is the primary storage of every topic, and there is no local tier";

/// All topic configs, one per row, sorted by name.
#[rustfmt::skip]
pub const TOPIC_CONFIGS: &[Definition] = &[
    topic(kafka("cleanup.policy", Kind::ListOf(&["compact", "delete"])).default("delete")
        .doc("The retention policy: `delete` discards old records by age and size, and `compact` retains the latest record for each key. Both can be listed. With an empty list, all records are retained."),
        &[same("log.cleanup.policy")]),
    topic(kafka("compression.gzip.level", Kind::GzipLevel).default("-1")
        .doc("The compression level for `compression.type=gzip`, from 1 to 9; -1 selects the codec's default."),
        &[same("compression.gzip.level")]),
    topic(kafka("compression.lz4.level", Kind::Int { min: 1, max: 17 }).default("9")
        .doc("The compression level for `compression.type=lz4`.").idle("the broker's LZ4 encoder has only one level"),
        &[same("compression.lz4.level")]),
    topic(kafka("compression.type", Kind::Choice(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])).default("producer")
        .doc("The compression codec of stored batches. `producer` retains the codec that the producer used; with any other value, the broker recompresses batches that use a different codec."),
        &[same("compression.type")]),
    topic(kafka("compression.zstd.level", Kind::Int { min: -131_072, max: 22 }).default("3")
        .doc("The compression level for `compression.type=zstd`."),
        &[same("compression.zstd.level")]),
    topic(kafka("delete.retention.ms", long(0)).default("86400000")
        .doc("How long a compacted topic retains tombstones, so that a slow consumer still sees the deletion."),
        &[same("log.cleaner.delete.retention.ms")]),
    topic(ours("erase.max.delay.ms", Kind::Int { min: MIN_ERASE_DELAY_MS, max: MAX_ERASE_DELAY_MS })
        .doc("The time within which records leave the object store and the brokers' disks after retention, DeleteRecords, compaction or a purge has removed them. By default, only a compacted topic with `max.compaction.lag.ms` has such a deadline. Requires `aquifer.version` 11."),
        &[same("log.erase.max.delay.ms")]),
    topic(kafka("errors.deadletterqueue.group.enable", Kind::Bool).default("false")
        .doc("Whether share groups may write their dead letters to this topic."),
        &[]),
    topic(kafka("file.delete.delay.ms", long(0)).default("60000")
        .doc("The time to wait before deleting a file from the file system.").idle("'store.delete.delay.ms' sets this delay for objects"),
        &[same("log.segment.delete.delay.ms")]),
    topic(kafka("flush.messages", MILLIS).default(FOREVER)
        .doc("The number of records after which the log is flushed to disk.").idle(DURABLE),
        &[same("log.flush.interval.messages")]),
    topic(kafka("flush.ms", long(0)).default(FOREVER)
        .doc("The time after which the log is flushed to disk.").idle(DURABLE),
        &[own("log.flush.interval.ms", 1, long(0), None), same("log.flush.scheduler.interval.ms")]),
    topic(kafka("follower.replication.throttled.replicas", Kind::Replicas).default("")
        .doc("The replicas whose replication is throttled on the follower side.").idle(MOVES),
        &[]),
    topic(kafka("index.interval.bytes", NATURAL).default("4096")
        .doc("The number of bytes between two entries of the offset index.").idle(INDEX),
        &[same("log.index.interval.bytes")]),
    topic(kafka("internal.segment.bytes", POSITIVE)
        .doc("Overrides `segment.bytes` and may be less than 1 MiB. Intended for tests."),
        &[]),
    topic(kafka("leader.replication.throttled.replicas", Kind::Replicas).default("")
        .doc("The replicas whose replication is throttled on the leader side.").idle(MOVES),
        &[]),
    topic(kafka("local.retention.bytes", bytes(-2, LONG)).default("-2")
        .doc("The maximum size of a partition on the brokers' local disks; -2 means the value of `retention.bytes`.").idle(TIERS),
        &[same("log.local.retention.bytes")]),
    topic(kafka("local.retention.ms", long(-2)).default("-2")
        .doc("How long records are retained on the brokers' local disks; -2 means the value of `retention.ms`.").idle(TIERS),
        &[same("log.local.retention.ms")]),
    topic(kafka("max.compaction.lag.ms", MILLIS).default(FOREVER)
        .doc("The maximum time that a record in a compacted topic remains ineligible for compaction."),
        &[same("log.cleaner.max.compaction.lag.ms")]),
    topic(kafka("max.decompressed.message.bytes", POSITIVE).default("2147483639")
        .doc("The maximum size of a record batch after decompression. Values above 128 MiB are treated as 128 MiB."),
        &[same("max.decompressed.message.bytes")]),
    topic(kafka("max.message.bytes", bytes(0, INT)).default("1048588")
        .doc("The maximum size of a record batch in bytes, as stored (after compression)."),
        &[same("message.max.bytes")]),
    topic(kafka("message.timestamp.after.max.ms", long(0)).default("3600000")
        .doc("How far a record's timestamp may be ahead of the broker's clock. Applies only with `message.timestamp.type=CreateTime`."),
        &[same("log.message.timestamp.after.max.ms")]),
    topic(kafka("message.timestamp.before.max.ms", long(0)).default(FOREVER)
        .doc("How far a record's timestamp may be behind the broker's clock. Applies only with `message.timestamp.type=CreateTime`."),
        &[same("log.message.timestamp.before.max.ms")]),
    topic(kafka("message.timestamp.type", Kind::Choice(&["CreateTime", "LogAppendTime"])).default("CreateTime")
        .doc("Whether records keep the producer's timestamp (`CreateTime`) or get the broker's time of the append (`LogAppendTime`)."),
        &[same("log.message.timestamp.type")]),
    topic(kafka("min.cleanable.dirty.ratio", Kind::Double { min: 0.0, max: 1.0 }).default("0.5")
        .doc("The minimum ratio of uncompacted bytes to total bytes at which a partition is compacted."),
        &[same("log.cleaner.min.cleanable.ratio")]),
    topic(kafka("min.compaction.lag.ms", long(0)).default("0")
        .doc("The minimum time that a record in a compacted topic remains uncompacted."),
        &[same("log.cleaner.min.compaction.lag.ms")]),
    topic(kafka("min.insync.replicas", POSITIVE).default("1")
        .doc("The minimum number of write-ahead log copies that a write with acks=all requires. With fewer copies, the write is rejected with NOT_ENOUGH_REPLICAS. With `wal.mode=local` there is one copy. With `wal.mode=object`, acknowledged records are already in the object store, which satisfies any value."),
        &[same("min.insync.replicas")]),
    topic(kafka("preallocate", Kind::Bool).default("false")
        .doc("Whether log segment files are preallocated.").idle("WAL files are always preallocated"),
        &[same("log.preallocate")]),
    topic(kafka("remote.copy.lag.bytes", long(-1)).default("-1")
        .doc("How many bytes are kept only on the brokers' local disks before they are copied to tiered storage.").idle(TIERS),
        &[same("log.remote.copy.lag.bytes")]),
    topic(kafka("remote.copy.lag.ms", long(-1)).default("0")
        .doc("How long records are kept only on the brokers' local disks before they are copied to tiered storage.").idle(TIERS),
        &[same("log.remote.copy.lag.ms")]),
    topic(kafka("remote.log.copy.disable", Kind::Bool).default("false")
        .doc("Whether copying to tiered storage is disabled.").idle(TIERS),
        &[]),
    topic(kafka("remote.log.delete.on.disable", Kind::Bool).default("false")
        .doc("Whether tiered data is deleted when tiered storage is disabled.").idle(TIERS),
        &[]),
    topic(kafka("remote.storage.enable", Kind::Bool).default("false")
        .doc("Whether tiered storage is enabled for the topic.").idle(TIERS),
        &[]),
    topic(kafka("retention.bytes", bytes(i64::MIN, LONG)).default("-1")
        .doc("The maximum size of a partition in bytes before its oldest records are deleted; -1 means no limit."),
        &[own("log.retention.bytes", 1, bytes(-1, LONG), Some("-1"))]),
    topic(kafka("retention.ms", long(-1)).default("604800000")
        .doc("How long records are retained before they are deleted; -1 means no limit. Among the broker options, `log.retention.ms` takes precedence over `log.retention.minutes`, which takes precedence over `log.retention.hours`."),
        &[own("log.retention.ms", 1, long(-1), None), own("log.retention.minutes", MINUTE, int(-1), None), own("log.retention.hours", HOUR, int(-1), Some("168"))]),
    topic(kafka("segment.bytes", bytes(1 << 20, INT)).default("1073741824")
        .doc("The number of most recent bytes of a partition that are not compacted until they are older than `segment.ms`. It has no other effect: object size is controlled by `store.offload.bytes` and `store.offload.interval.ms`."),
        &[same("log.segment.bytes")]),
    topic(kafka("segment.index.bytes", int(4)).default("10485760")
        .doc("The size of a log segment's offset index.").idle(INDEX),
        &[same("log.index.size.max.bytes")]),
    topic(kafka("segment.jitter.ms", long(0)).default("0")
        .doc("The maximum random jitter that is subtracted from `segment.ms`.").idle(CUT),
        &[own("log.roll.jitter.ms", 1, long(0), None), own("log.roll.jitter.hours", HOUR, NATURAL, Some("0"))]),
    topic(kafka("segment.ms", MILLIS).default("604800000")
        .doc("The age at which the most recent records of a partition become eligible for compaction even if they amount to less than `segment.bytes`."),
        &[own("log.roll.ms", 1, MILLIS, None), own("log.roll.hours", HOUR, POSITIVE, Some("168"))]),
    topic(ours("table.columns", Kind::Text)
        .doc("The columns that JSON values fill in the topic's table, such as `id long, total decimal(10,2), tags list<string>`. Required with `table.value.format=json`. With `registry`, it applies to records that have a JSON Schema."),
        &[]),
    topic(ours("table.commit.interval.ms", Kind::Int { min: 1_000, max: 24 * HOUR }).default("60000")
        .doc("How often new records are committed to the topic's table. A shorter interval writes more files."),
        &[]),
    topic(ours("table.enable", Kind::Bool).default("false")
        .doc("Whether the brokers append the topic's committed records, including the existing ones, to an Iceberg table in `table.store.url`. Enabling it also requires Read permission on the topic, and `aquifer.version` 13. Disabling it keeps the table."),
        &[]),
    topic(ours("table.history.ms", Kind::Int { min: 10_000, max: 30 * 24 * HOUR }).default("21600000")
        .doc("How long the snapshots and the replaced files of the topic's table are kept. It must exceed the duration of the longest query. A table keeps at most 200 snapshots."),
        &[]),
    topic(ours("table.retention.ms", long(-1)).default("-1")
        .doc("How long the topic's table keeps rows, by the timestamps of their records; -1 means no limit. Rows are dropped in whole days. It is independent of `retention.ms`."),
        &[]),
    topic(ours("table.value.format", Kind::Choice(&["string", "bytes", "json", "registry"])).default("string")
        .doc("How record values become columns of the topic's table. `string` and `bytes`: one column `value`. `json`: the columns in `table.columns`. `registry`: the fields of each record's Avro or Protobuf schema, from the schema registry."),
        &[]),
    topic(kafka("unclean.leader.election.enable", Kind::Bool).default("false")
        .doc("Whether an out-of-sync replica may be elected leader.").idle("a new leader always has every acknowledged record"),
        &[same("unclean.leader.election.enable")]),
];

impl Definition {
    /// The definition of a topic config.
    pub fn named(name: &str) -> Option<&'static Definition> {
        let position = TOPIC_CONFIGS.binary_search_by(|definition| definition.option.name.cmp(name)).ok()?;
        Some(&TOPIC_CONFIGS[position])
    }

    /// The topic config for which the broker option `name` provides the default.
    pub fn given_by(name: &str) -> Option<(&'static Definition, BrokerDefault)> {
        let named = |broker: &&BrokerDefault| broker.name == name;
        TOPIC_CONFIGS.iter().find_map(|of| Some((of, *of.brokers.iter().find(named)?)))
    }

    /// The built-in default.
    pub fn default(&self) -> &'static str {
        self.option.default.unwrap_or_default()
    }

    /// The default of one of this config's broker options.
    pub fn default_of(&self, broker: &BrokerDefault) -> Option<&'static str> {
        broker.own.map_or(self.option.default, |(_, default)| default)
    }
}

/// The broker options that provide defaults for topic configs.
pub fn broker_defaults() -> impl Iterator<Item = Spec> + Clone {
    let options = |topic: &'static Definition| {
        topic.brokers.iter().map(|broker| {
            let mut option = topic.option.update(Update::ClusterWide);
            option.default_of = Some(option.name);
            option.name = broker.name;
            option.kind = broker.own.map_or(option.kind, |(kind, _)| kind);
            option.default = topic.default_of(broker);
            option
        })
    };
    TOPIC_CONFIGS.iter().flat_map(options)
}
