//! The servers of an S3 store in memory. They keep their connections open, and misbehave on demand.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_runtime::{OnEnd, TaskGroup};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The data that the servers of one store share.
#[derive(Default)]
pub(crate) struct Deployment {
    pub(crate) objects: Mutex<BTreeMap<String, Vec<u8>>>,
    pub(crate) is_minio: AtomicBool,
    /// As in MinIO, the keys that contain `unhealed` then respond with 404.
    pub(crate) lacks_quorum: AtomicBool,
    pub(crate) is_read_only: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    Healthy,
    Slow(Duration),
    /// Connections are refused.
    Stopped,
    Frozen,
    /// The server freezes after half of the next large response.
    FreezesInBody,
    Starting,
    /// Only writes fail. They take effect nevertheless.
    WithoutWriteQuorum,
}

struct Shared {
    deployment: Mutex<Arc<Deployment>>,
    mode: watch::Sender<Mode>,
    /// The method, the host and the target of each request.
    requests: Mutex<Vec<String>>,
}

pub(crate) struct MockServer {
    address: SocketAddr,
    shared: Arc<Shared>,
    tasks: TaskGroup,
}

impl Deployment {
    /// A store with the marker of a cluster.
    pub(crate) fn marked(marker: &str) -> Arc<Self> {
        let deployment = Arc::<Self>::default();
        deployment.objects.lock().insert("cluster".to_owned(), marker.into());
        deployment
    }

    /// The status, further headers and the body of the response.
    fn respond(&self, method: &str, target: &str, head: &str, body: Vec<u8>) -> (u16, String, Vec<u8>) {
        let plain = |status, body: &str| (status, String::new(), body.as_bytes().to_vec());
        let lacks_quorum = self.lacks_quorum.load(Ordering::Relaxed);
        let (key, mut objects) =
            (target.trim_start_matches("/bucket").trim_start_matches('/'), self.objects.lock());
        match method {
            _ if target == "/minio/health/cluster" => {
                (if lacks_quorum { 503 } else { 200 }, "x-minio-write-quorum: 3\r\n".to_owned(), Vec::new())
            }
            _ if target.contains("list-type") => plain(200, "<ListBucketResult></ListBucketResult>"),
            "PUT" | "DELETE" if self.is_read_only.load(Ordering::Relaxed) => {
                plain(403, &page("AccessDenied"))
            }
            "PUT" if objects.contains_key(key) => plain(412, &page("PreconditionFailed")),
            "PUT" => {
                objects.insert(key.to_owned(), body);
                (200, "etag: \"0\"\r\n".to_owned(), Vec::new())
            }
            "DELETE" => {
                objects.remove(key);
                plain(204, "")
            }
            _ if lacks_quorum && key.contains("unhealed") => plain(404, &page("NoSuchKey")),
            _ => match objects.get(key) {
                None => plain(404, &page("NoSuchKey")),
                Some(object) => read(object, header(head, "range")),
            },
        }
    }
}

fn page(code: &str) -> String {
    format!("<Error><Code>{code}</Code></Error>")
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn read(object: &[u8], range: Option<&str>) -> (u16, String, Vec<u8>) {
    let tag = String::from_utf8_lossy(&object[..object.len().min(8)])
        .replace(|c: char| !c.is_ascii_alphabetic(), "");
    let headers = format!("etag: \"{tag}\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n");
    let Some((first, last)) = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-')) else {
        return (200, headers, object.to_vec());
    };
    let [first, last] = [first, last].map(|number| number.parse::<usize>().expect("a position"));
    (
        206,
        format!("{headers}content-range: bytes {first}-{last}/{}\r\n", object.len()),
        object[first..=last].to_vec(),
    )
}

impl MockServer {
    /// Listens on the loopback address that ends in `number`.
    pub(crate) async fn start(deployment: &Arc<Deployment>, number: u8, port: u16) -> Self {
        let shared = Arc::new(Shared {
            deployment: Mutex::new(Arc::clone(deployment)),
            mode: watch::Sender::new(Mode::Stopped),
            requests: Mutex::default(),
        });
        let address = (Ipv4Addr::new(127, 0, 0, number), port).into();
        let mut server = Self { address, shared, tasks: TaskGroup::new() };
        server.set(Mode::Healthy).await;
        server
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) async fn set(&mut self, mode: Mode) {
        let was_stopped = self.shared.mode.send_replace(mode) == Mode::Stopped;
        if mode == Mode::Stopped {
            self.tasks.shutdown(Duration::from_secs(10)).await.expect("the server stops");
        } else if was_stopped {
            self.tasks = TaskGroup::new();
            let listener = TcpListener::bind(self.address).await.expect("the port is free");
            spawn(&self.tasks, accept(listener, Arc::clone(&self.shared), self.tasks.clone()));
        }
    }

    pub(crate) fn join(&self, deployment: &Arc<Deployment>) {
        *self.shared.deployment.lock() = Arc::clone(deployment);
    }

    /// The number of requests whose method, host and target, separated by spaces, contain `text`.
    pub(crate) fn count(&self, text: &str) -> usize {
        self.shared.requests.lock().iter().filter(|request| request.contains(text)).count()
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.tasks.stopping().cancel();
    }
}

fn spawn(tasks: &TaskGroup, work: impl Future<Output = io::Result<()>> + Send + 'static) {
    let stopping = tasks.stopping().clone();
    tasks.spawn("mock", OnEnd::Continue, async move {
        stopping.run_until_cancelled(work).await.unwrap_or(Ok(()))
    });
}

async fn accept(listener: TcpListener, shared: Arc<Shared>, tasks: TaskGroup) -> io::Result<()> {
    loop {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        spawn(&tasks, serve(BufReader::new(socket), Arc::clone(&shared)));
    }
}

async fn serve(mut socket: BufReader<TcpStream>, shared: Arc<Shared>) -> io::Result<()> {
    let thawed =
        async || *shared.mode.subscribe().wait_for(|mode| *mode != Mode::Frozen).await.expect("it is open");
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if socket.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let mut words = head.split(' ');
        let (method, target) = (words.next().expect("a method"), words.next().expect("a target"));
        shared.requests.lock().push(format!("{method} {} {target}", header(&head, "host").expect("a host")));
        let mode = thawed().await;
        let mut body = vec![0; header(&head, "content-length").map_or(0, |it| it.parse().expect("a length"))];
        socket.read_exact(&mut body).await?;

        let deployment = Arc::clone(&shared.deployment.lock());
        let rejection = |code| (503, String::new(), page(code).into_bytes());
        let (status, mut headers, body) = match mode {
            Mode::Starting => rejection("XMinioServerNotInitialized"),
            Mode::WithoutWriteQuorum if method == "PUT" => {
                deployment.respond(method, target, &head, body);
                rejection("SlowDownWrite")
            }
            _ => deployment.respond(method, target, &head, body),
        };
        if let Mode::Slow(delay) = mode {
            tokio::time::sleep(delay).await;
        }
        if deployment.is_minio.load(Ordering::Relaxed) {
            headers += "server: MinIO\r\n";
        }
        let head = format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n", body.len());
        let body = if method == "HEAD" { &[][..] } else { &body };
        let (first, second) = body.split_at(body.len() / 2);
        socket.write_all(&[head.as_bytes(), first].concat()).await?;
        if mode == Mode::FreezesInBody && body.len() > 1000 {
            shared.mode.send_replace(Mode::Frozen);
            thawed().await;
        }
        socket.write_all(second).await?;
    }
}
