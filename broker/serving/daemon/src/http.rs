//! The operator's HTTP port: `/livez`, `/readyz`, `/metrics`, `/metrics/kafka_exporter`, the web console and the Iceberg catalog.
//!
//! Load balancer probes carry no password, so any client can see whether the node is live and ready. Only a client that may read
//! the metrics sees why it is not ready.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use aquifer_admin::{Health, serve_connection};
use aquifer_audit::{Actor, Audit, Event};
use aquifer_console::{Catalog, Console, HttpPeer};
use aquifer_options::Secret;
use aquifer_runtime::{CancellationToken, OnEnd, PendingConnections, PendingSlot, TaskGroup};
use aquifer_tls::Tls;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use subtle::ConstantTimeEq as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Duration, sleep, timeout};

use crate::application_port::{Application, ApplicationPort};

/// What the port serves apart from probes and metrics.
#[derive(Default)]
pub(crate) struct Applications {
    pub(crate) console: Option<Console>,
    pub(crate) catalog: Option<Catalog>,
}

/// The encryption and authentication of the HTTP port.
#[derive(Clone, Debug, Default)]
pub(crate) struct Protection {
    /// The port's certificate; `None` disables encryption.
    pub(crate) tls: Option<Arc<Tls>>,
    /// The password for reading metrics; `None` if no password is required.
    pub(crate) password: Option<Secret>,
}

/// The outcome of checking a request's password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HttpAuth {
    /// The password is correct, or none is required.
    Trusted,
    /// The request has no password.
    Missing,
    /// The password is wrong.
    Wrong,
}

/// The delay of the response to a wrong password, which slows down guessing.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);
/// How long a TLS handshake may take.
const LONGEST_HANDSHAKE: Duration = Duration::from_secs(10);
/// The connection limit, not counting connections that the console is answering. At the limit, a new connection evicts an idle
/// one, so that a probe never waits.
const MOST_CONNECTIONS: usize = 128;
/// The pause after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves on `listener` until the group stops.
///
/// # Errors
/// The listener has no local address.
pub(crate) fn serve(
    listener: TcpListener,
    health: Arc<dyn Health>,
    Applications { console, catalog }: Applications,
    protection: Protection,
    audit: Audit,
    tasks: &TaskGroup,
) -> std::io::Result<SocketAddr> {
    let address = listener.local_addr()?;
    let applications =
        [console.map(Box::new).map(Application::Console), catalog.map(Box::new).map(Application::Catalog)];
    let applications = applications.into_iter().flatten().map(ApplicationPort::new).collect();
    if let Some(tls) = protection.tls.clone() {
        let stopping = tasks.stopping().child_token();
        tasks.spawn("http certificates", OnEnd::Continue, async move {
            tokio::select! {
                () = tls.keep_current() => {}
                () = stopping.cancelled() => {}
            }
            Ok::<_, Infallible>(())
        });
    }
    let port = Arc::new(HttpPort { health, applications, protection, audit });
    let (group, connections) = (tasks.clone(), PendingConnections::default());
    tasks.spawn("http listener", OnEnd::StopGroup, async move {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = group.stopping().cancelled() => return Ok::<_, Infallible>(()),
            };
            let Ok((stream, from)) = accepted else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let slot = Arc::new(connections.admit(Some(from.ip()), MOST_CONNECTIONS));
            let (port, stopping) = (port.clone(), group.stopping().clone());
            group.spawn("http connection", OnEnd::Continue, async move {
                tokio::select! {
                    () = Box::pin(port.serve(stream, from.ip(), slot.clone(), &stopping)) => {}
                    () = slot.evicted() => {}
                }
                Ok::<_, Infallible>(())
            });
        }
    });
    Ok(address)
}

/// The state that all connections of the port share.
struct HttpPort {
    health: Arc<dyn Health>,
    applications: Vec<ApplicationPort>,
    protection: Protection,
    audit: Audit,
}

