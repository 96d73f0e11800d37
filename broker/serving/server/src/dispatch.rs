//! Routes a frame to its handler through the table of APIs.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use crate::api::{ApiSpec, Handler};
use crate::errors::ApiError;
use crate::handlers;
use crate::peer::Peer;
use crate::quotas::Client;
use crate::reply::{self, Reply, ReplyBuilder, ReplyHeader};
use crate::server::{Context, Services};
use crate::throttle::ThrottleTime;
use aquifer_access::{Quota, Resource};
use aquifer_coordinator::{Reader, SchemaError};
use aquifer_guard::{self as guard, GuardError, HeaderError, Passed};
use aquifer_image::Image;

/// A handler's result: the response, and when the connection may start its next request.
pub enum Answer {
    /// The response is ready.
    Ready(Result<Reply, FatalRequestError>),
    /// The request cannot start yet. The connection's next request waits until it has started.
    Held(BoxFuture<'static, Answer>),
    /// The connection's next request waits for this response.
    Later(BoxFuture<'static, Result<Reply, FatalRequestError>>),
    /// Like `Later`, but the future holds no part of the request, so the request's memory is released while it waits.
    Detached(BoxFuture<'static, Result<Reply, FatalRequestError>>),
    /// The effects of the request are already ordered, so the next request need not wait for the response.
    Pipelined {
        /// The response.
        reply: BoxFuture<'static, Result<Reply, FatalRequestError>>,
        /// Delay before the next request is read.
        pause: Duration,
    },
    /// The request has no response (Produce with acks=0).
    Nothing {
        /// Delay before the next request is read.
        pause: Duration,
    },
    /// The request changes the login state. The connection owns that state, so it answers the request itself.
    Login(Box<Call>),
}

/// An error that closes the connection, because the protocol has no response for it.
#[derive(Debug, thiserror::Error)]
pub enum FatalRequestError {
    /// The header is malformed.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The body is malformed.
    #[error(transparent)]
    Guard(#[from] GuardError),
    /// The decoder found an error that the guard does not check for, such as invalid UTF-8.
    #[error("malformed {api} request version {version}: {reason}")]
    Decode {
        /// Name of the API.
        api: &'static str,
        /// Version of the request.
        version: i16,
        /// The decoder's error.
        reason: String,
    },
    /// The API key is not in the table.
    #[error(
        "client `{client}` sent a request with unsupported API key {key}; ApiVersions lists the supported APIs"
    )]
    UnknownApi {
        /// The client id.
        client: String,
        /// API key of the request.
        key: i16,
    },
    /// The version is outside the API's range.
    #[error(
        "client `{client}` sent {} version {version}, but this broker supports versions {} to {}; use a client release that supports \
         one of them, or raise the broker version in the client's configuration",
        .api.shape.api,
        .api.served().start(),
        .api.served().end()
    )]
    UnknownVersion {
        /// The client id.
        client: String,
        /// The requested API.
        api: &'static ApiSpec,
        /// Version of the request.
        version: i16,
    },
    /// The version is a legacy version, and those are disabled.
    #[error(
        "client `{client}` sent {} version {version}, which Kafka 4 has removed, and legacy.protocol.enable is false; use a client \
         release that supports version {} or later, or raise the broker version in the client's configuration",
        .api.shape.api,
        .api.current_from
    )]
    LegacyVersion {
        /// The client id.
        client: String,
        /// The requested API.
        api: &'static ApiSpec,
        /// Version of the request.
        version: i16,
    },
    /// The response is too large, or a handler set a field that the version does not have.
    #[error("could not encode {api} response version {version}: {reason}")]
    Encode {
        /// Name of the API.
        api: &'static str,
        /// Version of the request.
        version: i16,
        /// The encoder's error.
        reason: String,
    },
    /// The protocol requires closing the connection, as after a failed Produce with acks=0.
    #[error("{0}")]
    Close(String),
    /// The client follows a moved partition more smoothly after a closed connection than after an error.
    #[error("the client fetched a partition that has moved to another broker")]
    LeaderMoved,
}

