//! The HTTP/1.1 client of all suites. It uses one connection for each request, and follows no redirects.
//!
//! A request fails if the connection fails or the response is not HTTP. The caller limits the time.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

const MAX_RESPONSE_BYTES: u64 = 64 << 20;

/// A complete response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body, without its transfer encoding.
    pub body: String,
    head: String,
}

impl Response {
    /// The value of the first header with this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// The value of an integer series, if the body is a page of metrics.
    pub fn metric(&self, series: &str) -> Option<u64> {
        self.body.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.trim().parse().ok())
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (head, body) = split(bytes, b"\r\n\r\n")?;
        let status = head.strip_prefix("HTTP/")?.split_whitespace().nth(1)?.parse().ok()?;
        let mut response = Self { status, body: String::new(), head: head.to_owned() };
        let is_chunked = response.header("transfer-encoding") == Some("chunked");
        let body = if is_chunked { &join_chunks(body)? } else { body };
        response.body = String::from_utf8_lossy(body).into_owned();
        Some(response)
    }
}

/// Sends a GET request to a loopback port.
pub async fn get(port: u16, path: &str) -> io::Result<Response> {
    get_from((Ipv4Addr::LOCALHOST, port).into(), path).await
}

/// Sends a GET request to an address.
pub async fn get_from(address: SocketAddr, path: &str) -> io::Result<Response> {
    request(address, "GET", path, &[], "").await
}

/// Sends a GET request to a Unix socket.
pub async fn get_from_socket(socket: &Path, path: &str) -> io::Result<Response> {
    exchange(UnixStream::connect(socket).await?, encode("localhost", "GET", path, &[], "")).await
}

/// Sends any request.
pub async fn request(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> io::Result<Response> {
    exchange(TcpStream::connect(address).await?, encode(&address.to_string(), method, path, headers, body))
        .await
}

/// Whether a GET request to a loopback port returns the status 200.
pub async fn is_ok(port: u16, path: &str) -> bool {
    get(port, path).await.is_ok_and(|response| response.status == 200)
}

fn encode(host: &str, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> String {
    let mut headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    if !body.is_empty() {
        headers += &format!("Content-Length: {}\r\n", body.len());
    }
    format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n{body}")
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: String) -> io::Result<Response> {
    stream.write_all(request.as_bytes()).await?;
    let mut bytes = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut bytes).await?;
    Response::parse(&bytes).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "not an HTTP response"))
}

fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a str, &'a [u8])> {
    let at = bytes.windows(separator.len()).position(|window| window == separator)?;
    Some((str::from_utf8(&bytes[..at]).ok()?, &bytes[at + separator.len()..]))
}

fn join_chunks(mut bytes: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let (size, rest) = split(bytes, b"\r\n")?;
        let (chunk, rest) = rest.split_at_checked(usize::from_str_radix(size, 16).ok()?)?;
        if chunk.is_empty() {
            return Some(body);
        }
        body.extend_from_slice(chunk);
        bytes = rest.strip_prefix(b"\r\n")?;
    }
}

#[cfg(test)]
mod tests {
    use super::Response;

    #[test]
    fn chunks_are_joined_and_a_missing_last_chunk_is_an_error() {
        let bytes =
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nup 1\r\n2\r\n2\n\r\n0\r\n\r\n";
        let response = Response::parse(bytes).expect("a response");
        assert_eq!((response.status, response.metric("up")), (200, Some(12)));
        assert!(Response::parse(&bytes[..bytes.len() - 5]).is_none());
    }
}
