use std::time::Duration;

use aquifer_lifecycle::WalMode;
use aquifer_stream::Durability;

use super::*;

pub(super) const LEAST: [&str; 4] = ["node.id=1", "metadata.dir=/m", "wal.dir=/w", "store.url=file:///s"];

fn of(assignments: &[&str]) -> Result<Settings, Problems> {
    let mut raw = RawConfig::default();
    assignments.iter().for_each(|assignment| raw.set(assignment));
    Settings::from_raw(&raw)
}

pub(super) fn settings(more: &[&str]) -> Result<Settings, Problems> {
    of(&[&LEAST, more].concat())
}

pub(super) fn error(more: &[&str]) -> String {
    settings(more).expect_err("refused").to_string()
}

#[test]
fn four_options_are_enough() {
    let settings = settings(&[]).expect("valid");
    assert_eq!(settings.listeners[0].port, 9092);
    assert_eq!(settings.server.default_partitions, 1);
    assert!(settings.server.options.keys().eq(["node.id"]));
}

#[test]
fn an_error_names_option_value_place_and_remedy() {
    assert_eq!(
        error(&["num.partitions=many"]),
        "option 'num.partitions' has the value 'many' (--set), expected a whole number from 1 to 2147483647"
    );
}

#[test]
fn the_weight_has_the_default_and_the_limits_of_the_image() {
    assert_eq!(settings(&[]).expect("valid").weight, aquifer_image::DEFAULT_WEIGHT);
    assert_eq!(settings(&["broker.weight=10000"]).expect("valid").weight, aquifer_image::MAX_WEIGHT);
    for invalid in ["broker.weight=0", "broker.weight=10001", "broker.weight=1.5"] {
        assert!(error(&[invalid]).contains("a whole number from 1 to 10000"), "{invalid}");
    }
}

#[test]
fn a_missing_option_is_reported_with_an_example() {
    let error = of(&LEAST[1..]).expect_err("refused").to_string();
    assert_eq!(error, "option 'node.id' is required: set a unique number for this node, such as node.id=1");
}

/// The lines of an error of several problems, without the first.
fn lines(problems: &Problems) -> Vec<String> {
    let text = problems.to_string();
    text.lines().skip(1).map(|line| line.trim_start_matches("  - ").to_owned()).collect()
}

#[test]
fn all_missing_options_are_reported_in_one_run() {
    let missing = lines(&of(&[]).expect_err("refused"));
    let names: Vec<_> = missing.iter().filter_map(|line| line.split('\'').nth(1)).collect();
    assert_eq!(names, ["node.id", "metadata.dir", "store.url", "wal.dir"], "{missing:?}");
    assert!(missing.iter().all(|line| line.contains("is required: ")), "{missing:?}");
}

#[test]
fn all_errors_are_reported_in_one_run_and_each_once() {
    let wrong = of(&[
        "node.id=1",
        "num.partition=3",
        "num.partitions=many",
        "wal.io.engine=quick",
        "wal.accept.loss=1",
        "queued.max.request.bytes=1MiB",
        "broker.session.timeout.ms=500",
        "listeners=SSL://127.0.0.1:1,PLAINTEXT://:2",
        "listener.security.protocol.map=SSL:QUIC",
        THREE,
    ]);
    let wrong = lines(&wrong.expect_err("refused"));
    let words = [
        "unknown option 'num.partition'",
        "'num.partitions' has the value 'many'",
        "'metadata.dir' is required",
        "'store.url' is required",
        "'wal.dir' is required",
        "'wal.io.engine' has the value 'quick'",
        "'wal.accept.loss' has the value '1'",
        "SASL_SSL for 'SSL'",
        "'advertised.listeners' is required",
        "'broker.session.timeout.ms' has the value '500'",
        "'listeners' is required: a node in a cluster needs a listener for the internal port",
        "'queued.max.request.bytes' has the value '1MiB'",
    ];
    for word in words {
        assert_eq!(wrong.iter().filter(|line| line.contains(word)).count(), 1, "{word}: {wrong:#?}");
    }
    assert_eq!(wrong.len(), words.len(), "{wrong:#?}");
}

#[test]
fn the_missing_keystore_and_truststore_of_the_internal_port_are_reported_together() {
    let listeners = "listeners=PLAINTEXT://10.0.0.1:9092,CONTROLLER://10.0.0.1:9093";
    let tls = "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT";
    let missing = error(&[THREE, listeners, tls]);
    assert!(missing.contains("keystore.location") && missing.contains("truststore.location"), "{missing}");
}

#[test]
fn a_wildcard_listener_needs_an_advertised_address() {
    assert!(error(&["listeners=PLAINTEXT://:9092"]).starts_with("option 'advertised.listeners' is required"));
    let fine = settings(&["listeners=PLAINTEXT://:9092", "advertised.listeners=PLAINTEXT://192.0.2.1:9092"]);
    assert_eq!(fine.expect("valid").listeners[0].advertised, Some(("192.0.2.1".to_owned(), 9092)));
}

