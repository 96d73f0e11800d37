//! `aquifer topic`, `group`, `produce` and the others: the same commands have the same effect on Aquifer and on Apache Kafka.

mod daily_jobs;

use std::path::Path;
use std::process::Stdio;
use std::time::UNIX_EPOCH;

use aquifer_compat::{LIMIT, Node, Target, aquifer};
use aquifer_services::free_port;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;

/// A command's output.
struct Said {
    code: Option<i32>,
    out: String,
    err: String,
}

/// A cluster that commands are sent to.
struct Line {
    bootstrap: String,
    /// Further words of each command.
    more: Vec<String>,
    target: Target,
}

impl Line {
    fn to(target: Target, bootstrap: &str) -> Self {
        Self { bootstrap: bootstrap.to_owned(), more: Vec::new(), target }
    }

    async fn run(&self, words: &[&str], input: &str) -> Said {
        let mut command = tokio::process::Command::new(aquifer());
        command.args(words).args(["--bootstrap-server", &self.bootstrap]).args(&self.more);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("the binary runs");
        let mut stdin = process.stdin.take().expect("it is piped");
        // A command that reads nothing may have ended.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        let output = tokio::time::timeout(LIMIT, process.wait_with_output()).await;
        let output = output.unwrap_or_else(|_| panic!("{words:?} has not ended")).expect("it ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Said { code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr) }
    }

    /// The answer as JSON of a command that works.
    async fn json(&self, words: &[&str]) -> Value {
        let said = self.run(&[words, &["--format", "json"]].concat(), "").await;
        assert_eq!(said.code, Some(0), "{words:?}: {}{}", said.out, said.err);
        serde_json::from_str(&said.out).unwrap_or_else(|error| panic!("{words:?}: {error} in {}", said.out))
    }

    /// Whether a command that works says that it changed something.
    async fn changes(&self, words: &[&str]) -> bool {
        let changed = self.json(words).await["changed"].as_bool().expect("it says so");
        if changed {
            self.until_applied().await;
        }
        changed
    }

    /// Apache Kafka acknowledges a metadata change before its broker has applied it. The broker applies changes in order, so
    /// this makes one more change and waits until that is visible.
    async fn until_applied(&self) {
        if !self.target.is_kafka() {
            return;
        }
        let marker = UNIX_EPOCH.elapsed().expect("the clock is set").as_micros().to_string();
        self.json(&["config", "alter", "broker", "1", "--set", &format!("log.flush.interval.ms={marker}")])
            .await;
        let deadline = Instant::now() + LIMIT;
        while !self.run(&["config", "describe", "broker", "1", "--all"], "").await.out.contains(&marker) {
            assert!(Instant::now() < deadline, "Kafka's broker does not apply a change");
        }
    }

    /// The error output of a command that must fail.
    async fn fails(&self, words: &[&str]) -> String {
        let said = self.run(words, "").await;
        assert_eq!(said.code, Some(1), "{words:?}: {}{}", said.out, said.err);
        said.err
    }
}

/// Unauthenticated clients have all permissions.
const OPEN: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

async fn all_commands(target: Target) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start_as(target, dir.path(), &OPEN).await;
    let line = Line::to(target, &node.bootstrap());
    topics(&line).await;
    records(&line).await;
    imperfect_input(&line).await;
    groups(&line).await;
    configs(&line).await;
    acls_and_users(&line).await;
    daily_jobs::all(&line).await;
    if !target.is_kafka() {
        let log = node.log();
        assert!(log.lines().any(|line| line.contains("deleted a topic") && line.contains("gone")), "{log}");
    }
    let status = line.json(&["cluster", "status"]).await;
    assert_eq!(
        (&status["well"], &status["nodes"][0]["quorum"]),
        (&json!(true), &json!("leader")),
        "{status}"
    );
    node.stop().await;
}

#[tokio::test]
#[ignore = "needs the aquifer binary and script(1)"]
async fn the_command_line_works_with_aquifer() {
    all_commands(Target::chosen()).await;
}

#[tokio::test]
#[ignore = "needs Apache Kafka"]
async fn the_command_line_works_with_kafka() {
    all_commands(Target::Kafka).await;
}

async fn topics(line: &Line) {
    let create = ["topic", "create", "orders", "--partitions", "2", "--config", "retention.ms=86400000"];
    assert!(!line.changes(&[&create[..], &["--dry-run"]].concat()).await);
    assert!(line.changes(&create).await);
    assert!(line.fails(&create).await.contains("TOPIC_ALREADY_EXISTS"));
    assert!(!line.changes(&[&create[..], &["--if-not-exists"]].concat()).await);
    assert!(line.changes(&["topic", "alter", "orders", "--partitions", "3"]).await);
    assert!(!line.changes(&["topic", "alter", "orders", "--partitions", "3"]).await);
    let described = line.json(&["topic", "describe", "orders"]).await;
    assert_eq!(described[0]["partitions"].as_array().expect("a list").len(), 3);
    assert_eq!(described[0]["partitions"][0]["leader"], 1);
    assert!(line.changes(&["topic", "create", "gone"]).await);
    assert!(line.changes(&["topic", "delete", "gone"]).await);
    assert!(line.fails(&["topic", "delete", "gone"]).await.contains("UNKNOWN_TOPIC_OR_PARTITION"));
    assert!(!line.changes(&["topic", "delete", "gone", "--if-exists"]).await);
    let listed = line.json(&["topic", "list"]).await;
    assert_eq!((listed.as_array().expect("a list").len(), &listed[0]["name"]), (1, &json!("orders")));
}

