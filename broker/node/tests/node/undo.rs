//! The undo of a mistake on one node with a directory as its store, through the commands and the console.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Write as _, read_to_string};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::fixture::{Process, aquifer, configure, free_address, get, output, send, until};

/// Removed records would leave the store immediately, if no point held them.
const PROMPT_DELETION: &str = "store.delete.delay.ms=0\ndelete.topic.grace.ms=86400000\nstore.journal.interval.ms=1000\n\
                               log.retention.check.interval.ms=100";

struct Node {
    process: Process,
    dir: TempDir,
    config: String,
    kafka: String,
    http: String,
}

impl Node {
    async fn start(protocol: &str, options: &str) -> Self {
        let (dir, kafka, http) = (TempDir::new().expect("a directory"), free_address(), free_address());
        let options =
            format!("listeners={protocol}://{kafka}\nhttp.listen={http}\n{PROMPT_DELETION}\n{options}");
        let config = configure(dir.path(), &options);
        let mut process = Process::spawn(aquifer("serve").arg(&config));
        process.until_ready(&http).await;
        let node = Self { process, dir, config, kafka, http };
        until("a restore point", async || node.points().pop()).await;
        node
    }

    fn client(&self, line: &str) -> Command {
        aquifer(&format!("{line} -b {}", self.kafka))
    }

