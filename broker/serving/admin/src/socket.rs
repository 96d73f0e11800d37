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

use aquifer_audit::Actor;
use aquifer_runtime::OnEnd;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Collected, Full, Limited};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Request, Response};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tracing::warn;

use super::router::Reply;
use super::service::{AdminService, Authorized};
use crate::http::serve_connection;

/// The socket's name in `metadata.dir`.
pub const SOCKET: &str = "admin.sock";
/// A socket address holds a path of 108 bytes, including the terminating zero.
const LONGEST_PATH: usize = 107;
/// Largest body of a request.
pub const MAX_BODY_BYTES: usize = 4 << 20;
/// A low limit suffices, because only operators connect.
const MOST_CONNECTIONS: usize = 16;
/// The pause after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The socket cannot be created or reached.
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

/// Serves `service` on a socket at `path` until its task group stops.
///
/// # Errors
/// The socket cannot be created.
pub(super) fn serve(path: &Path, service: Arc<AdminService>) -> Result<(), SocketError> {
    let failed = |source| SocketError { action: "cannot create", path: path.to_owned(), source };
    let listener = bind(path).map_err(failed)?;
    let (tasks, path) = (service.tasks.clone(), path.to_owned());
    tasks.spawn("admin listener", OnEnd::StopGroup, async move {
        tokio::select! {
            () = accept(&listener, &service) => {}
            () = service.tasks.stopping().cancelled() => {}
        }
        // The next process creates its own socket.
        let _ = fs::remove_file(path);
        Ok::<_, Infallible>(())
    });
    Ok(())
}

/// Binds under a temporary name, and replaces any earlier socket only after access is restricted.
fn bind(path: &Path) -> io::Result<UnixListener> {
    // The directory may not exist, because only controllers store other files in it.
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

async fn accept(listener: &UnixListener, admin: &Arc<AdminService>) {
    let group = &admin.tasks;
    let places = Arc::new(Semaphore::new(MOST_CONNECTIONS));
    loop {
        let place = places.clone().acquire_owned().await.expect("the semaphore is never closed");
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // The file mode enforces the same rule, but a client could connect before the mode is set.
        if !is_ours(&stream) {
            warn!(
                "refused a connection to the admin socket from a user who is neither the node's user nor root"
            );
            continue;
        }
        let user = stream.peer_cred().map_or(String::new(), |peer| format!("uid:{}", peer.uid()));
        let (admin, stopping) = (admin.clone(), group.stopping().clone());
        let actor = Actor { user, listener: SOCKET.to_owned(), ..Actor::default() };
        group.spawn("admin connection", OnEnd::Continue, async move {
            let service = service_fn(move |request| {
                let response = respond(admin.clone(), actor.clone(), request);
                async move { Ok::<_, Infallible>(encoded(&response.await)) }
            });
            serve_connection(stream, service, &stopping).await;
            drop(place);
            Ok::<_, Infallible>(())
        });
    }
}

/// Whether the peer is root or the user that runs this process.
fn is_ours(stream: &UnixStream) -> bool {
    let own = rustix::process::geteuid().as_raw();
    stream.peer_cred().is_ok_and(|peer| peer.uid() == own || peer.uid() == 0)
}

async fn respond(service: Arc<AdminService>, actor: Actor, request: Request<Incoming>) -> Reply {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    let body = Limited::new(request.into_body(), MAX_BODY_BYTES).collect().await.map(Collected::to_bytes);
    let body = body.map_err(|error| error.to_string());
    service.execute(Authorized { actor, method, path, body }, ()).await
}

fn encoded(reply: &Reply) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(reply.body.to_string())));
    *response.status_mut() = reply.status;
    response.headers_mut().insert(CONTENT_TYPE, "application/json".parse().expect("a constant header value"));
    response
}

#[cfg(test)]
mod tests {
    use aquifer_audit::Audit;
    use aquifer_runtime::TaskGroup;

    use super::*;
    use crate::routes::{NODE, Route};
    use crate::{AdminClient, Router};

    async fn served_at(path: &Path) -> Result<String, String> {
        let tasks = TaskGroup::new();
        let router = Router::default().route(NODE, &(), |(), call| async move { Ok(call.parameter) });
        serve(path, Arc::new(AdminService { router, audit: Audit::default(), tasks: tasks.clone() }))
            .map_err(|error| error.to_string())?;
        assert_eq!(fs::metadata(path).expect("it is there").permissions().mode() & 0o777, 0o600);
        let client = AdminClient::new(path.to_owned());
        let answer = client.ask::<String>(NODE.of("world")).await.map_err(|error| error.to_string());
        let unknown =
            client.ask::<String>(Route { path: "/bye".into(), ..NODE }).await.expect_err("no such route");
        assert!(unknown.to_string().contains("unknown path /bye"), "{unknown}");
        tasks.shutdown(Duration::from_secs(5)).await.expect("it stops");
        let gone = client.ask::<String>(NODE.of("world")).await.expect_err("nobody serves");
        assert!(gone.to_string().contains("cannot reach the admin socket"), "{gone}");
        answer
    }

    #[tokio::test]
    async fn the_socket_is_private_and_replaces_a_stale_socket() {
        // `TMPDIR` may be too long for the address of a socket.
        let dir = tempfile::tempdir_in("/tmp").expect("a directory");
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
