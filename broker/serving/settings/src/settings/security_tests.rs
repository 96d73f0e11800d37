//! No option that affects security is accepted without effect, and files from Kafka sites are read as Kafka reads them.

use std::fs;
use std::time::Duration;

use aquifer_image::SecurityProtocol;
use aquifer_options::{Kind, NEVER};

use super::tests::{LEAST, error, settings};
use super::*;

const KAFKA_OPTIONS: &str = include_str!("../../tests/kafka-4.4.0-broker-options.txt");

/// Words in the names of options that concern security.
const SECURITY_WORDS: &[&str] = &[
    "ssl.",
    "sasl.",
    "security.",
    "auth",
    "principal",
    "super.users",
    "acl.",
    "delegation.",
    "policy.class",
    "quota.callback",
    "max.connection",
];

/// Security options that restrict no client in Kafka either: how a broker logs in to other brokers, and the conditions for
/// replacing its own keystore. They may be accepted with a notice.
const UNRESTRICTIVE: &[&str] = &[
    "sasl.client.callback.handler.class",
    "sasl.kerberos.kinit.cmd",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.kerberos.ticket.renew.",
    "sasl.login.",
    "sasl.mechanism.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.credentials.",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "security.inter.broker.protocol",
    "ssl.allow.",
    "ssl.endpoint.identification.algorithm",
    "ssl.protocol",
];

const PLAIN_USERS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required user_ann=\"a\";";

/// A node with a listener of each protocol, all mechanisms and an authorizer.
const SECURED: &[&str] = &[
    "listeners=OPEN://127.0.0.1:1,CERT://127.0.0.1:2,LOGIN://127.0.0.1:3,BOTH://127.0.0.1:4",
    "listener.security.protocol.map=OPEN:PLAINTEXT,CERT:SSL,LOGIN:SASL_PLAINTEXT,BOTH:SASL_SSL",
    "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,GSSAPI,OAUTHBEARER",
    "sasl.jaas.config=PlainLoginModule required user_ann=a; Krb5LoginModule required keyTab=k principal=p;",
    "sasl.oauthbearer.jwks.endpoint.url=file:///keys",
    "sasl.oauthbearer.expected.issuer=issuer",
    "sasl.oauthbearer.expected.audience=kafka",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
];

fn kafka_options() -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    let lines = KAFKA_OPTIONS.lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_once('=').map_or((line, None), |(name, default)| (name, Some(default))))
}

fn raw(assignments: &[&str]) -> RawConfig {
    let mut raw = RawConfig::default();
    LEAST.iter().chain(assignments).for_each(|assignment| raw.set(assignment));
    raw
}

fn secured(more: &[&str]) -> Result<Settings, Problems> {
    settings(&[SECURED, more].concat())
}

/// A well-formed value that is not the default.
fn other_value(spec: &Spec) -> String {
    match (spec.name, spec.kind) {
        ("super.users", _) => "User:other".to_owned(),
        ("sasl.enabled.mechanisms", _) => "SCRAM-SHA-512".to_owned(),
        ("sasl.oauthbearer.jwks.endpoint.url", _) => "file:///other".to_owned(),
        ("max.connections.per.ip.overrides", _) => "192.0.2.1:7".to_owned(),
        (_, Kind::Bool) => (spec.default != Some("true")).to_string(),
        (_, Kind::Choice(words)) => words[words.len() - 1].to_owned(),
        (_, Kind::Int { .. } | Kind::Double { .. }) => "7".to_owned(),
        _ => "com.example.Other".to_owned(),
    }
}

/// The security settings that the server receives.
fn enforced(settings: &Settings) -> String {
    let options = &settings.server.options;
    let of_listeners = settings.listeners.iter().flat_map(|listener| {
        let own = |name| options.get(&format!("listener.name.{}.{name}", listener.name.to_lowercase()));
        ["max.connections", "max.connection.creation.rate"].map(own)
    });
    let limits = (aquifer_server::ConnectionLimits::read(options), of_listeners.collect::<Vec<_>>());
    format!(
        "{:?}",
        (&settings.listeners, &settings.access, &settings.server.tokens, &settings.http.tls, limits)
    )
}