    fn local(&self, line: &str) -> Command {
        aquifer(&format!("{line} {}", self.config))
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&output(self.local(line).arg("--json"))).expect("JSON")
    }

    fn points(&self) -> Vec<Value> {
        self.json("store points")["points"].as_array().expect("a list").clone()
    }

    /// The point that was taken immediately before the last change with this reason.
    fn point_before(&self, reason: &str) -> Value {
        let has_reason = |point: &Value| point["claims"].to_string().contains(reason);
        self.points().into_iter().rfind(has_reason).unwrap_or_else(|| panic!("no point for {reason}"))
    }

    fn produce(&self, topic: &str, values: &str) {
        let file = self.dir.path().join("records");
        fs::write(&file, values).expect("written");
        output(self.client(&format!("produce {topic}")).stdin(fs::File::open(file).expect("readable")));
    }

    /// The offsets, timestamps and values.
    fn read(&self, topic: &str) -> String {
        output(&mut self.client(&format!("consume {topic} --from-beginning --until-end -f %o:%T:%v,")))
    }

    fn objects_with(&self, text: &str) -> BTreeSet<PathBuf> {
        let has_text =
            |path: &PathBuf| fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(text));
        files(&self.dir.path().join("store/data")).into_iter().filter(has_text).collect()
    }

    fn has_metric(&self, line: &str) -> bool {
        get(&self.http, "/metrics").is_some_and(|page| page.lines().any(|it| it == line))
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[track_caller]
fn assert_refused(command: &mut Command, reason: &str) {
    let output = command.output().expect("the binary runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && errors.contains(reason), "{command:?}: {errors}");
}

#[tokio::test]
async fn a_lower_retention_and_a_deletion_are_undone_until_their_points_are_dropped() {
    let mut node = Node::start("PLAINTEXT", "").await;
    output(&mut node.client("topic create orders -p 1 -c max.message.bytes=54321"));
    node.produce("orders", "<first>\n<second>\n<third>\n");
    let whole = node.read("orders");
    output(&mut node.client("topic delete-records orders:0 --before-offset 1 --execute"));
    let held = node.objects_with("<first>").pop_first().expect("the point has uploaded it");
    node.produce("orders", "<fourth>\n");
    let shortened = node.read("orders");
    output(&mut node.client("config alter topic orders --set retention.ms=1"));
    until("retention empties the topic", async || node.read("orders").is_empty().then_some(())).await;
    node.process.terminate();
    node.process.exit_code().await;
    node.process = Process::spawn(aquifer("serve").arg(&node.config));
    node.process.until_ready(&node.http).await;

    for (reason, copy, expected) in [("delete-records", "whole", whole), ("retention", "short", shortened)] {
        let restore =
            format!("topic restore orders --at {} --as {copy}", node.point_before(reason)["time_ms"]);
        let plan = node.json(&format!("{restore} --dry-run"));
        assert!(!output(&mut node.client("topic list")).contains(copy), "a dry run changes nothing");
        assert_eq!(node.json(&restore)["topics"], plan["topics"]);
        assert_eq!(node.read(copy), expected);
        let configs = output(&mut node.client(&format!("config describe topic {copy}")));
        assert!(configs.contains("54321") && !configs.contains("retention.ms"), "{configs}");
        assert_refused(&mut node.local(&restore), "already exists");
    }
    assert_refused(&mut node.local("topic restore orders --at 1h --as early"), "the oldest one is point");

    assert!(!node.has_metric("aquifer_kept_point_bytes 0"));
    node.json("store drop-points --yes");
    until("the held object is deleted", async || (!held.exists()).then_some(())).await;
    assert!(node.has_metric("aquifer_kept_point_bytes 0") && node.has_metric("aquifer_kept_points 0"));
}

#[tokio::test]
async fn topics_that_one_command_changes_are_restored_together_under_their_present_names() {
    let node = Node::start("PLAINTEXT", "").await;
    output(&mut node.client("topic create t-a t-b t-c -p 1"));
    node.produce("t-c", "<first>");
    let whole = node.read("t-c");
    output(&mut node.client("config alter topic t-* --set retention.ms=1 --yes"));
    let point = node.point_before("retention");
    assert_eq!(point["claims"].as_array().map(Vec::len), Some(3), "{point}");

    output(&mut node.client("topic create unchanged"));
    until("a newer point", async || node.points().pop().filter(|newest| newest["id"] != point["id"])).await;
    let restore = format!("topic restore t-a unchanged --point {} --as a,b", point["id"]);
    assert_refused(&mut node.local(&restore), "lacks 'unchanged'");

    output(&mut node.client("topic delete t-c"));
    node.json("topic undelete t-c --as renamed");
    output(&mut node.client("config alter broker --all-brokers --set log.cleanup.policy=compact"));
    let report = node.json(&format!("topic restore t-a t-b renamed --point {} --as a,b,c", point["id"]));
    assert!(report["warnings"].to_string().contains("'c' gets cleanup.policy=delete"), "{report}");
    assert_eq!(node.read("c"), whole);
}

#[tokio::test]
async fn a_missing_object_and_an_erasure_deadline_refuse_a_restore() {
    let node = Node::start("PLAINTEXT", "store.journal.keep.ms=86400000\ncache.disk.bytes=0").await;
    output(&mut node.client("topic create orders -p 1"));
    let mut points = Vec::new();
    for value in ["<first>", "<second>", "<third>"] {
        node.produce("orders", value);
        let known = node.points().len();
        // The first new point may have begun before the record.
        points.push(
            until("two more points", async || node.points().get(known + 1).cloned()).await["id"].clone(),
        );
    }
    let whole = node.read("orders");
    node.objects_with("<second>").iter().for_each(|path| fs::remove_file(path).expect("removed"));
    let restore = format!("topic restore orders --point {} --as copy", points[2]);
    assert_refused(&mut node.local(&restore), "choose the complete point");
    assert_eq!(node.json("topic restores"), Value::Array(Vec::new()));

    let report = node.json(&format!("{restore} --accept-missing"));
    assert_eq!(
        (&report["gaps"][0]["first_offset"], &report["gaps"][0]["last_offset"]),
        (&1.into(), &1.into())
    );
    let rest: String = whole.split_inclusive(',').filter(|record| !record.contains("<second>")).collect();
    assert_eq!(node.read("copy"), rest);

    output(&mut node.client("config alter topic orders --set erase.max.delay.ms=60000"));
    let has_conflict = || node.json("store points")["warnings"].to_string().contains("erasure deadline");
    until("the conflict is reported", async || has_conflict().then_some(())).await;
    let restore = format!("topic restore orders --point {} --as erased", points[0]);
    assert_refused(&mut node.local(&restore), "has an erasure deadline");
}

/// A user who has signed in to the console.
struct Browser<'a> {
    http: &'a str,
    cookie: String,
}

impl<'a> Browser<'a> {
    fn sign_in(http: &'a str, user: &str) -> Self {
        let socket =
            send(http, "POST /console/sign-in", &format!("user={user}&password=right")).expect("sent");
        let response = read_to_string(socket).expect("a response");
        let cookie = response.split([' ', ';']).find(|word| word.starts_with("aquifer-console-"));
        Self { http, cookie: cookie.expect(&response).to_owned() }
    }

    fn request(&self, line: &str, form: &str) -> String {
        let mut socket = TcpStream::connect(self.http).expect("connected");
        let head = format!(
            "Host: node\r\nConnection: close\r\nCookie: {}\r\nContent-Length: {}",
            self.cookie,
            form.len()
        );
        write!(socket, "{line} HTTP/1.1\r\n{head}\r\n\r\n{form}").expect("sent");
        read_to_string(socket).expect("a response")
    }

    /// Opens the preview, and submits its form. Returns the preview.
    fn restore(&self, point: &Value, new_name: &str) -> String {
        let fields = format!("name=orders&point={point}&as={new_name}");
        let page = self.request(&format!("GET /console/topic/restore?{fields}"), "");
        let token = page.split(r#"name="token" value=""#).nth(1).and_then(|rest| rest.split('"').next());
        self.request(
            "POST /console/topic/restore",
            &format!("{fields}&change=restore&token={}", token.expect(&page)),
        );
        page
    }
}

#[tokio::test]
async fn a_restore_needs_alter_on_the_cluster_in_the_console_and_on_the_command_line() {
    let options = "sasl.enabled.mechanisms=SCRAM-SHA-256\nsuper.users=User:root\n\
                   authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node = Node::start("SASL_PLAINTEXT", options).await;
    let access = r#"{
        "users": [{"name": "root", "password": "right"}, {"name": "ann", "password": "right"}],
        "acls": [{"principal": "User:ann", "operations": ["Describe"], "cluster": true},
                 {"principal": "User:ann", "operations": ["All"], "topic": "*"}]}"#;
    let file = node.dir.path().join("access.json");
    fs::write(&file, access).expect("written");
    output(node.local("access apply").arg(file));
    let as_user = |user: &str, line: &str| {
        let file = node.dir.path().join(user);
        let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=SCRAM-SHA-256\nsasl.password=right";
        fs::write(&file, format!("{login}\nsasl.username={user}\n")).expect("written");
        node.client(&format!("{line} --command-config {}", file.display()))
    };
    output(&mut as_user("ann", "topic create orders -p 1"));
    output(&mut as_user("ann", "config alter topic orders --set cleanup.policy=compact"));
    let point = &node.point_before("cleanup-policy")["id"];

    assert_refused(
        &mut as_user("ann", &format!("topic restore orders --point {point} --as denied")),
        "Alter",
    );
    let page = Browser::sign_in(&node.http, "ann").restore(point, "denied");
    assert!(
        page.contains("before a new cleanup policy of orders") && page.contains("requires Alter"),
        "{page}"
    );
    assert_eq!(node.json("topic restores"), Value::Array(Vec::new()));

    let page = Browser::sign_in(&node.http, "root").restore(point, "copy");
    assert!(page.contains("End offset"), "{page}");
    until("the restore is done", async || (node.json("topic restores")[0]["state"] == "done").then_some(()))
        .await;
    assert!(!output(&mut as_user("ann", "config describe topic copy")).contains("compact"));
}
