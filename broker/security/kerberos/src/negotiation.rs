use std::sync::Arc;

use aquifer_sasl::{Identity, Negotiation, Principal, Proof, SaslError, Step};

use crate::Gssapi;
use crate::library::{Context, GssError};

/// Kafka's message for a client whose ticket is rejected.
const CLIENT_MESSAGE: &str =
    "Authentication failed during authentication due to invalid credentials with SASL mechanism GSSAPI";
/// Kerberos error codes of a ticket that is not valid yet, and of a replayed one. A retry may succeed after both.
const RETRIABLE: [u32; 2] = [0x96c7_3a00 + 33, 0x96c7_3a00 + 34];
/// Selects no security layer (RFC 4752), because TLS provides that. The last three bytes are the maximum message size, which must
/// then be zero.
pub(crate) const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// One login by GSSAPI (RFC 4752).
///
/// ```text
///   client: ticket ──> Ticket ──> proof of the broker ── client: empty token ──> Layer ── client: accepts ──> done
/// ```
pub(crate) struct GssapiLogin {
    gssapi: Arc<Gssapi>,
    state: State,
}

enum State {
    /// Waits for the client's ticket, or for a further token of that exchange.
    Ticket(Option<Context>),
    /// Waits for the client to acknowledge the broker's last token.
    Proven { context: Context, client: String },
    /// Waits for the client to confirm that it uses no security layer.
    Layer { context: Context, client: String },
    /// The exchange has ended.
    Over,
}

impl GssapiLogin {
    pub(crate) fn new(gssapi: Arc<Gssapi>) -> Self {
        Self { gssapi, state: State::Ticket(None) }
    }

    fn offer(&mut self, context: Context, client: String) -> Result<Step, SaslError> {
        let offer = context.wrap(&NO_LAYER).map_err(refused)?;
        self.state = State::Layer { context, client };
        Ok(Step::Challenge(offer))
    }
}

impl Negotiation for GssapiLogin {
    fn step(&mut self, token: &[u8]) -> Result<Step, SaslError> {
        match std::mem::replace(&mut self.state, State::Over) {
            State::Ticket(context) => {
                let mut context = match context {
                    Some(context) => context,
                    // The keytab may have been replaced since the last login.
                    None => Context::new(self.gssapi.credential().map_err(key_unavailable)?),
                };
                let accepted = context.accept(token).map_err(refused)?;
                let Some(client) = accepted.client else {
                    self.state = State::Ticket(Some(context));
                    return Ok(Step::Challenge(accepted.reply));
                };
                if accepted.reply.is_empty() {
                    return self.offer(context, client);
                }
                self.state = State::Proven { context, client };
                Ok(Step::Challenge(accepted.reply))
            }
            State::Proven { context, client } if token.is_empty() => self.offer(context, client),
            State::Layer { context, client } => {
                let answer = context.unwrap(token).map_err(refused)?;
                // The authorization id that follows is ignored, because Kafka clients send arbitrary values in it.
                if answer.first() != Some(&NO_LAYER[0]) {
                    return Err(denied("the client requested a GSSAPI security layer, which is not supported; use SASL_SSL for encryption".to_owned()));
                }
                let unnamed = || {
                    denied(format!(
                        "no rule in sasl.kerberos.principal.to.local.rules maps {client} to a user name"
                    ))
                };
                let name = self.gssapi.short_name(&client).ok_or_else(unnamed)?;
                let principal = Principal::user(name);
                let identity = Identity { principal, until_ms: None, proof: Proof::External };
                Ok(Step::Done { reply: Vec::new(), identity })
            }
            State::Proven { .. } | State::Over => {
                Err(denied("the client sent an unexpected GSSAPI token".to_owned()))
            }
        }
    }
}

fn denied(reason: String) -> SaslError {
    SaslError::Denied { message: CLIENT_MESSAGE.to_owned(), reason }
}

fn refused(error: GssError) -> SaslError {
    if RETRIABLE.contains(&error.minor) {
        return SaslError::Unavailable(format!(
            "the client's Kerberos ticket was rejected, but a retry may succeed: {error}"
        ));
    }
    denied(format!("the client's Kerberos ticket was rejected: {error}"))
}

fn key_unavailable(error: GssError) -> SaslError {
    SaslError::Unavailable(format!("cannot load the broker's Kerberos key: {error}"))
}
