//! Translation of types and errors for the backends that use `object_store`.

use std::error::Error as StdError;
use std::io;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, GetResult, ObjectMeta, ObjectStore, PutPayload};

use super::{Body, Page, Read};
use crate::error::{AttemptError, ErrorKind};
use crate::store::ObjectInfo;

/// Keys per page of a listing: the maximum of one S3 response.
const PAGE: usize = 1000;

pub(crate) fn path(key: &str) -> Path {
    Path::from(key)
}

pub(crate) fn payload(parts: &[Bytes]) -> PutPayload {
    parts.iter().cloned().collect()
}

pub(crate) fn info(meta: ObjectMeta) -> ObjectInfo {
    ObjectInfo {
        key: meta.location.as_ref().to_owned(),
        size: meta.size,
        modified_ms: meta.last_modified.timestamp_millis(),
    }
}

/// An HTTP error response. Our connector passes it through `object_store`, which would otherwise hide the
/// status.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{status} {code}{}{message}", if code.is_empty() || message.is_empty() { "" } else { ": " })]
pub(crate) struct HttpFailure {
    pub(crate) status: u16,
    /// S3's error code, such as `SlowDown`.
    pub(crate) code: String,
    pub(crate) message: String,
    /// The permission that the request needs, such as `s3:GetObject`.
    pub(crate) permission: &'static str,
}

/// A failure that our own HTTP client has classified already.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.detail)]
struct Classified(AttemptError);

/// Lets a failure pass through `object_store`. Its cause is known, so it never suggests a full store.
pub(crate) fn classified(kind: HttpErrorKind, failure: AttemptError) -> HttpError {
    HttpError::new(kind, Classified(failure.not_full()))
}

pub(crate) fn is_classified(error: &HttpError) -> bool {
    find::<Classified>(error).is_some()
}

pub(crate) fn error_response(error: &HttpError) -> Option<&HttpFailure> {
    find(error)
}

/// Translates an error, and classifies its effect as for a write.
pub(crate) fn failure(error: &object_store::Error) -> AttemptError {
    use object_store::Error;
    let detail = deepest(error);
    match error {
        Error::NotFound { .. } => AttemptError::none(ErrorKind::NotFound, detail),
        Error::AlreadyExists { .. } | Error::Precondition { .. } | Error::NotModified { .. } => {
            AttemptError::none(ErrorKind::AlreadyExists, "")
        }
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            AttemptError::none(ErrorKind::Denied, detail)
        }
        Error::InvalidPath { .. }
        | Error::NotSupported { .. }
        | Error::NotImplemented { .. }
        | Error::UnknownConfigurationKey { .. } => AttemptError::none(ErrorKind::Invalid, detail),
        _ => find::<HttpFailure>(error)
            .map(http_failure)
            .or_else(|| find(error).map(|Classified(failure)| failure.clone()))
            .or_else(|| find::<HttpError>(error).map(|http| transport_failure(http, &detail)))
            .or_else(|| find::<io::Error>(error).map(|io| io_failure(io, &detail)))
            .unwrap_or_else(|| AttemptError::unknown(ErrorKind::Unavailable, detail)),
    }
}

/// Translates an error of a request that did not go through `object_store`.
pub(crate) fn http_error(error: &HttpError) -> AttemptError {
    if let Some(Classified(failure)) = find(error) {
        return failure.clone();
    }
    match error_response(error) {
        Some(http) => http_failure(http),
        None => transport_failure(error, &deepest(error)),
    }
}