impl HttpPort {
    async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        from: IpAddr,
        slot: Arc<PendingSlot>,
        stopping: &CancellationToken,
    ) {
        let tls = self.protection.tls.clone();
        let service = service_fn(move |request| {
            let (port, slot) = (self.clone(), slot.clone());
            async move { Ok::<_, Infallible>(port.answer(request, from, &slot).await) }
        });
        match tls {
            None => serve_connection(stream, service, stopping).await,
            Some(tls) => {
                if let Ok(Ok((stream, _))) = timeout(LONGEST_HANDSHAKE, tls.accept(stream)).await {
                    serve_connection(stream, service, stopping).await;
                }
            }
        }
    }

    async fn answer(
        &self,
        request: Request<Incoming>,
        from: IpAddr,
        slot: &PendingSlot,
    ) -> Response<Full<Bytes>> {
        slot.touch();
        let Protection { tls, password } = &self.protection;
        let auth = authenticate(&request, password.as_ref());
        let port = self.applications.iter().find(|port| port.application.has(request.uri().path()));
        if auth == HttpAuth::Wrong && !port.is_some_and(|port| port.application.reads_authorization()) {
            self.audit.record(|| {
                let (address, listener) = (from.to_canonical().to_string(), "http".to_owned());
                let actor = Actor { address, listener, ..Actor::default() };
                Event::refused_login(actor, "wrong http.password".to_owned())
            });
            sleep(REFUSED_PAUSE).await;
        }
        match port {
            Some(port) => {
                let password = password.is_some().then_some(auth == HttpAuth::Trusted);
                let peer = HttpPeer { address: from, encrypted: tls.is_some(), password };
                port.answer(request, peer, slot).await
            }
            None => respond(request.method(), request.uri().path(), &*self.health, auth).await,
        }
    }
}

/// Checks the request's password, which is sent with basic authentication or as a bearer token.
fn authenticate(request: &Request<Incoming>, password: Option<&Secret>) -> HttpAuth {
    let Some(password) = password else { return HttpAuth::Trusted };
    match request.headers().get(AUTHORIZATION) {
        None => HttpAuth::Missing,
        Some(credentials) if is_right(credentials.as_bytes(), password) => HttpAuth::Trusted,
        Some(_) => HttpAuth::Wrong,
    }
}

fn is_right(authorization: &[u8], password: &Secret) -> bool {
    let Some((scheme, credentials)) =
        std::str::from_utf8(authorization).ok().and_then(|text| text.split_once(' '))
    else {
        return false;
    };
    let credentials = match scheme.to_ascii_lowercase().as_str() {
        "bearer" => credentials.trim().as_bytes().to_vec(),
        "basic" => {
            let decoded = STANDARD.decode(credentials.trim()).unwrap_or_default();
            let password =
                decoded.iter().position(|byte| *byte == b':').map(|colon| decoded[colon + 1..].to_vec());
            password.unwrap_or_default()
        }
        _ => return false,
    };
    credentials.ct_eq(password.reveal().as_bytes()).into()
}