#[test]
fn every_default_of_kafka_is_accepted() {
    let mut refused = Vec::new();
    for (name, default) in kafka_options() {
        let raw = raw(&[&format!("{name}={}", default.unwrap_or_default())]);
        let problems =
            if default.is_some() { check_values(&raw).err() } else { Some(raw.problems().clone()) };
        refused.extend(problems.filter(|problems| !problems.is_empty()).map(|problems| problems.to_string()));
    }
    assert!(kafka_options().count() > 350 && refused.is_empty(), "{refused:#?}");
}

#[test]
fn every_security_option_of_kafka_takes_effect_or_is_refused() {
    let before = enforced(&secured(&[]).expect("valid"));
    let scopes = [
        "open",
        "cert",
        "login",
        "both",
        "both.plain",
        "both.scram-sha-256",
        "both.scram-sha-512",
        "both.gssapi",
        "both.oauthbearer",
        "both.plian",
        "both.PLAIN",
        "BOTH",
        "cert.plain",
        "gone",
        "gone.plain",
        "http",
        "controller",
    ];
    let prefixes = scopes.map(|scope| format!("listener.name.{scope}."));
    let names = kafka_options()
        .map(|(name, _)| name)
        .filter(|name| SECURITY_WORDS.iter().any(|word| name.contains(word)));
    let mut dropped = Vec::new();
    let mut count = 0;
    for base in names {
        count += 1;
        let spec = known::find(base).expect("it is defined");
        let is_unrestrictive = UNRESTRICTIVE.iter().any(|known| super::super::foreign::matches(known, base));
        for prefix in prefixes.iter().map(String::as_str).chain([""]) {
            let name = format!("{prefix}{base}");
            let assignment = format!("{name}={}", other_value(&spec));
            let raw = raw(&[SECURED, &[assignment.as_str()]].concat());
            let Ok(after) = Settings::from_raw(&raw) else { continue };
            let names_it = |lines: &[String]| lines.iter().any(|line| line.contains(&format!("'{name}'")));
            // A warning is enough only where the option has no client to restrict: the port or the mechanism is off, or
            // the login and not the certificate names the user.
            let has_no_client = ["listener.name.controller.", "listener.name.both.scram-sha-512."]
                .contains(&prefix)
                || name == "listener.name.both.ssl.principal.mapping.rules";
            let is_reported =
                is_unrestrictive && names_it(raw.notices()) || has_no_client && names_it(&after.warnings);
            if enforced(&after) == before && !is_reported {
                dropped.push(name);
            }
        }
    }
    assert!(count > 80 && dropped.is_empty(), "accepted without effect: {dropped:#?}");
}

#[test]
fn a_misspelled_security_option_is_refused_with_the_nearest_name() {
    for (name, meant) in [
        ("ssl.client.auht", "ssl.client.auth"),
        ("sasl.enabled.mechanism", "sasl.enabled.mechanisms"),
        ("delegation.token.max.lifetime", "delegation.token.max.lifetime.ms"),
        ("delegation.token.master.key", "delegation.token.secret.key"),
        ("listener.name.cert.ssl.client.aut", "listener.name.cert.ssl.client.auth"),
        ("listener.name.CERT.ssl.client.auth", "listener.name.cert.ssl.client.auth"),
        ("listener.name.both.plain.sasl.jaas.conf", "listener.name.both.plain.sasl.jaas.config"),
    ] {
        let error = secured(&[&format!("{name}=required")]).expect_err(name).to_string();
        assert!(error.contains(&format!("'{meant}'")), "{error}");
    }
}

