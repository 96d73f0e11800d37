//! The background tasks that follow the addresses of a store's names, and check each server if there are several.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{OnEnd, Random, Resolver, TaskGroup};
use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use object_store::{ObjectStore as _, PutOptions};
use reqwest::Method;
use rustls::ClientConfig;
use tokio::time::{Instant, sleep, timeout};
use url::Url;

use super::roster::{Roster, Sighting};
use super::router::{Payload, Router, unsendable};
use super::server::{Route, Server};
use super::url_path;
use crate::backend::object::{self, error_response, http_error};
use crate::error::{AttemptError, ErrorKind};
use crate::probe::SCRATCH_KEY;
use crate::servers::MARKER_KEY;

/// The time between two checks of a server, and between two lookups of a name.
const INTERVAL: Duration = Duration::from_secs(2);
/// The time between two checks while no server is usable.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);
/// The time limit of a check if no other server responds either.
const CHECK_LIMIT: Duration = Duration::from_secs(30);
/// The time limit of each half of the test for the same store.
const TEST_LIMIT: Duration = Duration::from_secs(15);
/// Further addresses of a name are not used.
const MAX_SERVERS_PER_NAME: usize = 64;

pub(super) struct Checks {
    pub(super) router: Router,
    /// Creates objects with the headers that the bucket's policy may demand.
    pub(super) creator: AmazonS3,
    pub(super) bucket_url: String,
    pub(super) prefix: String,
    pub(super) resolver: Resolver,
    pub(super) tls: ClientConfig,
    pub(super) random: Random,
    pub(super) tasks: TaskGroup,
}

impl Checks {
    /// The tasks do nothing before the first request, and end when their group stops.
    pub(super) fn start(self) {
        if self.router.servers.endpoints.is_empty() {
            return;
        }
        let checks = Arc::new(self);
        let own = Arc::clone(&checks);
        checks.spawn(async move {
            own.router.servers.first_request.notified().await;
            for endpoint in 0..own.router.servers.endpoints.len() {
                own.spawn(Arc::clone(&own).follow_name(endpoint));
            }
        });
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let (stopping, work) = (self.tasks.stopping().clone(), Box::pin(work));
        // Checks start each other, so their spans would nest.
        let _root = tracing::error_span!(parent: None, "store").entered();
        self.tasks.spawn("store server check", OnEnd::Continue, async move {
            stopping.run_until_cancelled(work).await;
            Ok::<_, Infallible>(())
        });
    }

