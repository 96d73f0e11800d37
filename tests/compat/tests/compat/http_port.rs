//! The monitoring endpoints: `/livez`, `/readyz` and `/metrics`.

use std::io::Write as _;
use std::process::{Command, Stdio};

use aquifer_compat::{LIMIT, Node, aquifer, run_script};
use aquifer_services::{Artifact, Process, free_port, http};

#[tokio::test]
#[ignore = "needs Prometheus and librdkafka"]
async fn the_http_port_serves_liveness_readiness_and_valid_prometheus_metrics() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[("store.offload.interval.ms", "200")]).await;
    let get = async |path: &str| http::get(node.http_port(), path).await.expect("it answers");
    for path in ["/livez", "/readyz"] {
        assert_eq!(get(path).await.status, 200, "{path}");
    }
    assert_eq!(get("/other").await.status, 404);
    assert_eq!(get("/").await.header("location"), Some("/console/"), "a browser finds the console");

    // Write records, so that every metric family has samples, including families with labels.
    let write = ["write", &node.bootstrap(), "measured", "1000", "2000"];
    run_script("fill.py", &write, "written", LIMIT).await;
    let text = get("/metrics").await.body;
    for name in [
        "aquifer_wal_unoffloaded_bytes",
        "aquifer_wal_write_seconds_count{durable=\"copies\"}",
        "aquifer_server_request_seconds_bucket{api=\"Produce\"",
        "aquifer_store_request_seconds_bucket",
        "aquifer_quorum_voters",
    ] {
        assert!(text.lines().any(|line| line.starts_with(name)), "no {name} in:\n{text}");
    }
    // Every metric must have a type and a help text under its own name.
    let promtool = Artifact::Promtool.path();
    let mut check = Command::new(promtool);
    check.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut check = check.spawn().expect("promtool starts");
    check.stdin.take().expect("it is piped").write_all(text.as_bytes()).expect("promtool listens");
    let output = check.wait_with_output().expect("promtool ends");
    let said =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && said.is_empty(), "{said}");
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary and Python"]
async fn the_port_requires_a_password_and_uses_tls_if_configured() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let certs = dir.path().join("certs");
    let made = Command::new(aquifer()).args(["certs", "--host", "127.0.0.1", "--dir"]).arg(&certs).output();
    assert!(made.expect("it runs").status.success());
    let port = free_port();
    // Keep the node's own port unchanged, because the harness uses it for readiness checks.
    let node = Node::start(dir.path(), &[("http.password", "hush")]).await;
    let get = async |path: &str| http::get(node.http_port(), path).await.expect("it answers");
    assert_eq!(get("/readyz").await.status, 200, "probes bring no password");
    let refused = get("/metrics").await;
    let challenge = refused.header("www-authenticate").unwrap_or_default().to_lowercase();
    assert!(refused.status == 401 && challenge.starts_with("basic"), "{refused:?}");

    let below = |name: &str| dir.path().join(name).display().to_string();
    let options = [
        "node.id=2".to_owned(),
        format!("metadata.dir={}", below("other/metadata")),
        format!("wal.dir={}", below("other/wal")),
        "wal.size=256MiB".to_owned(),
        format!("store.url=file://{}", below("other/store")),
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        format!("http.listen=127.0.0.1:{port}"),
        "http.security.protocol=SSL".to_owned(),
        "http.password=hush".to_owned(),
        format!("ssl.keystore.location={}", certs.join("host-127.0.0.1/keystore.pem").display()),
        "ssl.keystore.type=PEM".to_owned(),
    ];
    let mut serve = Command::new(aquifer());
    serve.arg("serve").args(options.iter().flat_map(|option| ["--set", option]));
    let log = dir.path().join("other.log");
    let mut process = Process::start("a node", &serve, &log).expect("it starts");
    let address = format!("127.0.0.1:{port}");
    let ca = certs.join("ca.pem").display().to_string();
    let said = run_script("scrape.py", &[&address, &ca, "hush"], "done", LIMIT).await;
    let text = std::fs::read_to_string(&log).unwrap_or_default();
    assert_eq!(said, ["done"], "{text}");
    assert!(!text.contains("hush"), "{text}");
    assert!(process.stop(LIMIT).await, "{text}");
}
