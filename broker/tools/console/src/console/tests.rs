use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use aquifer_types::BalanceStatus;

use crate::credentials::SignedIn;
use aquifer_kafka_client::ClientConfig;

use super::*;
use crate::admission::{PasswordSignIn, SignInMethods};
use crate::history::Point;
use crate::host::{LegacyClients, NodeChange, NodeReport};

/// A host that accepts every change.
struct Fake;

#[boxed]
impl Host for Fake {
    fn scram_mechanisms(&self, _: &str) -> Vec<&'static str> {
        Vec::new()
    }

    fn node(&self) -> u32 {
        7
    }

    fn cluster_name(&self) -> Option<&str> {
        Some("production")
    }

    async fn details(&self, _: u32) -> crate::NodeDetails {
        crate::NodeDetails { is_broker: true, addresses: Vec::new(), disks: Ok(Vec::new()), cache: None }
    }

    fn ready(&self) -> Result<(), String> {
        Ok(())
    }

    fn concerns(&self) -> Vec<String> {
        Vec::new()
    }

    async fn quorum_lost(&self) -> Option<String> {
        None
    }

    async fn describe(&self, _: u32) -> Result<NodeReport, String> {
        Ok(NodeReport::default())
    }

    async fn hazards(&self, _: u32) -> Result<Vec<String>, String> {
        Ok(Vec::new())
    }

    async fn change(&self, _: u32, _: NodeChange, _: &str, _: &str) -> Result<(), String> {
        Ok(())
    }

    async fn balance(&self) -> Result<BalanceStatus, String> {
        Err("no controller".to_owned())
    }

    async fn pause_balancing(&self, _: bool, _: &str, _: &str) -> Result<(), String> {
        Ok(())
    }

    async fn history(&self, _: u32, _: i64) -> Result<Vec<Point>, String> {
        Ok(vec![Point::default()])
    }

    async fn lags(&self, _: &str) -> Vec<(i64, i64)> {
        Vec::new()
    }

    async fn topic_rates(&self) -> crate::TopicRates {
        crate::TopicRates::default()
    }

    async fn topic_history(&self, _: &str, _: i64) -> crate::Gathered<Vec<crate::TopicPoint>> {
        crate::Gathered::default()
    }

    async fn group_activity(&self, _: &str) -> Result<crate::GroupActivity, String> {
        Err("no coordinator".to_owned())
    }

    async fn read_conditions(&self, _: crate::ReadQuery) -> crate::Gathered<crate::ReadConditions> {
        crate::Gathered::default()
    }

    async fn cluster_links(&self) -> Result<Vec<crate::LinkView>, String> {
        Ok(Vec::new())
    }

    async fn legacy_clients(&self) -> Result<LegacyClients, String> {
        Ok(LegacyClients::default())
    }

    fn refused(&self, _: &str, _: &str, _: &str) {}
}

/// A client configuration that never needs to connect.
fn config() -> ClientConfig {
    let texts = BTreeMap::from([("bootstrap.servers".to_owned(), "127.0.0.1:1".to_owned())]);
    ClientConfig::from_texts(&texts).expect("valid")
}

fn console(access: AccessMode) -> Console {
    Console::new(access, Arc::new(Fake), Clock::simulated(1_700_000_000_000).0).expect("a way to the brokers")
}

fn open(allows_changes: bool) -> Console {
    console(AccessMode::Open(Box::new(crate::OpenAccess { config: config(), allows_changes })))
}

fn with_login() -> Console {
    let password = Some(PasswordSignIn { config: config(), mechanisms: vec!["SCRAM-SHA-256".to_owned()] });
    console(AccessMode::Login(Box::new(SignInMethods { password, ..SignInMethods::default() })))
}

const HERE: HttpPeer = HttpPeer {
    address: std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
    encrypted: false,
    password: None,
};

async fn asked(console: &Console, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    let request = Request::builder().method(method).uri(path).header("host", "127.0.0.1:9644");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    console.answer(&request.body(Bytes::copy_from_slice(body.as_bytes())).expect("a request"), HERE).await
}

fn to(reply: &Reply) -> &str {
    text_of(reply.headers(), header::LOCATION)
}

