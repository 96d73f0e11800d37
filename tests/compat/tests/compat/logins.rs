//! Third-party clients authenticate with each mechanism that they support, with and without TLS.

use std::path::Path;

use aquifer_compat::{LIMIT, Secured, run_script, script};
use aquifer_services::{Artifact, Kdc};
use tokio::process::Command;
use tokio::time::timeout;

const MECHANISMS: [&str; 5] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"];

/// A node with the user `alice` for Kerberos, and `ann` for all other mechanisms.
async fn start(dir: &Path, kdc: &Kdc) -> Secured {
    let mut secured = Secured::prepare(dir, &MECHANISMS.join(","));
    let keytab = kdc.add_service("kafka").expect("the KDC takes new services");
    let class = "org.apache.kafka.common.security";
    let plain = format!("{class}.plain.PlainLoginModule required user_ann=\"ann-secret\";");
    let kerberos = format!(
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
         keyTab=\"{}\" principal=\"kafka/localhost@AQUIFER.TEST\";",
        keytab.display()
    );
    secured.configure(&[
        ("listener.name.login.plain.sasl.jaas.config", &plain),
        ("listener.name.tls.plain.sasl.jaas.config", &plain),
        ("listener.name.login.gssapi.sasl.jaas.config", &kerberos),
        ("listener.name.tls.gssapi.sasl.jaas.config", &kerberos),
        ("sasl.kerberos.service.name", "kafka"),
        ("sasl.oauthbearer.jwks.endpoint.url", &format!("file://{}/keys.json", dir.display())),
        ("sasl.oauthbearer.expected.issuer", "https://idp.test"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        ("num.partitions", "1"),
        ("super.users", "User:ann;User:alice"),
    ]);
    let users =
        ["SCRAM-SHA-256", "SCRAM-SHA-512"].map(|name| format!("{name}=[name=ann,password=ann-secret]"));
    secured.node.set_environment("AQUIFER_CONFIG_CLUSTER_FIRST_USERS", &users.join(","));
    secured.node.set_environment("KRB5_CONFIG", &kdc.config().display().to_string());
    secured.node.start_again().await;
    secured
}

#[tokio::test]
#[ignore = "needs Kerberos, kafka-python, franz-go and kafkajs"]
async fn third_party_clients_log_in_with_each_mechanism() {
    let programs = Artifact::Logins.path();
    let python = Artifact::Clients.path();
    let kdc = Kdc::start().await.expect("the KDC starts");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let home = dir.path().to_str().expect("UTF-8");
    run_script("idp.py", &[home], "done", LIMIT).await;
    let mut secured = start(dir.path(), &kdc).await;
    let program = |path: &Path, first: Option<&str>| {
        let mut command = Command::new(path);
        command.args(first.map(script)).arg(home).args(secured.brokers());
        command.env("KRB5_CONFIG", kdc.config()).env("KRB5_CLIENT_KTNAME", kdc.keytab());
        command.env("KRB5CCNAME", dir.path().join("tickets")).kill_on_drop(true);
        command
    };
    let mut kafka_python = program(&python, Some("kafka_python_login.py"));
    let shared = Path::new(env!("CARGO_MANIFEST_DIR")).join("../harness/scripts");
    let imported = std::env::join_paths([shared, programs.join("python")]).expect("no colons");
    kafka_python.args(MECHANISMS).env("PYTHONPATH", imported).env("PYTHONDONTWRITEBYTECODE", "1");
    let mut franz_go = program(&programs.join("franz_go"), None);
    franz_go.args(MECHANISMS);
    let mut kafkajs = program(Path::new("node"), Some("kafkajs_login.js"));
    // This client does not support Kerberos.
    kafkajs.args(&MECHANISMS[..4]).env("NODE_PATH", programs.join("node_modules"));
    for mut client in [kafka_python, franz_go, kafkajs] {
        let output = timeout(LIMIT, client.output()).await.expect("it ends in time").expect("it runs");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let wrong = String::from_utf8_lossy(&output.stderr);
        assert!(said.lines().last() == Some("done"), "{client:?}:\n{said}{wrong}\n{}", secured.node.log());
    }
    secured.node.stop().await;
}
