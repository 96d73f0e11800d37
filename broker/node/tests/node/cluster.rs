//! Three real processes: `aquifer quickstart --nodes 3`, one of them killed; and the same with `--secure`.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpStream;

use crate::fixture::{Quickstart, aquifer, get, is_ready, output, send, status, until};

/// The error of a start that must be refused.
fn refusal(cluster: &Quickstart) -> String {
    let output = cluster.command("").output().expect("the binary runs");
    assert!(!output.status.success());
    String::from_utf8(output.stderr).expect("text")
}

#[tokio::test]
async fn three_processes_form_a_cluster_that_outlives_the_leader_of_its_quorum() {
    let (mut cluster, mut nodes) = (Quickstart::new(3).await, vec![1, 2, 3]);
    cluster.start("--set wal.io.engine=threads").await;
    for &node in &nodes {
        cluster.until_metric(&[node], "aquifer_quorum_voters 3").await;
    }
    let refused = refusal(&cluster);
    assert!(refused.contains("a cluster is already running in "), "{refused}");

    let lost = cluster.until_metric(&nodes, "aquifer_quorum_leader 1").await;
    cluster.kill(lost);
    nodes.retain(|node| *node != lost);
    cluster.until_metric(&nodes, "aquifer_quorum_leader 1").await;
    for &node in &nodes {
        until("ready", async || is_ready(&cluster.http(node)).then_some(())).await;
    }

    cluster.stop().await;
    assert!(nodes.iter().all(|node| TcpStream::connect(cluster.http(*node)).is_err()), "a node still runs");

    // A single node waits for the others. It refuses connections meanwhile, so that clients try another broker.
    let _alone = cluster.serve(1);
    until("it starts", async || {
        get(&cluster.http(1), "/readyz").filter(|answer| answer.contains("starting"))
    })
    .await;
    let refused = TcpStream::connect(cluster.kafka(1)).expect_err("it cannot answer yet");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}

/// The status code of a sign-in to the console.
fn sign_in(http: &str, password: &str) -> String {
    status(send(http, "POST /console/sign-in", &format!("user=admin&password={password}")).expect("sent"))
}

#[tokio::test]
async fn a_secured_cluster_keeps_its_password_and_topics_across_a_restart() {
    let mut cluster = Quickstart::new(3).await;
    let (settings, mut passwords) = (cluster.dir().join("security/client.properties"), Vec::new());
    for topic_command in ["create", "describe"] {
        cluster.start("--secure").await;
        let password = fs::read_to_string(cluster.dir().join("security/password")).expect("a password");
        for node in 1..=3 {
            assert_eq!(sign_in(&cluster.http(node), &password), "303");
        }
        assert_eq!(sign_in(&cluster.http(1), "wrong"), "401");
        output(aquifer(&format!("topic {topic_command} kept --command-config")).arg(&settings));
        passwords.push(password);
        fs::remove_file(&settings).expect("each start writes the file");
        cluster.stop().await;
    }
    assert_eq!(passwords[0], passwords[1]);
    let refused = refusal(&cluster);
    assert!(refused.contains("a secured cluster") && refused.contains("--secure --nodes 3"), "{refused}");
}