/// Starts a session, and returns its cookie header.
fn signed_in(console: &Console) -> (&'static str, String) {
    let clients = Arc::new(Clients::new(config()));
    let user = User { name: "ann".to_owned(), form_token: "right".to_owned(), is_signed_in: true };
    console.lock().begin(
        "secret".to_owned(),
        Session { clients, user, notice: None, expires_ms: None },
        Instant::now(),
    );
    ("cookie", format!("other=1; {}=secret", console.cookie_name()))
}

#[tokio::test]
async fn pages_carry_the_headers_that_keep_scripts_and_other_sites_out() {
    let console = with_login();
    let (name, cookie) = signed_in(&console);
    let page = asked(&console, Method::GET, "/console/topics/new", &[(name, &cookie)], "").await;
    assert_eq!(page.status(), StatusCode::OK);
    let policy = text_of(page.headers(), header::CONTENT_SECURITY_POLICY);
    assert!(policy.contains("default-src 'none'") && !policy.contains("unsafe"), "{policy}");
    assert_eq!(text_of(page.headers(), header::CACHE_CONTROL), "no-store");
    let text = String::from_utf8_lossy(page.body()).into_owned();
    assert!(!text.contains("style=") && !text.contains("onclick"), "the policy forbids both: {text}");

    let script = text.split('"').find(|part| part.ends_with("console.js")).expect("a script").to_owned();
    let script = asked(&console, Method::GET, &script, &[], "").await;
    assert_eq!((script.status(), script.body().as_ref()), (StatusCode::OK, SCRIPT.as_bytes()));
}

#[tokio::test]
async fn an_open_cluster_is_read_only_and_rejects_proxied_requests() {
    let console = open(false);
    let refused = asked(&console, Method::POST, "/console/topics/new", &[], "name=a").await;
    assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    let elsewhere = asked(&console, Method::GET, "/console/nothing", &[], "").await;
    assert_eq!(elsewhere.status(), StatusCode::NOT_FOUND);
    for header in ["Forwarded", "Via", "X-Forwarded-For", "X-Real-IP"] {
        let sent_on = asked(&console, Method::GET, "/console/nothing", &[(header, "192.0.2.7")], "").await;
        assert_eq!(sent_on.status(), StatusCode::FORBIDDEN, "{header}");
        assert!(!String::from_utf8_lossy(sent_on.body()).contains("production"));
    }
}

#[tokio::test]
async fn visitors_who_may_make_changes_need_the_csrf_token_and_no_proxy() {
    let console = open(true);
    let form = asked(&console, Method::GET, "/console/topics/new", &[], "").await;
    let form = String::from_utf8_lossy(form.body()).into_owned();
    assert!(!form.contains("Sign out") && !form.contains("read-only"), "{form}");
    let token = form
        .split("name=\"token\" value=\"")
        .nth(1)
        .and_then(|rest| rest.split('"').next())
        .expect("a token");

    let change = |token: &str| format!("token={token}&name=t&change=delete&again=other");
    for (token, headers) in [("", &[][..]), ("wrong", &[]), (token, &[("x-forwarded-for", "192.0.2.7")])] {
        let refused = asked(&console, Method::POST, "/console/topic", headers, &change(token)).await;
        assert_eq!(refused.status(), StatusCode::FORBIDDEN, "{token} {headers:?}");
    }
    assert_eq!(
        to(&asked(&console, Method::POST, "/console/topic", &[], &change(token)).await),
        "/console/topic?name=t"
    );
    for is_shown in [true, false] {
        let page = asked(&console, Method::GET, "/console/topics/new", &[], "").await;
        assert_eq!(String::from_utf8_lossy(page.body()).contains("Nothing was deleted"), is_shown);
    }
}

#[tokio::test]
async fn an_anonymous_request_is_redirected_to_the_sign_in_and_keeps_its_destination() {
    let console = with_login();
    let reply = asked(&console, Method::GET, "/console/topic?name=a%20b", &[], "").await;
    assert_eq!(reply.status(), StatusCode::SEE_OTHER);
    assert_eq!(to(&reply), "/console/sign-in?to=%2Fconsole%2Ftopic%3Fname%3Da%2520b");
    let form = asked(&console, Method::GET, to(&reply), &[], "").await;
    let form = String::from_utf8_lossy(form.body()).into_owned();
    assert!(form.contains("value=\"/console/topic?name=a%20b\""), "{form}");
    let refresh = asked(&console, Method::GET, "/console/", &[("x-refresh", "1")], "").await;
    assert_eq!(refresh.status(), StatusCode::UNAUTHORIZED);
    assert_eq!(to(&asked(&console, Method::GET, "/", &[], "").await), "/console/");
}

