//! Keeps a MinIO without its write quorum from reporting objects as missing.
//!
//! Such a MinIO still serves reads. If too few of its remaining drives have an object, because some have not been healed yet, it responds
//! with the same 404 as for an object that never existed. Only its health endpoint shows the difference.

use std::sync::atomic::Ordering;
use std::time::Duration;

use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};
use parking_lot::Mutex;
use reqwest::Method;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::http::has_parameter;
use super::server::{Server, is_unreachable};
use crate::backend::object::{classified, http_error};
use crate::error::{AttemptError, ErrorKind};

const HEALTH_PATH: &str = "/minio/health/cluster";
/// Distinguishes the endpoint's verdict from a 503 of a proxy or of a starting server.
const QUORUM_HEADER: &str = "x-minio-write-quorum";
/// Requests share a verdict for this long.
const FRESH_FOR: Duration = Duration::from_millis(250);
/// MinIO reports its quorum before each server has reconnected to the drives that have returned.
const DOUBTED_FOR: Duration = Duration::from_secs(15);
/// The endpoint waits for a frozen server. A 404 then remains unconfirmed.
const MISSING_LIMIT: Duration = Duration::from_secs(3);
/// A listing counts without a verdict, because brokers would otherwise lose the store whenever one of its servers freezes.
const LISTING_LIMIT: Duration = Duration::from_millis(500);
const NO_QUORUM: &str = "MinIO lacks its write quorum, or has only just regained it, so it may hide objects; start its servers and drives";

/// What is known about the write quorum of the store.
#[derive(Debug)]
pub(super) struct Quorum {
    verdicts: Mutex<Verdicts>,
    /// Lets concurrent requests share one query.
    querying: Semaphore,
}

#[derive(Debug, Default)]
struct Verdicts {
    /// The time of the last verdict, and whether the quorum was lacking.
    last: Option<(Instant, bool)>,
    last_lacking: Option<Instant>,
}

impl Quorum {
    pub(super) fn new() -> Self {
        Self { verdicts: Mutex::default(), querying: Semaphore::new(1) }
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.verdicts.lock().last_lacking.is_some_and(|at| at.elapsed() < DOUBTED_FOR)
    }

    /// Sends a request, and fails if the response may hide an object.
    pub(super) async fn send(
        &self,
        server: &Server,
        request: HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let (uri, is_listing) = (request.uri().clone(), has_parameter(&request, "list-type"));
        let reads_object = matches!(request.method().as_str(), "GET" | "HEAD") && uri.query().is_none();
        let result = server.send(request).await;
        if !server.is_minio.load(Ordering::Relaxed) {
            return result;
        }
        let query = |limit| {
            let (scheme, authority) = (uri.scheme_str(), uri.authority().map(ToString::to_string));
            let url =
                format!("{}://{}{HEALTH_PATH}", scheme.unwrap_or_default(), authority.unwrap_or_default());
            Box::pin(timeout(limit, self.is_lacking(server, url)))
        };
        match &result {
            Ok(response) if reads_object && response.status() == 404 => {
                let Ok(is_lacking) = query(MISSING_LIMIT).await else {
                    return Err(unavailable("MinIO has not confirmed in time that it has its write quorum"));
                };
                if is_lacking? || self.is_doubted() {
                    return Err(unavailable(NO_QUORUM));
                }
            }
            Ok(_) if is_listing => {
                if matches!(query(LISTING_LIMIT).await, Ok(Ok(true))) {
                    return Err(unavailable(NO_QUORUM));
                }
            }
            // The verdict shows whether the object itself is damaged.
            Err(error) if http_error(error).has_response(&["503 SlowDownRead"]) => {
                let _ = query(MISSING_LIMIT).await;
            }
            _ => {}
        }
        result
    }

    async fn is_lacking(&self, server: &Server, url: String) -> Result<bool, HttpError> {
        let _turn = self.querying.acquire().await;
        let last = self.verdicts.lock().last;
        if let Some((at, is_lacking)) = last
            && at.elapsed() < FRESH_FOR
        {
            return Ok(is_lacking);
        }
        let mut request = super::request(Method::GET);
        *request.uri_mut() = url.parse().expect("its parts come from a URI");
        let is_lacking = match server.exchange(request).await {
            Ok(response) => response.status() == 503 && response.headers().contains_key(QUORUM_HEADER),
            Err(error) if is_unreachable(&error) => return Err(error),
            // A proxy may block the endpoint.
            Err(_) => false,
        };
        let (mut verdicts, now) = (self.verdicts.lock(), Instant::now());
        verdicts.last = Some((now, is_lacking));
        if is_lacking {
            verdicts.last_lacking = Some(now);
        }
        Ok(is_lacking)
    }
}

fn unavailable(detail: &str) -> HttpError {
    classified(HttpErrorKind::Unknown, AttemptError::none(ErrorKind::Unavailable, detail))
}
