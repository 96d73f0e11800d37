//! Bulk changes, exports and imports, and the reports that keep a command from misleading its user.

use std::process::Stdio;

use aquifer_compat::{LIMIT, aquifer};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use super::{Line, Said};

pub(super) async fn all(line: &Line) {
    large_input(line).await;
    copied_partitions(line).await;
    lost_output(line).await;
    resets(line).await;
    acls(line).await;
    resulting_state(line).await;
    patterns(line).await;
    confirmations(line).await;
}

impl Line {
    /// Runs a command whose words are separated by spaces. Checks its exit code, and that it prints `expected` on either stream.
    async fn check(&self, command: &str, input: &str, code: i32, expected: &str) -> Said {
        let said = self.run(&Vec::from_iter(command.split(' ')), input).await;
        let output = format!("{}{}", said.out, said.err);
        assert!(said.code == Some(code) && output.contains(expected), "{command}: {:?} {output}", said.code);
        said
    }

    async fn prints(&self, command: &str, expected: &str) -> String {
        self.check(command, "", 0, expected).await.out
    }

    async fn change(&self, command: &str) {
        assert!(self.changes(&Vec::from_iter(command.split(' '))).await, "{command}");
    }

    async fn column(&self, command: &str, field: &str) -> Value {
        let rows = self.json(&Vec::from_iter(command.split(' '))).await;
        rows.as_array().expect("a list").iter().map(|row| row[field].clone()).collect()
    }

    /// The exit code and the output of a shell command, in which `$AQUIFER` is the binary.
    async fn shell(&self, script: &str) -> (Option<i32>, String) {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).env("AQUIFER", aquifer()).env("AQUIFER_BOOTSTRAP_SERVER", &self.bootstrap);
        shell.env("SHELL", "/bin/sh").stdin(Stdio::null()).kill_on_drop(true);
        let output = timeout(LIMIT, shell.output()).await.expect(script).expect("the shell runs");
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }
}

