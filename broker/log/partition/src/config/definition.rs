//! The one table of topic configs, with the brokers' options that give their defaults.

use aquifer_options::{Kind, MILLIS, NATURAL, POSITIVE, Spec, Update, int, kafka, long};

/// One topic config.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// Its name, type, default and documentation.
    pub option: Spec,
    /// The brokers' options that give its default, the strongest first.
    pub brokers: &'static [BrokerDefault],
}

/// An option of brokers that gives the default of a topic config, in another unit maybe.
#[derive(Clone, Copy, Debug)]
pub struct BrokerDefault {
    /// The option.
    pub name: &'static str,
    /// What its value is multiplied with.
    pub factor: i64,
    /// Its type and default, where they are not those of the topic config.
    own: Option<(Kind, Option<&'static str>)>,
}

const FOREVER: &str = "9223372036854775807";
const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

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
const INDEX: &str = "objects carry their own index";
const MOVES: &str = "partitions move without copying their records";
const CUT: &str = "objects are cut by 'store.offload.bytes' and 'store.offload.interval.ms'";
const TIERS: &str = "the object store is the primary storage of every topic, there is no local tier";

/// All topic configs, by name; a table, one row each.
#[rustfmt::skip]
pub const TOPIC_CONFIGS: &[Definition] = &[
    topic(kafka("cleanup.policy", Kind::ListOf(&["compact", "delete"])).default("delete")
        .doc("How old records go: `delete` by age and size, `compact` keeps the newest record of each key; both may be given, or neither: then all stay."),
        &[same("log.cleanup.policy")]),
    topic(kafka("compression.gzip.level", Kind::GzipLevel).default("-1")
        .doc("Level for `compression.type=gzip`, 1 to 9; -1 is the codec's default."),
        &[same("compression.gzip.level")]),
    topic(kafka("compression.lz4.level", Kind::Int { min: 1, max: 17 }).default("9")
        .doc("Level for `compression.type=lz4`.").idle("the broker's encoder has a single, fast level"),
        &[same("compression.lz4.level")]),
    topic(kafka("compression.type", Kind::Choice(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"])).default("producer")
        .doc("How batches are stored: `producer` keeps them as they were sent, any other recompresses what differs."),
        &[same("compression.type")]),
    topic(kafka("compression.zstd.level", Kind::Int { min: -131_072, max: 22 }).default("3")
        .doc("Level for `compression.type=zstd`."),
        &[same("compression.zstd.level")]),
    topic(kafka("delete.retention.ms", long(0)).default("86400000")
        .doc("How long a compacted topic keeps tombstones, so that a slow reader learns of the deletion."),
        &[same("log.cleaner.delete.retention.ms")]),
    topic(kafka("errors.deadletterqueue.group.enable", Kind::Bool).default("false")
        .doc("Whether share groups may write what they reject to this topic.").idle("share groups have no dead letter queue"),
        &[]),
    topic(kafka("file.delete.delay.ms", long(0)).default("60000")
        .doc("How long a deleted file stays.").idle("'store.delete.delay.ms' says it for objects"),
        &[same("log.segment.delete.delay.ms")]),
    topic(kafka("flush.messages", MILLIS).default(FOREVER)
        .doc("Records after which a log is flushed.").idle(DURABLE),
        &[same("log.flush.interval.messages")]),
    topic(kafka("flush.ms", long(0)).default(FOREVER)
        .doc("Time after which a log is flushed.").idle(DURABLE),
        &[own("log.flush.interval.ms", 1, long(0), None), same("log.flush.scheduler.interval.ms")]),
    topic(kafka("follower.replication.throttled.replicas", Kind::Replicas).default("")
        .doc("Replicas that are slowed down while they copy.").idle(MOVES),
        &[]),
    topic(kafka("index.interval.bytes", NATURAL).default("4096")
        .doc("Bytes between two entries of an index.").idle(INDEX),
        &[same("log.index.interval.bytes")]),
    topic(kafka("internal.segment.bytes", POSITIVE)
        .doc("Replaces `segment.bytes` and may be less than 1 MiB. For tests."),
        &[]),
    topic(kafka("leader.replication.throttled.replicas", Kind::Replicas).default("")
        .doc("Replicas that are slowed down while they are copied.").idle(MOVES),
        &[]),
    topic(kafka("local.retention.bytes", bytes(-2, LONG)).default("-2")
        .doc("How much of a partition stays on brokers' disks; -2 is `retention.bytes`.").idle(TIERS),
        &[same("log.local.retention.bytes")]),
    topic(kafka("local.retention.ms", long(-2)).default("-2")
        .doc("How long records stay on brokers' disks; -2 is `retention.ms`.").idle(TIERS),
        &[same("log.local.retention.ms")]),
    topic(kafka("max.compaction.lag.ms", MILLIS).default(FOREVER)
        .doc("How long a record of a compacted topic may stay uncompacted."),
        &[same("log.cleaner.max.compaction.lag.ms")]),
    topic(kafka("max.decompressed.message.bytes", POSITIVE).default("2147483639")
        .doc("Largest record batch after decompression, at most 128 MiB whatever is set."),
        &[same("max.decompressed.message.bytes")]),
    topic(kafka("max.message.bytes", bytes(0, INT)).default("1048588")
        .doc("Largest record batch in bytes, as it is stored."),
        &[same("message.max.bytes")]),
    topic(kafka("message.timestamp.after.max.ms", long(0)).default("3600000")
        .doc("How far in the future a record's timestamp may lie; only for `message.timestamp.type=CreateTime`."),
        &[same("log.message.timestamp.after.max.ms")]),
    topic(kafka("message.timestamp.before.max.ms", long(0)).default(FOREVER)
        .doc("How far in the past a record's timestamp may lie; only for `message.timestamp.type=CreateTime`."),
        &[same("log.message.timestamp.before.max.ms")]),
    topic(kafka("message.timestamp.type", Kind::Choice(&["CreateTime", "LogAppendTime"])).default("CreateTime")
        .doc("Whether records keep the producer's timestamp or get the time of the append."),
        &[same("log.message.timestamp.type")]),
    topic(kafka("min.cleanable.dirty.ratio", Kind::Double { min: 0.0, max: 1.0 }).default("0.5")
        .doc("Share of uncompacted bytes from which on a compacted topic is compacted."),
        &[same("log.cleaner.min.cleanable.ratio")]),
    topic(kafka("min.compaction.lag.ms", long(0)).default("0")
        .doc("How long a record of a compacted topic stays uncompacted at least."),
        &[same("log.cleaner.min.compaction.lag.ms")]),
    topic(kafka("min.insync.replicas", POSITIVE).default("1")
        .doc("Copies of the write-ahead log that acks=all asks for. With fewer than that acks=all is refused (NOT_ENOUGH_REPLICAS). With `wal.mode=local` there is one; with `wal.mode=object` an acknowledged record is as safe as the store, which counts as any number."),
        &[same("min.insync.replicas")]),
    topic(kafka("preallocate", Kind::Bool).default("false")
        .doc("Whether files are reserved in full.").idle("the WAL's files always are"),
        &[same("log.preallocate")]),
    topic(kafka("remote.copy.lag.bytes", long(-1)).default("-1")
        .doc("How much stays on brokers' disks alone.").idle(TIERS),
        &[same("log.remote.copy.lag.bytes")]),
    topic(kafka("remote.copy.lag.ms", long(-1)).default("0")
        .doc("How long records stay on brokers' disks alone.").idle(TIERS),
        &[same("log.remote.copy.lag.ms")]),
    topic(kafka("remote.log.copy.disable", Kind::Bool).default("false")
        .doc("Whether nothing more goes to tiered storage.").idle(TIERS),
        &[]),
    topic(kafka("remote.log.delete.on.disable", Kind::Bool).default("false")
        .doc("Whether tiered data is deleted when tiered storage is disabled.").idle(TIERS),
        &[]),
    topic(kafka("remote.storage.enable", Kind::Bool).default("false")
        .doc("Whether old records go to tiered storage.").idle(TIERS),
        &[]),
    topic(kafka("retention.bytes", bytes(i64::MIN, LONG)).default("-1")
        .doc("Size in bytes beyond which the oldest records of a partition are deleted; -1 is no limit."),
        &[own("log.retention.bytes", 1, bytes(-1, LONG), Some("-1"))]),
    topic(kafka("retention.ms", long(-1)).default("604800000")
        .doc("Age from which on records are deleted; -1 is no limit. Of the brokers' options `log.retention.ms` goes before `.minutes`, and that before `.hours`."),
        &[own("log.retention.ms", 1, long(-1), None), own("log.retention.minutes", MINUTE, int(-1), None), own("log.retention.hours", HOUR, int(-1), Some("168"))]),
    topic(kafka("segment.bytes", bytes(1 << 20, INT)).default("1073741824")
        .doc("Newest bytes of a partition that are not compacted before they are older than `segment.ms`. Nothing else: objects are cut by `store.offload.bytes` and `store.offload.interval.ms`."),
        &[same("log.segment.bytes")]),
    topic(kafka("segment.index.bytes", int(4)).default("10485760")
        .doc("Size of a segment's index.").idle(INDEX),
        &[same("log.index.size.max.bytes")]),
    topic(kafka("segment.jitter.ms", long(0)).default("0")
        .doc("How much a segment's time may vary.").idle(CUT),
        &[own("log.roll.jitter.ms", 1, long(0), None), own("log.roll.jitter.hours", HOUR, NATURAL, Some("0"))]),
    topic(kafka("segment.ms", MILLIS).default("604800000")
        .doc("Age from which on the newest records of a partition are compacted although they have fewer bytes than `segment.bytes`."),
        &[own("log.roll.ms", 1, MILLIS, None), own("log.roll.hours", HOUR, POSITIVE, Some("168"))]),
    topic(kafka("unclean.leader.election.enable", Kind::Bool).default("false")
        .doc("Whether a replica that lacks records may lead.").idle("a new leader always has every acknowledged record"),
        &[same("unclean.leader.election.enable")]),
];

impl Definition {
    /// The definition of a topic config.
    pub fn named(name: &str) -> Option<&'static Definition> {
        let position = TOPIC_CONFIGS.binary_search_by(|definition| definition.option.name.cmp(name)).ok()?;
        Some(&TOPIC_CONFIGS[position])
    }

    /// The definition whose default the brokers' option `name` gives.
    pub fn given_by(name: &str) -> Option<(&'static Definition, BrokerDefault)> {
        let named = |broker: &&BrokerDefault| broker.name == name;
        TOPIC_CONFIGS.iter().find_map(|of| Some((of, *of.brokers.iter().find(named)?)))
    }

    /// Its default when nobody set anything.
    pub fn default(&self) -> &'static str {
        self.option.default.unwrap_or_default()
    }

    /// The default of one of the brokers' options that stand for it.
    pub fn default_of(&self, broker: &BrokerDefault) -> Option<&'static str> {
        broker.own.map_or(self.option.default, |(_, default)| default)
    }
}

/// The brokers' options that give topics their defaults.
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
