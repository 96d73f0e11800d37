//! Serves one HTTP connection, for both the admin socket and the node's HTTP port.

use std::convert::Infallible;

use aquifer_runtime::CancellationToken;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Duration, timeout};

/// The largest request head, which limits the memory of an unfinished request.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// The maximum lifetime of a connection, so that a silent client cannot keep it open.
const CONNECTION_LIMIT: Duration = Duration::from_secs(60);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type ResponseFuture = BoxFuture<'static, Result<Response<Full<Bytes>>, Infallible>>;
type Handler = Box<dyn Fn(Request<Incoming>) -> ResponseFuture + Send>;

/// Serves a connection until the client closes it, its lifetime expires, or `stopping` is cancelled.
pub fn serve_connection<I, S>(stream: I, service: S, stopping: &CancellationToken) -> BoxFuture<'_, ()>
where
    I: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    S: Service<Request<Incoming>, Response = Response<Full<Bytes>>, Error = Infallible> + Send + 'static,
    S::Future: Send + 'static,
{
    serve(Box::new(stream), Box::new(move |request| Box::pin(service.call(request))), stopping)
}

/// Not generic, so that hyper's server is compiled once for TCP, TLS and Unix sockets.
fn serve(stream: Box<dyn Stream>, handler: Handler, stopping: &CancellationToken) -> BoxFuture<'_, ()> {
    let connection: BoxFuture<'static, hyper::Result<()>> = Box::pin(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .max_buf_size(MAX_HEAD_BYTES)
            .serve_connection(TokioIo::new(stream), service_fn(handler)),
    );
    Box::pin(async move {
        // A failed connection affects only its client.
        let _ = stopping.run_until_cancelled(timeout(CONNECTION_LIMIT, connection)).await;
    })
}
