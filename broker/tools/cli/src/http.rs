//! Requests to a node's HTTP port.

use std::time::Duration;

use aquifer_options::Secret;
use aquifer_runtime::boxed;
use aquifer_tls::{ClientTls, http_client, http_failure};
use reqwest::StatusCode;

/// The largest response body that is read.
const MAX_BODY_BYTES: usize = 16 << 20;

/// A client for the HTTP ports of nodes.
pub struct HttpClient {
    client: reqwest::Client,
    password: Option<Secret>,
    timeout: Duration,
}

impl HttpClient {
    /// Creates a client without TLS or a password. `timeout` limits each request, including its response body.
    pub fn plain(timeout: Duration) -> Self {
        Self::new(None, None, timeout)
    }

    pub(crate) fn new(tls: Option<&ClientTls>, password: Option<Secret>, timeout: Duration) -> Self {
        let client = http_client(tls).timeout(timeout).build().expect("TLS is preconfigured");
        Self { client, password, timeout }
    }

    /// Requests `path` from `address`, which is `host:port` with an optional scheme. Returns the status and the body.
    ///
    /// # Errors
    /// Why no complete response was received.
    #[boxed]
    pub async fn get(&self, address: &str, path: &str) -> Result<(StatusCode, String), String> {
        let failed = |error: reqwest::Error| match error.is_timeout() {
            true => format!("no response within {:?}", self.timeout),
            false => http_failure(&error),
        };
        let mut request = self.client.get(url(address, path)?);
        if let Some(password) = &self.password {
            request = request.bearer_auth(password.reveal());
        }
        let mut response = request.send().await.map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > MAX_BODY_BYTES {
                return Err(format!("the response is larger than {} MiB", MAX_BODY_BYTES >> 20));
            }
            body.extend_from_slice(&chunk);
        }
        Ok((response.status(), String::from_utf8_lossy(&body).into_owned()))
    }
}

/// The port is required: the default ports of HTTP and HTTPS belong to other servers, which must not receive the password.
fn url(address: &str, path: &str) -> Result<String, String> {
    // Addresses copied from a browser end in a slash.
    let trimmed = address.trim_end_matches('/');
    let (scheme, authority) = trimmed.split_once("://").unwrap_or(("http", trimmed));
    let is_valid =
        |&(host, port): &(&str, &str)| !host.contains(['/', '@', '?', '#']) && port.parse::<u16>().is_ok();
    let Some((host, port)) = authority.rsplit_once(':').filter(is_valid) else {
        return Err(format!("invalid address '{address}', expected HOST:PORT"));
    };
    Ok(match host.contains(':') && !host.starts_with('[') {
        true => format!("{scheme}://[{host}]:{port}{path}"),
        false => format!("{scheme}://{host}:{port}{path}"),
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn an_address_needs_a_port_and_may_have_a_scheme() {
        assert_eq!(url("node:9644", "/livez").as_deref(), Ok("http://node:9644/livez"));
        assert_eq!(url("https://[::1]:9644/", "/livez").as_deref(), Ok("https://[::1]:9644/livez"));
        assert_eq!(url("::1:9644", "/livez").as_deref(), Ok("http://[::1]:9644/livez"));
        for invalid in ["node", "https://node", "node:http", "node/path:9644"] {
            assert!(url(invalid, "/livez").is_err(), "{invalid}");
        }
    }

    #[tokio::test]
    async fn a_redirect_is_not_followed() {
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = server.local_addr().expect("bound").to_string();
        let serve = async {
            let (mut socket, _) = server.accept().await.expect("a connection");
            let _ = socket.read(&mut [0; 1024]).await.expect("a request");
            let response = "HTTP/1.1 302 Found\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";
            socket.write_all(response.as_bytes()).await.expect("written");
        };
        let client = HttpClient::plain(Duration::from_secs(30));
        let (response, ()) = tokio::join!(client.get(&address, "/livez"), serve);
        assert_eq!(response, Ok((StatusCode::FOUND, String::new())));
    }
}
