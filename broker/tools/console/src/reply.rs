//! HTTP responses with the console's security headers.

use bytes::Bytes;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use maud::Markup;

/// Allows scripts, styles and form targets only from this node, and forbids embedding the pages in frames.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

const GUARDS: [(HeaderName, &str); 5] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // Forms need the `Origin` header, which `no-referrer` would set to null.
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
];

pub(crate) type Reply = Response<Bytes>;

/// An HTML page. It must not be cached, because its content depends on the user and the time.
pub(crate) fn page(status: StatusCode, markup: Markup) -> Reply {
    let mut reply = file("text/html; charset=utf-8", Bytes::from(markup.into_string()));
    *reply.status_mut() = status;
    reply.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}

/// JSON lines that the browser saves as a file. `name` is a topic's name, which needs no escaping.
pub(crate) fn download(name: &str, lines: String) -> Reply {
    let mut reply = file("application/x-ndjson", Bytes::from(lines));
    let disposition = HeaderValue::from_str(&format!("attachment; filename=\"{name}.jsonl\""));
    let headers = reply.headers_mut();
    headers
        .insert(header::CONTENT_DISPOSITION, disposition.unwrap_or(HeaderValue::from_static("attachment")));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    reply
}

/// A static file whose content never changes for a given URL.
pub(crate) fn asset(content_type: &'static str, text: &'static str) -> Reply {
    let mut reply = file(content_type, Bytes::from_static(text.as_bytes()));
    let forever = HeaderValue::from_static("public, max-age=31536000, immutable");
    reply.headers_mut().insert(header::CACHE_CONTROL, forever);
    reply
}

/// A redirect that the browser follows with GET.
pub(crate) fn redirect(to: &str) -> Reply {
    let mut reply = file("text/plain", Bytes::new());
    *reply.status_mut() = StatusCode::SEE_OTHER;
    // `link` produces only ASCII URLs.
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