#[test]
fn the_stock_kafka_listeners_are_a_starting_point() {
    let settings = settings(&[
        "listeners=PLAINTEXT://:9092,CONTROLLER://:9093",
        "advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL",
        "controller.quorum.bootstrap.servers=localhost:9093",
    ]);
    assert_eq!(settings.expect("valid").listeners.len(), 1);
}

#[test]
fn an_unknown_protocol_is_refused() {
    let unknown = error(&["listeners=SSL://127.0.0.1:9093", "listener.security.protocol.map=SSL:QUIC"]);
    assert!(unknown.contains("PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL for 'SSL'"), "{unknown}");
}

const THREE: &str = "controller.quorum.voters=1@10.0.0.1:9093,2@10.0.0.2:9093,3@10.0.0.3:9093";

#[test]
fn a_node_of_a_cluster_needs_an_internal_port_and_its_certificates() {
    assert!(error(&[THREE]).contains("a node in a cluster needs a listener for the internal port"));
    let listeners = "listeners=PLAINTEXT://10.0.0.1:9092,CONTROLLER://10.0.0.1:9093";
    let tls = "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT";
    assert!(error(&[THREE, listeners, tls]).contains("`aquifer certs` creates the files"));
    let files = [
        "listener.name.controller.ssl.keystore.location=/k.pem",
        "listener.name.controller.ssl.truststore.location=/t.pem",
    ];
    let settings = settings(&[THREE, listeners, tls, files[0], files[1]]).expect("valid");
    assert_eq!(settings.cluster.servers, ["10.0.0.1:9093", "10.0.0.2:9093", "10.0.0.3:9093"]);
    assert_eq!(settings.cluster.internal.expect("open").listen, "10.0.0.1:9093");
    assert_eq!(settings.listeners.len(), 1, "clients have no business at the internal port");
    let large = ["message.max.bytes=16MiB", "wal.mirror.size=128MiB"];
    let refused = error(&[THREE, listeners, tls, files[0], files[1], large[0], large[1]]);
    assert!(refused.contains("at least 16 times 'message.max.bytes' (268435456)"), "{refused}");
}

#[test]
fn topic_defaults_of_a_dedicated_controller_are_reported() {
    let controller = ["process.roles=controller", "listeners=CONTROLLER://127.0.0.1:1"];
    let defaults = ["num.partitions=6", "log.retention.hours=1"];
    let warnings = |options: &[&str]| settings(options).expect("valid").warnings.concat();
    assert!(warnings(&[controller, defaults].concat()).contains("log.retention.hours, num.partitions"));
    assert!(!(warnings(&controller) + &warnings(&defaults)).contains("topic defaults"));
}

#[test]
fn a_controller_alone_needs_no_store_and_a_broker_alone_needs_controllers() {
    let controller = ["process.roles=controller", "listeners=CONTROLLER://127.0.0.1:1"];
    let settings = of(&[&LEAST[..2], &controller].concat()).expect("valid");
    assert!(settings.storage.is_none() && settings.listeners.is_empty());
    assert!(error(&["process.roles=broker"]).contains("a broker needs the addresses of the controllers"));
    assert!(error(&["process.roles=zookeeper"]).contains("'broker,controller'"));
}

#[test]
fn a_session_is_several_heartbeats() {
    let error = error(&["broker.session.timeout.ms=900", "broker.heartbeat.interval.ms=250"]);
    assert!(error.contains("at least four times 'broker.heartbeat.interval.ms' (1000)"), "{error}");
}

#[test]
fn broker_options_reach_topics_as_plain_numbers() {
    let settings = settings(&["log.retention.hours=2", "log.retention.bytes=1GiB"]).expect("valid");
    let option = |name: &str| settings.server.options.get(name).map(String::as_str);
    assert_eq!(option("log.retention.hours"), Some("2"));
    assert_eq!(option("log.retention.bytes"), Some("1073741824"));
}

#[test]
fn secrets_are_not_shown() {
    let settings = settings(&["store.s3.secret.key=hush"]).expect("valid");
    let shown = settings.server.broker_options.iter().find(|shown| shown.name == "store.s3.secret.key");
    let shown = shown.expect("listed");
    assert_eq!((shown.set.as_deref(), &shown.default), (Some(""), &None));
}

#[test]
fn ipv6_listeners_are_understood() {
    let settings = settings(&["listeners=PLAINTEXT://[::1]:9092"]).expect("valid");
    assert_eq!(settings.listeners[0].host, "::1");
}

#[test]
fn producers_do_not_wait_for_uploads_that_are_paced_for_others() {
    let storage = |more: &[&str]| settings(more).expect("valid").storage.expect("a broker");
    let pace = |storage: &StorageSettings| (storage.streams.upload_bytes, storage.streams.upload_age);
    let object = storage(&["wal.mode=object", "store.offload.interval.ms=60000"]);
    assert_eq!((object.mode, object.streams.durability), (WalMode::Object, Durability::Store));
    assert_eq!(pace(&object), (8 << 20, Duration::from_millis(250)));
    let local = storage(&["wal.object.interval.ms=10", "store.offload.bytes=48MiB"]);
    assert_eq!(pace(&local), (48 << 20, Duration::from_secs(30)));
    assert!(error(&["wal.mode=mirror"]).contains("'local' or 'object'"));
}

