//! The connections to one server, and the translation of its error responses.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_pki::{ServerVerifier, Truststore};
use aquifer_runtime::Resolver;
use bytes::Bytes;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService as _};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::Instant;

use super::encryption::{is_key_error, is_kms_code};
use super::http::{element, permission};
use crate::backend::object::HttpFailure;

/// The connection timeout. It does not include the lookup of a name.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Idle connections kept per host: more than parts and reads that are usually in flight.
const IDLE_CONNECTIONS: usize = 256;
/// How much of an error page is read.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// The addresses to which a server's connections go.
#[derive(Clone, Debug)]
pub(super) enum Route {
    /// Any address of the request's host.
    ByName(Resolver),
    /// These addresses of one machine. The request's host remains the name for TLS and for the signature.
    Fixed(Vec<IpAddr>),
}

impl Resolve for Route {
    fn resolve(&self, name: Name) -> Resolving {
        let route = self.clone();
        Box::pin(async move {
            let addresses = match route {
                Self::ByName(resolver) => resolver.resolve(name.as_str()).await?,
                Self::Fixed(addresses) => addresses,
            };
            // The client takes the port from the URL.
            Ok(Box::new(addresses.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}

/// A server with a connection pool of its own.
#[derive(Debug)]
pub(super) struct Server {
    pub(super) name: String,
    /// The position of its URL in `store.s3.endpoint`.
    pub(super) endpoint: usize,
    pub(super) route: Route,
    client: reqwest::Client,
    /// The requests that wait for the start of their response.
    pub(super) waiting_requests: AtomicUsize,
    /// When it last responded to a request other than a check.
    pub(super) responded_at: Mutex<Option<Instant>>,
    /// Whether any response has shown that it is a MinIO.
    pub(super) is_minio: AtomicBool,
}

impl Server {
    pub(super) fn new(
        name: String,
        endpoint: usize,
        route: Route,
        tls: ClientConfig,
    ) -> Result<Self, String> {
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .dns_resolver(Arc::new(route.clone()))
            // One connection per transfer is faster than many streams in one.
            .http1_only()
            // A private store is not behind the proxy that the environment may name for the internet.
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_LIMIT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS)
            .tcp_nodelay(true)
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Self {
            name,
            endpoint,
            route,
            client,
            waiting_requests: AtomicUsize::new(0),
            responded_at: Mutex::default(),
            is_minio: AtomicBool::new(false),
        })
    }

    /// Returns the response with any status.
    pub(super) async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Route::ByName(resolver) = &self.route {
            // The first lookup of a name can take longer than a connection may.
            let resolved = resolver.resolve(request.uri().host().unwrap_or_default()).await;
            resolved.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
        }
        // MinIO closes a connection after some errors without announcing it, so the request that follows an error can fail.
        let repeated =
            matches!(request.method().as_str(), "GET" | "HEAD" | "DELETE").then(|| request.clone());
        match (self.client.call(request).await, repeated) {
            (Err(error), Some(request)) if !is_unreachable(&error) => self.client.call(request).await,
            (response, _) => response,
        }
    }

    /// Turns an error response into an [`HttpFailure`], unless `object_store` has an error type for it.
    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let permission = permission(&request);
        let response = self.exchange(request).await?;
        if response.headers().get("server").is_some_and(|name| name.as_bytes().starts_with(b"MinIO")) {
            self.is_minio.store(true, Ordering::Relaxed);
        }
        let status = response.status();
        // Some stores respond with 304 to a conditional write of an existing key.
        if status.is_success() || status == 304 {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        // The status is reported even if the error page cannot be read.
        let page = body.bytes().await.unwrap_or_default();
        let page = String::from_utf8_lossy(&page[..page.len().min(MAX_ERROR_BYTES)]);
        // A proxy may replace the name of the server, but no other store has all of these elements.
        if ["BucketName", "Resource", "HostId"].iter().all(|name| element(&page, name).is_some()) {
            self.is_minio.store(true, Ordering::Relaxed);
        }
        // The response to a HEAD has no page, so MinIO repeats the code in a header.
        let kms_code = parts.headers.get("x-minio-error-code").and_then(|code| code.to_str().ok());
        let code = element(&page, "Code").or(kms_code.filter(|code| is_kms_code(code))).unwrap_or_default();
        // A proxy responds with HTML.
        let message = ["Message", "title", "h1"].iter().find_map(|name| element(&page, name));
        let message = message.unwrap_or(if code.is_empty() { &page } else { "" }).trim();
        let message =
            message.trim_start_matches(status.as_str()).trim_start().trim_end_matches('.').to_owned();
        let failure = HttpFailure { status: status.as_u16(), code: code.to_owned(), message, permission };
        // `object_store` has error types for these two statuses. MinIO and Ceph also respond with 404 if a KMS key is missing, which
        // must not be mistaken for a missing object.
        if status == 412 || (status == 404 && code != "NoSuchBucket" && !is_key_error(&failure)) {
            return Ok(HttpResponse::from_parts(
                parts,
                Bytes::from(format!("{} {}", failure.code, failure.message)).into(),
            ));
        }
        Err(HttpError::new(HttpErrorKind::Unknown, failure))
    }
}

/// Whether a connection could not be opened, or has timed out.
pub(super) fn is_unreachable(error: &HttpError) -> bool {
    matches!(error.kind(), HttpErrorKind::Connect | HttpErrorKind::Timeout)
}

pub(super) fn tls_config(ca_file: Option<&Path>) -> Result<ClientConfig, String> {
    // The provider is named rather than installed for the process: no global state.
    Ok(ClientConfig::builder_with_provider(Arc::new(aquifer_pki::provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier(ca_file)?))
        .with_no_client_auth())
}

/// Trusts the system's certificates and those of `ca_file`.
fn verifier(ca_file: Option<&Path>) -> Result<ServerVerifier, String> {
    let mut trusted = rustls_native_certs::load_native_certs().certs;
    if let Some(file) = ca_file {
        let bad = |reason: String| {
            format!("{}: {reason}; specify a PEM file that contains the CA certificate", file.display())
        };
        let certificates: Vec<_> = CertificateDer::pem_file_iter(file)
            .and_then(Iterator::collect)
            .map_err(|error| bad(error.to_string()))?;
        if Truststore::new(&certificates).map_err(|error| bad(error.to_string()))?.is_empty() {
            return Err(bad("the file contains no certificate".to_owned()));
        }
        trusted.extend(certificates);
    }
    let verifier = ServerVerifier::new(Arc::new(Truststore::of_authorities(&trusted)), true);
    // `openssl req -x509` puts the host only into the common name by default.
    Ok(if ca_file.is_some() { verifier.allowing_common_name() } else { verifier })
}