#[test]
fn kafkas_own_classes_and_harmless_vendor_options_are_accepted_with_a_notice() {
    for line in [
        "principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
        "listener.name.both.oauthbearer.sasl.server.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
        "ssl.trustmanager.algorithm=SunX509",
        "listener.name.both.num.network.threads=3",
        "confluent.license.topic.replication.factor=3",
        "offsets.commit.required.acks=-1",
        "port=6667",
    ] {
        let raw = raw(&[SECURED, &[line]].concat());
        assert!(Settings::from_raw(&raw).is_ok() && raw.notices().len() == 1, "{line}");
    }
    assert!(error(&["confluent.authorizer.access.rule.providers=CONFLUENT"]).contains("is not supported"));
}

const DIRECTORY: [&str; 4] =
    ["ldap.url=ldaps://dc1", "ldap.bind.dn=cn=a", "ldap.bind.password=b", "ldap.user.base.dn=dc=c"];

#[test]
fn invalid_options_of_the_directory_are_refused() {
    for (line, expected) in [
        ("ldap.bind.password.file=/p", "ldap.bind.password is set"),
        ("ldap.login.filter=(a=b", "an LDAP filter"),
        ("ldap.local.users=User:a,User:b", "semicolons"),
        ("ldap.local.users=a", "User:connect"),
    ] {
        assert!(error(&[&DIRECTORY[..], &[line]].concat()).contains(expected), "{line}");
    }
}

#[test]
fn user_names_that_cannot_match_an_account_are_reported() {
    let certificates = [
        "listeners=SSL://127.0.0.1:1",
        "ssl.keystore.location=/k",
        "ssl.truststore.location=/t",
        "ssl.client.auth=required",
    ];
    let tokens = [
        "listeners=SASL_PLAINTEXT://127.0.0.1:1",
        "sasl.enabled.mechanisms=OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url=file:///k",
        "sasl.oauthbearer.expected.audience=a",
        "sasl.oauthbearer.expected.issuer=i",
    ];
    for (listener, remedy) in [
        (&certificates[..], "ssl.principal.mapping.rules=RULE:^CN=([^,]+).*$/$1/"),
        (&tokens, "sasl.oauthbearer.sub.claim.name=sub"),
    ] {
        let warns = |lines: &[&[&str]]| {
            settings(&lines.concat()).unwrap().warnings.concat().contains("matches no account")
        };
        assert!(warns(&[listener, &DIRECTORY]), "{remedy}");
        assert!(!warns(&[listener, &DIRECTORY, &[remedy]]) && !warns(&[listener]), "{remedy}");
    }
}

#[test]
fn incomplete_options_of_the_directory_and_the_audit_log_are_refused() {
    for (line, expected) in [
        ("ldap.urls=ldaps://dc1", "did you mean 'ldap.url'"),
        ("ldap.java.naming.provider.url=ldaps://dc1", "plug-ins cannot be loaded"),
        ("ldap.url=ldaps://dc1", "ldap.bind.dn"),
        ("ldap.url=https://dc1", "URLs such as"),
        ("ldap.bind.dn=cn=a", "'ldap.url' is not set"),
        ("audit.logins=true", "audit.log"),
        ("audit.on.failure=reject", "at least one topic"),
    ] {
        assert!(error(&[line]).contains(expected), "{line}: {}", error(&[line]));
    }
}

#[test]
fn a_login_module_that_cannot_run_is_refused_under_its_full_name() {
    for (mechanism, module, reason) in [
        ("plain", "com.example.LdapLoginModule required user_ann=a;", "LdapLoginModule cannot be loaded"),
        ("scram-sha-256", "com.example.ScramLoginModule required;", "cannot be loaded"),
        (
            "oauthbearer",
            "OAuthBearerLoginModule required oauth.custom.claim.check=x;",
            "'oauth.custom.claim.check'",
        ),
        ("plain", "KafkaServer { PlainLoginModule required user_ann=a; };", "section of a JAAS file"),
    ] {
        let name = format!("listener.name.login.{mechanism}.sasl.jaas.config");
        let error = secured(&[&format!("{name}={module}")]).expect_err(module).to_string();
        assert!(error.contains(reason) && error.contains(&name), "{error}");
    }
}