    async fn follow_name(self: Arc<Self>, endpoint: usize) {
        let servers = &self.router.servers;
        let (url, origin) = (&servers.endpoints[endpoint].url, &servers.endpoints[endpoint].bucket_url);
        let mut current: Vec<Arc<Server>> = Vec::new();
        loop {
            match self.resolver.resolve(origin.host_str().unwrap_or_default()).await {
                Ok(addresses) => {
                    let mut added = Vec::new();
                    let keep_or_add = |machine: Vec<IpAddr>| {
                        let is_same = |server: &&Arc<Server>| matches!(&server.route, Route::Fixed(own) if *own == machine);
                        current.iter().find(is_same).cloned().unwrap_or_else(|| {
                            let server = Server::new(
                                name(url, machine.first()),
                                endpoint,
                                Route::Fixed(machine),
                                self.tls.clone(),
                            );
                            let server =
                                Arc::new(server.expect("the same settings have built a client before"));
                            added.push(Arc::clone(&server));
                            server
                        })
                    };
                    current = machines(addresses).into_iter().map(keep_or_add).collect();
                    servers
                        .roster
                        .send_modify(|roster| roster.set_servers(endpoint, &current, Instant::now()));
                    added.into_iter().for_each(|server| self.spawn(Arc::clone(&self).watch(server)));
                }
                Err(error) => {
                    let error =
                        AttemptError::none(ErrorKind::Unavailable, format!("cannot connect: {error}"));
                    servers
                        .roster
                        .send_modify(|roster| roster.set_unresolved(endpoint, name(url, None), error));
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn watch(self: Arc<Self>, server: Arc<Server>) {
        let servers = &self.router.servers;
        let mut failing_since = None;
        // With one key for all tests, failed deletions leave only one object.
        let test_key = format!("{SCRATCH_KEY}-server-{:016x}", self.random.next_u64());
        loop {
            servers.until(|roster| roster.has_several() || !roster.contains(&server)).await;
            if !servers.roster.borrow().contains(&server) {
                return;
            }
            let began = Instant::now();
            match self.check(&server).await {
                Ok(()) => failing_since = None,
                Err(error) => {
                    let since = *failing_since.get_or_insert(began);
                    let is_to_blame = servers.roster.borrow().is_to_blame(&server, since);
                    if is_to_blame {
                        servers.fail(&server, error, false);
                    }
                }
            }
            let needs_test = |roster: &Roster| roster.needs_test(&server, Instant::now());
            let _ = timeout(SHORT_INTERVAL, servers.until(needs_test)).await;
            let is_due = |roster: &Roster| needs_test(roster) || !roster.has_usable();
            let _ = timeout(INTERVAL - SHORT_INTERVAL, servers.until(is_due)).await;
            if needs_test(&servers.roster.borrow()) {
                let is_same = self.serves_same_store(&server, &test_key).await;
                servers.roster.send_modify(|roster| roster.conclude(&server, is_same, Instant::now()));
            }
        }
    }

    /// Queries the marker on `server`, and records the result. Returns a failure that other servers may share. A GET would need the
    /// drives of other servers, for which MinIO waits if one of them is frozen.
    async fn check(&self, server: &Arc<Server>) -> Result<(), AttemptError> {
        let servers = &self.router.servers;
        // The requests themselves report missing credentials.
        let Ok(Ok(request)) =
            timeout(CHECK_LIMIT, self.request(Method::HEAD, MARKER_KEY, Some(server))).await
        else {
            return Ok(());
        };
        let began = Instant::now();
        let frozen = async {
            while !servers.roster.borrow().is_frozen(server, began, Instant::now()) {
                sleep(SHORT_INTERVAL).await;
            }
        };
        let silence = || {
            let detail = format!("the server has not responded for {:.1} s", began.elapsed().as_secs_f64());
            AttemptError::none(ErrorKind::Timeout, detail)
        };
        let response = tokio::select! {
            biased;
            response = timeout(CHECK_LIMIT, server.exchange(request)) => {
                response.map_err(|_| silence())?.map_err(|error| http_error(&error))
            }
            () = frozen => Err(silence()),
        };
        match response {
            Ok(response) if response.status().is_server_error() || response.status() == 429 => {
                let detail = format!("the server responds with {}", response.status());
                return Err(AttemptError::none(ErrorKind::Unavailable, detail));
            }
            // A denial or a missing bucket counts as a response, so that the requests receive and report it themselves.
            Ok(response) => {
                let tag =
                    response.headers().get("etag").and_then(|tag| tag.to_str().ok()).unwrap_or_default();
                let marker = response.status().is_success().then(|| tag.to_owned());
                let sighting = Sighting { marker, began, ended: Instant::now() };
                servers.roster.send_modify(|roster| roster.observe(server, sighting));
            }
            Err(error) => servers.fail(server, error, true),
        }
        Ok(())
    }

    /// Creates an object through a member, and deletes it through `server`. Each side must see the other's change immediately, which
    /// neither a copy of the store nor a replica does.
    async fn serves_same_store(&self, server: &Arc<Server>, key: &str) -> Result<bool, AttemptError> {
        let test = async {
            let (path, content) =
                (object::path(&format!("{}{key}", self.prefix)), Bytes::from_static(b"aquifer"));
            let created = self.creator.put_opts(&path, content.into(), PutOptions::default()).await;
            match created.map_err(|error| object::failure(&error)) {
                Err(failure) if failure.kind != ErrorKind::AlreadyExists => return Err(failure),
                _ => {}
            }
            if !self.exists(key, Some(server)).await? {
                return Ok(false);
            }
            self.send(Method::DELETE, key, Some(server)).await.map_err(|error| http_error(&error))?;
            Ok(!self.exists(key, None).await?)
        };
        let timed_out = |_| Err(AttemptError::none(ErrorKind::Timeout, "the test timed out"));
        let is_same = timeout(TEST_LIMIT, Box::pin(test)).await.unwrap_or_else(timed_out);
        if !matches!(is_same, Ok(true)) {
            let _ = timeout(TEST_LIMIT, self.send(Method::DELETE, key, None)).await;
        }
        is_same
    }

    async fn exists(&self, key: &str, server: Option<&Arc<Server>>) -> Result<bool, AttemptError> {
        match self.send(Method::HEAD, key, server).await {
            Ok(response) => Ok(response.status().is_success()),
            // Another deployment does not know the credentials, and some stores deny the read of a missing key.
            Err(error) if error_response(&error).is_some_and(|response| response.status == 403) => Ok(false),
            Err(error) => Err(http_error(&error)),
        }
    }

    /// Sends a request to `server`, or else to any member.
    async fn send(
        &self,
        method: Method,
        key: &str,
        server: Option<&Arc<Server>>,
    ) -> Result<HttpResponse, HttpError> {
        let request = self.request(method, key, server).await?;
        match server {
            Some(server) => self.router.servers.quorum.send(server, request).await,
            None => self.router.send(request).await,
        }
    }

    async fn request(
        &self,
        method: Method,
        key: &str,
        server: Option<&Arc<Server>>,
    ) -> Result<HttpRequest, HttpError> {
        let mut request = super::request(method);
        let url = format!("{}{}", self.bucket_url, url_path(&format!("{}{key}", self.prefix)));
        *request.uri_mut() = url.parse().map_err(|_| unsendable(format!("{url} is not a URI")))?;
        self.router.sign(&mut request, Payload::Body).await?;
        match server {
            Some(server) => self.router.address_to(server, request).await,
            None => Ok(request),
        }
    }
}

fn name(url: &Url, address: Option<&IpAddr>) -> String {
    let origin = url.origin().ascii_serialization();
    match (url.domain(), address) {
        (Some(_), Some(address)) => format!("{origin} ({address})"),
        _ => origin,
    }
}

/// Groups the addresses of a name by machine. An IPv4 and an IPv6 address usually lead to the same machine, which may listen on only one
/// of them. Each address of the family that the resolver prefers therefore gets one of the other family as its fallback.
fn machines(addresses: Vec<IpAddr>) -> Vec<Vec<IpAddr>> {
    let prefers_ipv4 = addresses.first().is_some_and(IpAddr::is_ipv4);
    let (preferred, others): (BTreeSet<_>, BTreeSet<_>) =
        addresses.into_iter().partition(|address| address.is_ipv4() == prefers_ipv4);
    let mut fallbacks = others.iter().copied().cycle();
    let machine = |address| [address].into_iter().chain(fallbacks.next()).collect();
    preferred.into_iter().take(MAX_SERVERS_PER_NAME).map(machine).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_two_address_families_of_a_machine_are_one_server() {
        let parse =
            |text: &str| text.split(' ').map(|it| it.parse().expect("an address")).collect::<Vec<IpAddr>>();
        assert_eq!(machines(parse("::1 127.0.0.1")), [parse("::1 127.0.0.1")]);
        assert_eq!(
            machines(parse("127.0.0.2 127.0.0.1 127.0.0.2")),
            [parse("127.0.0.1"), parse("127.0.0.2")]
        );
        assert_eq!(
            machines(parse("127.0.0.2 ::2 127.0.0.1 ::1")),
            [parse("127.0.0.1 ::1"), parse("127.0.0.2 ::2")]
        );
    }
}
