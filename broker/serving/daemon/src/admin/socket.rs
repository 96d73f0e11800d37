//! The socket of the admin API.

use std::convert::Infallible;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aquifer_audit::{Actor, Audit, Event, Kind};
use aquifer_runtime::{OnEnd, TaskGroup};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Collected, Full, Limited};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;
use tracing::{debug, info, warn};

use super::router::{Reply, Router};
use super::store_change::JOBS;
use crate::http::serve_connection;

/// The socket's name in `metadata.dir`.
pub const SOCKET: &str = "admin.sock";
/// The path of a socket's address has room for 108 bytes, the terminating zero included.
const LONGEST_PATH: usize = 107;
/// Largest body of a request.
pub const MAX_BODY_BYTES: usize = 4 << 20;
/// Operators are few.
const MOST_CONNECTIONS: usize = 16;
/// Pause after a connection could not be accepted, as when file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The socket cannot be made or reached.
#[derive(Debug, thiserror::Error)]
#[error("{action} the admin socket {path}: {source}", path = path.display())]
pub struct SocketError {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

impl SocketError {
    pub(super) fn unreachable(path: &Path, source: io::Error) -> Self {
        Self { action: "cannot reach", path: path.to_owned(), source }
    }
}

/// Serves `router` on a socket at `path` until the group stops.
///
/// # Errors
/// It cannot be made there.
pub(super) fn serve(path: &Path, router: Router, audit: Audit, tasks: &TaskGroup) -> Result<(), SocketError> {
    let failed = |source| SocketError { action: "cannot create", path: path.to_owned(), source };
    let listener = bind(path).map_err(failed)?;
    let (group, path, router) = (tasks.clone(), path.to_owned(), Arc::new(router));
    tasks.spawn("admin listener", OnEnd::StopGroup, async move {
        tokio::select! {
            () = accept(&listener, &router, &audit, &group) => {}
            () = group.stopping().cancelled() => {}
        }
        // The next process makes its own.
        let _ = fs::remove_file(path);
        Ok::<_, Infallible>(())
    });
    Ok(())
}

/// A listener that nobody else can reach at any moment: what stood there before is replaced when it is ready.
fn bind(path: &Path) -> io::Result<UnixListener> {
    // A node that is no controller has nothing else there.
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let staged = path.with_extension("sock.new");
    match fs::remove_file(&staged) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = std::os::unix::net::UnixListener::bind(SocketAddress::of(&staged)?.path())?;
    fs::set_permissions(&staged, Permissions::from_mode(0o600))?;
    fs::rename(&staged, path)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// A path to a socket that fits in a socket address. A longer path is reached through an open descriptor of its directory.
pub(super) struct SocketAddress {
    path: PathBuf,
    _directory: Option<File>,
}

impl SocketAddress {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        if path.as_os_str().as_bytes().len() <= LONGEST_PATH {
            return Ok(Self { path: path.to_owned(), _directory: None });
        }
        let directory = File::open(path.parent().unwrap_or(Path::new(".")))?;
        let descriptor = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string());
        Ok(Self { path: descriptor.join(path.file_name().unwrap_or_default()), _directory: Some(directory) })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

async fn accept(listener: &UnixListener, router: &Arc<Router>, audit: &Audit, group: &TaskGroup) {
    let places = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    loop {
        let place = places.clone().acquire_owned().await.expect("the semaphore is never closed");
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // The mode of the file says the same, but not before it is set.
        if !is_ours(&stream) {
            warn!(
                "refused a connection to the admin socket from a user who is neither the node's user nor root"
            );
            continue;
        }
        let user = stream.peer_cred().map_or(String::new(), |peer| format!("uid:{}", peer.uid()));
        let (router, audit, stopping) = (router.clone(), audit.clone(), group.stopping().clone());
        let (tasks, actor) = (group.clone(), Actor { user, listener: SOCKET.to_owned(), ..Actor::default() });
        group.spawn("admin connection", OnEnd::Continue, async move {
            let service = service_fn(move |request| {
                let (router, audit, actor) = (router.clone(), audit.clone(), actor.clone());
                let response =
                    detached(&tasks, async move { respond(&router, &audit, actor, request).await });
                async move { Ok::<_, Infallible>(encoded(&response.await)) }
            });
            serve_connection(stream, service, &stopping).await;
            drop(place);
            Ok::<_, Infallible>(())
        });
    }
}

/// Runs a request as a task of its own: an operator who interrupts a command ends neither the change nor its audit event.
fn detached<F: Future<Output = Reply> + Send + 'static>(
    tasks: &TaskGroup,
    work: F,
) -> impl Future<Output = Reply> + use<F> {
    let ((done, reply), stopping) = (oneshot::channel(), tasks.stopping().clone());
    tasks.spawn("admin request", OnEnd::Continue, async move {
        if let Some(reply) = stopping.run_until_cancelled(work).await {
            let _ = done.send(reply);
        }
        Ok::<_, Infallible>(())
    });
    let unfinished =
        |_| Reply::error(StatusCode::SERVICE_UNAVAILABLE, "the request did not complete; see the node's log");
    async move { reply.await.unwrap_or_else(unfinished) }
}

/// The user that runs this process, or root.
fn is_ours(stream: &UnixStream) -> bool {
    let own = rustix::process::geteuid().as_raw();
    stream.peer_cred().is_ok_and(|peer| peer.uid() == own || peer.uid() == 0)
}

async fn respond(router: &Router, audit: &Audit, actor: Actor, request: Request<Incoming>) -> Reply {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let body = Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await.map(Collected::to_bytes);
    let body = body.map_err(|error| error.to_string());
    let reply = match &body {
        Ok(body) => router.answer(&method, &path, body.clone(), actor.clone()).await,
        Err(error) => Reply::error(StatusCode::BAD_REQUEST, format!("cannot read the request: {error}")),
    };
    // A command may poll for days.
    match path.ends_with("/progress") {
        true => debug!(%method, path, status = reply.status.as_u16(), "admin request"),
        false => info!(%method, path, status = reply.status.as_u16(), "admin request"),
    }
    if method != Method::GET && !path.ends_with("/preview") && !path.starts_with(JOBS) {
        audit.record(|| changed(actor, &path, &body.unwrap_or_default(), &reply));
    }
    reply
}

fn encoded(reply: &Reply) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(reply.body.to_string())));
    *response.status_mut() = reply.status;
    response.headers_mut().insert(CONTENT_TYPE, "application/json".parse().expect("a constant header value"));
    response
}

