//! What a user of rpk or kcat tries first: describing a topic, producing files, and consuming with ranges, templates and schemas.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixture::{Process, aquifer, configure, free_address, output};
use crate::schema_registry::{self, CREDENTIALS};

struct Node {
    process: Process,
    kafka: String,
    dir: TempDir,
}

impl Node {
    async fn start(options: &str) -> Self {
        let (dir, kafka, http) = (TempDir::new().expect("a directory"), free_address(), free_address());
        let options = format!(
            "listeners=PLAINTEXT://{kafka}\nhttp.listen={http}\noffsets.topic.num.partitions=1\n{options}"
        );
        let mut process = Process::spawn(aquifer("serve").arg(configure(dir.path(), &options)));
        process.until_ready(&http).await;
        Self { process, kafka, dir }
    }

    /// The command runs in the node's directory.
    fn command(&self, line: &str) -> Command {
        let mut command = aquifer(&format!("{line} -b {}", self.kafka));
        command.current_dir(self.dir.path());
        command
    }

    fn run(&self, line: &str) -> String {
        output(&mut self.command(line))
    }

    /// Whether the command succeeds, its standard output, and its standard error.
    fn attempt(&self, line: &str) -> (bool, String, String) {
        let done = self.command(line).output().expect("it runs");
        let [out, errors] =
            [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        (done.status.success(), out, errors)
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.dir.path().join(name), contents).expect("written");
    }

    fn produce(&self, topic: &str, flags: &str, input: impl AsRef<[u8]>) {
        self.write("input", input);
        self.run(&format!("produce {topic} input {flags}"));
    }
}

#[tokio::test]
async fn a_topic_is_described_and_read_in_ranges() {
    let node = Node::start("").await;
    node.run("topic create log-a log-b -p 2 -c retention.ms=-1 -c max.message.bytes=20KiB");
    let record = |at: i64| json!({"value": format!("a{at}"), "time": (1_700_000_000_000 + at).to_string()});
    node.produce(
        "log-a",
        "-p 0 --json -H h=1",
        (0..5).map(|at| format!("{}\n", record(at))).collect::<String>(),
    );
    node.produce("log-b", "-p 0", "b0\nb1\n");

    for (flags, expected) in [
        ("log-a log-b -o :end -f %t:%o,", "log-a:0,log-a:1,log-a:2,log-a:3,log-a:4,log-b:0,log-b:1,"),
        ("log-* -o -1:end --show topic", "log-a\ta4\nlog-b\tb1\n"),
        ("log-a:0 -o 1:3 -f %v/%h,", "a1/h=1,a2/h=1,"),
        ("log-a -o s@1700000000001 -o e@1700000000003", "a1\na2\n"),
        ("log-a --until-time 1700000000001", "a0\n"),
        // Partition 1 ends before the start.
        ("log-a -o 3 -n 2", "a3\na4\n"),
        // A group continues exactly after the records that were printed.
        ("log-a:0 log-b:0 -g g -o :2 -n 3", "a0\na1\nb0\n"),
        ("log-a log-b -g g -o start --until-end", "a2\na3\na4\nb1\n"),
    ] {
        assert_eq!(node.run(&format!("consume {flags}")), expected, "{flags}");
    }
    let (_, records, warning) = node.attempt("consume log-a --until-end");
    assert!(records.is_empty() && warning.contains("use -o :end"), "{records}{warning}");
    let pasted = output(node.command("consume log-a -p 0 --until-end").arg("--offset=3:1\u{202f}000"));
    assert_eq!(pasted, "a3\na4\n");

    node.run("topic delete-records log-a:0 --before-offset 2 --execute");
    let described: Value =
        serde_json::from_str(&node.run("topic describe log-a --format json")).expect("JSON");
    let [written, empty] = [0, 1].map(|index| &described[0]["partitions"][index]);
    assert_eq!([&written["earliest"], &written["latest"], &empty["latest"], &empty["bytes"]], [2, 5, 0, 0]);
    assert!(written["bytes"].as_u64() > Some(0) && described[0]["bytes"] == written["bytes"], "{described}");
    assert_eq!(described[0]["configs"], json!({"max.message.bytes": "20480", "retention.ms": "-1"}));
    assert!(node.run("topic describe log-a").contains("\n  max.message.bytes=20480 (20KiB)\n"));

    let binary = b"\xff\xfe\r\n\0\n";
    node.produce("log-b", "-p 1 --whole-file", binary);
    assert_eq!(node.command("consume log-b:1 -o :end -f %v").output().expect("it runs").stdout, binary);
    node.write("large", [b'\n'; 30_000]);
    let (is_written, _, error) = node.attempt("produce log-b large --whole-file");
    assert!(!is_written && error.contains("too large for one record") && error.contains("20480"), "{error}");

    let (_, _, error) = node.attempt("topic consume log-a");
    assert!(error.contains("tip: use `aquifer consume TOPIC`"), "{error}");
}

