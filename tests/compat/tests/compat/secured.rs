//! A listener with authentication, and users with different permissions.

use std::path::Path;
use std::process::Command;

use aquifer_compat::{JavaTools, LIMIT, Node, Script, Secured, aquifer, kcat, run_script, script};
use aquifer_services::{Kdc, free_port};

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn users_log_in_and_do_what_acls_allow() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::prepare(dir.path(), &[]);
    let secured = format!("127.0.0.1:{}", free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:{},SECURED://{secured}", node.port());
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required \
                 user_admin=\"admin-secret\" user_eve=\"eve-secret\";";
    let audit = dir.path().join("audit.log");
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SECURED:SASL_PLAINTEXT"),
        ("listener.name.secured.sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN"),
        ("listener.name.secured.plain.sasl.jaas.config", users),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:admin"),
        ("audit.log", audit.to_str().expect("UTF-8")),
    ]);
    node.start_again().await;
    let said = run_script("secured.py", &[&secured], "done", LIMIT).await;
    assert_eq!(said, ["done"]);
    for secret in ["admin-secret", "ann-secret", "eve-secret"] {
        assert!(!node.log().contains(secret), "a password is in the log");
    }
    assert!(node.log().contains("user=\"ann\""), "the log names who was refused");
    node.stop().await;
    let audit = std::fs::read_to_string(audit).expect("it was written");
    assert!(!audit.contains("-secret"), "a password is in the audit log");
    for expected in [
        r#""event":"change","user":"User:admin","address":"127.0.0.1","listener":"SECURED""#,
        r#""action":"CreateTopics","resource":"topic:closed","outcome":"done""#,
        r#""action":"AlterUserScramCredentials","resource":"user:ann","details":"SCRAM-SHA-256 set","outcome":"done""#,
        r#""action":"CreateAcls","resource":"acl:topic:op*","details":"allow User:ann Write from *","outcome":"done""#,
        r#""action":"Describe","resource":"topic:closed","outcome":"refused""#,
        r#""event":"login","user":"User:ann""#,
    ] {
        assert!(audit.contains(expected), "{expected} is not in\n{audit}");
    }
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn the_first_user_comes_with_the_cluster_and_others_from_a_file() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::prepare(dir.path(), &[]);
    let secured = format!("127.0.0.1:{}", free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:{},SASL_PLAINTEXT://{secured}", node.port());
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:admin"),
    ]);
    let first = "SCRAM-SHA-256=[name=admin,password=admin-secret]";
    node.set_environment("AQUIFER_CONFIG_CLUSTER_FIRST_USERS", first);
    node.start_again().await;

    let wishes = r#"{"users": [{"name": "ann", "password": "ann-secret"}],
                     "acls": [{"principal": "User:ann", "operations": ["Write"], "topic": "op", "prefixed": true}]}"#;
    let file = dir.path().join("access.json");
    std::fs::write(&file, wishes).expect("written");
    let apply = |more: &[&str]| {
        let mut command = Command::new(aquifer());
        command.args(["access", "apply"]).arg(&file).args(more);
        let output =
            command.arg("--socket").arg(node.dir().join("metadata/admin.sock")).output().expect("it runs");
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&said).into_owned())
    };
    let (_, preview) = apply(&["--dry-run"]);
    let preview = preview.strip_suffix("dry run: nothing was changed\n").expect("it says what it is");
    assert_eq!(preview.lines().count(), 3, "{preview}");
    assert_eq!(apply(&[]), (true, preview.to_owned()));
    assert_eq!(
        apply(&["--format", "json"]),
        (true, "{\"changes\":[]}\n".to_owned()),
        "a second run changes nothing"
    );

    let said = run_script("first_user.py", &[&secured], "done", LIMIT).await;
    assert_eq!(said, ["done"]);
    // The option has no effect on an existing cluster, so the node logs a message if it lists another user.
    node.stop().await;
    let other = "SCRAM-SHA-256=[name=root,password=root-secret]";
    node.set_environment("AQUIFER_CONFIG_CLUSTER_FIRST_USERS", other);
    node.start_again().await;
    let log = node.log();
    assert!(log.contains("lists a user that does not exist in this cluster"), "{log}");
    assert!(!log.contains("-secret"), "a password is in the log");
    node.stop().await;
}

