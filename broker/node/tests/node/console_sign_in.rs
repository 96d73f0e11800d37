//! Signing in to the console of a real node.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Polls before a wait is given up; reached only by a bug.
const POLLS: u32 = 1200;

struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[expect(clippy::disallowed_methods, reason = "between two polls of another process")]
fn wait_until(what: &str, is_true: impl Fn() -> bool) {
    for _ in 0..POLLS {
        if is_true() {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("{what} did not happen");
}

fn send(address: SocketAddr, line: &str, form: &str) -> std::io::Result<TcpStream> {
    let mut socket = TcpStream::connect(address)?;
    let head =
        format!("{line} HTTP/1.1\r\nHost: node\r\nConnection: close\r\nContent-Length: {}", form.len());
    socket.write_all(format!("{head}\r\n\r\n{form}").as_bytes())?;
    Ok(socket)
}

fn status(mut socket: TcpStream) -> String {
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("answered");
    answer.split(' ').nth(1).unwrap_or_default().to_owned()
}

#[test]
fn wrong_passwords_do_not_lock_out_other_users_and_access_apply_is_audited() {
    let dir = tempfile::tempdir().expect("a directory");
    let http = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a port");
    let under = |name: &str| dir.path().join(name).display().to_string();
    let options = [
        "node.id=1\nlisteners=SASL_PLAINTEXT://127.0.0.1:0\nsasl.enabled.mechanisms=SCRAM-SHA-256\nwal.size=64MiB".to_owned(),
        format!("http.listen={http}\nmetadata.dir={}\nwal.dir={}", under("metadata"), under("wal")),
        format!("store.url=file://{}\naudit.log={}", under("store"), under("audit.log")),
    ];
    std::fs::write(under("node.properties"), options.join("\n")).expect("written");
    let aquifer = |words: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_aquifer"));
        command.args(words).args(["--config", &under("node.properties")]).stdin(Stdio::null());
        command
    };
    let _node = Node(aquifer(&["serve"]).spawn().expect("the node starts"));
    wait_until("readiness", || send(http, "GET /readyz", "").is_ok_and(|socket| status(socket) == "200"));
    let access = r#"{"users": [{"name": "ann", "password": "right"}],
                     "acls": [{"principal": "User:ann", "operations": ["Read"], "topic": "t"}]}"#;
    std::fs::write(under("access.json"), access).expect("written");
    assert!(aquifer(&["access", "apply", &under("access.json")]).status().expect("it runs").success());
    let audit = || std::fs::read_to_string(under("audit.log")).unwrap_or_default();
    for expected in [
        r#""admin.sock","action":"AlterUserScramCredentials","resource":"user:ann","details":"SCRAM-SHA-256 set""#,
        r#""admin.sock","action":"CreateAcls","resource":"acl:topic:t","details":"allow User:ann Read from *""#,
    ] {
        wait_until(expected, || audit().contains(expected));
    }

    let sign_in = |form: &str| send(http, "POST /console/sign-in", form).expect("sent");
    let wrong: Vec<_> = (0..40).map(|number| sign_in(&format!("user=u{number}&password=wrong"))).collect();
    assert_eq!(status(sign_in("user=ann&password=right")), "303");
    assert!(wrong.into_iter().all(|socket| status(socket) == "401"));
    assert_eq!(status(sign_in("user=ann&password=wrong")), "401");
    assert_eq!(
        status(sign_in("user=ann&password=right")),
        "303",
        "a typing error does not block the next attempt"
    );
}
