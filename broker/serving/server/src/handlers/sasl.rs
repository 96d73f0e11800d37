//! SaslHandshake and SaslAuthenticate: the login of a connection, and its renewal.

use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::blocking;
use aquifer_sasl::SaslError;
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use tokio::time::Instant;
use tracing::info;

use crate::audit::refused_login;
use crate::dispatch::{Answer, Call, Refusal};
use crate::login::Peer;
use crate::reply::{self, Reply};
use crate::server::Context;
use crate::view::text;

/// Kafka's key of SaslHandshake.
pub(crate) const HANDSHAKE: i16 = 17;
/// Kafka's key of SaslAuthenticate.
pub(crate) const AUTHENTICATE: i16 = 36;

pub(super) fn handshake(call: Call) -> Answer {
    call.now(|call, request: SaslHandshakeRequest| {
        let (code, mechanisms) = match call.peer.choose(&call.context, &request.mechanism, call.version == 0)
        {
            Ok(enabled) => (0, enabled),
            // Without SASL there is nothing to choose from.
            Err([]) => (Code::IllegalSaslState.code(), &[][..]),
            Err(enabled) => {
                let reason = format!("the SASL mechanism '{}' is not enabled", &*request.mechanism);
                refused_login(&call.context.services.audit, call.peer.ip, &call.peer.listener, "", reason);
                (Code::UnsupportedSaslMechanism.code(), enabled)
            }
        };
        SaslHandshakeResponse::default()
            .with_error_code(code)
            .with_mechanisms(mechanisms.iter().map(|name| text(name.as_str())).collect())
    })
}

pub(super) fn authenticate(mut call: Call) -> Answer {
    let request: SaslAuthenticateRequest = match call.decode() {
        Ok(request) => request,
        Err(refusal) => return Answer::Ready(Err(refusal)),
    };
    Answer::Later(Box::pin(async move {
        let response = match step(&call.context, &call.peer, request.auth_bytes).await {
            Ok((token, lifetime)) => SaslAuthenticateResponse::default()
                .with_error_message(None)
                .with_auth_bytes(token.into())
                .with_session_lifetime_ms(i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)),
            Err(SaslError::Undecided(why)) => return Err(Refusal::Close(why)),
            Err(error) => SaslAuthenticateResponse::default()
                .with_error_code(Code::SaslAuthenticationFailed.code())
                .with_error_message(Some(text(error.to_string()))),
        };
        call.reply(&response)
    }))
}

/// Answers a token that came without a request around it; `None` behind the last one of Kerberos, after which such clients read nothing.
///
/// # Errors
/// If the client is not let in: such clients are told by the end of the connection.
pub(crate) async fn raw_token(
    context: &Arc<Context>,
    peer: &Arc<Peer>,
    token: Bytes,
) -> Result<Option<Reply>, Refusal> {
    let (token, _) = step(context, peer, token).await.map_err(|error| Refusal::Close(error.why()))?;
    let is_over =
        token.is_empty() && peer.is_known() && peer.mechanism().is_some_and(|name| name == "GSSAPI");
    Ok((!is_over).then(|| reply::bare(Bytes::from(token))))
}

async fn step(
    context: &Arc<Context>,
    peer: &Arc<Peer>,
    token: Bytes,
) -> Result<(Vec<u8>, Duration), SaslError> {
    let known = peer.is_known();
    // Some mechanisms read files or compute for milliseconds: that must hold up no other connection.
    let turn = context.logins.acquire().await;
    let (own_context, own_peer) = (context.clone(), peer.clone());
    let stepped = blocking(move || own_peer.authenticate(&own_context, &token)).await;
    drop(turn);
    let stepped = stepped.unwrap_or_else(|unfinished| Err(SaslError::Undecided(unfinished.to_string())));
    match &stepped {
        Ok(_) if peer.is_known() && !known => context.metrics.logins.add(1),
        // That is no refusal: the connection ends, and the log says why.
        Ok(_) | Err(SaslError::Undecided(_)) => {}
        Err(error) => {
            context.metrics.failed_logins.add(1);
            let user = peer.named().unwrap_or_default();
            refused_login(&context.services.audit, peer.ip, &peer.listener, &user, error.why());
            if let Some(times) = context.refusals.note((peer.ip, AUTHENTICATE, -1), Instant::now()) {
                info!(peer = %peer.ip, listener = %peer.listener, ?user, times, "a login was refused: {}", error.why());
            }
        }
    }
    stepped
}
