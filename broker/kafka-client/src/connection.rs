//! One connection to a broker: version negotiation, framing, and validation of responses.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use aquifer_guard::check_response;
use aquifer_runtime::{Resolver, boxed};
use aquifer_tls::{ClientTls, is_tls_failure, remedy};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::try_join;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

use crate::apis::{AnyRequest, Api};
use crate::config::{ClientConfig, ConfigError};
use crate::error::{ClientError, accepted};
use crate::login::{SaslCredentials, log_in};
use crate::raw::{ByteStream, Dialer};

/// The largest answer that is read.
const MOST_ANSWER_BYTES: usize = 256 << 20;
/// Beyond this size, a response's buffer grows with the received bytes, not with the announced length.
const READ_AHEAD_BYTES: usize = 32 << 20;

const CHECK_PROTOCOL: &str = "the connection was closed; check that security.protocol matches the listener, which may require TLS or \
    SASL, and see the broker's log, which also shows whether it has reached max.connections";
const CLOSED: &str = "the connection was closed; the broker may have stopped, so see its log";
/// A broker that cannot verify a login closes the connection, because clients treat an authentication error as permanent.
const LOGIN_UNDECIDED: &str = "the broker closed the connection without accepting or rejecting the credentials; it may be unable to \
    use its LDAP directory, identity provider or keytab, so see the broker's log";
const CERTIFICATE_REFUSED: &str = "the broker closed the connection after the TLS handshake; it may have rejected the client's \
    certificate, be unable to use its LDAP directory, or have too many connections, so see the broker's log";

/// The settings that all connections of a client share.
#[derive(Debug)]
pub(crate) struct Connector {
    client_id: StrBytes,
    limit: Duration,
    tls: Option<ClientTls>,
    login: Option<SaslCredentials>,
    /// Addresses that the user gave. Others come from the brokers.
    given: Vec<String>,
    dialer: Option<Arc<dyn Dialer>>,
}

/// A connection to a broker. Drop it after a call has failed or was cancelled.
pub(crate) struct Connection {
    address: String,
    client_id: StrBytes,
    limit: Duration,
    stream: Box<dyn ByteStream>,
    is_encrypted: bool,
    correlation: i32,
    /// The lowest and the highest version that the broker supports, by API key.
    served: BTreeMap<i16, (i16, i16)>,
    /// When the connection must be replaced, because its SASL session is about to expire.
    replace_at: Option<Instant>,
}

/// The body of a response whose lengths and counts have been validated.
pub(crate) struct RawResponse {
    address: String,
    version: i16,
    body: Bytes,
}

impl RawResponse {
    /// `T` must be the response type of the request, because only that layout was validated.
    pub(crate) fn decode<T: Decodable>(mut self) -> Result<T, ClientError> {
        match T::decode(&mut self.body, self.version) {
            Ok(response) => Ok(response),
            Err(error) => Err(ClientError::Malformed { address: self.address, reason: error.to_string() }),
        }
    }
}

impl Connector {
    pub(crate) fn new(config: &ClientConfig) -> Result<Self, ConfigError> {
        Ok(Self {
            client_id: StrBytes::from_string(config.options.client_id.clone()),
            limit: config.options.request_timeout,
            tls: config.client_tls()?,
            login: config.login()?,
            given: config.options.bootstrap_servers.clone(),
            dialer: config.dialer.clone(),
        })
    }

    /// Connects to `address`, `host:port`, and logs in.
    #[boxed]
    pub(crate) async fn connect(&self, address: &str) -> Result<Connection, ClientError> {
        let opened = timeout(self.limit, self.open(address)).await;
        let late = || ClientError::Timeout { address: address.to_owned(), limit: self.limit };
        let stream = opened.map_err(|_| late())?.map_err(|error| self.unreached(address, &error))?;
        let mut connection = Connection {
            address: address.to_owned(),
            client_id: self.client_id.clone(),
            limit: self.limit,
            stream,
            is_encrypted: self.tls.is_some(),
            correlation: 0,
            served: BTreeMap::new(),
            replace_at: None,
        };
        connection.learn_versions().await?;
        if let Some(login) = &self.login {
            connection.replace_at = Box::pin(log_in(&mut connection, login)).await?;
        }
        Ok(connection)
    }

