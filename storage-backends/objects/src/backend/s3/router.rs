//! Sends each request to one of the store's servers, and to another one if that server fails.
//!
//! `object_store` addresses and signs all requests for the first URL of `store.s3.endpoint`.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use http_body_util::BodyExt as _;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use url::Url;

use super::quorum::Quorum;
use super::roster::{Failure, Roster};
use super::server::{Server, is_unreachable};
use crate::backend::object::{self, classified, error_response, http_error};
use crate::error::{AttemptError, Effect, ErrorKind};

/// A broker counts the store as unavailable if a HEAD takes a second, which is too early to call a server frozen. After this time, such
/// a request therefore goes to a further server as well.
const HEDGE_AFTER: Duration = Duration::from_millis(250);
/// A request waits for at most this many servers at once, and accepts as many error responses, which may concern its object.
const MAX_SERVERS: usize = 3;

/// One URL of `store.s3.endpoint`.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) url: Url,
    /// It has another host if the bucket is virtual-hosted.
    pub(super) bucket_url: Url,
}

/// The state that all requests of a store share.
#[derive(Debug)]
pub(super) struct Servers {
    /// Empty if the store has a single address, or balances the load itself.
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) roster: watch::Sender<Roster>,
    /// The first request starts the checks.
    pub(super) first_request: Notify,
    pub(super) quorum: Quorum,
    /// For the requests that go to none of the endpoints.
    direct: Server,
    turn: AtomicUsize,
}

#[derive(Clone, Debug)]
pub(super) struct Router {
    pub(super) servers: Arc<Servers>,
    /// `None` for the client that obtains the credentials.
    pub(super) credentials: Option<AwsCredentialProvider>,
    pub(super) region: String,
}

/// How a signature covers the payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Payload {
    Unsigned,
    Hash(Vec<u8>),
    /// The hash is computed from the request's body.
    Body,
}

/// The ways in which a request can fail that another server may not share.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Unreachable,
    /// Healthy servers close idle connections too.
    Interrupted,
    /// The server is to blame only if another one serves the same request.
    Rejected,
}

fn fault(error: &HttpError) -> Option<Fault> {
    match error_response(error) {
        // Throttling concerns the whole store.
        Some(response) if response.code == "SlowDown" => None,
        Some(response) => (502..=504).contains(&response.status).then_some(Fault::Rejected),
        None if is_unreachable(error) => Some(Fault::Unreachable),
        None if object::is_classified(error) && error.kind() == HttpErrorKind::Unknown => {
            Some(Fault::Rejected)
        }
        None => Some(Fault::Interrupted),
    }
}

impl Servers {
    pub(super) fn new(store: String, endpoints: Vec<Endpoint>, direct: Server) -> Self {
        Self {
            roster: watch::Sender::new(Roster::new(store, endpoints.len())),
            endpoints,
            first_request: Notify::new(),
            quorum: Quorum::new(),
            direct,
            turn: AtomicUsize::new(0),
        }
    }

    pub(super) async fn until(&self, holds: impl FnMut(&Roster) -> bool) {
        self.roster.subscribe().wait_for(holds).await.expect("the sender is alive");
    }

    pub(super) fn fail(&self, server: &Arc<Server>, error: AttemptError, is_silent: bool) {
        self.roster.send_modify(|roster| roster.fail(server, Failure { error, is_silent }, Instant::now()));
    }

    /// The untried server with the fewest waiting requests. Servers with the same number take turns.
    fn pick(&self, tried: &[Arc<Server>], is_login: bool) -> Option<Arc<Server>> {
        let roster = self.roster.borrow();
        let is_untried = |server: &&Arc<Server>| !tried.iter().any(|other| Arc::ptr_eq(other, server));
        let mut candidates: Vec<_> = roster.usable().filter(is_untried).collect();
        if candidates.is_empty() && is_login {
            candidates.extend(roster.not_foreign().filter(is_untried));
        }
        let first = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(candidates.len())?;
        candidates.rotate_left(first);
        candidates.into_iter().min_by_key(|server| server.waiting_requests.load(Ordering::Relaxed)).cloned()
    }

    /// Waits while no server is usable and some have not been checked.
    async fn pick_first(&self, is_login: bool) -> Result<Arc<Server>, HttpError> {
        loop {
            if let Some(server) = self.pick(&[], is_login) {
                return Ok(server);
            }
            self.first_request.notify_one();
            let has_server =
                |roster: &Roster| roster.has_usable() || (is_login && roster.not_foreign().next().is_some());
            self.until(|roster| has_server(roster) || roster.is_decided()).await;
            let roster = self.roster.borrow();
            if !has_server(&roster)
                && let Some(error) = roster.error()
            {
                return Err(classified(HttpErrorKind::Connect, error));
            }
        }
    }