#[test]
fn each_mechanism_has_its_own_session_limit() {
    let limits =
        ["connections.max.reauth.ms=9000", "listener.name.login.plain.connections.max.reauth.ms=2000"];
    let off = "listener.name.login.gssapi.connections.max.reauth.ms=0";
    let settings = secured(&[limits[0], limits[1], off]).expect("valid");
    let limit = |listener: usize, mechanism: &str| {
        settings.listeners[listener]
            .sasl
            .as_ref()
            .expect("SASL")
            .max_sessions
            .get(mechanism)
            .map(Duration::as_secs)
    };
    assert_eq!([limit(2, "PLAIN"), limit(2, "SCRAM-SHA-256"), limit(2, "GSSAPI")], [Some(2), Some(9), None]);
    assert_eq!(limit(3, "PLAIN"), Some(9));
}

#[test]
fn an_unused_session_limit_is_refused_only_if_it_limits_something() {
    for scope in ["open", "login.scram-sha-512"] {
        let name = format!("listener.name.{scope}.connections.max.reauth.ms");
        let warnings = secured(&[format!("{name}=0").as_str()]).expect("it restricts nothing").warnings;
        assert!(warnings.iter().any(|warning| warning.contains(&name)), "{warnings:?}");
        assert!(secured(&[format!("{name}=1000").as_str()]).is_err(), "{name}");
    }
}

#[test]
fn listener_names_and_protocols_match_in_any_case() {
    for map in ["ssl:SASL_SSL", "SSL:sasl_ssl", " Ssl : SASL_SSL ,"] {
        let settings = settings(&[
            "listeners=SSL://:1,CONTROLLER://127.0.0.1:2",
            "advertised.listeners=ssl://h:1",
            "controller.listener.names=controller",
            &format!("listener.security.protocol.map=controller:plaintext,{map}"),
            "sasl.enabled.mechanisms=SCRAM-SHA-256",
        ]);
        let settings = settings.expect(map);
        let protocols: Vec<_> = settings.listeners.iter().map(|listener| listener.protocol).collect();
        assert_eq!(protocols, [SecurityProtocol::SaslSsl], "{map}");
        assert!(settings.cluster.internal.is_some());
    }
    for (map, reason) in [
        ("SSL=SASL_SSL", "NAME:PROTOCOL"),
        ("SSL:SSL,ssl:SASL_SSL", "one protocol for 'ssl'"),
        ("SLL:SASL_SSL", "no listener is named 'SLL'"),
    ] {
        let error = error(&["listeners=SSL://127.0.0.1:1", &format!("listener.security.protocol.map={map}")]);
        assert!(error.contains(reason), "{error}");
    }
    assert!(error(&["listeners=PLAINTEXT://h:1,plaintext://h:2"]).contains("appears twice"));
}

#[test]
fn an_open_node_is_valid_but_has_warnings() {
    assert_eq!(secured(&[]).expect("valid").warnings, [""; 0]);
    let misplaced = format!("listener.name.gone.plain.sasl.jaas.config={PLAIN_USERS}");
    for (lines, warning) in [
        (&["super.users=User:admin"][..], "'authorizer.class.name' is not set"),
        (
            &["listeners=PLAINTEXT://:1", "advertised.listeners=PLAINTEXT://h:1"],
            "read, write and delete everything",
        ),
        (&["sasl.enabled.mechanisms=PLAIN"], "no client listener uses SASL"),
        (&["ssl.keystore.location=/k"], "no client listener uses TLS"),
        (&[misplaced.as_str()], "no listener is named 'gone'"),
        (&[SECURED, &["ssl.client.auth=required"]].concat(), "set 'listener.name.both.ssl.client.auth'"),
        (&["max.connections.per.ip=5", "max.connections.per.ip.overrides=host:9"], "no effect for 'host'"),
    ] {
        let warnings = settings(lines).expect("valid").warnings;
        assert!(warnings.len() == 1 && warnings[0].contains(warning), "{warnings:?}");
    }
    assert!(error(&["ssl.client.auth=required"]).contains("no client is asked for a certificate"));
    assert!(error(&["max.connections.per.ip.overrides=host:0"]).contains("would not be limited"));
    let plain =
        ["controller.quorum.voters=1@a:2,2@b:2", "listeners=PLAINTEXT://127.0.0.1:1,CONTROLLER://10.0.0.1:2"];
    assert!(error(&plain).contains("SSL for 'CONTROLLER'"));
}

