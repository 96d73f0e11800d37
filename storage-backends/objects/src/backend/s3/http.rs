use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_pki::{ServerVerifier, Truststore};
use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientOptions, HeaderValue};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tracing::info;

use super::encryption::{is_key_error, is_kms_code};
use super::integrity::{CRC32C_HEADER, CRC64_HEADER, Integrity};
use crate::backend::object::{HttpFailure, http_error};

/// The connection timeout.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// Idle connections kept per host: more than parts and reads that are usually in flight.
const IDLE_CONNECTIONS: usize = 256;
/// How much of an error page is read.
const MAX_ERROR_BYTES: usize = 64 << 10;

/// The responses of stores that have no conditional writes.
const UNSUPPORTED: [&str; 4] = ["501 ", "400 NotImplemented", "400 InvalidRequest", "400 Unsupported"];

/// The extension of a request whose body is replaced after its checksums have been computed.
#[derive(Clone, Copy)]
pub(super) struct Damaged {
    pub(super) with_md5: bool,
}

/// The extension of an upload that gets a CRC32C. The header must be signed, so the request is signed again.
#[derive(Clone)]
pub(super) struct Crc32c {
    pub(super) crc: u32,
    pub(super) credential: Arc<AwsCredential>,
    pub(super) region: String,
}

impl Crc32c {
    fn add_to(&self, request: &mut HttpRequest) -> Result<(), HttpError> {
        request.headers_mut().insert(CRC32C_HEADER, base64_header(&self.crc.to_be_bytes()));
        let signer = AwsAuthorizer::new(&self.credential, "s3", &self.region).with_sign_payload(false);
        signer.try_authorize(request, None).map_err(|error| HttpError::new(HttpErrorKind::Request, error))
    }
}

/// The HTTP client for `object_store`. It adds typed errors with the status and S3 code, and the optional headers of uploads, which
/// need not be signed.
#[derive(Clone, Debug)]
pub(crate) struct S3Http {
    client: reqwest::Client,
    integrity: Arc<Integrity>,
    /// Whether the store rejects `If-None-Match`: in a PUT, and in the completion of a multipart upload.
    rejects_condition: Arc<[AtomicBool; 2]>,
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

impl S3Http {
    pub(crate) fn new(ca_file: Option<&Path>, integrity: Arc<Integrity>) -> Result<Self, String> {
        // The provider is named rather than installed for the process: no global state.
        let tls = ClientConfig::builder_with_provider(Arc::new(aquifer_pki::provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier(ca_file)?))
            .with_no_client_auth();
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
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
        Ok(Self { client, integrity, rejects_condition: Arc::default() })
    }