    /// Resolves when the requests in flight to `server` should be given up.
    async fn until_abandoned(self: Arc<Self>, server: Arc<Server>) -> HttpError {
        self.until(|roster| roster.is_abandoned(&server)).await;
        let detail = format!("the server {} has stopped responding", server.name);
        classified(HttpErrorKind::Interrupted, AttemptError::unknown(ErrorKind::Unavailable, detail))
    }
}

impl Router {
    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let servers = &self.servers;
        let Some(first) = servers.endpoints.first() else {
            return servers.quorum.send(&servers.direct, request).await;
        };
        // MinIO issues temporary credentials on its S3 port.
        let is_login = self.credentials.is_none();
        if is_login && request.uri().authority().is_none_or(|it| it.as_str() != first.url.authority()) {
            return servers.direct.send(request).await;
        }
        let server = servers.pick_first(is_login).await?;
        if !servers.roster.borrow().has_several() {
            return servers.quorum.send(&server, request).await;
        }
        Box::pin(self.send_with_failover(server, &request, is_login)).await
    }

    async fn send_with_failover(
        &self,
        first: Arc<Server>,
        request: &HttpRequest,
        is_login: bool,
    ) -> Result<HttpResponse, HttpError> {
        let is_hedged = is_login || request.method() == "HEAD";
        let is_write = !is_login && !matches!(request.method().as_str(), "GET" | "HEAD");
        let mut running = FuturesUnordered::from_iter([self.try_server(Arc::clone(&first), request)]);
        let (mut tried, mut rejections) = (vec![first], Vec::new());
        let (mut last_error, mut may_have_written) = (None, false);
        loop {
            let ended = match is_hedged {
                true => timeout(HEDGE_AFTER, running.next()).await.ok().flatten(),
                false => running.next().await,
            };
            match ended.map(|(server, result)| (server, result.as_ref().err().and_then(fault), result)) {
                Some((server, Some(fault), Err(error))) => {
                    let failure = http_error(&error);
                    if !may_have_written {
                        may_have_written = is_write && failure.effect == Effect::Unknown;
                        last_error = Some(error);
                    }
                    match fault {
                        Fault::Unreachable => self.servers.fail(&server, failure, true),
                        Fault::Rejected => rejections.push((server, failure)),
                        Fault::Interrupted => {}
                    }
                }
                Some((_, _, result)) => {
                    if result.is_ok() {
                        rejections
                            .into_iter()
                            .for_each(|(server, error)| self.servers.fail(&server, error, false));
                    }
                    // A conflict may be the effect of the earlier request. The caller finds that out if it receives the earlier error.
                    let is_success = result.as_ref().is_ok_and(|response| response.status().is_success());
                    return match last_error {
                        Some(error) if may_have_written && !is_success => Err(error),
                        _ => result,
                    };
                }
                None => {}
            }
            if running.len() < MAX_SERVERS
                && rejections.len() < MAX_SERVERS
                && let Some(next) = self.servers.pick(&tried, is_login)
            {
                tried.push(Arc::clone(&next));
                running.push(self.try_server(next, request));
            } else if running.is_empty() {
                return Err(last_error.expect("every server that was tried has failed"));
            }
        }
    }

    /// Both the request and the body of its response fail as soon as the server is abandoned.
    async fn try_server(
        &self,
        server: Arc<Server>,
        request: &HttpRequest,
    ) -> (Arc<Server>, Result<HttpResponse, HttpError>) {
        let mut abandoned = Box::pin(Arc::clone(&self.servers).until_abandoned(Arc::clone(&server)));
        let sent = {
            let _waiting = Waiting::begin(&server);
            let sending = pin!(async {
                self.servers.quorum.send(&server, self.address_to(&server, request.clone()).await?).await
            });
            tokio::select! {
                biased;
                sent = sending => sent,
                error = &mut abandoned => Err(error),
            }
        };
        if sent.is_ok() {
            *server.responded_at.lock() = Some(Instant::now());
        }
        (server, sent.map(|response| response.map(|body| interruptible(body, abandoned))))
    }

    /// Changes a request for the first URL into one for the URL of `server`.
    pub(super) async fn address_to(
        &self,
        server: &Server,
        mut request: HttpRequest,
    ) -> Result<HttpRequest, HttpError> {
        if server.endpoint == 0 {
            return Ok(request);
        }
        let Endpoint { url, bucket_url } = &self.servers.endpoints[server.endpoint];
        let origin = if self.credentials.is_some() { bucket_url } else { url };
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        let uri = format!("{}://{}{target}", origin.scheme(), origin.authority());
        *request.uri_mut() = uri.parse().map_err(|_| unsendable(format!("{uri} is not a URI")))?;
        if self.credentials.is_none() {
            return Ok(request);
        }

        // The optional headers stay unsigned, because a proxy may change them.
        let text =
            |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let names = text("authorization").split(", ").find_map(|field| field.strip_prefix("SignedHeaders="));
        let is_signed = |name: &str| names.unwrap_or_default().split(';').any(|signed| signed == name);
        let mut signed = super::request(request.method().clone());
        signed.uri_mut().clone_from(request.uri());
        for (name, value) in request.headers().iter().filter(|(name, _)| is_signed(name.as_str())) {
            signed.headers_mut().append(name, value.clone());
        }
        let payload = from_hex(text("x-amz-content-sha256")).map_or(Payload::Unsigned, Payload::Hash);
        self.sign(&mut signed, payload).await?;
        request.headers_mut().extend(std::mem::take(signed.headers_mut()));
        Ok(request)
    }

    pub(super) async fn sign(&self, request: &mut HttpRequest, payload: Payload) -> Result<(), HttpError> {
        let credentials = self.credentials.as_ref().expect("only requests for the bucket are signed");
        let failed = |error| unsendable(object::failure(&error).detail);
        let credential = credentials.get_credential().await.map_err(failed)?;
        let signer = AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_sign_payload(payload != Payload::Unsigned);
        let hash = if let Payload::Hash(hash) = &payload { Some(&hash[..]) } else { None };
        signer.try_authorize(request, hash).map_err(failed)
    }
}

