//! Kafka options that have no effect in Aquifer, with Kafka's types and defaults.
//!
//! A node accepts them and logs the reason, so that an existing `server.properties` is a starting point. DescribeConfigs lists them
//! because tools expect them. An option that gets implemented moves from here to the settings that use it.

use aquifer_options::Update::{ClusterWide, PerBroker};
use aquifer_options::{Effect, Kind, MILLIS, NATURAL, POSITIVE, Spec, int, kafka, long};
use aquifer_tls::JAVA_TLS_OPTIONS;

use super::foreign;

/// Options that do nothing for the same reason.
pub(super) struct Family {
    /// Name prefixes. Every option with such a prefix is accepted, because the options differ between Kafka releases.
    names: &'static [&'static str],
    /// Why they do nothing.
    reason: &'static str,
    options: &'static [Spec],
}

const ANY_INT: Kind = int(i32::MIN as i64);
const ANY_LONG: Kind = long(i64::MIN);
const SHORT: Kind = Kind::Int { min: 1, max: i16::MAX as i64 };
const DOUBLE: Kind = Kind::Double { min: f64::MIN, max: f64::MAX };
/// No limit.
const FOREVER: &str = "9223372036854775807";

/// Tables, one row for each option.
#[rustfmt::skip]
pub(super) const FAMILIES: &[Family] = &[
    Family {
        names: &["transaction.", "transactional.id.", "add.partitions.to.txn."],
        reason: "the transaction log needs no tuning, and two-phase commit (KIP-939) is not implemented yet",
        options: &[
            kafka("transaction.state.log.load.buffer.size", POSITIVE).default("5242880"),
            kafka("transaction.state.log.min.isr", POSITIVE).default("2"),
            kafka("transaction.state.log.segment.bytes", POSITIVE).default("104857600"),
            kafka("transaction.two.phase.commit.enable", Kind::Bool).default("false"),
        ],
    },
    Family {
        names: &["share.coordinator.", "share.fetch.purgatory."],
        reason: "the share coordinator's batching, buffers, snapshots and threads are not configurable",
        options: &[
            kafka("share.coordinator.append.linger.ms", int(-1)).default("-1"),
            kafka("share.coordinator.cached.buffer.max.bytes", int(524288)).default("1048588"),
            kafka("share.coordinator.load.buffer.size", POSITIVE).default("5242880"),
            kafka("share.coordinator.snapshot.update.records.per.snapshot", Kind::Int { min: 0, max: 500 }).default("500"),
            kafka("share.coordinator.state.topic.min.isr", SHORT).default("2"),
            kafka("share.coordinator.state.topic.segment.bytes", POSITIVE).default("104857600"),
            kafka("share.coordinator.threads", POSITIVE).default("1"),
            kafka("share.fetch.purgatory.purge.interval.requests", ANY_INT).default("1000"),
        ],
    },
    Family {
        names: &["group.share.persister.class.name", "group.share.dlq.manager.class.name"],
        reason: "Java classes cannot be loaded; share groups use the built-in state storage and dead-letter topics",
        options: &[],
    },
    Family {
        names: &["group.share.enable", "group.share.max.groups", "share.fetch.max.fetch.records"],
        reason: "it belongs to a preview of share groups and was removed from Kafka; the feature 'share.version' enables share groups",
        options: &[],
    },
    Family {
        names: &["group.streams.topology.description."],
        reason: "Java classes cannot be loaded, so topology descriptions are not stored",
        options: &[
            kafka("group.streams.topology.description.plugin.class", Kind::Class),
        ],
    },
    // Earlier releases accepted every name with these prefixes.
    Family {
        names: &["group.consumer.", "group.share.", "group.streams.", "share.", "errors.deadletterqueue."],
        reason: "Kafka 4.4 has no option with this name; check its spelling",
        options: &[],
    },
    Family {
        names: &["group.coordinator.", "offsets.load.buffer.size", "offsets.topic.segment.bytes"],
        reason: "the coordinators' batching, buffers and threads are not configurable",
        options: &[
            kafka("group.consumer.assignor.offload.enable", Kind::Bool).default("true").update(ClusterWide),
            kafka("group.coordinator.append.linger.ms", int(-1)).default("-1"),
            kafka("group.coordinator.background.threads", POSITIVE).default("2"),
            kafka("group.coordinator.cached.buffer.max.bytes", int(524288)).default("1048588"),
            kafka("group.coordinator.threads", POSITIVE).default("4"),
            kafka("group.share.assignor.offload.enable", Kind::Bool).default("true").update(ClusterWide),
            kafka("group.streams.assignor.offload.enable", Kind::Bool).default("true").update(ClusterWide),
            kafka("offsets.load.buffer.size", POSITIVE).default("5242880"),
            kafka("offsets.topic.segment.bytes", POSITIVE).default("104857600"),
        ],
    },
    Family {
        // No prefixes: a misspelled security option must be an error.
        names: &[],
        reason: "it configures how a broker authenticates to other brokers, but nodes authenticate with certificates on the internal port",
        options: &[
            kafka("sasl.client.callback.handler.class", Kind::Class).per_listener(),
            kafka("sasl.kerberos.kinit.cmd", Kind::Text).default("/usr/bin/kinit").per_listener().update(PerBroker),
            kafka("sasl.kerberos.min.time.before.relogin", ANY_LONG).default("60000").per_listener().update(PerBroker),
            kafka("sasl.kerberos.ticket.renew.jitter", DOUBLE).default("0.05").per_listener().update(PerBroker),
            kafka("sasl.kerberos.ticket.renew.window.factor", DOUBLE).default("0.8").per_listener().update(PerBroker),
            kafka("sasl.login.callback.handler.class", Kind::Class).per_mechanism(),
            kafka("sasl.login.class", Kind::Class).per_mechanism(),
            kafka("sasl.login.connect.timeout.ms", ANY_INT).per_listener(),
            kafka("sasl.login.read.timeout.ms", ANY_INT).per_listener(),
            kafka("sasl.login.refresh.buffer.seconds", SHORT).default("300").per_listener().update(PerBroker),
            kafka("sasl.login.refresh.min.period.seconds", SHORT).default("60").per_listener().update(PerBroker),
            kafka("sasl.login.refresh.window.factor", DOUBLE).default("0.8").per_listener().update(PerBroker),
            kafka("sasl.login.refresh.window.jitter", DOUBLE).default("0.05").per_listener().update(PerBroker),
            kafka("sasl.login.retry.backoff.max.ms", ANY_LONG).default("10000").per_listener(),
            kafka("sasl.login.retry.backoff.ms", ANY_LONG).default("100").per_listener(),
            kafka("sasl.mechanism.controller.protocol", Kind::Text).default("GSSAPI").per_listener(),
            kafka("sasl.mechanism.inter.broker.protocol", Kind::Text).default("GSSAPI").per_listener().update(PerBroker),
            kafka("sasl.oauthbearer.assertion.algorithm", Kind::Text).default("RS256").per_mechanism(),
            kafka("sasl.oauthbearer.assertion.claim.aud", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.assertion.claim.exp.seconds", Kind::Int { min: 0, max: 86400 }).default("300").per_mechanism(),
            kafka("sasl.oauthbearer.assertion.claim.iss", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.assertion.claim.jti.include", Kind::Bool).default("false").per_mechanism(),
            kafka("sasl.oauthbearer.assertion.claim.nbf.seconds", Kind::Int { min: 0, max: 3600 }).default("60").per_mechanism(),
            kafka("sasl.oauthbearer.assertion.claim.sub", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.assertion.file", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.assertion.private.key.file", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.assertion.private.key.passphrase", Kind::Secret).per_mechanism(),
            kafka("sasl.oauthbearer.assertion.template.file", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.client.credentials.client.id", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.client.credentials.client.secret", Kind::Secret).per_mechanism(),
            kafka("sasl.oauthbearer.jwt.retriever.class", Kind::Class).default("org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever").per_mechanism(),
            kafka("sasl.oauthbearer.scope", Kind::Text).per_mechanism(),
            kafka("sasl.oauthbearer.token.endpoint.url", Kind::Text).per_mechanism(),
            kafka("ssl.endpoint.identification.algorithm", Kind::Text).default("https").per_listener().update(PerBroker),
        ],
    },
    Family {
        names: &["cordoned.log.dirs", "log.dir.failure.timeout.ms", "num.replica.alter.log.dirs.threads", "alter.log.dirs.replication.quota.", "replica.alter.log.dirs."],
        reason: "brokers have no log directories; data is written to 'wal.dir' and then to 'store.url'",
        options: &[
            kafka("alter.log.dirs.replication.quota.window.num", POSITIVE).default("11"),
            kafka("alter.log.dirs.replication.quota.window.size.seconds", POSITIVE).default("1"),
            kafka("cordoned.log.dirs", Kind::List).default(""),
            kafka("log.dir.failure.timeout.ms", MILLIS).default("30000"),
            kafka("num.replica.alter.log.dirs.threads", ANY_INT),
            kafka("replica.alter.log.dirs.io.max.bytes.per.second", long(0)).default(FOREVER).update(ClusterWide),
        ],
    },
    Family {
        names: &["replica.", "replication.quota.", "num.replica.fetchers", "follower.", "leader.replication.throttled."],
        reason: "partitions are not replicated between brokers; WAL mirrors and the object store provide redundancy",
        options: &[
            kafka("follower.fetch.last.tiered.offset.enable", Kind::Bool).default("false").update(ClusterWide),
            kafka("num.replica.fetchers", POSITIVE).default("1").update(ClusterWide),
            kafka("replica.fetch.backoff.ms", NATURAL).default("1000"),
            kafka("replica.fetch.max.bytes", NATURAL).default("1048576"),
            kafka("replica.fetch.min.bytes", ANY_INT).default("1"),
            kafka("replica.fetch.response.max.bytes", NATURAL).default("10485760"),
            kafka("replica.fetch.wait.max.ms", ANY_INT).default("500"),
            kafka("replica.high.watermark.checkpoint.interval.ms", ANY_LONG).default("5000"),
            kafka("replica.lag.time.max.ms", ANY_LONG).default("30000"),
            kafka("replica.selector.class", Kind::Text),
            kafka("replica.socket.receive.buffer.bytes", ANY_INT).default("65536"),
            kafka("replica.socket.timeout.ms", ANY_INT).default("30000"),
            kafka("replication.quota.window.num", POSITIVE).default("11"),
            kafka("replication.quota.window.size.seconds", POSITIVE).default("1"),
            kafka("leader.replication.throttled.rate", long(0)).default(FOREVER).update(ClusterWide),
            kafka("follower.replication.throttled.rate", long(0)).default(FOREVER).update(ClusterWide),
        ],
    },
    Family {
        names: &["log.flush."],
        reason: "every acknowledged record is already synced to the WAL",
        options: &[
            kafka("log.flush.offset.checkpoint.interval.ms", NATURAL).default("60000"),
            kafka("log.flush.start.offset.checkpoint.interval.ms", NATURAL).default("60000"),
        ],
    },
    Family {
        names: &["log.cleaner."],
        reason: "compaction reads whole blocks from the object store",
        options: &[
            kafka("log.cleaner.io.buffer.load.factor", DOUBLE).default("0.9").update(ClusterWide),
            kafka("log.cleaner.io.buffer.size", NATURAL).default("524288").update(ClusterWide),
        ],
    },
    Family {
        names: &["remote.", "log.local.retention.", "log.remote."],
        reason: "all data is already stored in the object store",
        options: &[
            kafka("remote.fetch.max.wait.ms", POSITIVE).default("500").update(ClusterWide),
            kafka("remote.list.offsets.request.timeout.ms", MILLIS).default("30000").update(ClusterWide),
            kafka("remote.log.index.file.cache.total.size.bytes", MILLIS).default("1073741824").update(ClusterWide),
            kafka("remote.log.manager.copier.thread.pool.size", POSITIVE).default("10").update(ClusterWide),
            kafka("remote.log.manager.copy.max.bytes.per.second", MILLIS).default(FOREVER).update(ClusterWide),
            kafka("remote.log.manager.copy.quota.window.num", POSITIVE).default("11"),
            kafka("remote.log.manager.copy.quota.window.size.seconds", POSITIVE).default("1"),
            kafka("remote.log.manager.expiration.thread.pool.size", POSITIVE).default("10").update(ClusterWide),
            kafka("remote.log.manager.fetch.max.bytes.per.second", MILLIS).default(FOREVER).update(ClusterWide),
            kafka("remote.log.manager.fetch.quota.window.num", POSITIVE).default("11"),
            kafka("remote.log.manager.fetch.quota.window.size.seconds", POSITIVE).default("1"),
            kafka("remote.log.manager.follower.thread.pool.size", POSITIVE).default("2").update(ClusterWide),
            kafka("remote.log.manager.task.interval.ms", MILLIS).default("30000"),
            kafka("remote.log.manager.thread.pool.size", POSITIVE).default("2"),
            kafka("remote.log.metadata.custom.metadata.max.bytes", NATURAL).default("128"),
            kafka("remote.log.metadata.manager.class.name", Kind::Text).default("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"),
            kafka("remote.log.metadata.manager.class.path", Kind::Text),
            kafka("remote.log.metadata.manager.impl.prefix", Kind::Text).default("rlmm.config."),
            kafka("remote.log.metadata.manager.listener.name", Kind::Text),
            kafka("remote.log.reader.max.pending.tasks", POSITIVE).default("100"),
            kafka("remote.log.reader.threads", POSITIVE).default("10").update(ClusterWide),
            kafka("remote.log.storage.manager.class.name", Kind::Text),
            kafka("remote.log.storage.manager.class.path", Kind::Text),
            kafka("remote.log.storage.manager.impl.prefix", Kind::Text).default("rsm.config."),
            kafka("remote.log.storage.system.enable", Kind::Bool).default("false"),
        ],
    },
    Family {
        names: &["num.io.threads", "num.network.threads", "background.threads", "num.recovery.threads.per.data.dir"],
        reason: "the number of threads follows the number of CPU cores",
        options: &[
            kafka("background.threads", POSITIVE).default("10").update(ClusterWide),
            kafka("num.io.threads", POSITIVE).default("8").update(ClusterWide),
            kafka("num.network.threads", POSITIVE).default("3").update(ClusterWide),
            kafka("num.recovery.threads.per.data.dir", POSITIVE).default("2").update(ClusterWide),
        ],
    },
    Family {
        names: &["controller.quorum.append.", "controller.quorum.election.", "controller.quorum.fetch.", "controller.quorum.request.", "controller.quorum.retry.", "controller.socket.", "request.timeout.ms", "initial.broker.registration.timeout.ms", "socket.connection.setup."],
        reason: "the timeouts of the internal port are fixed",
        options: &[
            kafka("controller.quorum.append.linger.ms", NATURAL).default("25"),
            kafka("controller.quorum.election.backoff.max.ms", NATURAL).default("1000"),
            kafka("controller.quorum.election.timeout.ms", NATURAL).default("1000"),
            kafka("controller.quorum.fetch.max.bytes", POSITIVE).default("1048576"),
            kafka("controller.quorum.fetch.snapshot.max.bytes", POSITIVE).default("1048576"),
            kafka("controller.quorum.fetch.timeout.ms", NATURAL).default("2000"),
            kafka("controller.quorum.request.timeout.ms", NATURAL).default("2000"),
            kafka("controller.quorum.retry.backoff.ms", NATURAL).default("20"),
            kafka("controller.socket.timeout.ms", ANY_INT).default("30000"),
            kafka("initial.broker.registration.timeout.ms", ANY_INT).default("60000"),
            kafka("request.timeout.ms", ANY_INT).default("30000"),
            kafka("socket.connection.setup.timeout.max.ms", ANY_LONG).default("30000"),
            kafka("socket.connection.setup.timeout.ms", ANY_LONG).default("10000"),
        ],
    },
    Family {
        names: &["inter.broker.", "security.inter.broker.protocol"],
        reason: "nodes reach each other over the internal port, which requires mutual TLS between machines",
        options: &[
            kafka("inter.broker.listener.name", Kind::Text),
            kafka("security.inter.broker.protocol", Kind::Choice(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])).default("PLAINTEXT"),
        ],
    },
    Family {
        names: &["metadata.log.", "metadata.max."],
        reason: "the metadata quorum limits the size of its log automatically",
        options: &[
            kafka("metadata.log.max.record.bytes.between.snapshots", MILLIS).default("20971520"),
            kafka("metadata.log.max.snapshot.interval.ms", long(0)).default("3600000"),
            kafka("metadata.log.segment.bytes", int(8388608)).default("1073741824"),
            kafka("metadata.log.segment.ms", ANY_LONG).default("604800000"),
            kafka("metadata.max.idle.interval.ms", NATURAL).default("500"),
            kafka("metadata.max.retention.bytes", ANY_LONG).default("104857600"),
            kafka("metadata.max.retention.ms", ANY_LONG).default("604800000"),
        ],
    },
    Family {
        names: &["metrics.", "kafka.metrics.", "metric.reporters"],
        reason: "metrics are served at /metrics on the HTTP port ('http.listen')",
        options: &[
            kafka("kafka.metrics.polling.interval.secs", POSITIVE).default("10"),
            kafka("kafka.metrics.reporters", Kind::List).default(""),
            kafka("metric.reporters", Kind::List).default("org.apache.kafka.common.metrics.JmxReporter"),
            kafka("metrics.num.samples", POSITIVE).default("2"),
            kafka("metrics.recording.level", Kind::Text).default("INFO"),
            kafka("metrics.sample.window.ms", MILLIS).default("30000"),
        ],
    },
    Family {
        names: &["fetch.purgatory.", "producer.purgatory.", "delete.records.purgatory."],
        reason: "delayed requests do not use a purgatory",
        options: &[
            kafka("delete.records.purgatory.purge.interval.requests", ANY_INT).default("1"),
            kafka("fetch.purgatory.purge.interval.requests", ANY_INT).default("1000"),
            kafka("producer.purgatory.purge.interval.requests", ANY_INT).default("1000"),
        ],
    },
    Family {
        names: &["socket.send.buffer.bytes", "socket.receive.buffer.bytes", "socket.listen.backlog.size"],
        reason: "the kernel sizes socket buffers, and the listen backlog is fixed",
        options: &[
            kafka("socket.listen.backlog.size", POSITIVE).default("50"),
            kafka("socket.receive.buffer.bytes", ANY_INT).default("102400"),
            kafka("socket.send.buffer.bytes", ANY_INT).default("102400"),
        ],
    },
];

/// Options that have a reason of their own.
const SINGLE: &[Spec] = &[
    kafka("alter.config.policy.class.name", Kind::Class).effect(Effect::Refused(
        "Java classes cannot be loaded, so configuration changes would not be checked against the policy; remove the option to run without the policy",
    )),
    kafka("broker.id", ANY_INT).default("-1").effect(Effect::Instead("node.id")),
    kafka("controlled.shutdown.enable", Kind::Bool).default("true").idle("a graceful shutdown always uploads the WAL and hands over the partitions"),
    kafka("controller.quorum.auto.join.enable", Kind::Bool).default("false").idle("a controller always joins the quorum automatically"),
    kafka("create.topic.policy.class.name", Kind::Class).effect(Effect::Refused(
        "Java classes cannot be loaded, so new topics would not be checked against the policy; remove the option to run without the policy",
    )),
    kafka("early.start.listeners", Kind::List).idle("all listeners open when the node is ready"),
    kafka("leader.imbalance.check.interval.seconds", MILLIS).default("300").idle("the active controller checks the balance every 2 s; see 'auto.leader.rebalance.enable'"),
    kafka("log.dir", Kind::List).default("/tmp/kafka-logs").effect(Effect::Instead("wal.dir")),
    kafka("log.dirs", Kind::List).effect(Effect::Instead("wal.dir")),
    kafka("max.request.partition.size.limit", POSITIVE).default("2000").idle("requests are limited by size; see 'socket.request.max.bytes'"),
    kafka("queued.max.requests", POSITIVE).default("500").idle("requests are limited by size; see 'queued.max.request.bytes'"),
    kafka("ssl.allow.dn.changes", Kind::Bool).default("false").per_listener().idle("a renewed keystore is loaded even if its subject has changed"),
    kafka("ssl.allow.san.changes", Kind::Bool).default("false").per_listener().idle("a renewed keystore is loaded even if its host names have changed"),
    kafka("ssl.protocol", Kind::Text).default("TLSv1.3").per_listener().update(PerBroker).idle("'ssl.enabled.protocols' selects the TLS versions"),
    kafka("telemetry.max.bytes", POSITIVE).default("1048576").idle("client telemetry (KIP-714) is not collected"),
    kafka("metadata.log.dir", Kind::Text).effect(Effect::Instead("metadata.dir")),
];

/// Options that select Java classes for access control. Only Kafka's own classes are accepted, because their behaviour is built in.
#[rustfmt::skip]
const PLUG_INS: &[Spec] = &[
    kafka("client.quota.callback.class", Kind::Class).refused_unless(
        &[],
        "Java classes cannot be loaded, so its quotas would not be enforced; set quotas with `aquifer quota` and remove the option",
    ),
    kafka("principal.builder.class", Kind::Class).default("org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder").per_listener().refused_unless(
        &["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder", "org.apache.kafka.common.security.auth.DefaultPrincipalBuilder"],
        "Java classes cannot be loaded, so principal names would differ from those in the ACLs; use 'ssl.principal.mapping.rules' or 'sasl.kerberos.principal.to.local.rules' and remove the option",
    ),
    kafka("sasl.oauthbearer.jwt.validator.class", Kind::Class).default("org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator").per_mechanism().refused_unless(
        &["org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator"],
        "Java classes cannot be loaded, so its token checks would not run; remove the option to check only signature, expiry, issuer and audience",
    ),
    kafka("sasl.server.callback.handler.class", Kind::Class).per_mechanism().refused_unless(
        &[
            "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
            "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
            "org.apache.kafka.common.security.authenticator.SaslServerCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
        ],
        "Java classes cannot be loaded, so its credential checks would not run and a stored password hash would be accepted as the password; move the users to SCRAM, Kerberos or OAUTHBEARER and remove the option",
    ),
];

/// All Kafka options that have no effect in Aquifer.
pub(super) fn options() -> impl Iterator<Item = Spec> + Clone {
    let families =
        FAMILIES.iter().flat_map(|family| family.options.iter().map(|spec| spec.idle(family.reason)));
    families.chain([SINGLE, PLUG_INS, JAVA_TLS_OPTIONS].into_iter().flatten().copied())
}

/// The reason for accepting `name`, although it is not among the [`options`].
pub(super) fn reason(name: &str) -> Option<&'static str> {
    let family =
        FAMILIES.iter().find(|family| family.names.iter().any(|known| foreign::matches(known, name)));
    family.map(|family| family.reason).or_else(|| foreign::reason(foreign::IGNORED, name))
}
