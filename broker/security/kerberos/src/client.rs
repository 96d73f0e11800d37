//! The client's side of a GSSAPI login (RFC 4752).

use std::sync::Arc;

use crate::credentials::TicketError;
use crate::library::{Context, Credential, GssError, Name};
use crate::negotiation::NO_LAYER;

/// One login to one broker.
pub struct GssapiClient {
    context: Context,
    service: Name,
    principal: String,
    /// Whether the broker has proved its identity.
    is_established: bool,
}

/// The client's next message.
#[derive(Debug)]
pub enum ClientStep {
    /// The broker's response to this message is the input of the next step.
    Continue(Vec<u8>),
    /// The login is complete when the broker accepts this message.
    Last(Vec<u8>),
}

impl GssapiClient {
    /// Returns the login and its first message, which contains the ticket for `service`.
    pub(crate) fn begin(
        credential: Arc<Credential>,
        principal: String,
        service: Name,
    ) -> Result<(Self, Vec<u8>), GssError> {
        let mut context = Context::new(credential);
        let (message, is_established) = context.initiate(&service, &[])?;
        Ok((Self { context, service, principal, is_established }, message))
    }

    /// The client's principal.
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// Processes the broker's response. It may block.
    ///
    /// # Errors
    /// The broker cannot prove its identity, or requires a security layer.
    pub fn step(&mut self, response: &[u8]) -> Result<ClientStep, TicketError> {
        let failed = |error| {
            TicketError::of("cannot verify the broker's Kerberos identity", &error, "check its keytab")
        };
        if !self.is_established {
            let (message, is_established) = self.context.initiate(&self.service, response).map_err(failed)?;
            self.is_established = is_established;
            return Ok(ClientStep::Continue(message));
        }
        let offer = self.context.unwrap(response).map_err(failed)?;
        if offer.first().is_none_or(|layers| layers & NO_LAYER[0] == 0) {
            let text = "the broker requires a GSSAPI security layer, which is not supported; use SASL_SSL for encryption";
            return Err(TicketError::Unusable(text.to_owned()));
        }
        Ok(ClientStep::Last(self.context.wrap(&NO_LAYER).map_err(failed)?))
    }
}