pub(super) fn unsendable(detail: String) -> HttpError {
    classified(HttpErrorKind::Request, AttemptError::none(ErrorKind::Unavailable, detail))
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok()).collect()
}

/// A body that fails with the output of `interruption`, if that comes before the end.
fn interruptible(
    body: HttpResponseBody,
    interruption: impl Future<Output = HttpError> + Send + Unpin + 'static,
) -> HttpResponseBody {
    let chunks =
        stream::try_unfold((body.bytes_stream(), interruption), |(mut chunks, mut interruption)| async {
            let chunk = tokio::select! {
                biased;
                chunk = chunks.next() => chunk.transpose()?,
                error = &mut interruption => return Err(error),
            };
            Ok(chunk.map(|chunk| (chunk, (chunks, interruption))))
        });
    let body = reqwest::Body::wrap_stream(chunks);
    HttpResponseBody::new(body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error)))
}

/// Counts a request among those that wait for a server.
struct Waiting<'a>(&'a Server);

impl<'a> Waiting<'a> {
    fn begin(server: &'a Server) -> Self {
        server.waiting_requests.fetch_add(1, Ordering::Relaxed);
        Self(server)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use aquifer_options::Secret;
    use aquifer_runtime::{Clock, Random};
    use object_store::client::HttpService as _;
    use reqwest::Method;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::super::{S3Backend, S3Http, request};
    use super::*;
    use crate::options::{S3Options, StoreOptions};

    #[tokio::test]
    async fn credentials_are_requested_from_another_server_if_the_first_is_frozen() {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let listeners = [bind().await, bind().await];
        let urls = listeners.each_ref().map(|it| format!("http://{}", it.local_addr().expect("bound")));
        let s3 = S3Options {
            endpoint: Some(urls.join(",")),
            access_key: Some("a".to_owned()),
            secret_key: Some(Secret::new("s")),
            ..S3Options::default()
        };
        let (url, options) =
            ("s3://bucket".parse().expect("a URL"), StoreOptions { s3, ..StoreOptions::default() });
        let backend = S3Backend::open(&url, &options, Clock::system(), &Random::seeded(1)).expect("valid");
        let router =
            Router { servers: Arc::clone(&backend.servers), credentials: None, region: String::new() };
        let mut login = request(Method::POST);
        *login.uri_mut() = format!("{}/?Action=AssumeRoleWithWebIdentity", urls[0]).parse().expect("a URI");
        let serve = async {
            loop {
                let (mut socket, _) = listeners[1].accept().await.expect("a connection");
                let _ = socket.read(&mut [0; 4096]).await;
                let _ = socket
                    .write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
                    .await;
            }
        };
        let http = S3Http::new(router, Arc::clone(&backend.integrity));
        tokio::select! {
            response = timeout(Duration::from_secs(30), http.call(login)) => {
                assert_eq!(response.expect("in time").expect("a response").status(), 200);
            }
            () = serve => {}
        }
    }
}