/// One request, with everything that its handler needs.
pub struct Call {
    pub(crate) context: Arc<Context>,
    /// The client's principal, address and listener.
    pub(crate) peer: Arc<Peer>,
    pub(crate) api: &'static ApiSpec,
    pub(crate) version: i16,
    /// The version that the client sent, if the request was converted to `version`.
    converted_from: Option<i16>,
    pub(crate) header: ReplyHeader,
    pub(crate) client_id: Option<StrBytes>,
    /// The body, checked by the guard.
    pub(crate) body: BytesMut,
    /// The body has an allocation of its own (see `Frame::alone`).
    pub(crate) alone: bool,
    /// Bytes of the whole request.
    pub(crate) frame_bytes: usize,
    /// Throttle time of the response, in milliseconds.
    pause_ms: AtomicU64,
}

/// A request that passed the guard.
pub(crate) enum Admitted {
    Call {
        call: Call,
        handler: Handler,
        passed: Passed,
    },
    /// ApiVersions in an unsupported version. The response has version 0.
    UnknownApiVersions(ReplyHeader, &'static ApiSpec),
}

/// Checks a frame's header and body against the table.
pub(crate) fn admit(
    context: &Arc<Context>,
    peer: &Arc<Peer>,
    client_id: &mut ClientId,
    mut bytes: BytesMut,
    alone: bool,
) -> Result<Admitted, FatalRequestError> {
    let (key, version, correlation_id) = guard::parse_prefix(&bytes)?;
    let frame_bytes = bytes.len();
    let client = || guard::parse_header(&bytes, false).ok()?.client_id.map(str::to_owned);
    let Some((api, handler)) = context.apis.get(key) else {
        return Err(FatalRequestError::UnknownApi { client: client().unwrap_or_default(), key });
    };
    if !api.served().contains(&version) {
        // A newer client learns from this response which version to use.
        if key == handlers::api_versions::KEY {
            return Ok(Admitted::UnknownApiVersions(ReplyHeader { correlation_id, tagged: false }, api));
        }
        return Err(FatalRequestError::UnknownVersion { client: client().unwrap_or_default(), api, version });
    }
    let flexible = version >= api.shape.flexible_from;
    let header = guard::parse_header(&bytes, flexible)?;
    if version < api.current_from {
        let client = header.client_id.unwrap_or_default();
        context.legacy.record(peer, client, api, version, context.services.clock.wall_ms());
        if !context.config.legacy_protocol {
            return Err(FatalRequestError::LegacyVersion { client: client.to_owned(), api, version });
        }
    }
    let client_id = client_id.same(header.client_id);
    let passed = guard::check(api.shape, version, &bytes[header.body..])?;
    let body = header.body;
    bytes.advance(body);
    // ApiVersions responses never have tags: a client reads them before it knows our versions.
    let tagged = flexible && key != handlers::api_versions::KEY;
    let header = ReplyHeader { correlation_id, tagged };
    let call = Call {
        context: context.clone(),
        peer: peer.clone(),
        api,
        version,
        converted_from: None,
        header,
        client_id,
        body: bytes,
        alone,
        frame_bytes,
        pause_ms: AtomicU64::new(0),
    };
    // What a thread did since the last request is paid for with this one, whose reply can say so.
    if context.quotas.limits(Quota::ThreadTime) && peer.is_known() {
        call.charge(Quota::ThreadTime, peer.take_work().as_secs_f64() * 100.0);
    }
    Ok(Admitted::Call { call, handler: handler.clone(), passed })
}

/// The client id of a connection's last request: clients do not change it, so it is copied once.
#[derive(Debug, Default)]
pub(crate) struct ClientId(Option<StrBytes>);

impl ClientId {
    fn same(&mut self, id: Option<&str>) -> Option<StrBytes> {
        if self.0.as_deref() != id {
            self.0 = id.map(|id| StrBytes::from_string(id.to_owned()));
        }
        self.0.clone()
    }
}

impl Admitted {
    /// Memory that decoding takes beside the frame.
    pub(crate) fn decoded_bytes(&self) -> usize {
        match self {
            Self::Call { passed, .. } => passed.decoded_bytes(),
            Self::UnknownApiVersions(..) => 0,
        }
    }

    /// Starts the answer.
    pub(crate) fn handle(self) -> Answer {
        match self {
            Self::Call { call, handler, .. } => call.handle(handler),
            Self::UnknownApiVersions(header, api) => handlers::api_versions::unsupported(header, api),
        }
    }
}

impl Call {
    /// The version of the request, in which the response is encoded too.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Decodes and encodes as `version` from now on. For versions that `kafka-protocol` lacks and whose layout equals that of `version`.
    pub fn treat_as_version(&mut self, version: i16) {
        self.version = version;
    }