/// What the audit log is told of an operator's command, whose path is like `/v1/nodes/7/drain`.
fn changed(actor: Actor, path: &str, request: &[u8], reply: &Reply) -> Event {
    let (resource, action) = path.trim_start_matches("/v1/").rsplit_once('/').unwrap_or(("cluster", path));
    let error = reply.body["error"].as_str().filter(|_| !reply.status.is_success());
    Event {
        kind: Kind::Change,
        actor,
        action: action.to_owned(),
        resource: resource.replace("nodes/", "node:").replace("topics/", "topic:"),
        details: match action {
            // These requests identify the topic, and contain no secret.
            "undelete" | "purge" => String::from_utf8_lossy(request).into_owned(),
            _ => {
                reply.body.get("unpinned").map(|indexes| format!("partitions {indexes}")).unwrap_or_default()
            }
        },
        error: error.map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::client::AdminClient;

    async fn served_at(path: &Path) -> Result<String, String> {
        let tasks = TaskGroup::new();
        let named = |call: super::super::Call| async move {
            Reply { status: StatusCode::OK, body: json!(call.parameter("name")) }
        };
        serve(path, Router::default().route(Method::GET, "/hello/{name}", named), Audit::default(), &tasks)
            .map_err(|error| error.to_string())?;
        assert_eq!(fs::metadata(path).expect("it is there").permissions().mode() & 0o777, 0o600);
        let client = AdminClient::new(path.to_owned());
        let answer =
            client.ask::<String>(Method::GET, "/hello/world").await.map_err(|error| error.to_string());
        let unknown = client.ask::<String>(Method::GET, "/bye").await.expect_err("no such route");
        assert!(unknown.to_string().contains("unknown path /bye"), "{unknown}");
        tasks.shutdown(Duration::from_secs(5)).await.expect("it stops");
        let gone = client.ask::<String>(Method::GET, "/hello/world").await.expect_err("nobody serves");
        assert!(gone.to_string().contains("cannot reach the admin socket"), "{gone}");
        answer
    }

    #[test]
    fn only_requests_without_secrets_appear_in_audit_events() {
        let reply = Reply::from(Ok::<_, String>(()));
        let event = |path| changed(Actor::default(), path, b"body", &reply);
        let Event { action, resource, details, .. } = event("/v1/topics/orders/purge");
        assert_eq!([action, resource, details], ["purge", "topic:orders", "body"]);
        assert_eq!(event("/v1/access").details, "");
    }

    #[tokio::test]
    async fn the_socket_is_the_owners_alone_and_replaces_what_was_left_there() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(SOCKET);
        // A process that was killed leaves its socket.
        drop(std::os::unix::net::UnixListener::bind(&path).expect("bound"));
        assert_eq!(served_at(&path).await, Ok("world".to_owned()));
        assert!(!path.exists(), "a stopped node leaves none");
    }

    #[tokio::test]
    async fn a_directory_may_be_deeper_than_a_sockets_address_is_long() {
        let dir = tempfile::tempdir().expect("a directory");
        let deep = dir.path().join("d".repeat(100)).join("e".repeat(100));
        fs::create_dir_all(&deep).expect("made");
        assert_eq!(served_at(&deep.join(SOCKET)).await, Ok("world".to_owned()));
    }
}