    /// Resolves the name in `address` in the background, so that a later connection does not depend on the name servers.
    pub(crate) fn prefetch(&self, address: &str) {
        if self.dialer.is_none() {
            Resolver::system().prefetch_with_port(address);
        }
    }

    async fn open(&self, address: &str) -> io::Result<Box<dyn ByteStream>> {
        if let Some(dialer) = &self.dialer {
            return dialer.dial(address).await;
        }
        let stream = Resolver::system().connect(address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        Ok(Box::new(tls.connect(host(address), stream).await?))
    }

    /// The error for an unreachable address. It names the option that the address comes from.
    fn unreached(&self, address: &str, error: &io::Error) -> ClientError {
        let from = match self.given.iter().any(|given| given == address) {
            true => "--bootstrap-server, or bootstrap.servers in the client configuration",
            false => "a broker's advertised.listeners",
        };
        match broken(address, error, CHECK_PROTOCOL) {
            ClientError::Connection { address, reason, is_tls_failure } if remedy(error).is_none() => {
                let reason = format!("{reason} (the address is from {from})");
                ClientError::Connection { address, reason, is_tls_failure }
            }
            other => other,
        }
    }
}

impl Connection {
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn host(&self) -> &str {
        host(&self.address)
    }

    /// The value of `request.timeout.ms`.
    pub(crate) fn request_limit(&self) -> Duration {
        self.limit
    }

    /// Whether the broker may soon close the connection because its SASL session expires (KIP-368).
    pub(crate) fn is_expiring(&self) -> bool {
        self.replace_at.is_some_and(|at| Instant::now() >= at)
    }

    /// Sends `request` in the newest version that both sides know, and waits for the response.
    pub(crate) async fn call<R: Api>(&mut self, request: &R) -> Result<R::Response, ClientError> {
        self.send(request).await?.decode()
    }

    /// Like [`Self::call`], without decoding the response.
    pub(crate) async fn send(&mut self, request: &dyn AnyRequest) -> Result<RawResponse, ClientError> {
        self.send_in(self.version(request)?, request).await
    }

    /// Sends all requests without waiting for a response, and passes each response to `receive` when it arrives.
    pub(crate) async fn call_all<R: Api>(
        &mut self,
        requests: &[R],
        mut receive: impl FnMut(R::Response),
    ) -> Result<(), ClientError> {
        let (mut frames, mut awaited) = (Vec::new(), Vec::new());
        for request in requests {
            let version = self.version(request)?;
            self.correlation = self.correlation.wrapping_add(1);
            frames.push(self.frame(version, request)?);
            awaited.push((self.correlation, version, request));
        }
        let (address, limit) = (&self.address, self.limit);
        let failed = |error| broken(address, &error, CLOSED);
        // A broker stops reading requests while its responses are not read.
        let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
        let read = async {
            for (correlation, version, request) in awaited {
                let answer = timeout(limit, read_frame(&mut reader)).await;
                let answer = answer.map_err(|_| ClientError::Timeout { address: address.clone(), limit })?;
                receive(validate(address, correlation, version, request, answer.map_err(failed)?)?.decode()?);
            }
            Ok(())
        };
        let write = async {
            for frame in frames {
                writer.write_all(&frame).await.map_err(failed)?;
            }
            writer.flush().await.map_err(failed)
        };
        try_join(read, write).await.map(drop)
    }

    fn version(&self, request: &dyn AnyRequest) -> Result<i16, ClientError> {
        let api = request.response_shape().api;
        let unsupported = || ClientError::Unsupported { address: self.address.clone(), api };
        let (lowest, highest) = *self.served.get(&request.key()).ok_or_else(unsupported)?;
        let version = highest.min(*request.versions().end());
        (version >= lowest && version >= *request.versions().start())
            .then_some(version)
            .ok_or_else(unsupported)
    }