#[test]
#[ignore = "needs the aquifer binary"]
fn a_check_opens_keystores_and_says_what_is_wrong_with_each() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let keystore = dir.path().join("host-localhost/keystore.pem");
    let certs = Command::new(aquifer())
        .args(["certs", "--host", "localhost,127.0.0.1", "--dir"])
        .arg(dir.path())
        .output();
    assert!(certs.expect("it runs").status.success() && keystore.exists());
    let check = |more: &[String]| {
        let mut command = Command::new(aquifer());
        command.args(["check", "--set", "node.id=1", "--set", "metadata.dir=/m", "--set", "wal.dir=/w"]);
        command.args(["--set", "store.url=file:///s", "--set", "listeners=SSL://127.0.0.1:1"]);
        command.args(more.iter().flat_map(|option| ["--set", option]));
        let output = command.output().expect("it runs");
        let said = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    };
    let with = |path: &std::path::Path, more: &[&str]| {
        let mut options = vec![format!("ssl.keystore.location={}", path.display())];
        options.extend(more.iter().map(|option| (*option).to_owned()));
        check(&options)
    };
    let (code, said) = with(&keystore, &["ssl.keystore.type=PEM"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(!dir.path().join("metadata").exists(), "nothing is started");
    let (code, said) = with(&keystore, &["ssl.keystore.password=hush"]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("keystore.pem") && said.contains("truststore.type to the file's format"), "{said}");
    let gone = dir.path().join("gone.p12");
    let (code, said) = with(&gone, &["http.security.protocol=SSL"]);
    assert_eq!(code, Some(1), "{said}");
    for words in ["listener 'SSL'", "listener 'http'", "gone.p12", "or create the file"] {
        assert!(said.contains(words), "'{words}' is not in:\n{said}");
    }
}

#[tokio::test]
#[ignore = "needs OpenSSL, keytool and librdkafka"]
async fn clients_connect_over_tls_with_every_keystore_format() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let files = dir.path().join("certificates");
    std::fs::create_dir(&files).expect("a new directory");
    let made = Command::new(script("certificates.sh")).arg(&files).output().expect("bash runs");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));

    let mut node = Node::prepare(dir.path(), &[]);
    let [pem, pkcs12, jks] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let listeners = format!("PLAINTEXT://127.0.0.1:{},PEM://{pem},P12://{pkcs12},JKS://{jks}", node.port());
    let file = |name: &str| files.join(name).display().to_string();
    node.configure(&[
        ("listeners", &listeners),
        ("advertised.listeners", &listeners),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,PEM:SSL,P12:SSL,JKS:SSL"),
        ("ssl.keystore.password", "store-secret"),
        ("ssl.truststore.password", "store-secret"),
        ("ssl.principal.mapping.rules", "RULE:^CN=(.*?),OU=Ops.*$/$1/U,DEFAULT"),
        ("listener.name.pem.ssl.keystore.location", &file("keystore.pem")),
        ("listener.name.pem.ssl.keystore.type", "PEM"),
        ("listener.name.pem.ssl.key.password", "key-secret"),
        ("listener.name.p12.ssl.keystore.location", &file("keystore.p12")),
        ("listener.name.p12.ssl.keystore.type", "PKCS12"),
        ("listener.name.p12.ssl.truststore.location", &file("truststore.p12")),
        ("listener.name.p12.ssl.truststore.type", "PKCS12"),
        ("listener.name.p12.ssl.client.auth", "required"),
        ("listener.name.jks.ssl.keystore.location", &file("keystore.jks")),
        ("listener.name.jks.ssl.truststore.location", &file("truststore.jks")),
        ("listener.name.jks.ssl.client.auth", "requested"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:CLIENT"),
    ]);
    node.start_again().await;
    let arguments = [files.to_str().expect("UTF-8"), &pem, &pkcs12, &jks];
    let said = run_script("tls.py", &arguments, "done", LIMIT).await;
    assert_eq!(said, ["done"]);
    assert!(node.metrics().await.expect("it serves metrics").contains("certificate_end_timestamp_seconds"));
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools and librdkafka"]
async fn an_identity_providers_users_log_in_by_their_tokens() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut secured = Secured::prepare(dir.path(), "OAUTHBEARER");
    let provider = free_port().to_string();
    let home = dir.path().to_str().expect("UTF-8");
    let ca = format!("{home}/ca.pem");
    let keys = format!("https://127.0.0.1:{provider}/keys");
    let trust = format!(
        "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
         ssl.truststore.location=\"{ca}\" ssl.truststore.type=\"PEM\";"
    );
    secured.configure(&[
        ("sasl.oauthbearer.jwks.endpoint.url", &keys),
        // No system trusts the provider's certificate.
        ("sasl.jaas.config", &trust),
        ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "500"),
        ("sasl.oauthbearer.expected.issuer", "https://idp.test"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        ("super.users", "User:ann"),
    ]);
    secured.node.start_again().await;
    let arguments = [&provider, home, &ca, secured.brokers()[0], secured.brokers()[1]];
    let mut script = Script::start("tokens.py", &arguments).await;
    script.expect("token", LIMIT).await;
    let failed = format!("cannot load the OAUTHBEARER JWKS from {keys}");
    assert!(secured.node.log().contains(&failed), "the log says why nobody could log in at first");

    let token = format!("file://{home}/token");
    let allowed = format!("org.apache.kafka.sasl.oauthbearer.allowed.urls={token}");
    let mut java = JavaTools::start_with(&[&allowed]).await;
    let module = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLogin";
    let login = format!(
        "sasl.mechanism=OAUTHBEARER\nsasl.jaas.config={module}Module required;\n\
         sasl.login.callback.handler.class={module}CallbackHandler\nsasl.oauthbearer.token.endpoint.url={token}\n"
    );
    java_lists_topics(&mut java, dir.path(), &login, secured.brokers(), "anns").await;
    script.tell("enough").await;
    script.finish(LIMIT).await;
    secured.node.stop().await;
}

