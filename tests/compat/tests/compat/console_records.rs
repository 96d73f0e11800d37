//! The console's pages for records in a real browser, with a schema registry and the output of Confluent's serializers.

use aquifer_compat::{LIMIT, Script, Secured, aquifer, script};
use aquifer_services::{Artifact, free_port};
use tokio::process::Command;

const USERS: &str =
    "SCRAM-SHA-256=[name=admin,password=admin-secret],SCRAM-SHA-256=[name=guest,password=guest-secret]";
const GUEST_ACL: &str =
    "acl create --principal User:guest --operation describe --topic orders --bootstrap-server";

async fn succeed(command: &mut Command) -> String {
    let output = command.kill_on_drop(true).output();
    let output = tokio::time::timeout(LIMIT * 3, output).await.expect("it ends").expect("it starts");
    let [out, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{out}{errors}");
    out.into_owned()
}

#[tokio::test]
#[ignore = "needs Chromium and librdkafka"]
async fn records_are_searched_decoded_followed_and_produced() {
    let modules = Artifact::Browser.path();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let below = |name: &str| dir.path().join(name).display().to_string();
    let (mut secured, port) = (Secured::prepare(dir.path(), "SCRAM-SHA-256"), free_port().to_string());
    secured.configure(&[
        ("cluster.first.users", USERS),
        ("super.users", "User:admin;User:ANONYMOUS"),
        ("console.schema.registry.url", &format!("https://127.0.0.1:{port}/registry/")),
        ("console.schema.registry.basic.auth.user.info", "console:registry-secret"),
        ("console.schema.registry.ssl.truststore.location", &below("ca.pem")),
    ]);
    let node = &mut secured.node;
    node.start_again().await;
    let bootstrap = node.bootstrap();
    let arguments: [&str; 3] = [&bootstrap, &port, &below("server.pem")];
    let mut data = Script::start("console_records.py", &arguments).await;
    data.expect("filled", LIMIT).await;
    succeed(Command::new(aquifer()).args(GUEST_ACL.split(' ')).arg(&bootstrap)).await;
    let url = format!("http://127.0.0.1:{}", node.http_port());
    let mut browser = Command::new("node");
    browser.arg(script("console_records.js")).arg(modules).arg(url).arg(dir.path());
    succeed(browser.args(["admin", "admin-secret"])).await;
    let command = |words: &str| {
        let mut command = Command::new(aquifer());
        command.args(words.split(' ')).args(["--bootstrap-server", &bootstrap]);
        command
    };
    let downloaded = std::fs::File::open(below("formats.jsonl")).expect("the browser has saved the file");
    succeed(command("produce copy --json").stdin(downloaded)).await;
    let export = "consume --from-beginning --until-end --format json";
    let original = succeed(command(export).arg("formats")).await;
    let copy = succeed(command(export).arg("copy")).await;
    assert!(copy.replace("\"copy\"", "\"formats\"") == original, "the download has changed the records");
    data.tell("finish").await;
    data.expect("cached", LIMIT).await;
    node.stop().await;
    assert!(!node.log().contains("registry-secret") && !node.log().contains("panicked"), "{}", node.log());
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn a_registry_option_that_cannot_take_effect_prevents_the_start() {
    let url = "console.schema.registry.url";
    let credentials = ("console.schema.registry.basic.auth.user.info", "console:registry-secret");
    let truststore = ("console.schema.registry.ssl.truststore.location", "absent.pem");
    for (settings, expected) in [
        (vec![credentials], "one http:// or https:// URL"),
        (vec![(url, "http://127.0.0.1:1"), truststore], "an https:// URL"),
        (vec![(url, "https://127.0.0.1:1"), truststore], "absent.pem"),
    ] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut node = aquifer_compat::Node::prepare(dir.path(), &settings);
        assert!(node.try_start_again().await.is_err(), "{settings:?}");
        assert!(node.log().contains(expected) && !node.log().contains("registry-secret"), "{}", node.log());
    }
}
