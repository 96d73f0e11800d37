//! Names that Kafka's reference lacks: its internal options, those of earlier releases, and those of vendors' plug-ins.
//!
//! A name that ends in a dot stands for all names that begin with it.

/// Accepted with a notice, and why they have no effect.
#[rustfmt::skip]
pub(super) const IGNORED: &[(&str, &str)] = &[
    ("advertised.host.name", "Kafka 3.0 removed it; set 'advertised.listeners'"),
    ("advertised.port", "Kafka 3.0 removed it; set 'advertised.listeners'"),
    ("auto.include.jmx.reporter", METRICS),
    ("broker.id.generation.enable", "node ids are never generated; set 'node.id'"),
    ("confluent.ansible.managed", CONFLUENT),
    ("confluent.balancer.", "the active controller balances partitions; see 'auto.leader.rebalance.enable'"),
    ("confluent.cluster.link.metadata.topic.", CONFLUENT),
    ("confluent.command.topic.", CONFLUENT),
    ("confluent.license", CONFLUENT),
    ("confluent.license.", CONFLUENT),
    ("confluent.metadata.topic.replication.factor", CONFLUENT),
    ("confluent.metrics.", METRICS),
    ("confluent.reporters.", METRICS),
    ("confluent.security.event.logger.exporter.kafka.topic.replicas", CONFLUENT),
    ("confluent.support.", CONFLUENT),
    ("confluent.telemetry.", METRICS),
    ("confluent.tier.", "all data is already stored in the object store"),
    ("control.plane.listener.name", "controllers reach brokers over the internal port"),
    ("controlled.shutdown.", "a graceful shutdown always uploads the WAL and hands over the partitions"),
    ("controller.message.queue.size", REMOVED),
    ("controller.performance.", METRICS),
    ("cruise.control.metrics.", METRICS),
    ("eligible.leader.replicas.enable", "partitions are not replicated between brokers"),
    ("external.kafka.metrics.", METRICS),
    ("host.name", "Kafka 3.0 removed it; set 'listeners'"),
    ("inter.broker.protocol.version", "brokers do not use the Kafka protocol among themselves"),
    ("internal.metadata.", "the metadata quorum limits the size of its log automatically"),
    ("kafka.csv.metrics.", METRICS),
    ("kafka.ganglia.metrics.", METRICS),
    ("kafka.graphite.metrics.", METRICS),
    ("kafka.http.metrics.", METRICS),
    ("kafka.log4j.dir", "the node logs to standard error"),
    ("kafka.rest.", "there is no REST proxy"),
    ("kafka.timeline.metrics.", METRICS),
    ("leader.imbalance.", "the active controller checks the balance every 2 s"),
    ("log.cleanup.interval.mins", "Kafka removed it; set 'log.retention.check.interval.ms'"),
    ("log.initial.task.delay.ms", "data is stored in objects, not in log segments"),
    ("log.message.downconversion.enable", "records are always converted for old consumers"),
    ("log.message.format.version", "records always use message format 2"),
    ("log.message.timestamp.difference.max.ms", "Kafka 4.0 removed it; set 'log.message.timestamp.before.max.ms' and 'log.message.timestamp.after.max.ms'"),
    ("num.partitions.per.broker", "partitions are not bound to brokers"),
    ("offsets.commit.required.acks", "offset commits are always as durable as records"),
    ("password.encoder.", "passwords cannot be set dynamically, so none are stored"),
    ("port", "Kafka 3.0 removed it; set 'listeners'"),
    ("producer.metrics.enable", METRICS),
    ("prometheus.metrics.reporter.", METRICS),
    ("reserved.broker.max.id", "node ids are never generated; set 'node.id'"),
    ("rlmm.config.", "all data is already stored in the object store"),
    ("rsm.config.", "all data is already stored in the object store"),
    ("server.max.startup.time.ms", "a starting node waits as long as necessary and logs what it waits for"),
    ("unclean.leader.election.interval.ms", "partitions are not replicated between brokers"),
    ("unstable.api.versions.enable", "only stable versions are supported"),
    ("unstable.feature.versions.enable", "only stable versions are supported"),
    ("zookeeper.", "Aquifer does not use ZooKeeper"),
];

/// Refused unless [`IGNORED`] has the name: they restrict clients, and the restriction would not be in force.
#[rustfmt::skip]
pub(super) const REFUSED: &[(&str, &str)] = &[
    ("broker.users", AUTHORIZER),
    ("confluent.", "Confluent Server's authorization, audit and validation features are not supported; remove the option to run without them"),
    ("delegation.token.master.key", "Kafka 4.0 removed this name; rename it to 'delegation.token.secret.key'"),
    ("ldap.", "it is not one of Aquifer's directory options, and plug-ins cannot be loaded; `aquifer options` lists 'ldap.url' and the others"),
    ("opa.authorizer.", AUTHORIZER),
    ("quota.consumer.default", QUOTA),
    ("quota.producer.default", QUOTA),
    ("ranger.", AUTHORIZER),
    ("sentry.", AUTHORIZER),
    ("strimzi.authorization.", AUTHORIZER),
];

const METRICS: &str = "metrics are served at /metrics on the HTTP port ('http.listen')";
const CONFLUENT: &str = "it configures a component of Confluent Server";
const REMOVED: &str = "Kafka removed it";
const AUTHORIZER: &str = "it configures an authorization plug-in, which cannot be loaded; express its rules as ACLs and remove the option";
const QUOTA: &str = "Kafka 3.0 removed it; set a default quota with `aquifer quota` and remove the option";

/// The reason that `table` gives for `name`.
pub(super) fn reason(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(pattern, _)| matches(pattern, name)).map(|(_, reason)| *reason)
}

/// Whether `pattern` stands for `name`.
pub(super) fn matches(pattern: &str, name: &str) -> bool {
    name == pattern || pattern.ends_with('.') && name.starts_with(pattern)
}
