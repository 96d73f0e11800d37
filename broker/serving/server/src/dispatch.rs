//! From a frame to its handler, through the one table of APIs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use crate::api::Api;
use crate::errors::Failure;
use crate::handlers;
use crate::login::Peer;
use crate::quotas::Client;
use crate::reply::{self, Reply, ReplyBuilder, ReplyHeader};
use crate::server::Context;
use crate::throttle::ThrottleTime;
use aquifer_access::{Quota, Resource};
use aquifer_coordinator::{Reader, SchemaError};
use aquifer_guard::{self as guard, GuardError, HeaderError, Passed};

/// What a handler says about its reply.
pub(crate) enum Answer {
    /// Here it is.
    Ready(Result<Reply, Refusal>),
    /// It cannot be taken up yet; the next request of the connection waits until it was.
    Held(BoxFuture<'static, Answer>),
    /// The next request of the connection waits for this one.
    Later(BoxFuture<'static, Result<Reply, Refusal>>),
    /// As `Later`, and the answer keeps nothing of the request: its memory is free while others are waited for.
    Detached(BoxFuture<'static, Result<Reply, Refusal>>),
    /// The effects of this request are ordered already; the next one may begin after `pause`.
    Pipelined { reply: BoxFuture<'static, Result<Reply, Refusal>>, pause: Duration },
    /// This request has no reply (Produce with acks=0); the next one may begin after `pause`.
    Nothing { pause: Duration },
}

/// Why a request closes its connection instead of being answered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    /// The header is malformed.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The body is malformed.
    #[error(transparent)]
    Guard(#[from] GuardError),
    /// The decoder found what the guard does not look at (a string that is not UTF-8, say).
    #[error("malformed {api} request version {version}: {reason}")]
    Decode {
        /// Kafka's name.
        api: &'static str,
        /// As sent.
        version: i16,
        /// The decoder's words.
        reason: String,
    },
    /// Not in the table.
    #[error("client `{client}` asks for API key {key}, which is not served here; ApiVersions lists what is")]
    UnknownApi {
        /// What the client calls itself.
        client: String,
        /// As sent.
        key: i16,
    },
    /// Not in the API's range.
    #[error(
        "client `{client}` asks for {} version {version}, and {} to {} are served: it needs a release that speaks them, or a newer \
         broker version in its settings",
        .api.shape.api,
        .api.served().start(),
        .api.served().end()
    )]
    UnknownVersion {
        /// What the client calls itself.
        client: String,
        /// Its row in the table.
        api: &'static Api,
        /// As sent.
        version: i16,
    },
    /// A bug of ours: an answer that cannot be encoded.
    #[error("a {api} response version {version} could not be encoded: {reason}")]
    Encode {
        /// Kafka's name.
        api: &'static str,
        /// As sent.
        version: i16,
        /// What the encoder says.
        reason: String,
    },
    /// The protocol says to close (an error of a Produce with acks=0).
    #[error("{0}")]
    Close(String),
}

/// One request with all that its handler needs.
pub(crate) struct Call {
    pub(crate) context: Arc<Context>,
    /// Who asks, from where, and through which listener.
    pub(crate) peer: Arc<Peer>,
    pub(crate) api: &'static Api,
    pub(crate) version: i16,
    pub(crate) header: ReplyHeader,
    /// What the client calls itself.
    pub(crate) client_id: Option<StrBytes>,
    /// The body, checked by the guard.
    pub(crate) body: BytesMut,
    /// The body has an allocation of its own (see `Frame::alone`).
    pub(crate) alone: bool,
    /// Bytes of the whole request.
    pub(crate) frame_bytes: usize,
    /// For how long the client has to pause after the reply, in milliseconds.
    pause_ms: AtomicU64,
}

/// A request that passed the guard.
pub(crate) enum Admitted {
    Call {
        call: Call,
        passed: Passed,
    },
    /// ApiVersions in a version that we do not know: answered at once in version 0.
    UnknownApiVersions(ReplyHeader),
}

/// Checks a frame's header and body against the table.
pub(crate) fn admit(
    context: &Arc<Context>,
    peer: &Arc<Peer>,
    client_id: &mut ClientId,
    mut bytes: BytesMut,
    alone: bool,
) -> Result<Admitted, Refusal> {
    let (key, version, correlation_id) = guard::parse_prefix(&bytes)?;
    let frame_bytes = bytes.len();
    let client = || guard::parse_header(&bytes, false).ok()?.client_id.map(str::to_owned);
    let Some(api) = handlers::api(key) else {
        return Err(Refusal::UnknownApi { client: client().unwrap_or_default(), key });
    };
    if !api.advertised.contains(&version) || version < api.served_from {
        // A client newer than us finds the common version by this answer.
        if key == handlers::api_versions::KEY {
            return Ok(Admitted::UnknownApiVersions(ReplyHeader { correlation_id, tagged: false }));
        }
        return Err(Refusal::UnknownVersion { client: client().unwrap_or_default(), api, version });
    }
    let flexible = version >= api.shape.flexible_from;
    let header = guard::parse_header(&bytes, flexible)?;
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
    Ok(Admitted::Call { call, passed })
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
            Self::UnknownApiVersions(_) => 0,
        }
    }

