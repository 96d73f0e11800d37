use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientOptions, HeaderValue};
use tracing::info;

use super::integrity::{CRC32C_HEADER, CRC64_HEADER, Integrity};
use super::router::Router;
use crate::backend::object::http_error;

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

/// The HTTP client for `object_store`. It adds the optional headers of uploads, which need not be signed.
#[derive(Clone, Debug)]
pub(crate) struct S3Http {
    router: Router,
    integrity: Arc<Integrity>,
    /// Whether the store rejects `If-None-Match`: in a PUT, and in the completion of a multipart upload.
    rejects_condition: Arc<[AtomicBool; 2]>,
}

impl S3Http {
    pub(super) fn new(router: Router, integrity: Arc<Integrity>) -> Self {
        Self { router, integrity, rejects_condition: Arc::default() }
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
        let crc = crc_header(&request);
        let is_unsigned =
            request.headers().get("x-amz-content-sha256").is_some_and(|hash| hash == "UNSIGNED-PAYLOAD");
        let response = self.router.send(request).await?;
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
        Ok(response)
    }
}

/// In the extensions of a PUT: the request may replace an existing object.
#[derive(Clone, Copy)]
pub(super) struct Replaces;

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
            _ if request.extensions().get::<Replaces>().is_some() => self.send(request).await,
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

pub(super) fn has_parameter(request: &HttpRequest, name: &str) -> bool {
    request.uri().query().unwrap_or_default().split('&').any(|pair| pair.split('=').next() == Some(name))
}

/// The action that a policy must allow for a request.
pub(super) fn permission(request: &HttpRequest) -> &'static str {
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