    /// Sends a request that creates an object, on the condition that its key is unused if the store supports that.
    async fn create(
        &self,
        request: HttpRequest,
        rejects_condition: &AtomicBool,
    ) -> Result<HttpResponse, HttpError> {
        if rejects_condition.load(Ordering::Relaxed) {
            return self.send(request).await;
        }
        let mut conditional = request.clone();
        conditional.headers_mut().insert("if-none-match", HeaderValue::from_static("*"));
        let reason = match self.send(conditional).await {
            Err(error) if http_error(&error).has_response(&UNSUPPORTED) => http_error(&error).detail,
            result => return result,
        };
        let response = self.send(request).await?;
        if response.status().is_success() && !rejects_condition.swap(true, Ordering::Relaxed) {
            info!(reason, "the store rejects If-None-Match; uploads omit it");
        }
        Ok(response)
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let permission = permission(&request);
        let crc = crc_header(&request);
        let is_unsigned =
            request.headers().get("x-amz-content-sha256").is_some_and(|hash| hash == "UNSIGNED-PAYLOAD");
        // MinIO closes a connection after some errors without announcing it, so the request that follows an error can fail.
        let repeated =
            matches!(request.method().as_str(), "GET" | "HEAD" | "DELETE").then(|| request.clone());
        let response = match (self.client.call(request).await, repeated) {
            (Err(error), Some(request))
                if !matches!(error.kind(), HttpErrorKind::Connect | HttpErrorKind::Timeout) =>
            {
                self.client.call(request).await?
            }
            (response, _) => response?,
        };
        let status = response.status();
        if let Some((name, value)) = crc.filter(|_| status.is_success()) {
            let is_confirmed = response.headers().get(name) == Some(&value);
            self.integrity.observe(is_confirmed);
            if is_unsigned && !is_confirmed {
                // As after a lost response, an object is read back, and a multipart upload fails.
                let unverified = std::io::Error::other("the store did not confirm the checksum of an upload");
                return Err(HttpError::new(HttpErrorKind::Unknown, unverified));
            }
        }
        // Some stores respond with 304 to a conditional write of an existing key.
        if status.is_success() || status == 304 {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        // The status is reported even if the error page cannot be read.
        let page = body.bytes().await.unwrap_or_default();
        let page = String::from_utf8_lossy(&page[..page.len().min(MAX_ERROR_BYTES)]);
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

impl HttpConnector for S3Http {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for S3Http {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(crc) = request.extensions_mut().remove::<Crc32c>() {
            crc.add_to(&mut request)?;
        }
        let damaged = request.extensions().get::<Damaged>().copied();
        if request.method() == "PUT"
            && crc_header(&request).is_none()
            && damaged.map_or(self.integrity.needs_md5(), |damaged| damaged.with_md5)
        {
            let md5 = content_md5(request.body().clone()).await;
            request.headers_mut().insert("content-md5", md5);
        }
        if damaged.is_some() {
            // A store may close the connection after its rejection, which would fail the next request.
            request.headers_mut().insert("connection", HeaderValue::from_static("close"));
            *request.body_mut() = vec![0; request.body().content_length()].into();
            return self.send(request).await;
        }
        let [in_put, in_completion] = &*self.rejects_condition;
        match (request.method().as_str(), has_parameter(&request, "uploadId")) {
            ("PUT", false) => self.create(request, in_put).await,
            ("POST", true) => self.create(request, in_completion).await,
            _ => self.send(request).await,
        }
    }
}

async fn content_md5(mut body: HttpRequestBody) -> HeaderValue {
    let mut md5 = Md5::new();
    while let Some(Ok(frame)) = body.frame().await {
        md5.update(frame.into_data().unwrap_or_default());
    }
    base64_header(&md5.finalize())
}

fn base64_header(bytes: &[u8]) -> HeaderValue {
    BASE64_STANDARD.encode(bytes).try_into().expect("Base64 is valid in a header")
}

/// The name and the value of the header with an upload's CRC.
fn crc_header(request: &HttpRequest) -> Option<(&'static str, HeaderValue)> {
    [CRC64_HEADER, CRC32C_HEADER]
        .into_iter()
        .find_map(|name| Some((name, request.headers().get(name)?.clone())))
}

fn has_parameter(request: &HttpRequest, name: &str) -> bool {
    request.uri().query().unwrap_or_default().split('&').any(|pair| pair.split('=').next() == Some(name))
}

/// The action that a policy must allow for a request.
fn permission(request: &HttpRequest) -> &'static str {
    let has = |name| has_parameter(request, name);
    match request.method().as_str() {
        "POST" if has("Action") => "sts:AssumeRoleWithWebIdentity",
        "PUT" | "POST" => "s3:PutObject",
        "DELETE" if has("uploadId") => "s3:AbortMultipartUpload",
        "DELETE" => "s3:DeleteObject",
        _ if has("list-type") => "s3:ListBucket",
        _ if has("uploads") => "s3:ListBucketMultipartUploads",
        _ if has("versioning") => "s3:GetBucketVersioning",
        _ if has("lifecycle") => "s3:GetLifecycleConfiguration",
        _ => "s3:GetObject",
    }
}

/// The text of the first `<name>` in `xml`. S3's error pages and listings are flat, and what we look
/// for has no entities in it.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let start = xml.find(&format!("<{name}>"))? + name.len() + 2;
    let length = xml[start..].find(&format!("</{name}>"))?;
    Some(&xml[start..start + length])
}