    /// Starts the answer.
    pub(crate) fn handle(self) -> Answer {
        match self {
            Self::Call { call, .. } => call.handle(),
            Self::UnknownApiVersions(header) => handlers::api_versions::unsupported(header),
        }
    }
}

impl Call {
    /// Starts the answer, or refuses a caller who may not do with the cluster what this API does.
    fn handle(self) -> Answer {
        match self.api.needs.map(|need| (need, self.allow(need.operation, Resource::Cluster))) {
            Some((need, Err(failure))) => (need.refuse)(self, failure),
            Some((_, Ok(()))) | None => (self.api.handle)(self),
        }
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
    pub(crate) fn allow_change(&self, partitions: usize, known_from: i16) -> Result<(), Failure> {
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
            Failure::new(Code::ThrottlingQuotaExceeded, "The throttling quota has been exceeded.")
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

    /// Decodes the request; call it once.
    pub(crate) fn decode<M: Decodable>(&mut self) -> Result<M, Refusal> {
        // All of it, so that the frame goes with what was decoded.
        let mut body = std::mem::take(&mut self.body).freeze();
        M::decode(&mut body, self.version).map_err(|error| Refusal::Decode {
            api: self.api.shape.api,
            version: self.version,
            reason: error.to_string(),
        })
    }

    /// Reads a request in a version that the wire crate does not know; call it once.
    pub(crate) fn read<T>(
        &mut self,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, SchemaError>,
    ) -> Result<T, Refusal> {
        let body = std::mem::take(&mut self.body);
        read(&mut Reader::new("request", &body)).map_err(|error| Refusal::Decode {
            api: self.api.shape.api,
            version: self.version,
            reason: error.to_string(),
        })
    }

    /// Encodes the response.
    pub(crate) fn reply<M: Encodable>(&self, message: &M) -> Result<Reply, Refusal> {
        let throttled = (self.pause(), ThrottleTime::of(self.api.key, self.version));
        reply::encode(self.header, self.version, message, throttled)
            .map_err(|reason| self.not_encoded(reason))
    }

    /// Encodes a response for all who ask the same.
    pub(crate) fn body<M: Encodable>(&self, message: &M) -> Result<Bytes, Refusal> {
        reply::body(self.version, message).map_err(|reason| self.not_encoded(reason))
    }

    /// A response whose body is there already.
    pub(crate) fn reply_with(&self, body: Bytes) -> Result<Reply, Refusal> {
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
        builder.finish().ok_or_else(|| self.not_encoded("it does not fit a frame".to_owned()))
    }

    fn not_encoded(&self, reason: String) -> Refusal {
        Refusal::Encode { api: self.api.shape.api, version: self.version, reason }
    }

    /// Answers at once with a function of the request.
    pub(crate) fn now<Req, Resp>(mut self, answer: impl FnOnce(&Self, Req) -> Resp) -> Answer
    where
        Req: Decodable,
        Resp: Encodable,
    {
        Answer::Ready(self.decode().and_then(|request| {
            let response = answer(&self, request);
            self.reply(&response)
        }))
    }

    /// Answers when `answer` is done; the connection's next request waits for it.
    pub(crate) fn later<Req, Resp, F>(self, answer: impl FnOnce(Arc<Call>, Req) -> F) -> Answer
    where
        Req: Decodable,
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        self.begin(answer).map_or_else(|refusal| Answer::Ready(Err(refusal)), Answer::Later)
    }

    /// The same for a request that was decoded already.
    pub(crate) fn later_to<Req, Resp, F>(
        self,
        request: Result<Req, Refusal>,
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

    /// The same for what may wait for others: `answer` copies what it needs of the request before it returns.
    pub(crate) fn detached<Req, Resp, F>(self, answer: impl FnOnce(Arc<Call>, Req) -> F) -> Answer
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
    ) -> Result<BoxFuture<'static, Result<Reply, Refusal>>, Refusal>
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
    ) -> BoxFuture<'static, Result<Reply, Refusal>>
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
