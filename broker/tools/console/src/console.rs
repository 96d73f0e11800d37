use std::hash::{DefaultHasher, Hasher as _};
use std::net::IpAddr;
use std::sync::Arc;

use aquifer_kafka_client::{Client, ClientConfig, ClientError};
use aquifer_options::Secret;
use aquifer_runtime::Clock;
use bytes::Bytes;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::admission::{Entrance, Refusal, Visitor};
use crate::attempts::{Attempts, Delay, RETRY_AFTER};
use crate::clients::Clients;
use crate::fields::{Fields, link};
use crate::host::Host;
use crate::layout::{Notice, Page, User, document};
use crate::pages::{self, Ask, Outcome, Problem};
use crate::reply::{self, Reply};
use crate::sessions::{Sessions, secret};

/// Below which all its addresses are.
pub const PATH: &str = "/console";

/// Sign-ins that the brokers check at the same moment. Further ones wait in order.
const MOST_SIGNING_IN: usize = 8;
/// Comes with what a page asks for to keep itself up to date.
const REFRESH: HeaderName = HeaderName::from_static("x-refresh");

/// What proxies add to a request that they send on.
const PROXIES: [HeaderName; 4] = [
    header::FORWARDED,
    header::VIA,
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
];

const CSS: &str = include_str!("assets/console.css");
const SCRIPT: &str = include_str!("assets/console.js");
const ICON: &str = include_str!("assets/icon.svg");

/// Answers browsers.
pub struct Console {
    entrance: Entrance,
    host: Arc<dyn Host>,
    clock: Clock,
    /// Of an open cluster, for all who look.
    open: Option<Clients>,
    sessions: Mutex<Sessions<Session>>,
    attempts: Attempts,
    signing_in: Semaphore,
    readers: Semaphore,
    /// Where script and style are; it changes with them.
    assets: String,
}

/// Somebody who has signed in.
#[derive(Clone)]
struct Session {
    clients: Arc<Clients>,
    user: User,
    notice: Option<Notice>,
}

impl Console {
    /// A console that looks at the cluster through `entrance`.
    ///
    /// # Errors
    /// The way to the brokers cannot be used.
    pub fn new(entrance: Entrance, host: Arc<dyn Host>, clock: Clock) -> Result<Self, ClientError> {
        let open = match &entrance {
            Entrance::Open(config) => {
                Client::new(config)?;
                Some(Clients::new(config.clone()))
            }
            Entrance::Login { config, .. } => {
                // What is wrong with certificates is told now, not to whom signs in.
                Client::new(&for_user(config, "SCRAM-SHA-256", "", ""))?;
                None
            }
            Entrance::Closed(_) => None,
        };
        let mut hasher = DefaultHasher::new();
        [CSS, SCRIPT, ICON].iter().for_each(|text| hasher.write(text.as_bytes()));
        let assets = format!("{PATH}/assets/{:x}/", hasher.finish());
        let (signing_in, readers) = (Semaphore::new(MOST_SIGNING_IN), Semaphore::new(pages::MOST_READERS));
        Ok(Self {
            entrance,
            host,
            clock,
            open,
            sessions: Mutex::default(),
            attempts: Attempts::default(),
            signing_in,
            readers,
            assets,
        })
    }

