//! Serves the console or the catalog on the HTTP port. Separate limits keep them from blocking health probes and metrics scrapers.

use std::time::Duration;

use aquifer_console::{Catalog, Console, Delay, HttpPeer};
use aquifer_runtime::PendingSlot;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// The maximum number of concurrent browser requests; a page needs three or four. Further requests wait in order.
const MOST_REQUESTS: usize = 32;
/// How long a request waits for a permit to run.
const PLACE_LIMIT: Duration = Duration::from_secs(5);
/// The largest form.
const MOST_FORM_BYTES: usize = 64 << 10;
/// The time limit of a request, including the time to receive its form.
const ANSWER_LIMIT: Duration = Duration::from_secs(40);

pub(crate) enum Application {
    Console(Box<Console>),
    Catalog(Box<Catalog>),
}

pub(crate) struct ApplicationPort {
    pub(crate) application: Application,
    places: Semaphore,
}

impl Application {
    /// Whether a path is one of its own.
    pub(crate) fn has(&self, path: &str) -> bool {
        match self {
            Self::Console(_) => Console::has(path),
            Self::Catalog(_) => Catalog::has(path),
        }
    }

    /// Whether its requests carry a user's credentials in the place of `http.password`.
    pub(crate) fn reads_authorization(&self) -> bool {
        matches!(self, Self::Catalog(catalog) if catalog.has_users())
    }
}

impl ApplicationPort {
    pub(crate) fn new(application: Application) -> Self {
        Self { application, places: Semaphore::new(MOST_REQUESTS) }
    }

    /// Answers a request on the connection that holds `slot`.
    pub(crate) async fn answer(
        &self,
        request: Request<Incoming>,
        peer: HttpPeer,
        slot: &PendingSlot,
    ) -> Response<Full<Bytes>> {
        let answered = timeout(ANSWER_LIMIT, self.answer_whole(request, peer, slot)).await;
        let late = || short(StatusCode::GATEWAY_TIMEOUT, "the cluster did not respond in time; try again\n");
        let mut response = answered.unwrap_or_else(|_| late());
        if let Some(Delay(delay)) = response.extensions_mut().remove() {
            sleep(delay).await;
        }
        // Browsers would otherwise keep the port's few connections open.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        response
    }

    async fn answer_whole(
        &self,
        request: Request<Incoming>,
        peer: HttpPeer,
        slot: &PendingSlot,
    ) -> Response<Full<Bytes>> {
        let (head, body) = request.into_parts();
        // A form that arrives slowly holds no permit, and its connection can be evicted.
        let Ok(body) = Limited::new(body, MOST_FORM_BYTES).collect().await else {
            return short(StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large or incomplete\n");
        };
        let Ok(_place) = timeout(PLACE_LIMIT, self.places.acquire()).await else {
            return short(StatusCode::SERVICE_UNAVAILABLE, "too many concurrent requests; try again\n");
        };
        let _busy = slot.busy();
        let request = Request::from_parts(head, body.to_bytes());
        let response = match &self.application {
            Application::Console(console) => console.answer(&request, peer).await,
            Application::Catalog(catalog) => catalog.answer(&request, peer).await,
        };
        response.map(Full::new)
    }
}

fn short(status: StatusCode, text: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from_static(text.as_bytes())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
