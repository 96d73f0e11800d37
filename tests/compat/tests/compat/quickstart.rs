//! `aquifer quickstart`, as the README's first reader runs it.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use aquifer_compat::{JavaTools, LIMIT, aquifer, kcat};
use aquifer_harness::follow_quickstart;
use aquifer_services::evidence::Follower;
use aquifer_services::{Minio, Process, free_port, http};

/// Runs `aquifer quickstart` to its end.
async fn ended(dir: &Path, arguments: &[&str]) -> Output {
    let mut command = tokio::process::Command::new(aquifer());
    command.arg("quickstart").arg("--dir").arg(dir).args(arguments).kill_on_drop(true);
    tokio::time::timeout(LIMIT, command.output()).await.expect("it ends").expect("it starts")
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// A running quickstart process.
struct Quickstart {
    process: Process,
    /// Where clients connect.
    address: String,
    _evidence: Vec<Follower>,
}

impl Quickstart {
    async fn start(dir: &Path, arguments: &[&str]) -> Self {
        Self::start_at(free_port(), dir, arguments).await
    }

    async fn start_at(port: u16, dir: &Path, arguments: &[&str]) -> Self {
        let address = format!("127.0.0.1:{port}");
        let log = dir.with_extension("log");
        // Remove the log of an earlier start in the same directory.
        let _ = fs::remove_file(&log);
        let mut command = Command::new(aquifer());
        command.args(["quickstart", "--listen", &address, "--dir"]).arg(dir).args(arguments);
        let process = Process::start("quickstart", &command, &log).expect("it starts");
        let nodes = arguments.iter().skip_while(|word| **word != "--nodes").nth(1);
        let nodes = nodes.map_or(0, |count| count.parse().expect("a number of nodes"));
        let mut quickstart = Self { process, address, _evidence: follow_quickstart(dir, nodes) };
        let deadline = tokio::time::Instant::now() + LIMIT;
        // The greeting is written in several parts, and ends with this line.
        while !quickstart.log_text().contains("Ctrl-C stops ") {
            assert!(quickstart.process.ended().is_none(), "{}", quickstart.log_text());
            assert!(tokio::time::Instant::now() < deadline, "{}", quickstart.log_text());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert!(quickstart.log_text().contains("Aquifer is ready."), "{}", quickstart.log_text());
        quickstart
    }

    fn log_text(&self) -> String {
        fs::read_to_string(self.process.log()).unwrap_or_default()
    }

    /// Sends SIGTERM, and expects a successful exit.
    async fn stop(mut self) {
        assert!(self.process.stop(LIMIT).await, "it does not stop: {}", self.log_text());
        let status = self.process.ended().expect("it has ended");
        assert!(status.success(), "{status}: {}", self.log_text());
    }

    /// Waits until the output contains `words`.
    async fn until_logged(&self, words: &str) {
        let deadline = tokio::time::Instant::now() + LIMIT;
        while !self.log_text().contains(words) {
            assert!(tokio::time::Instant::now() < deadline, "'{words}' is not in:\n{}", self.log_text());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The last suggested command in the output that contains `word`.
    fn command_with(&self, word: &str) -> Command {
        let said = self.log_text();
        let line = said.lines().rfind(|line| line.contains(word)).unwrap_or_else(|| panic!("{said}"));
        let mut command = Command::new("sh");
        // Without `exec`, the shell would stay and receive the signals.
        command.args(["-c", &format!("exec {}", line.trim())]);
        command
    }

    /// Runs a suggested command, and returns its output.
    async fn try_the_command_with(&self, word: &str) -> String {
        let said = self.log_text();
        let line = said.lines().find(|line| line.contains(word)).unwrap_or_else(|| panic!("{said}"));
        let mut command = tokio::process::Command::new("sh");
        command.args(["-c", line.trim()]).kill_on_drop(true);
        let output =
            tokio::time::timeout(LIMIT, command.output()).await.expect("it ends").expect("it starts");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }
}

#[tokio::test]
#[ignore = "needs kcat"]
async fn the_suggested_commands_work_and_a_stop_leaves_nothing_in_the_wal() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().join("quickstart");
    let first = Quickstart::start(&dir, &[]).await;
    first.try_the_command_with("kcat -P").await;
    assert_eq!(first.try_the_command_with("kcat -C").await, "hello\n");

    // A second process cannot use the directory.
    let output = ended(&dir, &["--listen", "127.0.0.1:0"]).await;
    let said = text(&output);
    assert!(!output.status.success() && said.contains(&dir.display().to_string()), "{said}");
    first.stop().await;

    // The node would refuse to start without its WAL if that had contained records.
    fs::remove_dir_all(dir.join("wal")).expect("the WAL can be removed");
    let second = Quickstart::start(&dir, &[]).await;
    assert_eq!(second.try_the_command_with("kcat -C").await, "hello\n");
    second.stop().await;
}

/// Runs `aquifer` in the quickstart's working directory, and returns its output.
async fn beside(dir: &Path, words: &[&str]) -> String {
    let mut command = tokio::process::Command::new(aquifer());
    command.current_dir(dir).args(words).kill_on_drop(true);
    let output = tokio::time::timeout(LIMIT, command.output()).await.expect("it ends").expect("it starts");
    assert!(output.status.success(), "{words:?}: {}", text(&output));
    text(&output)
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn the_console_creates_a_topic_and_produces_a_record() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let node = Quickstart::start(&dir.path().join("aquifer-quickstart"), &[]).await;
    let between = |text: &str, start: &str, end: char| {
        let found = text.split(start).nth(1).and_then(|rest| rest.split(end).next());
        found.unwrap_or_else(|| panic!("{start} is not in {text}")).to_owned()
    };
    let port: u16 = between(&node.log_text(), "console   http://127.0.0.1:", '/').parse().expect("a port");
    let page = async |path: &str| http::get(port, path).await.expect("a page").body;
    let token = between(&page("/console/topics/new").await, "name=\"token\" value=\"", '"');
    for (path, form) in [
        ("/console/topics/new", "name=made&options=retention.ms%3D2d"),
        ("/console/topic/records/produce?name=made", "value=from+the+console"),
    ] {
        let (address, body) = (([127, 0, 0, 1], port).into(), format!("token={token}&{form}"));
        let response = http::request(address, "POST", path, &[], &body).await.expect("a response");
        assert_eq!(response.status, 303, "{}", response.body);
    }
    let read =
        beside(dir.path(), &["consume", "made", "--from-beginning", "--until-end", "-b", &node.address])
            .await;
    assert!(read.starts_with("from the console\n"), "{read}");
    let topic = page("/console/topic?name=made").await;
    assert!(topic.contains("<dt>Retention</dt><dd>2") && topic.contains("1 in the WAL"), "{topic}");
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn the_suggested_aquifer_commands_work_and_find_the_node_automatically() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for secure in [&[][..], &["--secure"]] {
        let place = dir.path().join(format!("of-{}", secure.len()));
        fs::create_dir(&place).expect("made");
        let node = Quickstart::start(&place.join("aquifer-quickstart"), secure).await;
        assert_eq!(node.try_the_command_with(" topic create ").await, "created topic 'greetings'\n");
        node.try_the_command_with(" produce ").await;
        assert_eq!(node.try_the_command_with(" consume ").await, "hello\n");
        assert!(node.try_the_command_with(" group describe ").await.contains("lag: 0"));
        assert!(node.try_the_command_with(" cluster status").await.contains(": healthy\n"));
        assert!(beside(&place, &["node", "status", "1"]).await.contains("in service"));
        assert!(beside(&place, &["doctor"]).await.contains("running, in service"));
        let report = beside(&place, &["bundle"]).await;
        assert!(
            report.contains("support bundle for node 1") && !report.contains("Could not collect"),
            "{report}"
        );
        node.stop().await;
    }
}

#[tokio::test]
#[ignore = "needs kcat and Kafka's Java tools"]
async fn a_secured_node_prints_settings_that_work_and_keeps_them() {
    let mut tools = JavaTools::start().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().join("it's here");
    let first = Quickstart::start(&dir, &["--secure"]).await;
    let address = first.address.clone();
    first.try_the_command_with("kcat -F").await;
    assert_eq!(first.try_the_command_with("-C -t greetings").await, "hello\n");

    // As pasted from the terminal into a file of one's own.
    let said = first.log_text();
    let pasted =
        said.lines().map(str::trim).skip_while(|line| !line.starts_with("security.protocol=SASL_SSL"));
    let pasted: Vec<&str> = pasted.take_while(|line| !line.is_empty()).collect();
    let file = dir.with_extension("properties");
    fs::write(&file, pasted.join("\n")).expect("written");
    let settings = ["--bootstrap-server", &address, "--command-config", file.to_str().expect("UTF-8")];
    let allow =
        ["--add", "--allow-principal", "User:ann", "--consumer", "--topic", "greetings", "--group", "hers"];
    let class = "org.apache.kafka.tools.AclCommand";
    tools.run(class, &[&settings[..], &allow].concat()).await.ok();
    assert!(tools.run(class, &[&settings[..], &["--list"]].concat()).await.ok().contains("User:ann"));

    // A client without a password is rejected.
    let mut stranger = kcat();
    let stranger = stranger.args(["-L", "-b", &address, "-m", "3"]).output().await.expect("it ends");
    assert!(!stranger.status.success(), "{}", String::from_utf8_lossy(&stranger.stdout));
    first.stop().await;

    let open = ended(&dir, &["--listen", "127.0.0.1:0"]).await;
    let refused = text(&open);
    assert!(!open.status.success() && refused.contains("quickstart --secure"), "{refused}");
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
    let second = Quickstart::start_at(port, &dir, &["--secure"]).await;
    // The first start's client settings still work, because the certificates and the password are unchanged.
    assert!(tools.run(class, &[&settings[..], &["--list"]].concat()).await.ok().contains("User:ann"));
    second.stop().await;
}

#[tokio::test]
#[ignore = "needs kcat"]
async fn a_killed_node_restarts_with_the_printed_command_and_all_nodes_stop_together() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path().join("it's here");
    let nodes = ["--nodes", "3"];
    let first = Quickstart::start_at(0, &dir, &nodes).await;
    first.try_the_command_with("kcat -P").await;
    first.try_the_command_with("kill -9").await;
    first.until_logged("Node 3 exited").await;
    let log = dir.with_extension("again");
    let mut again = Process::start("node 3", &first.command_with("serve --config"), &log).expect("it starts");
    let log_text = || fs::read_to_string(&log).unwrap_or_default();
    let deadline = tokio::time::Instant::now() + LIMIT;
    while !log_text().contains("serving") {
        assert!(again.ended().is_none() && tokio::time::Instant::now() < deadline, "{}", log_text());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(first.try_the_command_with("kcat -C").await, "hello\n");

    first.stop().await;
    let output = ended(&dir, &[&nodes[..], &["--listen", "127.0.0.1:0"]].concat()).await;
    let said = text(&output);
    assert!(
        !output.status.success() && said.contains("node 3 in ") && said.contains("is already running"),
        "{said}"
    );
    again.kill();
    for node in 1..=2 {
        let log = fs::read_to_string(dir.join(format!("node-{node}/log"))).expect("it logs");
        assert!(log.contains("stopped immediately") && !log.contains("left the cluster"), "{log}");
    }
    // What it acknowledged is still there, though nothing was handed over.
    let second = Quickstart::start_at(0, &dir, &nodes).await;
    assert_eq!(second.try_the_command_with("kcat -C").await, "hello\n");
    second.stop().await;

    for other in [&["--nodes", "5"][..], &[]] {
        let output = ended(&dir, &[&["--listen", "127.0.0.1:0"], other].concat()).await;
        let said = text(&output);
        assert!(!output.status.success() && said.contains("contains a cluster of 3 nodes"), "{said}");
        assert!(said.contains("quickstart --nodes 3 --dir"), "{said}");
    }
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn invalid_cluster_options_are_reported_before_any_node_starts() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let three = ["--nodes", "3", "--listen"];
    let cases = [
        (&["127.0.0.1:0", "--set", "num.partitions=many", "--set", "a=b"][..], "has 2 errors"),
        (&["127.0.0.1:0", "--set", "wal.dir=/w"], "sets it separately for each node"),
        (&["127.0.0.1:65535"], "9 consecutive ports"),
        (&["0.0.0.0:9092"], "that clients can connect to"),
        (&["9092"], "expected HOST:PORT"),
    ];
    for (more, words) in cases {
        let output = ended(dir.path(), &[&three, more].concat()).await;
        let said = text(&output);
        assert!(!output.status.success() && said.contains(words), "{more:?}: {said}");
    }
    assert!(!dir.path().join("node-1").exists(), "nothing was started");
}

/// The other nodes wait for the failed node, so quickstart must check all nodes to report the failure
/// promptly.
#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_node_of_a_cluster_that_cannot_start_is_reported_promptly_with_its_reason() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("it is bound").port();
    let listen = format!("127.0.0.1:{}", port - 1);
    // This timeout is shorter than quickstart's wait for the other nodes.
    let output = ended(dir.path(), &["--nodes", "3", "--listen", &listen]).await;
    let said = text(&output);
    assert!(!output.status.success(), "{said}");
    for words in ["exited before it was ready", "cannot listen on", "another process may be using the port"] {
        assert!(said.contains(words), "'{words}' is not in:\n{said}");
    }
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn files_of_another_cluster_are_refused_with_both_names() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [mine, other] = ["mine", "other"].map(|name| dir.path().join(name));
    for dir in [&mine, &other] {
        Quickstart::start(dir, &[]).await.stop().await;
    }
    for part in ["wal", "store"] {
        let [own, foreign, aside] = [mine.join(part), other.join(part), mine.join("aside")];
        fs::rename(&own, &aside).and_then(|()| fs::rename(&foreign, &own)).expect("they can be renamed");
        let output = ended(&mine, &["--listen", "127.0.0.1:0"]).await;
        let said = text(&output);
        assert!(!output.status.success() && said.contains("cluster"), "{part}: {said}");
        assert!(said.contains(&own.display().to_string()), "{part}: {said}");
        fs::rename(&own, &foreign).and_then(|()| fs::rename(&aside, &own)).expect("they can be renamed");
    }
    Quickstart::start(&mine, &[]).await.stop().await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_quickstart_runs_on_a_real_object_store() {
    let minio = Minio::start().await.expect("MinIO starts");
    minio.create_bucket("aquifer");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let endpoint = format!("store.s3.endpoint={}", minio.endpoint());
    let keys = [("store.s3.access.key", Minio::ACCESS_KEY), ("store.s3.secret.key", Minio::ACCESS_KEY)];
    let keys = keys.map(|(name, value)| format!("{name}={value}"));
    let arguments = ["--store", "s3://aquifer/try", "--set", &endpoint, "--set", &keys[0], "--set", &keys[1]];
    let arguments = [arguments.as_slice(), &["--demo", "--listen", "127.0.0.1:0"]].concat();
    let output = ended(&dir.path().join("quickstart"), &arguments).await;
    let said = text(&output);
    assert!(output.status.success() && said.contains("s3://aquifer/try"), "{said}");
    assert!(!said.contains("minioadmin"), "a secret is shown: {said}");
    assert!(!dir.path().join("quickstart/store").exists(), "nothing goes to a directory");
}
