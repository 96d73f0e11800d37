mod provider;
mod sign_in;
mod visitors;

use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use aquifer_kafka_client::{Client, ClientError};
use aquifer_runtime::{Clock, boxed};
use bytes::Bytes;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::visitors::Visitors;
use crate::admission::{AccessDenied, AccessMode, HttpPeer};
use crate::assets::{CSS, ICON, SCRIPT};
use crate::clients::Clients;
use crate::credentials;
use crate::fields::{Fields, link};
use crate::host::Host;
use crate::layout::{Notice, Page, User, document};
use crate::pages::{self, Outcome, PageContext, PageError};
use crate::reply::{self, Reply};
use crate::sessions::Sessions;
use crate::sign_in_limiter::SignInLimiter;

/// The path prefix of all console URLs.
pub const PATH: &str = "/console";

/// Sign-ins that the brokers check at the same moment. Further ones wait in order.
const MOST_SIGNING_IN: usize = 8;
/// The header that marks a page's automatic refresh.
const REFRESH: HeaderName = HeaderName::from_static("x-refresh");

/// The headers that proxies add to forwarded requests.
const PROXIES: [HeaderName; 4] = [
    header::FORWARDED,
    header::VIA,
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-real-ip"),
];

/// The web console's request handler.
pub struct Console {
    access: AccessMode,
    host: Arc<dyn Host>,
    clock: Clock,
    /// Present if the cluster has no authentication.
    visitors: Option<Visitors>,
    sessions: Mutex<Sessions<Session>>,
    attempts: SignInLimiter,
    signing_in: Semaphore,
    kdc_threads: Arc<Semaphore>,
    readers: Semaphore,
    decoders: Arc<Semaphore>,
    /// The URL of the script and the style sheet. It changes with their content.
    assets: String,
}

/// The session of a signed-in user.
#[derive(Clone)]
struct Session {
    clients: Arc<Clients>,
    user: User,
    notice: Option<Notice>,
    /// When the user's ticket or token expires, in milliseconds since 1970.
    expires_ms: Option<i64>,
}

impl Console {
    /// Creates a console that accesses the cluster as `access` specifies.
    ///
    /// # Errors
    /// The client configuration is invalid.
    pub fn new(access: AccessMode, host: Arc<dyn Host>, clock: Clock) -> Result<Self, ClientError> {
        let visitors = match &access {
            AccessMode::Open(access) => Some(Visitors::new(access)?),
            AccessMode::Login(methods) => {
                credentials::check(methods)?;
                None
            }
            AccessMode::Closed(_) => None,
        };
        let mut hasher = DefaultHasher::new();
        [CSS, SCRIPT, ICON].iter().for_each(|text| hasher.write(text.as_bytes()));
        let assets = format!("{PATH}/assets/{:x}/", hasher.finish());
        let (signing_in, readers) = (Semaphore::new(MOST_SIGNING_IN), Semaphore::new(pages::MOST_READERS));
        Ok(Self {
            access,
            host,
            clock,
            visitors,
            sessions: Mutex::default(),
            attempts: SignInLimiter::default(),
            signing_in,
            kdc_threads: Arc::new(Semaphore::new(credentials::MAX_KDC_THREADS)),
            readers,
            decoders: Arc::new(Semaphore::new(pages::MOST_READERS)),
            assets,
        })
    }

