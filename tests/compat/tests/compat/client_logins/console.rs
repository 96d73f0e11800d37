//! Signing in to the console with Kerberos and with OAuth.

use std::fs;
use std::time::Duration;

use aquifer_compat::{LIMIT, Target, script};
use aquifer_services::Artifact;
use aquifer_services::http::{self, Response};
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::site::Site;

/// The first cookie that the response sets.
fn cookie_of(response: &Response) -> &str {
    let header = response.header("set-cookie").unwrap_or_else(|| panic!("no cookie: {response:?}"));
    header.split(';').next().unwrap_or_default()
}

/// Sends a GET request, or a POST request if there is a form.
async fn request(port: u16, path: &str, cookie: &str, form: &str) -> Response {
    let method = if form.is_empty() { "GET" } else { "POST" };
    let headers = [("Cookie", cookie)];
    let response = http::request(([127, 0, 0, 1], port).into(), method, path, &headers, form);
    timeout(LIMIT, response).await.expect("in time").expect("a response")
}

async fn sign_in(site: &Site, form: &str) -> Response {
    request(site.node.http_port(), "/console/sign-in", "", form).await
}

async fn topics(site: &Site, signed_in: &Response) -> Response {
    request(site.node.http_port(), "/console/topics", cookie_of(signed_in), "").await
}

async fn assert_acls_apply(site: &Site, signed_in: &Response, user: &str) {
    let page = topics(site, signed_in).await;
    assert!(page.body.contains(&format!(">{user}<")), "{page:?}");
    assert!(page.body.contains("name=visible") && !page.body.contains("name=hidden"), "{page:?}");
}

#[tokio::test]
#[ignore = "needs Kerberos, Python and Chromium"]
async fn users_sign_in_with_kerberos_or_oauth_and_their_acls_apply() {
    let mut site = Site::start(Target::Aquifer, "GSSAPI,OAUTHBEARER").await;
    site.kdc.add_user("bob", "bob-secret", 600).expect("the KDC accepts a user");
    site.kdc.add_user("carol", "carol-secret", 8).expect("the KDC accepts a user");
    tokio::join!(with_kerberos(&site), with_pasted_tokens(&site), the_session_ends_with_the_ticket(&site));

    site.node.stop().await;
    let (authorize, token) = (site.provider_url("authorize"), site.provider_url("token"));
    let client = [
        ("console.oauth.client.id", "console"),
        ("console.oauth.client.secret", "console-secret"),
        ("console.oauth.authorization.endpoint.url", &authorize),
        ("console.oauth.token.endpoint.url", &token),
    ];
    site.configure("GSSAPI,OAUTHBEARER,SCRAM-SHA-256", &client);
    site.node.start_again().await;
    at_the_provider(&site).await;
    in_a_browser(&site).await;

    site.kdc.kill();
    let unverified = sign_in(&site, "account=kerberos&user=bob&password=bob-secret").await;
    assert!(unverified.status == 502 && unverified.body.contains("check the KDC"), "{unverified:?}");
    site.node.stop().await;
}

async fn with_kerberos(site: &Site) {
    for name in ["bob", "bob%40AQUIFER.TEST"] {
        assert_acls_apply(site, &sign_in(site, &format!("user={name}&password=bob-secret")).await, "bob")
            .await;
    }
    // The first attempt follows a success, so a cached ticket must not replace the password.
    for form in
        ["user=bob&password=wrong", "user=nobody&password=x", "user=bob%40OTHER.TEST&password=bob-secret"]
    {
        let rejected = sign_in(site, form).await;
        assert!(
            rejected.status == 401 && rejected.body.contains("Invalid user name or password"),
            "{rejected:?}"
        );
    }
}

async fn the_session_ends_with_the_ticket(site: &Site) {
    let signed_in = sign_in(site, "user=carol&password=carol-secret").await;
    assert_acls_apply(site, &signed_in, "carol").await;
    let deadline = Instant::now() + LIMIT / 4;
    while topics(site, &signed_in).await.status != 303 {
        assert!(Instant::now() < deadline, "the session outlives the ticket");
        sleep(Duration::from_millis(500)).await;
    }
}

async fn with_pasted_tokens(site: &Site) {
    let paste = async |name: &str| {
        let token = fs::read_to_string(site.dir.path().join(name)).expect("a token");
        sign_in(site, &format!("account=oauth&access_token={}", token.trim())).await
    };
    assert_acls_apply(site, &paste("token").await, "ann").await;
    for name in ["expired-token", "foreign-token"] {
        assert_eq!(paste(name).await.status, 401, "{name}");
    }
}

async fn at_the_provider(site: &Site) {
    let port = site.node.http_port();
    let started = request(port, "/console/sign-in/provider?to=%2Fconsole%2Fgroups", "", "").await;
    let path = started
        .header("location")
        .expect("a redirect")
        .strip_prefix(&site.provider_url(""))
        .expect("the provider's URL");
    let consent = request(site.provider_port, &format!("/{path}"), "", "").await;
    let callback = consent.body.split('"').nth(1).expect("a link").replace("&amp;", "&");
    let callback = callback.strip_prefix(&format!("http://127.0.0.1:{port}")).expect("the console's URL");

    let other = request(port, "/console/sign-in/provider", "", "").await;
    for cookie in ["", cookie_of(&other)] {
        assert_eq!(request(port, callback, cookie, "").await.status, 403, "another browser cannot finish");
    }
    let signed_in = request(port, callback, cookie_of(&started), "").await;
    assert_eq!(signed_in.header("refresh"), Some("0; url=/console/groups"));
    assert_acls_apply(site, &signed_in, "ann").await;
    let repeated = request(port, callback, cookie_of(&started), "").await;
    assert!(repeated.status == 502 && repeated.body.contains("invalid_grant"), "{repeated:?}");
    assert_eq!(sign_in(site, "account=oauth&access_token=a").await.status, 400, "pasting is disabled");
}

async fn in_a_browser(site: &Site) {
    let modules = Artifact::Browser.path();
    let mut node = Command::new("node");
    node.arg(script("console_sign_in.js"))
        .arg(modules)
        .arg(format!("http://127.0.0.1:{}", site.node.http_port()));
    let output = timeout(LIMIT, node.arg(site.dir.path()).kill_on_drop(true).output()).await;
    let output = output.expect("it ends in time").expect("it starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