#[test]
fn placeholders_are_resolved_or_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("secrets");
    fs::write(&file, "token=hush\n").expect("written");
    let secret = format!("delegation.token.secret.key=${{file:{}:token}}", file.display());
    assert!(error(&[&secret]).contains("add config.providers=file"));
    assert!(error(&["http.password=${PASSWORD}"]).contains("not expanded"));

    let mut raw = raw(&[
        &secret,
        "metadata.dir=${env:DATA}/metadata",
        "config.providers=file,env",
        "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
        "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
    ]);
    raw.environment([("DATA".to_owned(), "/data".to_owned())].into_iter());
    let settings = Settings::from_raw(&raw).expect("valid");
    assert_eq!(settings.server.tokens.secret.expect("set").reveal(), "hush");
    assert_eq!(raw.secrets(), ["hush"], "a support bundle must hide it");
    assert!(raw.all().all(|(_, value, _)| value != "hush"), "the quickstart must not copy it");
    fs::remove_file(file).expect("removed");
    assert_eq!(metadata_dir(&raw), Ok("/data/metadata".into()), "`aquifer node` needs no secrets");
}

#[test]
fn credentials_in_urls_are_never_shown() {
    for line in [
        "store.url=s3://key:hu/sh@bucket",
        "store.url=s3://key:hush@bucket?a",
        "store.s3.endpoint=http://k:hush@s3",
    ] {
        let error = error(&[line]);
        assert!(error.contains("(hidden)@") && !error.contains(":hu"), "{error}");
    }
    let settings = secured(&["sasl.oauthbearer.jwks.endpoint.url=https://ann:hush@idp/keys"]).expect("valid");
    assert!(!format!("{:?}", settings.server).contains("hush"));
    let (oauth, _) = settings.listeners[2].sasl.clone().and_then(|sasl| sasl.oauth).expect("OAUTHBEARER");
    assert_eq!(oauth.jwks_url.as_deref(), Some("https://ann:hush@idp/keys"));
}

#[test]
fn utf8_in_the_file_is_reported() {
    let read = |text: &str| {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), text).expect("written");
        let mut raw = raw(&[]);
        raw.file(file.path()).expect("well formed");
        Settings::from_raw(&raw)
    };
    let warnings = read("http.password=grün").expect("valid").warnings;
    assert!(warnings[0].contains("ISO 8859-1") && !warnings[0].contains("gr"), "{warnings:?}");
    assert_eq!(read("http.password=gr\\u00fcn").expect("valid").warnings, [""; 0]);
    assert!(read("wal.dir=/€").expect_err("another directory").to_string().contains("existing directory"));
}

#[test]
fn kafkas_values_for_no_limit_are_accepted() {
    let limits = |lines: &[&str]| settings(lines).expect("valid").server.limits;
    assert_eq!(limits(&["connections.max.idle.ms=-1"]).idle, NEVER);
    assert_eq!(limits(&["queued.max.request.bytes=-1"]).request_memory_bytes, 128 << 20);
    assert_eq!(limits(&["socket.request.max.bytes=200MiB"]).request_memory_bytes, 200 << 20);
    assert!(error(&["connections.max.idle.ms=0"]).contains("-1 for no limit"));
    assert!(settings(&["max.connections.per.ip=0", "max.connections.per.ip.overrides=127.0.0.1:9"]).is_ok());
    assert!(error(&["max.connections.per.ip=0"]).contains("IP addresses that may connect"));
    let partitions = settings(&["producer.id.expiration.check.interval.ms=500"]).expect("valid").partitions;
    assert_eq!(partitions.producer_expiry_interval, Duration::from_millis(500));
}