    /// Whether a path is one of the console's.
    pub fn has(path: &str) -> bool {
        path == "/" || path.strip_prefix(PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Answers a request that came whole.
    pub async fn answer(&self, request: &Request<Bytes>, visitor: Visitor) -> Response<Bytes> {
        let Some(page) = request.uri().path().strip_prefix(PATH).and_then(|rest| rest.strip_prefix('/'))
        else {
            return reply::redirect(&link("", &[]));
        };
        if let Some(name) = page.strip_prefix("assets/") {
            return self.asset(name);
        }
        match &self.entrance {
            Entrance::Closed(reason) => self.say(StatusCode::SERVICE_UNAVAILABLE, &pages::refused(reason)),
            Entrance::Open(_) => {
                let headers = request.headers();
                let forwarded = PROXIES.iter().any(|name| headers.contains_key(name));
                match visitor.may_look(text_of(headers, header::HOST), forwarded) {
                    Ok(()) => self.show(request, page, visitor).await,
                    Err(refusal) => self.refuse(refusal),
                }
            }
            Entrance::Login { config, mechanisms } => match visitor.may_sign_in() {
                Ok(()) if page == "sign-in" => self.sign_in(request, (config, mechanisms), visitor).await,
                Ok(()) => self.work(request, page, visitor).await,
                Err(refusal) => self.refuse(refusal),
            },
        }
    }

    fn asset(&self, name: &str) -> Reply {
        match name.rsplit('/').next() {
            Some("console.css") => reply::asset("text/css; charset=utf-8", CSS),
            Some("console.js") => reply::asset("text/javascript; charset=utf-8", SCRIPT),
            Some("icon.svg") => reply::asset("image/svg+xml", ICON),
            _ => self.say(StatusCode::NOT_FOUND, &Problem::Unknown.page()),
        }
    }

    /// A page for whom nothing more is known of.
    fn say(&self, status: StatusCode, page: &Page) -> Reply {
        reply::page(status, document(page, None, None, self.host.node(), &self.assets))
    }

    fn refuse(&self, refusal: Refusal) -> Reply {
        let mut reply = self.say(refusal.status(), &pages::refused(refusal.text()));
        if refusal == Refusal::Password {
            let ask = HeaderValue::from_static("Basic realm=\"aquifer\", charset=\"UTF-8\"");
            reply.headers_mut().insert(header::WWW_AUTHENTICATE, ask);
        }
        reply
    }

    /// Shows an open cluster.
    async fn show(&self, request: &Request<Bytes>, page: &str, visitor: Visitor) -> Reply {
        if !is_read(request.method()) {
            let text = "Nobody signs in here, so nothing can be changed. Let clients log in first.";
            return self.say(StatusCode::FORBIDDEN, &pages::message("Nothing was changed", text));
        }
        let clients = self.open.as_ref().expect("an open cluster has clients for all");
        let client = match clients.for_browser(visitor.address) {
            Ok(client) => client,
            Err(error) => return self.say(StatusCode::BAD_GATEWAY, &Problem::Cluster(error).page()),
        };
        let ask = self.ask(&client, None, request, visitor);
        match Box::pin(pages::answer(&ask, &Method::GET, page, &Fields::default())).await {
            Ok(Outcome::Page(page)) => self.say(StatusCode::OK, &page),
            Ok(Outcome::Done { to, .. } | Outcome::Failed { to, .. }) => reply::redirect(&to),
            Err(problem) => self.say(problem.status(), &problem.page()),
        }
    }

    /// Answers somebody who has signed in, or asks them to.
    async fn work(&self, request: &Request<Bytes>, page: &str, visitor: Visitor) -> Reply {
        let is_refresh = request.headers().contains_key(REFRESH);
        let token = self.cookie(request.headers()).unwrap_or_default().to_owned();
        let Some(Session { clients, user, notice }) = self.session(&token, is_refresh) else {
            return self.ask_to_sign_in(request, is_refresh);
        };
        let (method, form) = match is_read(request.method()) {
            true => (Method::GET, Fields::default()),
            false => (request.method().clone(), Fields::parse(request.body())),
        };
        // Another site can send a form, but not with what only our pages know.
        if method != Method::GET && !same(form.text("token"), &user.form_token) {
            let text = "The form was not one of this session. Open the page again and repeat it.";
            return self.say(StatusCode::FORBIDDEN, &pages::message("Nothing was changed", text));
        }
        if page == "sign-out" {
            if method == Method::POST {
                self.lock().end(&token);
            }
            return reply::redirect(&link("sign-in", &[]));
        }
        let client = match clients.for_browser(visitor.address) {
            Ok(client) => client,
            Err(error) => return self.say(StatusCode::BAD_GATEWAY, &Problem::Cluster(error).page()),
        };
        let ask = self.ask(&client, Some(&user), request, visitor);
        let shown = |status, page: &Page| {
            reply::page(status, document(page, Some(&user), notice.as_ref(), self.host.node(), &self.assets))
        };
        match Box::pin(pages::answer(&ask, &method, page, &form)).await {
            Ok(Outcome::Page(page)) => shown(StatusCode::OK, &page),
            Ok(Outcome::Done { text, to }) => self.go_on(&token, Notice { done: true, text }, &to),
            Ok(Outcome::Failed { text, to }) => self.go_on(&token, Notice { done: false, text }, &to),
            // The user is gone, or has another password.
            Err(Problem::Cluster(ClientError::Login { .. })) => {
                self.lock().end(&token);
                self.ask_to_sign_in(request, is_refresh)
            }
            Err(problem) => shown(problem.status(), &problem.page()),
        }
    }

    fn ask<'a>(
        &'a self,
        client: &'a Client,
        user: Option<&'a User>,
        request: &Request<Bytes>,
        visitor: Visitor,
    ) -> Ask<'a> {
        Ask {
            client,
            host: &*self.host,
            readers: &self.readers,
            user,
            address: visitor.address.to_canonical().to_string(),
            now_ms: self.clock.wall_ms(),
            query: Fields::parse(request.uri().query().unwrap_or_default().as_bytes()),
        }
    }