#[tokio::test]
#[ignore = "needs Kerberos, kcat and Kafka's Java tools"]
async fn users_of_kerberos_log_in_by_their_tickets() {
    let kdc = Kdc::start().await.expect("the KDC starts");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut secured = Secured::prepare(dir.path(), "GSSAPI");
    let keytab = kdc.add_service("kafka").expect("the KDC takes new services");
    let login = |keytab: &Path, principal: &str| {
        let module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true";
        format!("{module} keyTab=\"{}\" principal=\"{principal}\";", keytab.display())
    };
    secured.node.set_environment("KRB5_CONFIG", &kdc.config().display().to_string());
    let configure = |secured: &Secured, principal| {
        secured.configure(&[
            ("sasl.jaas.config", &login(&keytab, principal)),
            ("sasl.kerberos.service.name", "kafka"),
            ("sasl.kerberos.principal.to.local.rules", "RULE:[1:$1](alice)s/ali/ALI/,DEFAULT"),
            ("super.users", "User:ALIce"),
        ]);
    };
    configure(&secured, "kafka/elsewhere@AQUIFER.TEST");
    let failed = secured.node.try_start_again().await.expect_err("the keytab has another key").output;
    let said = "has no key for kafka/elsewhere@AQUIFER.TEST, only for kafka/localhost@AQUIFER.TEST";
    assert!(failed.contains(said), "{failed}");
    configure(&secured, "kafka/localhost@AQUIFER.TEST");
    secured.node.start_again().await;

    let conf = format!("java.security.krb5.conf={}", kdc.config().display());
    let mut java = JavaTools::start_with(&[&conf]).await;
    let jaas = login(&kdc.keytab(), Kdc::USER);
    let login = format!("sasl.mechanism=GSSAPI\nsasl.kerberos.service.name=kafka\nsasl.jaas.config={jaas}\n");
    java_makes_topic(&mut java, dir.path(), &login, secured.brokers()[0], "hers").await;
    java_lists_topics(&mut java, dir.path(), &login, secured.brokers(), "hers").await;
    let mut kcat = kcat();
    let settings = [
        "security.protocol=SASL_PLAINTEXT",
        "sasl.mechanism=GSSAPI",
        "sasl.kerberos.service.name=kafka",
        &format!("sasl.kerberos.principal={}", Kdc::USER),
        &format!("sasl.kerberos.keytab={}", kdc.keytab().display()),
    ];
    kcat.env("KRB5_CONFIG", kdc.config()).env("KRB5CCNAME", dir.path().join("tickets"));
    kcat.args(["-L", "-b", secured.brokers()[0]]).args(settings.iter().flat_map(|setting| ["-X", setting]));
    let output =
        tokio::time::timeout(LIMIT, kcat.output()).await.expect("it ends in time").expect("kcat runs");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(out.contains("Metadata for "), "librdkafka does not log in: {out}{err}");
    secured.node.stop().await;
}