#[tokio::test]
async fn a_topic_is_described_as_far_as_the_permissions_allow() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node = Node::start(&format!("{authorizer}\nallow.everyone.if.no.acl.found=true")).await;
    node.run("topic create t -p 1");
    for resource in ["--topic t --operation describe", "--cluster --operation idempotent-write"] {
        node.run(&format!("acl create --principal User:ANONYMOUS {resource}"));
    }
    let (is_described, text, warnings) = node.attempt("topic describe t");
    assert!(is_described && text.contains("1 partition, size unknown, options unknown"), "{text}{warnings}");
    assert!(
        warnings.contains("Describe on the cluster") && warnings.contains("DescribeConfigs"),
        "{warnings}"
    );
}

#[tokio::test]
async fn records_are_decoded_and_none_is_dropped() {
    let (node, registry) = (Node::start("").await, schema_registry::serve());
    node.run("topic create t copy -p 1");
    // Avro with a reference, Protobuf, JSON Schema, no schema, and an unknown schema.
    let values =
        ["\0\0\0\0\x01\x06Ada", "\0\0\0\0\x02\0\x08\x07", "\0\0\0\0\x03{\n}", "plain", "\0\0\0\0\x09?"];
    let line = |value: &str| format!("{}\n", json!({"key": "\0\0\0\0\x04\x02k", "value": value}));
    node.produce("t", "--json", values.map(line).concat());
    let url = format!("schema.registry.url={registry}\n");
    node.write("right", format!("{url}basic.auth.user.info={CREDENTIALS}"));
    node.write("wrong", format!("{url}basic.auth.user.info=ann:other"));

    let (is_decoded, text, errors) =
        node.attempt("consume t -o :end --show key --decode --command-config right");
    let decoded = [r#"{"customer":{"name":"Ada"}}"#, r#"{"id":7}"#, "{\n}", "plain", values[4]];
    assert_eq!(text, decoded.map(|value| format!("\"k\"\t{value}\n")).concat());
    assert!(
        !is_decoded && errors.contains("t-0, offset 4: cannot decode the value with schema 9"),
        "{errors}"
    );

    let (_, unchanged, advice) = node.attempt("consume t -o :end -f %v --command-config right");
    assert!(unchanged == values.concat() && advice.contains("add --decode"), "{advice}");

    let lines = node.run("consume t -o :4 --format json --decode=value --command-config right");
    let records: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!((&records[1]["decoded_value"], records[1].get("decoded_key")), (&json!({"id": 7}), None));
    node.produce("copy", "--json", lines);
    assert_eq!(node.run("consume copy -o :end -f %v"), values[..4].concat());

    for (flags, reason) in [
        ("--decode".to_owned(), "decoding requires --schema-registry"),
        ("--decode --command-config wrong".to_owned(), "rejected the credentials"),
        (format!("-r {registry}"), "requires credentials"),
        (format!("-r {registry}/other --command-config right"), "requires credentials"),
        (format!("-r http://{}", free_address()), "is unavailable"),
    ] {
        let (is_decoded, text, error) = node.attempt(&format!("consume t -o :end -g g {flags}"));
        assert!(!is_decoded && text.is_empty() && error.contains(reason), "{flags}: {text}{error}");
    }
    assert_eq!(node.run("consume t -o :end -g g -f %o"), "01234", "the failures have committed no record");
}

#[tokio::test]
async fn produce_reports_the_error_that_it_retries() {
    let node = Node::start("").await;
    node.run("topic create t -p 1");
    let mut producer =
        node.command("produce t").stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut input = producer.stdin.take().expect("a pipe");
    writeln!(input, "first").expect("written");
    node.run("consume t -o start -n 1");
    drop(node.process);
    writeln!(input, "second").expect("written");
    let mut notice = String::new();
    let read = BufReader::new(producer.stderr.take().expect("a pipe")).read_line(&mut notice);
    producer.kill().and_then(|()| producer.wait()).and(read).expect("it has ended");
    assert!(notice.starts_with(&format!("aquifer: waiting to write: {}", node.kafka)), "{notice}");
}