    /// Whether a path is one of the console's.
    pub fn has(path: &str) -> bool {
        path == "/" || path.strip_prefix(PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Handles a request whose body has been received completely.
    #[boxed]
    pub async fn answer(&self, request: &Request<Bytes>, peer: HttpPeer) -> Response<Bytes> {
        let Some(page) = request.uri().path().strip_prefix(PATH).and_then(|rest| rest.strip_prefix('/'))
        else {
            return reply::redirect(&link("", &[]));
        };
        if let Some(name) = page.strip_prefix("assets/") {
            return self.asset(name);
        }
        match &self.access {
            AccessMode::Closed(reason) => {
                self.reject(StatusCode::SERVICE_UNAVAILABLE, &pages::refused(reason))
            }
            AccessMode::Open(_) => {
                let headers = request.headers();
                let forwarded = PROXIES.iter().any(|name| headers.contains_key(name));
                match peer.may_view(text_of(headers, header::HOST), forwarded) {
                    Ok(()) => self.show(request, page, peer).await,
                    Err(denied) => self.refuse(denied),
                }
            }
            AccessMode::Login(methods) => match peer.may_sign_in() {
                Ok(()) if page == "sign-in" => self.sign_in(request, methods, peer).await,
                Ok(()) if page == "sign-in/provider" => self.visit_provider(request, methods, peer),
                Ok(()) if page == "sign-in/callback" => {
                    self.return_from_provider(request, methods, peer).await
                }
                Ok(()) => self.work(request, page, peer).await,
                Err(denied) => self.refuse(denied),
            },
        }
    }

    fn asset(&self, name: &str) -> Reply {
        match name.rsplit('/').next() {
            Some("console.css") => reply::asset("text/css; charset=utf-8", CSS),
            Some("console.js") => reply::asset("text/javascript; charset=utf-8", SCRIPT),
            Some("icon.svg") => reply::asset("image/svg+xml", ICON),
            _ => self.reject(StatusCode::NOT_FOUND, &PageError::Unknown.page()),
        }
    }

    /// Renders a page without a signed-in user.
    fn anonymous_page(&self, status: StatusCode, page: &Page) -> Reply {
        reply::page(
            status,
            document(page, None, None, self.host.cluster_name(), self.host.node(), &self.assets),
        )
    }

    /// Renders a page without the cluster's name, for a visitor who may neither view the console nor sign in.
    fn reject(&self, status: StatusCode, page: &Page) -> Reply {
        reply::page(status, document(page, None, None, None, self.host.node(), &self.assets))
    }

    fn refuse(&self, denied: AccessDenied) -> Reply {
        let mut reply = self.reject(denied.status(), &pages::refused(denied.text()));
        if denied == AccessDenied::Password {
            let challenge = HeaderValue::from_static("Basic realm=\"aquifer\", charset=\"UTF-8\"");
            reply.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        reply
    }

    /// Prevents cross-site request forgery: another site can submit a form, but does not know the token.
    fn refuse_foreign_form(&self, form: &Fields, user: &User) -> Option<Reply> {
        if same(form.text("token"), &user.form_token) {
            return None;
        }
        let text = "The form does not belong to this session. Reload the page and try again.";
        Some(self.anonymous_page(StatusCode::FORBIDDEN, &pages::message("Nothing was changed", text)))
    }

    /// Serves a signed-in user, or redirects to the sign-in page.
    async fn work(&self, request: &Request<Bytes>, page: &str, peer: HttpPeer) -> Reply {
        let is_refresh = request.headers().contains_key(REFRESH);
        let token = cookie(request.headers(), &self.cookie_name()).unwrap_or_default().to_owned();
        let Some(Session { clients, user, notice, .. }) = self.session(&token, is_refresh) else {
            return self.require_sign_in(request, is_refresh);
        };
        let (method, form) = method_and_form(request);
        if method != Method::GET
            && let Some(refusal) = self.refuse_foreign_form(&form, &user)
        {
            return refusal;
        }
        if page == "sign-out" {
            if method == Method::POST {
                self.lock().end(&token);
            }
            return reply::redirect(&link("sign-in", &[]));
        }
        let client = match clients.for_browser(peer.address) {
            Ok(client) => client,
            Err(error) => {
                return self.anonymous_page(StatusCode::BAD_GATEWAY, &PageError::Cluster(error).page());
            }
        };
        let context = self.context(&client, Some(&user), request, peer);
        let (cluster, node) = (self.host.cluster_name(), self.host.node());
        let shown = |status, page: &Page| {
            reply::page(status, document(page, Some(&user), notice.as_ref(), cluster, node, &self.assets))
        };
        match Box::pin(pages::answer(&context, &method, page, &form)).await {
            Ok(Outcome::Page(page)) => shown(StatusCode::OK, &page),
            Ok(Outcome::Download { topic, lines }) => reply::download(&topic, lines),
            Ok(Outcome::Done { text, to }) => {
                self.redirect_with_notice(&token, Notice { done: true, text }, &to)
            }
            Ok(Outcome::Failed { text, to }) => {
                self.redirect_with_notice(&token, Notice { done: false, text }, &to)
            }
            // The user was deleted, or the password has changed.
            Err(PageError::Cluster(ClientError::Login { .. })) => {
                self.lock().end(&token);
                self.require_sign_in(request, is_refresh)
            }
            Err(error) => shown(error.status(), &error.page()),
        }
    }

    fn context<'a>(
        &'a self,
        client: &'a Client,
        user: Option<&'a User>,
        request: &Request<Bytes>,
        peer: HttpPeer,
    ) -> PageContext<'a> {
        PageContext {
            client,
            host: &*self.host,
            readers: &self.readers,
            decoders: &self.decoders,
            user,
            address: peer.address.to_canonical().to_string(),
            now_ms: self.clock.wall_ms(),
            query: Fields::parse(request.uri().query().unwrap_or_default().as_bytes()),
        }
    }

    /// Redirects to a page that shows the outcome of a change.
    fn redirect_with_notice(&self, token: &str, notice: Notice, to: &str) -> Reply {
        if let Some(session) = self.lock().find(token, true, Instant::now()) {
            session.notice = Some(notice);
        }
        reply::redirect(to)
    }

    fn require_sign_in(&self, request: &Request<Bytes>, is_refresh: bool) -> Reply {
        if is_refresh {
            let text = "Your session has expired.";
            return self.anonymous_page(StatusCode::UNAUTHORIZED, &pages::refused(text));
        }
        let asked = request.uri().path_and_query().map_or("", |asked| asked.as_str());
        let to = if is_read(request.method()) { asked } else { "" };
        reply::redirect(&link("sign-in", &[("to", to)]))
    }

    /// The name is specific to the node, because browsers share cookies between all ports of a host.
    fn cookie_name(&self) -> String {
        format!("aquifer-console-{}", self.host.node())
    }

    /// Looks up a session by its token. A pending notice is returned only once.
    fn session(&self, token: &str, is_refresh: bool) -> Option<Session> {
        let mut sessions = self.lock();
        let session = sessions.find(token, !is_refresh, Instant::now())?;
        if session.expires_ms.is_some_and(|expires_ms| self.clock.wall_ms() >= expires_ms) {
            sessions.end(token);
            return None;
        }
        let notice = if is_refresh { None } else { session.notice.take() };
        Some(Session { notice, ..session.clone() })
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Sessions<Session>> {
        self.sessions.lock()
    }
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    cookies
        .flat_map(|cookies| cookies.split(';'))
        .find_map(|cookie| cookie.trim().strip_prefix(name).and_then(|rest| rest.strip_prefix('=')))
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

fn method_and_form(request: &Request<Bytes>) -> (Method, Fields) {
    match is_read(request.method()) {
        true => (Method::GET, Fields::default()),
        false => (request.method().clone(), Fields::parse(request.body())),
    }
}

fn same(one: &str, other: &str) -> bool {
    one.as_bytes().ct_eq(other.as_bytes()).into()
}

fn text_of(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether the headers show that a form comes from a console page. Before the sign-in, there is no form token to prove that.
fn is_own_form(headers: &HeaderMap) -> bool {
    match text_of(headers, HeaderName::from_static("sec-fetch-site")) {
        // Browsers send this header only over TLS or to the local host.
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