    /// The client id in the request header.
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// The address of the client.
    pub fn client_ip(&self) -> IpAddr {
        self.peer.ip
    }

    /// The cluster metadata that this node has now.
    pub fn image(&self) -> Arc<Image> {
        self.context.image()
    }

    /// The other parts of the node.
    pub fn services(&self) -> &Services {
        &self.context.services
    }

    /// Runs the handler, unless the client lacks a cluster permission that the API requires.
    fn handle(mut self, handler: Handler) -> Answer {
        if let Some(version) = self.api.converted_version(self.version)
            && let Err(error) = self.convert_request(version)
        {
            return Answer::Ready(Err(error));
        }
        match self.api.needs.map(|need| (need, self.allow(need.operation, Resource::Cluster))) {
            Some((need, Err(failure))) => (need.refuse)(self, failure),
            Some((_, Ok(()))) | None => handler.run(self),
        }
    }

    fn convert_request(&mut self, version: i16) -> Result<(), FatalRequestError> {
        let converted = guard::convert(self.api.shape, self.version, version, &self.body);
        self.body = converted.map_err(|error| FatalRequestError::Decode {
            api: self.api.shape.api,
            version: self.version,
            reason: error.to_string(),
        })?;
        self.converted_from = Some(std::mem::replace(&mut self.version, version));
        Ok(())
    }

    /// Converts an encoded response to the legacy `version` that the client sent.
    fn convert_response(&self, body: &[u8], version: i16) -> Result<Reply, String> {
        let shape = guard::shapes::responses::of(self.api.key).ok_or("the response has no layout")?;
        let body = guard::convert(shape, self.version, version, body).map_err(|error| error.to_string())?;
        reply::from_body(self.header, &body, (self.pause(), ThrottleTime::of(self.api.key, version)))
    }

    /// Whose quotas count for it.
    pub(crate) fn client(&self) -> Client<'_> {
        Client {
            user: self.peer.principal().name(),
            client_id: self.client_id.as_deref().unwrap_or_default(),
        }
    }

    /// Notes what the client used. If that exceeds its quota, the reply makes it pause.
    pub(crate) fn charge(&self, quota: Quota, used: f64) {
        if self.context.quotas.limits(quota) {
            self.throttle(self.context.quotas.charge(quota, self.client(), used));
        }
    }

    /// Goes on only if the client's quota lets it create or delete so many partitions. Versions below `known_from` do not know the error:
    /// their clients are let through and pause afterwards.
    pub(crate) fn allow_change(&self, partitions: usize, known_from: i16) -> Result<(), ApiError> {
        let quotas = &self.context.quotas;
        if !quotas.limits(Quota::Mutations) {
            return Ok(());
        }
        if self.version < known_from {
            self.charge(Quota::Mutations, partitions as f64);
            return Ok(());
        }
        let spent = quotas.spend(Quota::Mutations, self.client(), partitions as f64);
        spent.map(drop).map_err(|pause| {
            self.throttle(pause);
            ApiError::new(Code::ThrottlingQuotaExceeded, "The throttling quota has been exceeded.")
        })
    }

    /// Makes the client pause for so long at least.
    pub(crate) fn throttle(&self, pause: Duration) {
        let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        if pause_ms > 0 && self.pause_ms.fetch_max(pause_ms, Ordering::Relaxed) == 0 {
            self.context.metrics.throttled_requests.add(1);
        }
    }

