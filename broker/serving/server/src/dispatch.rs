//! Validates a frame, and routes it to its handler through the table of APIs.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use aquifer_access::Quota;
use aquifer_guard::{self as guard, Passed};
use bytes::{Buf, BytesMut};
use kafka_protocol::protocol::StrBytes;

use crate::api::{ApiTable, Route};
use crate::call::{Answer, Call};
use crate::context::Context;
use crate::errors::FatalRequestError;
use crate::handlers;
use crate::peer::Peer;
use crate::reply::ReplyHeader;
use crate::spec::ApiSpec;

/// A request that passed the guard.
pub(crate) enum Admitted<'a> {
    Call {
        call: Call,
        route: &'a Route,
        passed: Passed,
    },
    /// ApiVersions in an unsupported version. The response has version 0.
    UnknownApiVersions(ReplyHeader, &'static ApiSpec),
}

/// Checks a frame's header and body against the table.
pub(crate) fn admit<'a>(
    apis: &'a ApiTable,
    context: &Arc<Context>,
    peer: &Arc<Peer>,
    client_id: &mut ClientId,
    mut bytes: BytesMut,
    alone: bool,
) -> Result<Admitted<'a>, FatalRequestError> {
    let (key, version, correlation_id) = guard::parse_prefix(&bytes)?;
    let frame_bytes = bytes.len();
    let client = || guard::parse_header(&bytes, false).ok()?.client_id.map(str::to_owned);
    let Some(route) = apis.get(key) else {
        return Err(FatalRequestError::UnknownApi { client: client().unwrap_or_default(), key });
    };
    let api = route.spec;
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
    context.steering.check_request(&call, key)?;
    // The thread time since the last request is charged to this request, whose response can carry the throttle time.
    if context.quotas.limits(Quota::ThreadTime) && peer.is_known() {
        call.charge(Quota::ThreadTime, peer.take_work().as_secs_f64() * 100.0);
    }
    Ok(Admitted::Call { call, route, passed })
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

impl Admitted<'_> {
    /// The memory that decoding needs in addition to the frame.
    pub(crate) fn decoded_bytes(&self) -> usize {
        match self {
            Self::Call { passed, .. } => passed.decoded_bytes(),
            Self::UnknownApiVersions(..) => 0,
        }
    }

    /// Runs the handler.
    pub(crate) fn handle(self) -> Answer {
        match self {
            Self::Call { call, route, .. } => route.run(call),
            Self::UnknownApiVersions(header, api) => handlers::api_versions::unsupported(header, api),
        }
    }
}