#[tokio::test(start_paused = true)]
async fn the_delay_between_sign_in_attempts_ignores_letter_case() {
    let console = console(AccessMode::Login(Box::default()));
    assert!(console.attempts.begin(HERE.address, "ann", Instant::now()));
    let reply =
        asked(&console, Method::POST, "/console/sign-in", &[], "account=kafka&user=ANN&password=a").await;
    assert_eq!(reply.status(), StatusCode::TOO_MANY_REQUESTS);
}

#[tokio::test]
async fn the_session_cookie_is_http_only_same_site_and_secure() {
    let console = with_login();
    for (wanted, gone_to) in [
        ("/console/topics", "/console/topics"),
        ("https://evil.example/", "/console/"),
        ("//evil.example", "/console/"),
        ("", "/console/"),
    ] {
        let user = SignedIn { clients: Clients::new(config()), name: "ann".to_owned(), expires_ms: None };
        let reply = console.begin(
            user,
            reply::redirect(&sign_in::destination(wanted)),
            HttpPeer { encrypted: true, ..HERE },
        );
        assert_eq!(to(&reply), gone_to);
        let cookie = text_of(reply.headers(), header::SET_COOKIE);
        assert!(cookie.ends_with("; Path=/console; HttpOnly; SameSite=Strict; Secure"), "{cookie}");
    }
}

#[tokio::test]
async fn a_change_needs_the_csrf_token() {
    let console = with_login();
    let (name, cookie) = signed_in(&console);
    let cookie = [(name, cookie.as_str())];
    for form in ["change=drain&id=1", "token=wrong&change=drain&id=1", "token=&change=drain&id=1"] {
        let refused = asked(&console, Method::POST, "/console/node", &cookie, form).await;
        assert_eq!(refused.status(), StatusCode::FORBIDDEN, "{form}");
    }
    let sign_out = asked(&console, Method::POST, "/console/sign-out", &cookie, "token=wrong").await;
    assert_eq!(sign_out.status(), StatusCode::FORBIDDEN);
    let page = asked(&console, Method::GET, "/console/topics/new", &cookie, "").await;
    assert!(String::from_utf8_lossy(page.body()).contains("ann"));

    let sign_out = asked(&console, Method::POST, "/console/sign-out", &cookie, "token=right").await;
    assert_eq!(to(&sign_out), "/console/sign-in");
    let gone = asked(&console, Method::GET, "/console/topics/new", &cookie, "").await;
    assert!(to(&gone).starts_with("/console/sign-in"), "the session is over");
}

#[tokio::test]
async fn the_outcome_of_a_change_is_shown_once() {
    let console = with_login();
    let (name, cookie) = signed_in(&console);
    let cookie = [(name, cookie.as_str())];
    // The confirmation is empty, so nothing is deleted and no broker is contacted.
    let form = "token=right&change=delete&name=%3Cb%3Ea&again=";
    let reply = asked(&console, Method::POST, "/console/topic", &cookie, form).await;
    assert_eq!(to(&reply), "/console/topic?name=%3Cb%3Ea");
    let page = async || {
        let page = asked(&console, Method::GET, "/console/topics/new", &cookie, "").await;
        String::from_utf8_lossy(page.body()).contains("Nothing was deleted")
    };
    assert_eq!((page().await, page().await), (true, false));
}

#[test]
fn cross_site_forms_are_detected() {
    let own = |headers: &[(&'static str, &str)]| {
        let headers = headers.iter().map(|(name, value)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).expect("plain letters"))
        });
        is_own_form(&headers.collect())
    };
    assert!(own(&[]) && own(&[("sec-fetch-site", "same-origin")]));
    assert!(own(&[("origin", "http://a:1"), ("host", "a:1")]));
    assert!(!own(&[("sec-fetch-site", "cross-site")]) && !own(&[("sec-fetch-site", "same-site")]));
    assert!(
        !own(&[("origin", "http://a:2"), ("host", "a:1")]) && !own(&[("origin", "null"), ("host", "a:1")])
    );
}