fn http_failure(http: &HttpFailure) -> AttemptError {
    if let Some(failure) = super::s3::encryption::failure(http) {
        return failure.not_full();
    }
    match (http.status, http.code.as_str()) {
        // MinIO's codes for an object that is locked or has too few drives. Other objects remain available.
        (503, "SlowDownRead" | "SlowDownWrite" | "RequestTimeout") => {
            AttemptError::unknown(ErrorKind::Unavailable, http.to_string()).not_full()
        }
        // The server, or one of its components, is still starting.
        (503, code) if code.starts_with("XMinio") => {
            AttemptError::none(ErrorKind::Unavailable, http.to_string()).not_full()
        }
        // A throttled request had no effect. AWS uses 503 only for throttling.
        (429, _) | (_, "SlowDown") => AttemptError::none(ErrorKind::Throttled, http.to_string()).not_full(),
        (503, _) => AttemptError::none(ErrorKind::Throttled, http.to_string()),
        (507, _) | (_, "XMinioStorageFull" | "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded") => {
            AttemptError::none(ErrorKind::Full, http.to_string())
        }
        // Garage.
        (403, _) if http.message.contains("quota is reached") => {
            AttemptError::none(ErrorKind::Full, http.to_string())
        }
        // Garage also uses this code for wrong credentials.
        (403, "AccessDenied")
            if !["signature", "No such key"].iter().any(|text| http.message.contains(text)) =>
        {
            AttemptError::none(ErrorKind::Denied, format!("{http}; the request needs {}", http.permission))
        }
        (403, "SignatureDoesNotMatch") => {
            let causes = "the secret key is wrong, or a proxy does not forward the Host header unchanged";
            AttemptError::none(ErrorKind::Denied, format!("403 SignatureDoesNotMatch: {causes}")).not_full()
        }
        (400, "AuthorizationHeaderMalformed") => {
            AttemptError::none(ErrorKind::Invalid, format!("{http}; check store.s3.region")).not_full()
        }
        (300..=399, _) => {
            let remedy = "redirects are not followed, so check store.s3.endpoint and store.s3.region";
            AttemptError::none(ErrorKind::Unavailable, format!("{http}; {remedy}")).not_full()
        }
        // A proxy's response has no S3 code.
        (413, "") => {
            let remedy =
                "remove the proxy's limit on the size of requests, such as nginx's client_max_body_size";
            AttemptError::none(ErrorKind::Invalid, format!("{http}; {remedy}")).not_full()
        }
        (401 | 403, _) | (400, "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") => {
            AttemptError::none(ErrorKind::Denied, http.to_string())
        }
        (416, _) => AttemptError::none(ErrorKind::Truncated, http.to_string()),
        // The request was cut off, or damaged on its way.
        (
            400,
            "RequestTimeout"
            | "IncompleteBody"
            | "BadDigest"
            | "InvalidDigest"
            | "XAmzContentSHA256Mismatch"
            | "XAmzContentChecksumMismatch",
        ) => AttemptError::none(ErrorKind::Unavailable, http.to_string()).not_full(),
        // 409: a concurrent conditional request for this key is in progress, and a retry will see its result.
        // 499: the store or a proxy considers this client disconnected.
        (408 | 409 | 425 | 499 | 501 | 504, _) => {
            AttemptError::unknown(ErrorKind::Unavailable, http.to_string()).not_full()
        }
        (400..=499, _) => AttemptError::none(ErrorKind::Invalid, http.to_string()),
        _ => AttemptError::unknown(ErrorKind::Unavailable, http.to_string()),
    }
}

fn transport_failure(http: &HttpError, detail: &str) -> AttemptError {
    match http.kind() {
        HttpErrorKind::Connect => connect_failure(http, detail),
        HttpErrorKind::Timeout => AttemptError::unknown(ErrorKind::Timeout, detail),
        _ => AttemptError::unknown(ErrorKind::Unavailable, detail),
    }
}

fn connect_failure(error: &HttpError, detail: &str) -> AttemptError {
    let advice = match chain(error).find_map(|error| tls_error(error.downcast_ref()?)) {
        // A retry cannot fix the peer's certificate.
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::Other(rejection))) => {
            // The remedy after the reason names the options of a Kafka listener.
            let text = rejection.to_string().replace("is a CA certificate", "is self-signed or a CA");
            return AttemptError::none(ErrorKind::Untrusted, text.split(';').next().unwrap_or(detail));
        }
        Some(rustls::Error::InvalidCertificate(_)) => {
            return AttemptError::none(ErrorKind::Untrusted, detail);
        }
        Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
            "; store.s3.endpoint begins with https, but its port does not use TLS"
        }
        _ => "",
    };
    AttemptError::none(ErrorKind::Unavailable, format!("cannot connect: {detail}{advice}")).not_full()
}

/// Extracts the TLS error from nested I/O errors, which do not expose it as their source.
fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    let inner = error.get_ref()?;
    inner.downcast_ref().or_else(|| tls_error(inner.downcast_ref::<io::Error>()?))
}

/// A failure of the local file system.
pub(crate) fn io_failure(error: &io::Error, detail: &str) -> AttemptError {
    match error.kind() {
        io::ErrorKind::NotFound => AttemptError::none(ErrorKind::NotFound, detail),
        io::ErrorKind::AlreadyExists => AttemptError::none(ErrorKind::AlreadyExists, ""),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            AttemptError::none(ErrorKind::Denied, detail).not_full()
        }
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            AttemptError::none(ErrorKind::Full, detail)
        }
        _ => AttemptError::unknown(ErrorKind::Unavailable, detail),
    }
}

fn find<'a, E: StdError + 'static>(error: &'a (dyn StdError + 'static)) -> Option<&'a E> {
    chain(error).find_map(|error| error.downcast_ref::<E>())
}

