//! Legacy clients beyond the matrix: their Kerberos logins, and the list of them that operators see.

use std::fs;

use aquifer_compat::{QuickstartCluster, Secured};
use aquifer_services::{Artifact, Kdc, http};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::client::Client;

/// Release 0.9 sends its token without a handshake, and release 0.10 sends raw tokens after SaslHandshake 0.
#[tokio::test]
#[ignore = "needs the client matrix and Kerberos"]
async fn old_java_clients_log_in_with_kerberos() {
    let installed = Artifact::Matrix.path();
    let kdc = Kdc::start().await.expect("the KDC starts");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let login = |keytab: &std::path::Path, principal: &str| {
        let module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true";
        format!("{module} keyTab=\"{}\" principal=\"{principal}\";", keytab.display())
    };
    let keytab = kdc.add_service("kafka").expect("the KDC takes new services");
    let mut secured = Secured::prepare(dir.path(), "GSSAPI");
    let service = login(&keytab, "kafka/localhost@AQUIFER.TEST");
    secured.configure(&[
        ("listener.name.login.gssapi.sasl.jaas.config", &service),
        ("listener.name.tls.gssapi.sasl.jaas.config", &service),
        ("sasl.kerberos.service.name", "kafka"),
        ("super.users", "User:alice"),
    ]);
    secured.node.set_environment("KRB5_CONFIG", &kdc.config().display().to_string());
    secured.node.start_again().await;

    let jaas = dir.path().join("jaas.conf");
    fs::write(&jaas, format!("KafkaClient {{ {} }};", login(&kdc.keytab(), Kdc::USER))).expect("written");
    let java_options = vec![
        format!("-Djava.security.auth.login.config={}", jaas.display()),
        format!("-Djava.security.krb5.conf={}", kdc.config().display()),
        // These releases read the default realm from an internal class.
        "--add-exports=java.security.jgss/sun.security.krb5=ALL-UNNAMED".to_owned(),
        "-Dclient.security.protocol=SASL_PLAINTEXT".to_owned(),
        "-Dclient.sasl.kerberos.service.name=kafka".to_owned(),
    ];
    for release in ["0.9.0.1", "0.10.0.1"] {
        let client =
            Client::all().into_iter().find(|client| client.release == release).expect("it is listed");
        let client = Client { java_options: java_options.clone(), ..client };
        let written = client.run(&installed, secured.brokers()[0], &["--write", "none"]).await;
        assert!(written.is_ok(), "{release}: {written:?}\n{}", secured.node.log());
    }
    secured.node.stop().await;
}

/// Sends DeleteTopics 0 without topics, with the client id `old`.
async fn send_legacy_request(address: &str) {
    let mut stream = TcpStream::connect(address).await.expect("the broker listens");
    stream.write_all(b"\0\0\0\x15\0\x14\0\0\0\0\0\x01\0\x03old\0\0\0\0\0\0\0\0").await.expect("sent");
    assert_eq!(stream.read_u32().await.expect("a response"), 8);
}

async fn legacy_clients(cluster: &QuickstartCluster, via: u16) -> Value {
    let socket = cluster.directory(via).join("metadata/admin.sock");
    let response = http::get_from_socket(&socket, "/v1/legacy-clients").await.expect("a response");
    serde_json::from_str(&response.body).expect("JSON")
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn any_node_lists_the_legacy_clients_of_the_whole_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = QuickstartCluster::start(dir.path(), 3).await;
    for address in cluster.bootstrap().split(',').skip(1) {
        send_legacy_request(address).await;
    }
    let mut listed = legacy_clients(&cluster, 1).await;
    assert!(listed["clients"][0]["last_seen_ms"].take().is_i64(), "{listed}");
    let client = json!({
        "client_id": "old", "principal": "User:ANONYMOUS", "address": "127.0.0.1", "versions": { "DeleteTopics": [0] },
        "brokers": [2, 3], "requests": 2, "last_seen_ms": null,
    });
    assert_eq!(listed, json!({ "clients": [client], "missing": {} }));
    let page = http::get(cluster.http_port(1), "/console/legacy-clients").await.expect("a page").body;
    assert!(page.contains("DeleteTopics 0"), "{page}");
    let metrics = http::get(cluster.http_port(2), "/metrics").await.expect("metrics").body;
    assert!(metrics.contains(r#"aquifer_server_legacy_requests_total{api="DeleteTopics",version="0"} 1"#));
    assert!(cluster.node_log(2).contains("a client uses a legacy protocol version"));

    let restart = cluster.kill(3);
    let listed = legacy_clients(&cluster, 1).await;
    assert!(listed["missing"]["3"].is_string() && listed["clients"][0]["brokers"] == json!([2]), "{listed}");
    cluster.start_again(3, &restart).await;
    cluster.stop().await;
}
