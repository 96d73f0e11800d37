//! Logins of the command line. With `AQUIFER_COMPAT_TARGET=kafka`, the broker is Apache Kafka.

use std::fs;
use std::time::Duration;

use aquifer_compat::{LIMIT, Target};
use aquifer_services::http;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::site::{Finished, KERBEROS_MODULE, SECURITY, Site, command, run};

/// A command that logs in with these client options.
fn login(site: &Site, mechanism: &str, options: &str, arguments: &str) -> Command {
    let file =
        tempfile::NamedTempFile::new_in(site.dir.path()).expect("a file").keep().expect("it is kept").1;
    let common = format!("bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT", site.broker);
    fs::write(&file, format!("{common}\nsasl.mechanism={mechanism}\n{options}\n")).expect("written");
    let mut command = command(site.dir.path(), arguments);
    command.arg("--command-config").arg(file);
    command.env("KRB5_CONFIG", site.kdc.config()).env("KRB5CCNAME", site.dir.path().join("no-cache"));
    command
}

async fn list(site: &Site, mechanism: &str, options: &str) -> Finished {
    run(&mut login(site, mechanism, options, "topic list"), "").await
}

#[track_caller]
fn assert_acls_apply(listed: &Finished) {
    assert!(listed.stdout.contains("visible") && !listed.stdout.contains("hidden"), "{listed:?}");
    assert_eq!(listed.stderr, "", "every option is used");
}

fn keytab(site: &Site) -> String {
    format!("sasl.kerberos.keytab={}", site.kdc.keytab().display())
}

fn client_credentials(site: &Site, secret: &str, scope: &str) -> String {
    format!(
        "sasl.oauthbearer.method=oidc\nsasl.oauthbearer.token.endpoint.url={}\nsasl.oauthbearer.client.id=tool\n\
         sasl.oauthbearer.client.secret={secret}\nsasl.oauthbearer.scope={scope}\nsasl.oauthbearer.extensions=trace=1",
        site.provider_url("token")
    )
}

#[tokio::test]
#[ignore = "needs Kerberos and Python"]
async fn commands_log_in_with_kerberos_oauth_and_delegation_tokens() {
    let mut site = Site::start(Target::chosen(), "GSSAPI,OAUTHBEARER,SCRAM-SHA-256").await;
    kerberos_logins(&site).await;
    oauth_logins(&site).await;
    delegation_token_logins(&site).await;
    consumers_outlive_their_credentials(&site).await;
    site.kdc.kill();
    list(&site, "GSSAPI", &keytab(&site)).await.fails_with("check the KDC");
    site.node.stop().await;
}

async fn kerberos_logins(site: &Site) {
    let cache = site.kdc.ticket_cache(600).expect("a ticket");
    let (file, jaas) = (site.kdc.keytab(), format!("sasl.jaas.config={KERBEROS_MODULE}"));
    let java_keytab =
        format!("useKeyTab=true keyTab=\"{}\" principal=\"alice@AQUIFER.TEST\"", file.display());
    for options in [
        format!("{jaas} {java_keytab};\nsasl.kerberos.service.name=kafka"),
        format!("{jaas} useTicketCache=true {java_keytab} serviceName=kafka;"),
        format!("{jaas} useTicketCache=true ticketCache=\"{cache}\";"),
        format!("{}\nsasl.kerberos.principal=alice", keytab(site)),
    ] {
        assert_acls_apply(&list(site, "GSSAPI", &options).await);
    }
    assert!(!site.dir.path().join("no-cache").exists(), "a keytab login does not write to the user's cache");
    assert_acls_apply(&run(login(site, "GSSAPI", "", "topic list").env("KRB5CCNAME", &cache), "").await);

    list(site, "GSSAPI", "").await.fails_with("run kinit");
    list(site, "GSSAPI", "sasl.kerberos.keytab=missing").await.fails_with("cannot read the keytab missing");
    let with = |option: &str| format!("{}\n{option}", keytab(site));
    list(site, "GSSAPI", &with("sasl.kerberos.principal=eve"))
        .await
        .fails_with("only for alice@AQUIFER.TEST");
    list(site, "GSSAPI", &with("sasl.kerberos.service.name=other"))
        .await
        .fails_with("ticket for other/localhost");
}

