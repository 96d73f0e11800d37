//! SaslHandshake and SaslAuthenticate: translates between the wire messages and the connection's [`Login`].

use aquifer_sasl::SaslError;
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::call::{Answer, Call};
use crate::errors::FatalRequestError;
use crate::login::{Framing, HandshakeError, Login, TokenReply};
use crate::reply::{self, Reply};
use crate::view::text;

/// API key of SaslHandshake.
pub(crate) const HANDSHAKE: i16 = 17;
/// API key of SaslAuthenticate.
pub(crate) const AUTHENTICATE: i16 = 36;

/// Returns the request to the connection, which owns the login and calls [`answer`].
pub(super) fn handle(call: Call) -> Answer {
    Answer::Login(Box::new(call))
}

/// Answers a SaslHandshake or SaslAuthenticate request.
pub(crate) async fn answer(login: &mut Login, mut call: Box<Call>) -> Result<Reply, FatalRequestError> {
    match call.api.key {
        HANDSHAKE => handshake(login, &mut call),
        _ => authenticate(login, &mut call).await,
    }
}

fn handshake(login: &mut Login, call: &mut Call) -> Result<Reply, FatalRequestError> {
    let request: SaslHandshakeRequest = call.decode()?;
    let framing = if call.version == 0 { Framing::Raw } else { Framing::Requests };
    let code = match login.handshake(&request.mechanism, framing) {
        Ok(()) => 0,
        Err(HandshakeError::IllegalState) => Code::IllegalSaslState.code(),
        Err(HandshakeError::NotEnabled) => Code::UnsupportedSaslMechanism.code(),
    };
    let mechanisms = login.mechanisms().iter().map(|name| text(name.as_str())).collect();
    call.reply(&SaslHandshakeResponse::default().with_error_code(code).with_mechanisms(mechanisms))
}

async fn authenticate(login: &mut Login, call: &mut Call) -> Result<Reply, FatalRequestError> {
    let request: SaslAuthenticateRequest = call.decode()?;
    let response = match login.authenticate(request.auth_bytes).await {
        Ok(TokenReply { token, lifetime }) => SaslAuthenticateResponse::default()
            .with_error_message(None)
            .with_auth_bytes(token.into())
            .with_session_lifetime_ms(i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX)),
        Err(SaslError::Unavailable(reason)) => return Err(FatalRequestError::Close(reason)),
        Err(error) => SaslAuthenticateResponse::default()
            .with_error_code(Code::SaslAuthenticationFailed.code())
            .with_error_message(Some(text(error.to_string()))),
    };
    call.reply(&response)
}

/// Answers a token that has no request header. Returns `None` after the last GSSAPI token, to which such clients expect no reply.
///
/// # Errors
/// The login failed. Without a response header, only closing the connection can report that.
pub(crate) async fn raw_token(login: &mut Login, token: Bytes) -> Result<Option<Reply>, FatalRequestError> {
    let TokenReply { token, .. } =
        login.authenticate(token).await.map_err(|error| FatalRequestError::Close(error.reason()))?;
    let expects_none = token.is_empty() && login.session_mechanism() == Some("GSSAPI");
    Ok((!expects_none).then(|| reply::bare(Bytes::from(token))))
}
