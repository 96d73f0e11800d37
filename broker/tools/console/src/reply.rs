//! Answers with the headers that keep a page to itself.

use bytes::Bytes;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use maud::Markup;

/// Scripts and styles come from the node alone, forms go to it alone, and nobody shows its pages inside others.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

const GUARDS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // Forms need an origin, which `no-referrer` would take from them.
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
];

pub(crate) type Reply = Response<Bytes>;

/// A page. What it shows is of one user and one moment, so that nothing keeps it.
pub(crate) fn page(status: StatusCode, markup: Markup) -> Reply {
    let mut reply = file("text/html; charset=utf-8", Bytes::from(markup.into_string()));
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}

/// A file that never changes under its address.
pub(crate) fn asset(content_type: &'static str, text: &'static str) -> Reply {
    let mut reply = file(content_type, Bytes::from_static(text.as_bytes()));
    let forever = HeaderValue::from_static("public, max-age=31536000, immutable");
    reply.headers_mut().insert(header::CACHE_CONTROL, forever);
    reply
}

/// Sends the browser elsewhere, to be read with GET.
pub(crate) fn redirect(to: &str) -> Reply {
    let mut reply = file("text/plain", Bytes::new());
    *reply.status_mut() = StatusCode::SEE_OTHER;
    // Addresses are made by `link`, of ASCII only.
    let to = HeaderValue::from_str(to).unwrap_or(HeaderValue::from_static(crate::PATH));
    reply.headers_mut().insert(header::LOCATION, to);
    reply.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}

fn file(content_type: &'static str, body: Bytes) -> Reply {
    let mut reply = Response::new(body);
    let headers = reply.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in GUARDS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    reply
}