    /// Goes on with another page, which says what became of a change.
    fn go_on(&self, token: &str, notice: Notice, to: &str) -> Reply {
        if let Some(session) = self.lock().find(token, true, Instant::now()) {
            session.notice = Some(notice);
        }
        reply::redirect(to)
    }

    fn ask_to_sign_in(&self, request: &Request<Bytes>, is_refresh: bool) -> Reply {
        if is_refresh {
            let text = "The session is over.";
            return self.say(StatusCode::UNAUTHORIZED, &pages::refused(text));
        }
        let asked = request.uri().path_and_query().map_or("", |asked| asked.as_str());
        let to = if is_read(request.method()) { asked } else { "" };
        reply::redirect(&link("sign-in", &[("to", to)]))
    }

    async fn sign_in(
        &self,
        request: &Request<Bytes>,
        (config, mechanisms): (&ClientConfig, &[String]),
        visitor: Visitor,
    ) -> Reply {
        if is_read(request.method()) {
            let query = Fields::parse(request.uri().query().unwrap_or_default().as_bytes());
            return self.say(StatusCode::OK, &pages::sign_in(query.text("to"), "", None));
        }
        let form = Fields::parse(request.body());
        let (to, name) = (form.text("to"), form.text("user").trim());
        let refused = |status, why: &str| self.say(status, &pages::sign_in(to, name, Some(why)));
        if !is_own_form(request.headers()) {
            return refused(StatusCode::FORBIDDEN, "Another site sent this form. Sign in here.");
        }
        if !self.attempts.begin(visitor.address, name, Instant::now()) {
            let text =
                "There was just another attempt for this user from this address. Try again in a second.";
            return refused(StatusCode::TOO_MANY_REQUESTS, text);
        }
        let place = self.signing_in.acquire().await;
        let logged_in = log_in(config, mechanisms, name, form.text("password"), visitor.address).await;
        drop(place);
        if let Err(error @ ClientError::Login { .. }) = &logged_in {
            self.host.refused(name, &visitor.address.to_canonical().to_string(), &error.to_string());
            let mut reply =
                refused(StatusCode::UNAUTHORIZED, "This user does not exist, or the password is wrong.");
            reply.extensions_mut().insert(Delay(RETRY_AFTER));
            return reply;
        }
        self.attempts.forget(visitor.address, name);
        match logged_in {
            Ok(clients) => self.begin(clients, name, to, visitor),
            Err(error) => refused(StatusCode::BAD_GATEWAY, &error.to_string()),
        }
    }