async fn records(line: &Line) {
    let input: String = (0..3000).map(|number| format!("key-{number},value-{number}\n")).collect();
    let produce =
        ["produce", "orders", "--key-separator", ",", "--header", "from=test", "--compression", "zstd"];
    let said = line.run(&produce, &input).await;
    assert_eq!(said.out, "wrote 3000 records to topic 'orders'\n", "{}", said.err);

    let consume = ["consume", "orders", "--from-beginning", "--until-end"];
    let said = line.run(&[&consume[..], &["--show", "key"]].concat(), "").await;
    let mut read: Vec<_> = said.out.lines().map(|line| line.replace('\t', ",")).collect();
    let mut written: Vec<_> = input.lines().map(str::to_owned).collect();
    read.sort();
    written.sort();
    assert_eq!(read, written);

    let last = ["consume", "orders", "--offset", "-1", "--until-end", "--format", "json"];
    let said = line.run(&last, "").await;
    assert_eq!(said.out.lines().count(), 3, "one of each partition: {}", said.out);
    let record: Value = serde_json::from_str(said.out.lines().next().expect("a line")).expect("JSON");
    assert_eq!(record["headers"], json!([{ "name": "from", "value": "test" }]));

    assert!(line.changes(&["topic", "create", "copy", "--partitions", "1"]).await);
    line.run(&["produce", "copy", "--json"], &said.out).await;
    let copied = line.run(&["consume", "copy", "--from-beginning", "-n", "3", "--format", "json"], "").await;
    let copy: Value = serde_json::from_str(copied.out.lines().next().expect("a line")).expect("JSON");
    for field in ["key", "value", "headers", "time"] {
        assert_eq!(copy[field], record[field]);
    }
}

async fn imperfect_input(line: &Line) {
    // An address as it is copied from `advertised.listeners`.
    let line = Line::to(line.target, &format!("PLAINTEXT://{}", line.bootstrap));
    assert!(line.changes(&["topic", "create", "input", "--partitions", "1"]).await);
    let said = line
        .run(&["produce", "input", "--key-separator", ","], "\u{feff}a,1\r\nb,2\r\nbroken\r\nc,3\r\n")
        .await;
    assert_eq!(said.code, Some(1));
    assert!(said.err.contains("wrote 2 records to topic 'input'; nothing from line 3 on"), "{}", said.err);
    let json = "\u{feff}{\"key\":\"d\",\"value\":\"4\"}\n\n{\"key\":\"a\"}\n";
    let said = line.run(&["produce", "input", "--json"], json).await;
    assert!(said.code == Some(1) && said.err.contains("line 3: the record has no"), "{}", said.err);
    let read = line.run(&["consume", "input", "--from-beginning", "--until-end", "--show", "key"], "").await;
    assert_eq!(read.out, "a\t1\nb\t2\nd\t4\n");
}