async fn oauth_logins(site: &Site) {
    let (url, option) = (site.provider_url("token"), "sasl.oauthbearer.client.credentials.client");
    let java = format!(
        "sasl.oauthbearer.token.endpoint.url={url}\n\
         sasl.login.callback.handler.class={SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config={SECURITY}.oauthbearer.OAuthBearerLoginModule required"
    );
    let file =
        |name| format!("sasl.oauthbearer.token.endpoint.url=file://{}/{name}", site.dir.path().display());
    for options in [
        format!("{java} clientId=\"tool\" clientSecret=\"tool-secret\" extension_trace=\"1\";"),
        format!("{java};\n{option}.id=tool\n{option}.secret=tool-secret"),
        client_credentials(site, "tool-secret", "kafka"),
        file("token"),
    ] {
        assert_acls_apply(&list(site, "OAUTHBEARER", &options).await);
    }
    let rejected = list(site, "OAUTHBEARER", &client_credentials(site, "not-the-secret", "kafka")).await;
    rejected.fails_with("invalid_client");
    assert!(!rejected.stderr.contains("not-the-secret"), "{rejected:?}");
    let foreign = client_credentials(site, "tool-secret", "other");
    list(site, "OAUTHBEARER", &foreign).await.fails_with("the broker rejected the OAuth token");
    list(site, "OAUTHBEARER", &file("expired-token")).await.fails_with("get a new token");
    list(site, "OAUTHBEARER", "").await.fails_with("sasl.oauthbearer.token.endpoint.url is not set");
}

async fn delegation_token_logins(site: &Site) {
    let created =
        run(&mut login(site, "GSSAPI", &keytab(site), "token create --format json"), "").await.success();
    let token: serde_json::Value = serde_json::from_str(&created.stdout).expect("JSON");
    let (id, hmac) = (&token["id"], &token["hmac"]);
    let jaas =
        format!("sasl.jaas.config={SECURITY}.scram.ScramLoginModule required username={id} password={hmac}");
    // Apache Kafka applies a new token to its cache after it has responded.
    let deadline = Instant::now() + LIMIT;
    let listed = loop {
        let listed = list(site, "SCRAM-SHA-256", &format!("{jaas} tokenauth=true;")).await;
        if listed.succeeded || Instant::now() > deadline {
            break listed;
        }
    };
    assert_acls_apply(&listed);
    list(site, "SCRAM-SHA-256", &format!("{jaas};")).await.fails_with("authentication failed");
}

/// Sessions last for 3 s, tokens for 4 s and tickets for 6 s.
async fn consumers_outlive_their_credentials(site: &Site) {
    site.kdc.limit_tickets(6).expect("the KDC accepts the limit");
    let issued = async || -> usize {
        let response = http::get(site.provider_port, "/issued").await.expect("a response").body;
        response.lines().last().and_then(|count| count.parse().ok()).expect("a number")
    };
    let (logins, started) = (site.kdc.logins(), Instant::now());
    let consume = "consume visible --from-beginning --max-messages 1";
    let mut kerberos = login(site, "GSSAPI", &keytab(site), consume);
    let mut oauth = login(site, "OAUTHBEARER", &client_credentials(site, "tool-secret", "short"), consume);
    let produce = async {
        while issued().await < 4 || site.kdc.logins() < logins + 3 {
            assert!(started.elapsed() < LIMIT / 2, "the credentials are not renewed");
            sleep(Duration::from_millis(200)).await;
        }
        site.administer("produce visible", "late\n").await;
    };
    let (kerberos, oauth, ()) = tokio::join!(run(&mut kerberos, ""), run(&mut oauth, ""), produce);
    for consumed in [kerberos, oauth] {
        assert_eq!((consumed.stdout.as_str(), consumed.succeeded), ("late\n", true), "{consumed:?}");
    }
    assert!(issued().await as u64 <= started.elapsed().as_secs() / 2 + 1, "tokens are cached");
}