async fn respond(method: &Method, path: &str, health: &dyn Health, auth: HttpAuth) -> Response<Full<Bytes>> {
    const TEXT: &str = "text/plain; charset=utf-8";
    const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
    let trusted = auth == HttpAuth::Trusted;
    let (status, content_type, body) = match (method, path) {
        (&Method::GET | &Method::HEAD, "/livez") => (StatusCode::OK, TEXT, "ok\n".to_owned()),
        (&Method::GET | &Method::HEAD, "/readyz") => match health.ready() {
            Ok(()) => (StatusCode::OK, TEXT, "ok\n".to_owned()),
            Err(reason) if trusted => (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n")),
            Err(_) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, "not ready\n".to_owned()),
        },
        (&Method::GET | &Method::HEAD, "/metrics") if trusted => {
            (StatusCode::OK, PROMETHEUS, health.metrics())
        }
        (&Method::GET | &Method::HEAD, "/metrics/kafka_exporter") if trusted => {
            match health.kafka_exporter_metrics().await {
                Ok(page) => (StatusCode::OK, PROMETHEUS, page),
                Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{reason}\n")),
            }
        }
        (&Method::GET | &Method::HEAD, "/metrics" | "/metrics/kafka_exporter") => (
            StatusCode::UNAUTHORIZED,
            TEXT,
            "authentication required: send the password that is set in http.password\n".to_owned(),
        ),
        (_, "/livez" | "/readyz" | "/metrics" | "/metrics/kafka_exporter") => {
            (StatusCode::METHOD_NOT_ALLOWED, TEXT, "method not allowed: use GET or HEAD\n".to_owned())
        }
        _ if Catalog::has(path) => (
            StatusCode::NOT_FOUND,
            TEXT,
            "not found: only a broker with table.store.url serves the catalog\n".to_owned(),
        ),
        _ => (
            StatusCode::NOT_FOUND,
            TEXT,
            "not found: the available paths are /livez, /readyz, /metrics and /metrics/kafka_exporter\n"
                .to_owned(),
        ),
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if status == StatusCode::UNAUTHORIZED {
        let ask = HeaderValue::from_static("Basic realm=\"aquifer\", charset=\"UTF-8\"");
        response.headers_mut().insert(WWW_AUTHENTICATE, ask);
    }
    response
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    struct Ready;

    impl Health for Ready {
        fn ready(&self) -> Result<(), String> {
            Ok(())
        }

        fn metrics(&self) -> String {
            String::new()
        }

        fn kafka_exporter_metrics(&self) -> BoxFuture<'_, Result<String, &'static str>> {
            Box::pin(async { Ok(String::new()) })
        }
    }

    async fn get(address: SocketAddr, path: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(address).await.expect("it listens");
        let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.expect("open");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("answered");
        answer
    }

    #[tokio::test]
    async fn idle_connections_are_closed_in_favor_of_a_probe() {
        let (listener, tasks) = (TcpListener::bind("127.0.0.1:0").await.expect("a port"), TaskGroup::new());
        let address = serve(
            listener,
            Arc::new(Ready),
            Applications::default(),
            Protection::default(),
            Audit::default(),
            &tasks,
        )
        .expect("bound");
        let mut idle = Vec::new();
        for _ in 0..MOST_CONNECTIONS {
            idle.push(TcpStream::connect(address).await.expect("it listens"));
        }
        assert!(get(address, "/livez", "").await.starts_with("HTTP/1.1 200"));
        assert_eq!(idle[0].read(&mut [0]).await.expect("closed"), 0);
        let next = idle[1].try_read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(next, Err(std::io::ErrorKind::WouldBlock), "only the oldest is closed");
        tasks.shutdown(Duration::from_secs(5)).await.expect("it stops");
    }

    #[tokio::test]
    async fn a_wrong_password_is_audited_without_the_password() {
        let (listener, tasks) = (TcpListener::bind("127.0.0.1:0").await.expect("a port"), TaskGroup::new());
        let file = tempfile::NamedTempFile::new().expect("a file");
        let options = aquifer_audit::AuditOptions {
            log: Some(file.path().display().to_string()),
            ..Default::default()
        };
        let audit = Audit::start(&options, 1, aquifer_runtime::Clock::system(), &tasks).expect("writable");
        let protection = Protection { tls: None, password: Some(Secret::new("right")) };
        let address = serve(listener, Arc::new(Ready), Applications::default(), protection, audit, &tasks)
            .expect("bound");
        assert!(
            get(address, "/metrics", "Authorization: Bearer right\r\n").await.starts_with("HTTP/1.1 200")
        );
        assert!(
            get(address, "/metrics", "Authorization: Bearer guess\r\n").await.starts_with("HTTP/1.1 401")
        );
        assert!(get(address, "/metrics/kafka_exporter", "").await.starts_with("HTTP/1.1 401"));
        tasks.shutdown(Duration::from_secs(5)).await.expect("it stops");
        let log = std::fs::read_to_string(file.path()).expect("written");
        assert!(
            log.lines().count() == 1 && log.contains("wrong http.password") && !log.contains("guess"),
            "{log}"
        );
    }

    #[test]
    fn the_password_is_accepted_as_basic_authentication_or_as_a_bearer_token() {
        let right = |credentials: &str| is_right(credentials.as_bytes(), &Secret::new("a:b"));
        let basic = |text: &str| format!("Basic {}", STANDARD.encode(text));
        assert!(right("Bearer a:b") && right("bearer a:b"));
        assert!(right(&basic("prometheus:a:b")) && right(&basic(":a:b")));
        for wrong in ["Bearer a", "Bearer ", "a:b", "", "Digest a:b", "Basic !", &basic("a:b"), &basic("a")] {
            assert!(!right(wrong), "{wrong}");
        }
    }
}