#[tokio::test]
#[ignore = "needs Kafka's Java tools"]
async fn delegation_tokens_log_in_for_their_owner_until_they_expire() {
    let mut java = JavaTools::start().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut secured = Secured::prepare(dir.path(), "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
    let class = "org.apache.kafka.common.security";
    secured.configure(&[
        (
            "sasl.jaas.config",
            &format!("{class}.plain.PlainLoginModule required user_ann=\"a\" user_bob=\"b\";"),
        ),
        ("delegation.token.secret.key", "shared-secret"),
        ("super.users", "User:ann"),
    ]);
    secured.node.start_again().await;
    let brokers = secured.brokers();
    let plain = |user: &str, password: &str| {
        let module = format!("{class}.plain.PlainLoginModule required");
        format!(
            "sasl.mechanism=PLAIN\nsasl.jaas.config={module} username=\"{user}\" password=\"{password}\";\n"
        )
    };
    java_makes_topic(&mut java, dir.path(), &plain("ann", "a"), brokers[0], "anns").await;

    let tokens = "org.apache.kafka.tools.DelegationTokenCommand";
    let config = |name: &str, login: &str| configured(dir.path(), name, login);
    let create = ["--create", "--max-life-time-period", "-1", "--renewer-principal", "User:bob"];
    let ann = config("ann", &plain("ann", "a"));
    let made = java.run(tokens, &with(brokers[0], &ann, &create)).await.ok();
    let row = made.lines().find(|line| line.contains("User:ann")).unwrap_or_else(|| panic!("{made}"));
    let [id, hmac] =
        [0, 1].map(|column| row.split_whitespace().nth(column).expect("id and secret").to_owned());

    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let module = format!("{class}.scram.ScramLoginModule required tokenauth=true");
        let by_token = format!(
            "sasl.mechanism={mechanism}\nsasl.jaas.config={module} username=\"{id}\" password=\"{hmac}\";\n"
        );
        java_lists_topics(&mut java, dir.path(), &by_token, brokers, "anns").await;
        let refused =
            java.run(tokens, &with(brokers[0], &config("token", &by_token), &create)).await.failed();
        assert!(refused.contains("Delegation Token requests are not allowed"), "{refused}");
    }

    let bob = config("bob", &plain("bob", "b"));
    let renew = ["--renew", "--renew-time-period", "-1", "--hmac", &hmac];
    java.run(tokens, &with(brokers[0], &bob, &renew)).await.ok();
    let describe = ["--describe", "--owner-principal", "User:ann"];
    let described = java.run(tokens, &with(brokers[0], &bob, &describe)).await.ok();
    assert!(described.contains(&id), "who may renew a token sees it: {described}");
    let expire = ["--expire", "--expiry-time-period", "-1", "--hmac", &hmac];
    java.run(tokens, &with(brokers[0], &ann, &expire)).await.ok();
    let gone = java.run(tokens, &with(brokers[0], &bob, &renew)).await.failed();
    assert!(gone.contains("DelegationTokenNotFound"), "{gone}");
    let log = secured.node.log();
    assert!(!log.contains("shared-secret") && !log.contains(&hmac), "a secret is in the log");
    secured.node.stop().await;
}

/// The arguments of one of Kafka's tools.
fn with<'a>(broker: &'a str, config: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    [&["--bootstrap-server", broker, "--command-config", config][..], more].concat()
}

/// A client's file with this login, without TLS.
fn configured(dir: &Path, name: &str, login: &str) -> String {
    let file = dir.join(format!("{name}.properties"));
    std::fs::write(&file, format!("security.protocol=SASL_PLAINTEXT\n{login}"))
        .expect("the directory is writable");
    file.display().to_string()
}

async fn java_makes_topic(java: &mut JavaTools, dir: &Path, login: &str, broker: &str, topic: &str) {
    let config = configured(dir, "first", login);
    let arguments = with(broker, &config, &["--create", "--topic", topic]);
    java.run("org.apache.kafka.tools.TopicCommand", &arguments).await.ok();
}

/// Kafka's own tool logs in at both listeners and sees that topic.
async fn java_lists_topics(java: &mut JavaTools, dir: &Path, login: &str, brokers: [&str; 2], topic: &str) {
    let ca = dir.join("ca.pem").display().to_string();
    let tls = format!("security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={ca}\n");
    let config = dir.join("client.properties");
    for (broker, protocol) in brokers.into_iter().zip(["security.protocol=SASL_PLAINTEXT\n", &tls]) {
        std::fs::write(&config, format!("{protocol}{login}")).expect("the directory is writable");
        let arguments = with(broker, config.to_str().expect("UTF-8"), &["--list"]);
        let seen = java.run("org.apache.kafka.tools.TopicCommand", &arguments).await.ok();
        assert!(seen.lines().any(|line| line == topic), "{broker}: {seen}");
    }
}