    fn begin(&self, clients: Clients, name: &str, to: &str, visitor: Visitor) -> Reply {
        let (Ok(token), Ok(form_token)) = (secret(), secret()) else {
            let text = "The system gives no random numbers.";
            return self.say(StatusCode::INTERNAL_SERVER_ERROR, &pages::refused(text));
        };
        let user = User { name: name.to_owned(), form_token };
        let session = Session { clients: Arc::new(clients), user, notice: None };
        self.lock().begin(token.clone(), session, Instant::now());
        let overview = link("", &[]);
        // Anything else would lead to another site.
        let mut reply = reply::redirect(if to.starts_with(&overview) { to } else { &overview });
        let secure = if visitor.encrypted { "; Secure" } else { "" };
        let cookie =
            format!("{}={token}; Path={PATH}; HttpOnly; SameSite=Strict{secure}", self.cookie_name());
        let cookie = HeaderValue::from_str(&cookie).expect("names and secrets are of plain letters");
        reply.headers_mut().insert(header::SET_COOKIE, cookie);
        reply
    }

    /// Nodes on one machine share their browser's cookies, whatever their ports are.
    fn cookie_name(&self) -> String {
        format!("aquifer-console-{}", self.host.node())
    }

    fn cookie<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let name = self.cookie_name();
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
        cookies
            .flat_map(|cookies| cookies.split(';'))
            .find_map(|cookie| cookie.trim().strip_prefix(&name).and_then(|rest| rest.strip_prefix('=')))
    }

    /// The session of a token. What it has to say is said once.
    fn session(&self, token: &str, is_refresh: bool) -> Option<Session> {
        let mut sessions = self.lock();
        let session = sessions.find(token, !is_refresh, Instant::now())?;
        let notice = if is_refresh { None } else { session.notice.take() };
        Some(Session { notice, ..session.clone() })
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Sessions<Session>> {
        self.sessions.lock()
    }
}

fn for_user(config: &ClientConfig, mechanism: &str, user: &str, password: &str) -> ClientConfig {
    let mut config = config.clone();
    mechanism.clone_into(&mut config.options.mechanism);
    config.typed = Some((user.to_owned(), Secret::new(password)));
    config
}

/// Logs in with the first mechanism that takes the user: each has passwords of its own.
async fn log_in(
    config: &ClientConfig,
    mechanisms: &[String],
    user: &str,
    password: &str,
    browser: IpAddr,
) -> Result<Clients, ClientError> {
    let mut refused = ClientError::Missing("a mechanism to log in with".to_owned());
    for mechanism in mechanisms {
        let clients = Clients::new(for_user(config, mechanism, user, password));
        let client = clients.for_browser(browser)?;
        match client.metadata(Some(&[])).await {
            Ok(_) => return Ok(clients),
            Err(error @ ClientError::Login { .. }) => refused = error,
            Err(error) => return Err(error),
        }
    }
    Err(refused)
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

fn same(one: &str, other: &str) -> bool {
    one.as_bytes().ct_eq(other.as_bytes()).into()
}

fn text_of(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether a browser sent a form from one of our pages, as far as it tells. Before somebody signs in there is no token that could.
fn is_own_form(headers: &HeaderMap) -> bool {
    match text_of(headers, HeaderName::from_static("sec-fetch-site")) {
        // Only said over TLS, or to the machine itself.
        "" => {
            let origin = text_of(headers, header::ORIGIN);
            let host = origin.split_once("://").map_or(origin, |(_, host)| host);
            origin.is_empty() || host == text_of(headers, header::HOST)
        }
        site => site == "same-origin",
    }
}

#[cfg(test)]
mod tests;