#[test]
fn conflicting_options_and_unusable_addresses_are_reported() {
    for (sets, message) in [
        (&["listeners=PLAINTEXT://h:1,PLAINTEXT://h:2"][..], "'PLAINTEXT' appears twice"),
        (&["advertised.listeners=PLAINTEXT://0.0.0.0:1"], "can connect to, not 0.0.0.0"),
        (&["listeners=PLAINTEXT://127.0.0.1:1", "http.listen=127.0.0.1:1"], "than that of the listener"),
        (&["wal.dir=/a/", "metadata.dir=/a"], "a directory other than 'metadata.dir'"),
        (&["store.s3.endpoint=127.0.0.1:9000"], "expected http://host:port"),
        (&["store.s3.endpoint=http://a:9000,b:9000"], "expected http://host:port"),
        (&["store.s3.endpoint=http://a:9000 http://b:9000"], "several of these with commas"),
    ] {
        let said = error(sets);
        assert!(said.contains(message), "{sets:?}: {said}");
    }
    let validated = [
        "listeners=PLAINTEXT://0.0.0.0:0,CONTROLLER://127.0.0.1:0",
        "advertised.listeners=PLAINTEXT://h:1",
        "http.listen=127.0.0.1:0",
        "store.s3.endpoint=https://s3:9000",
    ];
    assert!(settings(&validated).is_ok());
}

#[test]
fn clients_see_the_effective_value_of_each_option() {
    let settings = settings(&[
        "log.dirs=/data",
        "num.io.threads=4",
        "listeners=OUT://127.0.0.1:1",
        "listener.security.protocol.map=OUT:SSL",
        "listener.name.out.ssl.keystore.type=PEM",
    ]);
    let settings = settings.expect("valid");
    let option = |name: &str| settings.server.broker_options.iter().find(|option| option.name == name);
    let value = |name: &str| {
        let option = option(name).unwrap_or_else(|| panic!("{name} is missing"));
        option.set.clone().or(option.default.clone())
    };
    for (name, expected) in [
        ("broker.id", "1"),
        ("log.dirs", "/w"),
        ("metadata.log.dir", "/m"),
        ("num.io.threads", "4"),
        ("delete.topic.enable", "true"),
        ("log.segment.delete.delay.ms", "60000"),
        ("listener.name.out.ssl.keystore.type", "PEM"),
        ("ssl.keystore.type", "JKS"),
    ] {
        assert_eq!(value(name).as_deref(), Some(expected), "{name}");
    }
}

#[test]
fn policies_that_would_be_ignored_refuse_the_start() {
    for name in ["create.topic.policy.class.name", "alter.config.policy.class.name"] {
        assert!(error(&[&format!("{name}=com.example.Policy")]).contains("against the policy"));
        assert!(settings(&[&format!("{name}=")]).is_ok(), "none is Kafka's default");
    }
}

#[test]
fn the_http_port_and_the_first_users_are_protected_by_options() {
    let settings = settings(&[
        "http.security.protocol=SSL",
        "ssl.keystore.location=/all.pem",
        "listener.name.http.ssl.keystore.location=/own.pem",
        "http.password=hush",
        "cluster.first.users=SCRAM-SHA-256=[name=admin,password=hush]",
    ]);
    let settings = settings.expect("valid");
    let tls = settings.http.tls.as_ref().expect("it speaks TLS");
    assert_eq!(tls.keystore.as_deref(), Some("/own.pem".as_ref()));
    assert_eq!(settings.first_users[0].name, "admin");
    assert!(!format!("{settings:?}").contains("hush"));
    let wrong = error(&["cluster.first.users=admin:hush"]);
    assert!(wrong.contains("user 1: expected SCRAM-SHA-256=[") && !wrong.contains("hush"), "{wrong}");
}

#[test]
fn group_options_reach_the_coordinator_and_the_server() {
    let set =
        ["group.share.max.size=7", "group.consumer.assignors=com.example.Mine", "group.share.enable=true"];
    let settings = settings(&set).expect("valid");
    assert_eq!((settings.groups.options.share.max_size, settings.groups.options.node), (7, Some(NodeId(1))));
    assert_eq!(settings.server.groups, settings.groups.options);
    assert!(settings.warnings.iter().any(|warning| warning.contains("com.example.Mine")));
    assert!(
        error(&["group.consumer.session.timeout.ms=10000"]).contains("group.consumer.min.session.timeout.ms")
    );
    assert!(error(&["group.coordinator.rebalance.protocols=consumer"]).contains("classic"));
}

#[test]
fn an_unknown_group_option_is_reported_and_does_not_prevent_the_start() {
    let mut raw = RawConfig::default();
    LEAST.iter().chain(&["group.share.max.sise=7"]).for_each(|assignment| raw.set(assignment));
    assert!(Settings::from_raw(&raw).is_ok());
    assert!(crate::idle::reason("group.share.max.sise").is_some_and(|reason| reason.contains("spelling")));
}