async fn large_input(line: &Line) {
    line.change("topic create job-small --partitions 1 --config max.message.bytes=32KiB").await;
    let input: String = (0..200).map(|number| format!("{number:1000}\n")).collect();
    let oversized = "x".repeat(40_000);
    line.check("produce job-small", &format!("{input}{oversized}\nlater\n"), 1, "line 201: the record needs")
        .await;
    assert!(line.prints("consume job-small --from-beginning --until-end", "").await == input);
    line.check("produce job-small --compression gzip", &oversized, 0, "wrote 1 record").await;
    line.check("produce job-small", "a\rb\r", 0, "line 1: a carriage return").await;
    let (code, output) = line.shell(r#""$AQUIFER" produce job-small /dev/zero"#).await;
    assert!(code == Some(1) && output.contains("line 1: the line exceeds"), "{output}");
}

async fn copied_partitions(line: &Line) {
    line.change("topic create job-copy --partitions 3").await;
    let input =
        [2, 1, 2].map(|partition| format!("{}\n", json!({"partition": partition, "value": "v"}))).concat();
    line.check("produce job-copy --json --keep-partitions", &input, 0, "wrote 3 records").await;
    assert_eq!(line.column("topic offsets job-copy", "latest").await, json!([0, 1, 2]));
    line.check(
        "produce job-small --json --keep-partitions",
        &input,
        1,
        "line 1: the topic has no partition 2",
    )
    .await;
    line.check("produce job-small --json", &input, 0, "add --keep-partitions").await;
    line.check("produce job-small --json", r#"{"value":"v","time":"1700000000"}"#, 0, "counts milliseconds")
        .await;
}

async fn lost_output(line: &Line) {
    for command in ["--help", "options", "topic list", "consume job-copy --from-beginning --group export"] {
        let (code, output) = line.shell(&format!(r#""$AQUIFER" {command} >/dev/full"#)).await;
        assert!(code == Some(1) && output.contains("cannot write to standard output"), "{command}: {output}");
    }
    line.prints("group describe export", "lag: 3").await;
    let closed = r#"{ "$AQUIFER" consume job-small --from-beginning; echo "exit $?" >&2; } | true"#;
    assert_eq!(line.shell(closed).await.1, "exit 0\n");
}

async fn resets(line: &Line) {
    let saved = line.prints("group describe export --format json", "").await;
    line.check("group reset export --to-time 1700000000", "", 2, "if it is in seconds").await;
    line.prints(
        "group reset export --to-time 2020-01-01T00:00:00+01:00",
        "no record is before 2019-12-31T23:",
    )
    .await;
    let from_file = "group reset export --from-file - --execute";
    let said = line.check(from_file, "job-copy,2,9\n", 0, "offset 9 is out of range").await;
    assert!(said.err.contains("they are not reset"), "{}", said.err);
    line.prints("group reset exprot --from-group export --execute", "did you mean 'export'?").await;
    line.check("group reset export --from-group missing", "", 1, "no offsets to copy").await;
    line.check(from_file, &saved, 0, "the offsets were reset").await;
    line.prints("group delete exprot --dry-run", "would delete").await;
    line.prints("group delete-offsets exprot --topic job-* --dry-run", "topic 'job-copy' (dry run)").await;
    assert_eq!(line.column("group list", "group").await, json!(["export", "exprot", "readers"]));
    assert_eq!(line.column("group list --lag", "lag").await, json!([3, 1, 0]));
}

async fn acls(line: &Line) {
    line.change("acl create --principal User:bob --operation read --topic job --prefixed").await;
    line.change("acl create --principal User:eve --operation all --topic *").await;
    line.change("acl create --principal User:eve --operation read --topic job-copy --deny").await;
    line.prints("acl list --topic job-small", "allow User:bob read on topic 'job' (prefixed)").await;
    let matching = line.column("acl list --topic job-small --pattern-type match", "principal").await;
    assert_eq!(matching, json!(["User:eve", "User:bob"]));
    let readers = line.prints("acl who-can read --topic job-copy", "allowed  User:bob").await;
    assert!(readers.contains("denied   User:eve") && !readers.contains("allowed  User:eve"), "{readers}");
    assert!(line.target.is_kafka() || readers.contains("allowed  User:ANONYMOUS"), "{readers}");

    for command in ["list", "who-can read", "delete --dry-run"] {
        line.prints(&format!("acl {command} --topic job-*"), "are not patterns").await;
    }
    let pattern = r#"{"acls": [{"principal": "User:*", "operations": ["read"], "topic": "job-*"}]}"#;
    let warning = line.check("acl import - --dry-run", pattern, 0, "are not patterns").await.err;
    assert!(warning.contains("job-*") && !warning.contains("User:*"), "{warning}");

    let exported = line.prints("acl export", "").await;
    line.prints("acl delete --principal User:bob --topic job", "'job' (prefixed)").await;
    line.prints("acl delete --operation read --dry-run", "would delete").await;
    assert_eq!(line.prints("acl export", "").await, exported);
    line.change("acl delete --topic job-copy --pattern-type match").await;
    line.check("acl import - --dry-run", &exported, 0, "would create").await;
    let with_invalid_denial = exported.replace("job-copy", "");
    line.check("acl import -", &with_invalid_denial, 1, "no allow ACL was created").await;
    assert_eq!(line.column("acl list", "permission").await, json!(["deny"]));
    line.check("acl import -", &exported, 0, "created: allow User:bob").await;
    line.until_applied().await;
    assert_eq!(line.prints("acl export", "").await, exported);
}

async fn resulting_state(line: &Line) {
    line.check("user create bob --password-file -", "old", 0, "created").await;
    line.until_applied().await;
    line.prints("user delete bob --dry-run", "would delete").await;
    let change = "user create bob --password-file - --mechanism SCRAM-SHA-256";
    line.check(change, "new", 0, "the previous password remains valid for SCRAM-SHA-512").await;

    line.change("config alter broker 1 --set log.retention.ms=20d").await;
    line.prints(
        "config alter broker --all-brokers --set log.retention.ms=30d",
        "broker 1: log.retention.ms=",
    )
    .await;
    line.change("config alter broker 1 --delete log.retention.ms").await;
    line.prints("config alter broker 1 --delete log.retention.ms", "2592000000 (source: all-brokers)").await;
    line.prints("config describe broker 1", "2592000000 (30d)").await;
    let said = line.check("group delete first second", "", 1, "group 'first'").await;
    assert!(said.err.contains("group 'second'"), "{}", said.err);
}

async fn patterns(line: &Line) {
    line.check("topic delete __* --yes", "", 1, "no topic matches").await;
    line.prints("topic delete __* --if-exists", "no matching topics").await;
    for command in [
        "config alter topic job-* --set retention.ms=3d",
        "topic alter job-* --partitions 4",
        "topic delete job-*",
    ] {
        line.check(command, "", 1, "add --yes").await;
        line.prints(&format!("{command} --dry-run"), "dry run").await;
        let result = line.json(&Vec::from_iter(command.split(' ').chain(["--yes"]))).await;
        let changes = result["changes"].as_array().expect("a list").iter();
        let changed: Vec<_> = changes.filter(|it| it["changed"] == true).map(|it| &it["name"]).collect();
        assert_eq!(changed, ["job-copy", "job-small"], "{command}");
        line.until_applied().await;
    }
    assert_eq!(line.column("topic list *copy", "name").await, json!(["copy"]));
}

async fn confirmations(line: &Line) {
    for command in
        ["topic delete copy", "group delete readers", "user delete bob", "acl delete --operation read"]
    {
        for (answer, status, expected) in [("no", 1, "not confirmed"), ("yes", 0, "continue: ")] {
            // `script` provides the terminal.
            let (code, output) =
                line.shell(&format!(r#"echo {answer} | script -qec '"$AQUIFER" {command}' /dev/null"#)).await;
            assert!(code == Some(status) && output.contains(expected), "{command}: {output}");
        }
    }
    line.until_applied().await;
    assert_eq!(line.column("acl list", "principal").await, json!(["User:eve", "User:eve"]));
}