/// The innermost error says what happened; the outer ones repeat it with our own key and URL.
fn deepest(error: &(dyn StdError + 'static)) -> String {
    chain(error).last().map(ToString::to_string).unwrap_or_default()
}

fn chain<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The response to a GET.
enum Response {
    Found(Box<GetResult>),
    /// The object ends before the range does.
    TooShort {
        object_size: u64,
    },
}

async fn get(
    store: &dyn ObjectStore,
    key: &str,
    range: Option<std::ops::Range<u64>>,
) -> Result<Response, AttemptError> {
    let options = GetOptions { range: range.clone().map(GetRange::Bounded), ..GetOptions::default() };
    let failure = match store.get_opts(&path(key), options).await {
        Ok(result) => return Ok(Response::Found(Box::new(result))),
        Err(error) => failure(&error),
    };
    // A range that starts past the end gives a 416 or an opaque error, so check the object's size.
    if let (Some(range), ErrorKind::Unavailable | ErrorKind::Truncated) = (range, failure.kind) {
        let object_size = head(store, key).await?.size;
        if range.end > object_size {
            return Ok(Response::TooShort { object_size });
        }
    }
    Err(failure)
}

/// Reads a range or everything.
pub(crate) async fn read(
    store: &dyn ObjectStore,
    key: &str,
    range: Option<std::ops::Range<u64>>,
) -> Result<Read, AttemptError> {
    let result = match get(store, key, range).await? {
        Response::Found(result) => result,
        Response::TooShort { object_size } => return Ok(Read { bytes: Bytes::new(), object_size }),
    };
    let object_size = result.meta.size;
    // A file is read by one call on a blocking thread; the stream would take one per 8 KiB.
    let bytes = result.bytes().await.map_err(|error| failure(&error))?;
    Ok(Read { bytes, object_size })
}

/// Requests a range, and leaves its bytes in the connection until they are polled.
pub(crate) async fn download(
    store: &dyn ObjectStore,
    key: &str,
    range: std::ops::Range<u64>,
) -> Result<Body, AttemptError> {
    Ok(match get(store, key, Some(range)).await? {
        Response::Found(result) => {
            let object_size = result.meta.size;
            Body { chunks: result.into_stream().map_err(|error| failure(&error)).boxed(), object_size }
        }
        Response::TooShort { object_size } => Body { chunks: futures::stream::empty().boxed(), object_size },
    })
}

pub(crate) async fn head(store: &dyn ObjectStore, key: &str) -> Result<ObjectInfo, AttemptError> {
    let options = GetOptions { head: true, ..GetOptions::default() };
    store.get_opts(&path(key), options).await.map(|result| info(result.meta)).map_err(|error| failure(&error))
}

pub(crate) async fn delete(store: &dyn ObjectStore, key: &str) -> Result<(), AttemptError> {
    let location = path(key);
    let mut results = store.delete_stream(futures::stream::iter([Ok(location)]).boxed());
    match results.next().await {
        None | Some(Ok(_)) => Ok(()),
        Some(Err(error)) => match failure(&error) {
            absent if absent.kind == ErrorKind::NotFound => Ok(()),
            failure => Err(failure),
        },
    }
}

pub(crate) async fn list(
    store: &dyn ObjectStore,
    prefix: &str,
    after: Option<&str>,
) -> Result<Page, AttemptError> {
    let prefix = (!prefix.is_empty()).then(|| path(prefix));
    let objects = match after {
        Some(after) => store.list_with_offset(prefix.as_ref(), &path(after)),
        None => store.list(prefix.as_ref()),
    };
    let objects: Vec<_> =
        objects.take(PAGE).map_ok(info).try_collect().await.map_err(|error| failure(&error))?;
    let more = objects.len() == PAGE;
    Ok(Page { objects, more })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_without_another_known_cause_may_mean_a_full_store() {
        let of = |status, code: &str, message: &str| {
            http_failure(&HttpFailure { status, code: code.into(), message: message.into(), permission: "" })
        };
        assert_eq!(of(403, "AccessDenied", "Forbidden: Bucket size quota is reached").kind, ErrorKind::Full);
        for (status, code) in [(403, "AccessDenied"), (500, "InternalError"), (502, ""), (503, "")] {
            assert!(of(status, code, "").may_be_full(), "{status} {code}");
        }
        for (status, code) in
            [(307, ""), (413, ""), (429, ""), (500, "kms:InternalError"), (503, "SlowDownWrite"), (504, "")]
        {
            assert!(!of(status, code, "").may_be_full(), "{status} {code}");
        }
        assert!(!io_failure(&io::ErrorKind::PermissionDenied.into(), "").may_be_full());
    }
}
