//! `aquifer profile`, and how commands select a cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use aquifer_compat::Secured;
use aquifer_services::free_port;

use super::site::{Finished, command, run};

const PASSWORD: &str = "grün \"and\" \\secret";

async fn aquifer(home: &Path, arguments: &str) -> Finished {
    run(&mut command(home, arguments), "").await
}

async fn with_variable(home: &Path, variable: (&str, &str), arguments: &str) -> Finished {
    run(command(home, arguments).envs([variable]), "").await
}

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn profiles_store_connections_privately_and_select_the_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let home = dir.path();
    let mut secured = Secured::prepare(home, "SCRAM-SHA-512");
    secured.configure(&[("super.users", "User:ANONYMOUS;User:ann")]);
    secured.node.start_again().await;
    let (open, tls) = (secured.node.bootstrap(), secured.brokers()[1].to_owned());
    fs::write(home.join("password"), PASSWORD).expect("written");
    aquifer(home, &format!("user create ann --password-file password -b {open}")).await.success();

    fs::write(home.join("kcat.conf"), "ssl.ca.location=ca.pem\n").expect("written");
    let create = format!("profile create prod -b {tls} --from kcat.conf --user ann --password-file password");
    aquifer(home, &create).await.success();
    aquifer(home, &create).await.fails_with("--replace");
    aquifer(home, "profile create a/b -b a:1").await.fails_with("not a valid profile name");
    aquifer(home, "profile create empty").await.fails_with("--bootstrap-server");
    aquifer(home, "profile create typo -b a:1 --set securty.protocol=SSL").await.fails_with("did you mean");
    secrets_stay_private(home).await;
    selection(home, &open, &tls).await;
    secured.node.stop().await;
}

async fn secrets_stay_private(home: &Path) {
    let directory = home.join(".config/aquifer/profiles");
    let mode = |path: &Path| path.metadata().expect("it exists").permissions().mode() & 0o777;
    assert_eq!((mode(&directory), mode(&directory.join("prod.properties"))), (0o700, 0o600));
    assert_eq!(fs::read_dir(&directory).expect("readable").count(), 1, "failed commands leave no file");
    for arguments in
        ["profile show prod", "profile show prod --format json", "profile list", "profile list --format json"]
    {
        let shown = aquifer(home, arguments).await.success().stdout;
        assert!(shown.contains("SCRAM-SHA-512") && !shown.contains("secret"), "{shown}");
    }
}

async fn selection(home: &Path, open: &str, tls: &str) {
    let created =
        run(command(home, "topic create orders --profile prod").current_dir("/"), "").await.success();
    assert_eq!(created.stderr, "");
    aquifer(home, "topic list --profile prdo").await.fails_with("did you mean 'prod'?");
    aquifer(home, "topic --profile prod list --command-config kcat.conf")
        .await
        .fails_with("cannot be used together");

    aquifer(home, "profile use prod").await.success();
    assert_eq!(
        aquifer(home, "topic list").await.success().stderr,
        format!("aquifer: using profile 'prod' ({tls})\n")
    );
    assert_eq!(
        aquifer(home, &format!("topic list -b {open}")).await.success().stderr,
        "",
        "no TLS, no login"
    );
    let overridden = with_variable(home, ("AQUIFER_BOOTSTRAP_SERVER", open), "topic list").await.success();
    assert!(overridden.stderr.contains("the current profile 'prod' is not used"), "{overridden:?}");

    let closed = format!("127.0.0.1:{}", free_port());
    aquifer(home, &format!("profile create test -b {closed}")).await.success();
    with_variable(home, ("AQUIFER_PROFILE", "test"), "topic delete orders").await.fails_with(&closed);
    with_variable(home, ("AQUIFER_PROFILE", "tset"), "topic delete orders")
        .await
        .fails_with("did you mean 'test'?");
    let mut ambiguous = command(home, "topic delete orders");
    ambiguous.envs([("AQUIFER_PROFILE", "prod"), ("AQUIFER_BOOTSTRAP_SERVER", open)]);
    run(&mut ambiguous, "").await.fails_with("unset one of them");
    let listed =
        with_variable(home, ("AQUIFER_PROFILE", "test"), "topic list --profile prod").await.success();
    assert!(listed.stdout.contains("orders"), "{listed:?}");

    let planned = aquifer(home, "profile delete prod --dry-run").await.success();
    assert!(planned.stdout.contains("would delete profile 'prod'"), "{planned:?}");
    let deleted = aquifer(home, "profile delete prod").await.success();
    assert!(deleted.stdout.contains("there is no current profile"), "{deleted:?}");
    aquifer(home, "profile delete prod --if-exists").await.success();
    aquifer(home, "profile use test").await.success();
    fs::remove_file(home.join(".config/aquifer/profiles/test.properties")).expect("removed");
    aquifer(home, "topic list").await.fails_with("cannot use the current profile");
}