    async fn learn_versions(&mut self) -> Result<(), ClientError> {
        let response: ApiVersionsResponse =
            self.send_in(0, &ApiVersionsRequest::default()).await?.decode()?;
        accepted(&self.address, response.error_code, None)?;
        self.served =
            response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version))).collect();
        Ok(())
    }

    async fn send_in(&mut self, version: i16, request: &dyn AnyRequest) -> Result<RawResponse, ClientError> {
        self.correlation = self.correlation.wrapping_add(1);
        let frame = self.frame(version, request)?;
        let answer = timeout(self.limit, exchange(&mut self.stream, &frame)).await;
        let late = || ClientError::Timeout { address: self.address.clone(), limit: self.limit };
        // After a successful handshake, the security protocol is not the cause.
        let if_closed = match ApiKey::try_from(request.key()) {
            Ok(ApiKey::SaslAuthenticate) => LOGIN_UNDECIDED,
            Ok(ApiKey::ApiVersions) if self.is_encrypted => CERTIFICATE_REFUSED,
            // A listener that requires SASL answers the first request, ApiVersions, and closes after the second one.
            _ if self.correlation > 2 => CLOSED,
            _ => CHECK_PROTOCOL,
        };
        let answer = answer.map_err(|_| late())?.map_err(|error| broken(&self.address, &error, if_closed))?;
        validate(&self.address, self.correlation, version, request, answer)
    }

    fn frame(&self, version: i16, request: &dyn AnyRequest) -> Result<BytesMut, ClientError> {
        let unfit = |error: String| ClientError::Records {
            what: format!("{} request version {version}", request.response_shape().api),
            reason: error,
        };
        let header = RequestHeader::default()
            .with_request_api_key(request.key())
            .with_request_api_version(version)
            .with_correlation_id(self.correlation)
            .with_client_id(Some(self.client_id.clone()));
        let mut frame = BytesMut::new();
        frame.put_u32(0);
        header
            .encode(&mut frame, request.request_header_version(version))
            .map_err(|error| unfit(error.to_string()))?;
        request.encode_body(&mut frame, version).map_err(unfit)?;
        let length =
            i32::try_from(frame.len() - 4).map_err(|_| unfit("the request is too large".to_owned()))?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Ok(frame)
    }
}

fn validate(
    address: &str,
    correlation: i32,
    version: i16,
    request: &dyn AnyRequest,
    mut answer: Bytes,
) -> Result<RawResponse, ClientError> {
    let malformed = |reason: String| ClientError::Malformed { address: address.to_owned(), reason };
    // The shortest header is a correlation id. A header with tagged fields has at least one more byte.
    let header_version = request.response_header_version(version);
    if answer.len() < 4 + usize::from(header_version > 0) {
        return Err(malformed(format!("the response is only {} bytes long", answer.len())));
    }
    let header =
        ResponseHeader::decode(&mut answer, header_version).map_err(|error| malformed(error.to_string()))?;
    if header.correlation_id != correlation {
        return Err(malformed(format!(
            "the correlation id is {} instead of {correlation}",
            header.correlation_id
        )));
    }
    // Validates the counts first, because the decoder allocates memory for any count.
    check_response(request.response_shape(), version, &answer)
        .map_err(|error| malformed(error.to_string()))?;
    Ok(RawResponse { address: address.to_owned(), version, body: answer })
}

fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

async fn exchange(stream: &mut Box<dyn ByteStream>, frame: &[u8]) -> io::Result<Bytes> {
    stream.write_all(frame).await?;
    stream.flush().await?;
    read_frame(stream).await
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).await?;
    let length = (&length[..]).get_u32() as usize;
    if length > MOST_ANSWER_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the server does not use the Kafka protocol, or requires TLS (check security.protocol)",
        ));
    }
    let mut answer = BytesMut::with_capacity(length.min(READ_AHEAD_BYTES));
    let mut stream = stream.take(length as u64);
    while answer.len() < length {
        if stream.read_buf(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(answer.freeze())
}

fn broken(address: &str, error: &io::Error, if_closed: &str) -> ClientError {
    let reason = match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => if_closed.to_owned(),
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        _ => match remedy(error) {
            Some(remedy) => format!("TLS: {error}; {remedy}"),
            None => error.to_string(),
        },
    };
    ClientError::Connection { address: address.to_owned(), reason, is_tls_failure: is_tls_failure(error) }
}
