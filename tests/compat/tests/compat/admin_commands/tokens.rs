//! `aquifer token`

use aquifer_compat::{Node, Target};
use aquifer_services::free_port;
use serde_json::{Value, json};

use super::cli::{Cli, column};

const HOUR_MS: i64 = 3_600_000;

/// Restarts the node with a listener on which the user alice, whom an earlier step created, can log in.
async fn log_in(target: Target, node: &mut Node) -> Cli {
    node.stop().await;
    let secured = format!("127.0.0.1:{}", free_port());
    let advertised = format!("PLAINTEXT://{},SECURED://{secured}", node.bootstrap());
    let listeners = match target.is_kafka() {
        true => format!("{advertised},CONTROLLER://127.0.0.1:{}", node.http_port()),
        false => advertised.clone(),
    };
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule required";
    let login = [
        ("listeners", listeners.as_str()),
        ("advertised.listeners", &advertised),
        ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURED:SASL_PLAINTEXT"),
        ("listener.name.secured.sasl.enabled.mechanisms", "SCRAM-SHA-512"),
        ("listener.name.secured.scram-sha-512.sasl.jaas.config", &format!("{module};")),
        ("delegation.token.secret.key", "a secret of this test, which is long enough"),
    ];
    node.configure(&[&super::SETTINGS[..], &login].concat());
    node.start_again().await;
    let path = node.dir().join("alice.properties");
    let properties = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={module} username=\"alice\" password=\"alice-secret\";\n"
    );
    std::fs::write(&path, properties).expect("the directory is writable");
    Cli::new(&secured).with_config(&path)
}

pub(crate) async fn life_cycle(target: Target, node: &mut Node) {
    let alice = log_in(target, node).await;
    Cli::new(&node.bootstrap()).fails("token create", "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED").await;
    let token = alice.json("token create --renewer User:yarn --max-lifetime 12h").await;
    let text = |field: &str| token[field].as_str().expect("a string");
    let after_issue =
        |time: &Value| time.as_i64().expect("a time") - token["issued_ms"].as_i64().expect("a time");
    assert_eq!((text("owner"), after_issue(&token["max_ms"])), ("User:alice", 12 * HOUR_MS));
    let id = text("id");
    alice.until_prints("token list", id).await;
    assert!(!alice.feed("token list --format json", "").await.contains(text("hmac")));
    let listed = &alice.json("token list --owner User:alice --show-hmac").await[0];
    assert!(listed["hmac"] == token["hmac"] && listed["renewers"] == json!(["User:yarn"]), "{listed}");

    let other = alice.json("token create --owner User:bob").await;
    assert!(other["owner"] == "User:bob" && other["requester"] == "User:alice", "{other}");
    alice.until_prints("token list --owner User:bob", "User:bob").await;
    assert_eq!(column(&alice.json("token list --owner User:alice").await, "id"), json!([id]));

    for (command, hours) in [(format!("renew {id} --period 2h"), 2), (format!("expire {id} --after 1h"), 1)] {
        let output = alice.feed(&format!("token {command}"), "").await;
        let (_, expiry) = output.trim().split_once("expires at ").expect("the new expiry time");
        alice.until_prints("token list", expiry).await;
        let listed = alice.json("token list --owner User:alice").await;
        assert_eq!(after_issue(&listed[0]["expires_ms"]) / HOUR_MS, hours);
    }
    alice.prints(&format!("token expire {id}"), "revoked").await;
    alice.until_prints("token list --owner User:alice", "no delegation tokens").await;
    alice.fails(&format!("token renew {id}"), "does not exist").await;
}
