use std::sync::Arc;

use aquifer_sasl::{Identity, Negotiation, Principal, Proof, SaslError, Step};

use crate::Gssapi;
use crate::library::{Context, GssError};

/// What clients are told whose ticket is not taken, as Kafka says it.
const REFUSED: &str =
    "Authentication failed during authentication due to invalid credentials with SASL mechanism GSSAPI";
/// Kerberos' numbers of a ticket that begins in the future, and of one that was seen already. Another try may mend both.
const PASSING: [u32; 2] = [0x96c7_3a00 + 33, 0x96c7_3a00 + 34];
/// No protection beyond the login (RFC 4752): TLS is there for that. Behind it stands the largest message, which is then zero.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

/// One login by GSSAPI (RFC 4752).
///
/// ```text
///   client: ticket ──> Ticket ──> proof of the broker ── client: nothing ──> Layer ── client: takes it ──> done
/// ```
pub(crate) struct GssapiLogin {
    gssapi: Arc<Gssapi>,
    state: State,
}

enum State {
    /// The client's ticket is awaited, or more about it.
    Ticket(Option<Context>),
    /// The client has the last answer about its ticket and says that it is content.
    Proven { context: Context, client: String },
    /// The client must say that it wants no layer either.
    Layer { context: Context, client: String },
    /// Nothing more can come.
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
                    None => Context::new(self.gssapi.credential().map_err(unready)?),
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
                // Behind it stands whom the client wants to act for: Kafka's clients write all kinds of things there.
                if answer.first() != Some(&NO_LAYER[0]) {
                    return Err(denied("the client wants a security layer, which is not offered".to_owned()));
                }
                let unnamed = || {
                    denied(format!(
                        "no rule of sasl.kerberos.principal.to.local.rules makes a name of {client}"
                    ))
                };
                let name = self.gssapi.short_name(&client).ok_or_else(unnamed)?;
                let principal = Principal::user(name);
                let identity = Identity { principal, until_ms: None, proof: Proof::External };
                Ok(Step::Done { reply: Vec::new(), identity })
            }
            State::Proven { .. } | State::Over => Err(denied("the client does not follow GSSAPI".to_owned())),
        }
    }
}

fn denied(reason: String) -> SaslError {
    SaslError::Denied { message: REFUSED.to_owned(), reason }
}

fn refused(error: GssError) -> SaslError {
    if PASSING.contains(&error.minor) {
        return SaslError::Unavailable(format!("a Kerberos ticket cannot be taken now: {error}"));
    }
    denied(format!("the client's Kerberos ticket is not taken: {error}"))
}

fn unready(error: GssError) -> SaslError {
    SaslError::Unavailable(format!("the broker's own Kerberos key cannot be used: {error}"))
}