async fn groups(line: &Line) {
    let reset = ["group", "reset", "readers", "--topic", "orders"];
    let to = |how: &[&'static str]| [&reset[..], how].concat();
    assert!(!line.changes(&to(&["--to-earliest"])).await, "without --execute it is a preview");
    assert!(
        line.changes(&["group", "reset", "readers", "--topic", "orders:0", "--to-latest", "--execute"]).await
    );
    let said = line.run(&["group", "describe", "readers"], "").await.out;
    assert!(said.contains("lag: 0, not counting 2 partitions without a committed offset"), "{said}");
    assert!(line.changes(&to(&["--to-earliest", "--execute"])).await);
    let lag = async || line.json(&["group", "describe", "readers"]).await[0]["lag"].clone();
    assert_eq!(lag().await, 3000);
    assert!(line.changes(&["group", "reset", "readers", "--shift-by", "100", "--execute"]).await);
    assert_eq!(lag().await, 2700);
    assert!(line.changes(&to(&["--to-time", "0s", "--execute"])).await);
    assert_eq!(lag().await, 0);
    assert!(!line.changes(&to(&["--to-latest", "--execute"])).await, "it is there already");
    assert_eq!(line.json(&["group", "list"]).await[0]["group"], "readers");
    assert!(line.changes(&["group", "delete", "readers"]).await);
    assert!(line.fails(&["group", "delete", "readers"]).await.contains("GROUP_ID_NOT_FOUND"));
    assert!(line.fails(&["group", "describe", "readers"]).await.contains("GROUP_ID_NOT_FOUND"));

    let read = async |more: &[&str]| {
        let words = ["consume", "orders", "--group", "readers", "--from-beginning", "--until-end"];
        line.run(&[&words[..], more].concat(), "").await.out.lines().count()
    };
    assert_eq!((read(&["-n", "5"]).await, lag().await), (5, json!(2995)));
    assert_eq!(
        (read(&[]).await, lag().await, read(&[]).await),
        (2995, json!(0), 0),
        "it goes on where it was"
    );
}

async fn configs(line: &Line) {
    let set = ["config", "alter", "topic", "orders", "--set", "max.message.bytes=2000000"];
    assert!(line.changes(&set).await);
    assert!(!line.changes(&set).await);
    let described = line.json(&["config", "describe", "topic", "orders"]).await;
    let names: Vec<_> = described.as_array().expect("a list").iter().map(|entry| &entry["name"]).collect();
    assert_eq!(names, ["max.message.bytes", "retention.ms"]);
    assert!(line.changes(&["config", "alter", "topic", "orders", "--delete", "max.message.bytes"]).await);
    let wrong = ["config", "alter", "topic", "orders", "--set", "retention.ms=soon"];
    assert!(line.fails(&wrong).await.contains("INVALID_CONFIG"));
    assert!(
        line.json(&["config", "describe", "broker", "1", "--all"]).await.as_array().expect("a list").len()
            > 50
    );
}

async fn acls_and_users(line: &Line) {
    let rule = ["--topic", "orders", "--principal", "User:ann", "--operation", "read,describe"];
    let with = |command: &'static str| [&["acl", command][..], &rule].concat();
    assert!(line.changes(&with("create")).await);
    assert!(!line.changes(&with("create")).await);
    let listed = line.json(&["acl", "list", "--principal", "User:ann"]).await;
    assert_eq!(listed.as_array().expect("a list").len(), 2);
    assert_eq!((&listed[0]["operation"], &listed[0]["pattern"]), (&json!("read"), &json!("literal")));
    assert!(line.changes(&with("delete")).await);
    assert!(!line.changes(&with("delete")).await);

    let create = ["user", "create", "ann", "--password-file", "-"];
    let said = line.run(&create, "ann-secret\n").await;
    assert_eq!(said.out, "created user 'ann'\n", "{}", said.err);
    line.until_applied().await;
    let users = line.json(&["user", "list"]).await;
    assert_eq!(users, json!([{ "user": "ann", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"] }]));
    assert!(line.changes(&["user", "delete", "ann"]).await);
    assert!(!line.changes(&["user", "delete", "ann", "--if-exists"]).await);
}

/// A user made by the command line logs in with it.
#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_new_user_logs_in_by_a_file_for_kafkas_tools() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::prepare(dir.path(), &[]);
    let secured = format!("127.0.0.1:{}", free_port());
    let listeners = format!("PLAINTEXT://127.0.0.1:{},SECURED://{secured}", node.port());
    let settings = [
        ("listeners", listeners.as_str()),
        ("advertised.listeners", &listeners),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SECURED:SASL_PLAINTEXT"),
        ("listener.name.secured.sasl.enabled.mechanisms", "SCRAM-SHA-512"),
    ];
    node.configure(&[&OPEN[..], &settings].concat());
    node.start_again().await;
    let open = Line::to(Target::Aquifer, &node.bootstrap());
    let said = open.run(&["user", "create", "ann", "--password-file", "-"], "ann-secret").await;
    assert_eq!(said.code, Some(0), "{}", said.err);
    assert!(
        open.changes(&["topic", "create", "seen"]).await
            && open.changes(&["topic", "create", "hidden"]).await
    );
    let allow = ["acl", "create", "--principal", "User:ann", "--operation", "describe", "--topic", "seen"];
    assert!(open.changes(&allow).await);

    let ann = |password: &str| Line {
        bootstrap: secured.clone(),
        more: vec!["--command-config".to_owned(), login(dir.path(), password)],
        target: Target::Aquifer,
    };
    let listed = ann("ann-secret").json(&["topic", "list"]).await;
    assert_eq!((listed.as_array().expect("a list").len(), &listed[0]["name"]), (1, &json!("seen")));
    let refused = ann("ann-secret").fails(&["topic", "delete", "seen"]).await;
    assert!(refused.contains("TOPIC_AUTHORIZATION_FAILED"), "{refused}");
    let refused = ann("guessed").fails(&["topic", "list"]).await;
    assert!(
        refused.contains("authentication failed for user 'ann'") && !refused.contains("guessed"),
        "{refused}"
    );

    // The change of the session's own mechanism ends the session, so it must be the last one.
    assert!(
        open.changes(&["acl", "create", "--principal", "User:ann", "--operation", "alter", "--cluster"])
            .await
    );
    let change =
        ["user", "create", "ann", "--password-file", "-", "--mechanism", "SCRAM-SHA-512,SCRAM-SHA-256"];
    let said = ann("ann-secret").run(&change, "new-secret").await;
    assert_eq!(said.out, "changed the password of user 'ann'\n", "{}", said.err);
    node.stop().await;
}

fn login(dir: &Path, password: &str) -> String {
    let path = dir.join(format!("{password}.properties"));
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
    let text = format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config={module} required username=\"ann\" password=\"{password}\";\n"
    );
    std::fs::write(&path, text).expect("written");
    path.display().to_string()
}