    /// For how long the client has to pause because of its quotas.
    pub(crate) fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms.load(Ordering::Relaxed))
    }

    /// Decodes the request. Call it at most once.
    pub fn decode<M: Decodable>(&mut self) -> Result<M, FatalRequestError> {
        // All of it, so that the frame goes with what was decoded.
        let mut body = std::mem::take(&mut self.body).freeze();
        M::decode(&mut body, self.version).map_err(|error| FatalRequestError::Decode {
            api: self.api.shape.api,
            version: self.version,
            reason: error.to_string(),
        })
    }

    /// Decodes a request with `read`, for a version that `kafka-protocol` lacks. Call it at most once.
    pub fn read<T>(
        &mut self,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, SchemaError>,
    ) -> Result<T, FatalRequestError> {
        let body = std::mem::take(&mut self.body);
        read(&mut Reader::new("request", &body)).map_err(|error| FatalRequestError::Decode {
            api: self.api.shape.api,
            version: self.version,
            reason: error.to_string(),
        })
    }

    /// Encodes the response.
    pub(crate) fn reply<M: Encodable>(&self, message: &M) -> Result<Reply, FatalRequestError> {
        if self.converted_from.is_some() {
            return self.reply_with(self.body(message)?);
        }
        let throttled = (self.pause(), ThrottleTime::of(self.api.key, self.version));
        reply::encode(self.header, self.version, message, throttled)
            .map_err(|reason| self.not_encoded(reason))
    }

    /// Encodes a response for all who ask the same.
    pub(crate) fn body<M: Encodable>(&self, message: &M) -> Result<Bytes, FatalRequestError> {
        reply::body(self.version, message).map_err(|reason| self.not_encoded(reason))
    }

    /// A response whose body is there already.
    pub(crate) fn reply_with(&self, body: Bytes) -> Result<Reply, FatalRequestError> {
        if let Some(version) = self.converted_from {
            return self.convert_response(&body, version).map_err(|reason| self.not_encoded(reason));
        }
        let mut builder = ReplyBuilder::new(self.header, 0).pause(self.pause());
        match ThrottleTime::of(self.api.key, self.version) {
            // All others get the same bytes, with another time.
            ThrottleTime::At(at) if !self.pause().is_zero() => {
                builder.share(body.slice(..at));
                builder.put_throttle_time();
                builder.share(body.slice(at + 4..));
            }
            _ => builder.share(body),
        }
        builder
            .finish()
            .ok_or_else(|| self.not_encoded("the response exceeds the maximum frame size".to_owned()))
    }

    fn not_encoded(&self, reason: String) -> FatalRequestError {
        FatalRequestError::Encode { api: self.api.shape.api, version: self.version, reason }
    }

    /// Decodes the request and responds immediately with the result of `answer`.
    pub fn now<Req, Resp>(mut self, answer: impl FnOnce(&Self, Req) -> Resp) -> Answer
    where
        Req: Decodable,
        Resp: Encodable,
    {
        Answer::Ready(self.decode().and_then(|request| {
            let response = answer(&self, request);
            self.reply(&response)
        }))
    }

    /// Decodes the request and responds when `answer` completes. The connection's next request waits until then.
    pub fn later<Req, Resp, F>(self, answer: impl FnOnce(Arc<Call>, Req) -> F) -> Answer
    where
        Req: Decodable,
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        self.begin(answer).map_or_else(|refusal| Answer::Ready(Err(refusal)), Answer::Later)
    }

    /// Like [`later`](Self::later), for a request that is already decoded.
    pub fn later_to<Req, Resp, F>(
        self,
        request: Result<Req, FatalRequestError>,
        answer: impl FnOnce(Arc<Call>, Req) -> F,
    ) -> Answer
    where
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        match request {
            Ok(request) => Answer::Later(self.respond(request, answer)),
            Err(refusal) => Answer::Ready(Err(refusal)),
        }
    }

    /// Like [`later`](Self::later), for a response that waits for other clients. The request's memory is released during the wait, so
    /// `answer` must copy the parts that it needs before it returns its future.
    pub fn detached<Req, Resp, F>(self, answer: impl FnOnce(Arc<Call>, Req) -> F) -> Answer
    where
        Req: Decodable,
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        self.begin(answer).map_or_else(|refusal| Answer::Ready(Err(refusal)), Answer::Detached)
    }

    fn begin<Req, Resp, F>(
        mut self,
        answer: impl FnOnce(Arc<Call>, Req) -> F,
    ) -> Result<BoxFuture<'static, Result<Reply, FatalRequestError>>, FatalRequestError>
    where
        Req: Decodable,
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        let request = self.decode()?;
        Ok(self.respond(request, answer))
    }

    fn respond<Req, Resp, F>(
        self,
        request: Req,
        answer: impl FnOnce(Arc<Call>, Req) -> F,
    ) -> BoxFuture<'static, Result<Reply, FatalRequestError>>
    where
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        let call = Arc::new(self);
        let response = answer(call.clone(), request);
        Box::pin(async move {
            let response = response.await;
            call.reply(&response)
        })
    }
}
