//! Signing in to the console of a real node.

use crate::fixture::{Process, aquifer, configure, free_address, output, send, status, until};

#[tokio::test]
async fn wrong_passwords_do_not_lock_out_other_users_and_access_apply_is_audited() {
    let dir = tempfile::tempdir().expect("a directory");
    let (kafka, http) = (free_address(), free_address());
    let under = |name: &str| dir.path().join(name).display().to_string();
    let options = [
        format!("listeners=SASL_PLAINTEXT://{kafka}\nsasl.enabled.mechanisms=SCRAM-SHA-256"),
        format!("http.listen={http}\naudit.log={}", under("audit.log")),
    ];
    let config = configure(dir.path(), &options.join("\n"));
    let mut node = Process::spawn(aquifer("serve").arg(&config));
    node.until_ready(&http).await;
    let access = r#"{"users": [{"name": "ann", "password": "right"}],
                     "acls": [{"principal": "User:ann", "operations": ["Read"], "topic": "t"}]}"#;
    std::fs::write(under("access.json"), access).expect("written");
    output(aquifer("access apply").args([under("access.json"), config]));
    let audit = || std::fs::read_to_string(under("audit.log")).unwrap_or_default();
    for expected in [
        r#""admin.sock","action":"AlterUserScramCredentials","resource":"user:ann","details":"SCRAM-SHA-256 set""#,
        r#""admin.sock","action":"CreateAcls","resource":"acl:topic:t","details":"allow User:ann Read from *""#,
    ] {
        until(expected, async || audit().contains(expected).then_some(())).await;
    }

    let sign_in = |form: &str| send(&http, "POST /console/sign-in", form).expect("sent");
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
