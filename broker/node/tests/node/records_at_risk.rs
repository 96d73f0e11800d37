//! Commands that can delete records show these records first.

use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixture::{Process, aquifer, configure, free_address, output};

#[tokio::test]
async fn a_dry_run_shows_the_values_and_the_records_at_risk_and_a_script_is_only_warned() {
    let (dir, kafka, http) = (TempDir::new().expect("a directory"), free_address(), free_address());
    let options = format!("listeners=PLAINTEXT://{kafka}\nhttp.listen={http}\nlog.retention.hours=2");
    let mut node = Process::spawn(aquifer("serve").arg(configure(dir.path(), &options)));
    node.until_ready(&http).await;
    let command = |line: &str| -> Command { aquifer(&format!("{line} -b {kafka}")) };
    let records = dir.path().join("records");
    std::fs::write(&records, "a\nb\nc\n").expect("written");
    for (topic, config) in [("orders", ""), ("kept", "-c retention.ms=-1")] {
        output(&mut command(&format!("topic create {topic} -p 1 {config}")));
        output(command(&format!("produce {topic}")).stdin(std::fs::File::open(&records).expect("readable")));
    }

    let all = "3 of 3 records at risk";
    for (line, expected) in [
        ("config alter topic orders --set retention.ms=0", format!("from 7200000 (2h) to 0; {all}")),
        ("config alter topic orders --set retention.ms=1h", "no records are at risk now".to_owned()),
        ("config alter topic orders --set retention.bytes=1", all.to_owned()),
        ("config alter topic ord* --set cleanup.policy=compact", format!("from delete to compact; {all}")),
        ("config alter topic kept --delete retention.ms", "retention.ms from -1 to 7200000 (2h)".to_owned()),
        (
            "config alter broker 1 --set log.retention.bytes=1",
            format!("'kept': retention.bytes from -1 to 1; {all}"),
        ),
        ("topic delete orders", format!("topic 'orders': {all}")),
    ] {
        let text = output(&mut command(&format!("{line} --dry-run")));
        assert!(text.contains(&expected), "{line}: {text}");
    }
    let text = output(&mut command("topic delete-records orders:0 --before-offset 2"));
    assert!(text.contains("topic 'orders': 2 of 3 records at risk"), "{text}");

    let lower = "config alter broker --all-brokers --set log.retention.ms=0 --format json";
    let plan: Value =
        serde_json::from_str(&output(&mut command(&format!("{lower} --dry-run")))).expect("JSON");
    let option = json!({"name": "retention.ms", "before": "7200000", "after": "0"});
    let risk = json!({"topic": "orders", "options": [option], "records_at_risk": 3, "message": all});
    assert_eq!((&plan["changed"], &plan["at_risk"]), (&json!(false), &json!([risk])));

    let done = command(lower).output().expect("it runs");
    let warning = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success() && warning.contains(all), "{warning}");
    assert_eq!(serde_json::from_slice::<Value>(&done.stdout).expect("JSON")["changed"], true);
}
