//! Pages of the console of a real node.

use std::io::{Write as _, read_to_string};
use std::net::TcpStream;

use crate::fixture::{Process, aquifer, configure, free_address, get, output, send};

/// Signs in, and returns the page.
fn page(http: &str, user: &str, path: &str) -> String {
    let socket = send(http, "POST /console/sign-in", &format!("user={user}&password=right")).expect("sent");
    let response = read_to_string(socket).expect("a response");
    let cookie =
        response.split([' ', ';']).find(|word| word.starts_with("aquifer-console-")).expect(&response);
    let mut socket = TcpStream::connect(http).expect("connected");
    write!(socket, "GET /console/{path} HTTP/1.1\r\nHost: node\r\nCookie: {cookie}\r\n\r\n").expect("sent");
    read_to_string(socket).expect("a response")
}

#[tokio::test]
async fn pages_name_the_cluster_and_describe_a_node_as_far_as_the_acls_allow() {
    let dir = tempfile::tempdir().expect("a directory");
    let (kafka, http) = (free_address(), free_address());
    let options = format!(
        "listeners=SASL_PLAINTEXT://{kafka}\nsasl.enabled.mechanisms=SCRAM-SHA-256\nsuper.users=User:root\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         http.listen={http}\nhttp.password=hush-hush-hush-hush\nconsole.cluster.name=staging"
    );
    let config = configure(dir.path(), &options);
    let mut node = Process::spawn(aquifer("serve").arg(&config));
    node.until_ready(&http).await;
    let access = r#"{
        "users": [{"name": "root", "password": "right"}, {"name": "ann", "password": "right"}, {"name": "eve", "password": "right"}],
        "acls": [{"principal": "User:ann", "operations": ["Describe"], "cluster": true},
                 {"principal": "User:eve", "operations": ["Read"], "topic": "pay*", "deny": true}]}"#;
    let file = dir.path().join("access.json");
    std::fs::write(&file, access).expect("written");
    output(aquifer("access apply").arg(file).arg(config));

    assert!(get(&http, "/console/sign-in").expect("a page").contains("<title>Sign in – staging – Aquifer"));
    let wal = &*dir.path().join("wal").display().to_string();
    for (user, path, shown, hidden) in [
        ("eve", "node?id=1", &["requires Describe"][..], wal),
        ("ann", "node?id=1", &[">staging<", &kafka, &http, wal, "Free space"], "os error"),
        ("ann", "node/options?id=1", &["CLUSTER_AUTHORIZATION_FAILED"], wal),
        ("root", "node/options?id=1", &[wal, "(hidden)"], "hush"),
        ("ann", "acls", &["are not patterns", "'pay*'"], "match no client"),
    ] {
        let html = page(&http, user, path);
        assert!(
            shown.iter().all(|text| html.contains(text)) && !html.contains(hidden),
            "{user}, {path}: {html}"
        );
    }
}
