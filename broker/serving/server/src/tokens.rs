//! Delegation tokens (KIP-48). The metadata stores each token's owner and lifetime, and its HMAC is derived from the brokers'
//! shared secret.

use std::time::Duration;

use aquifer_image::{AlterTokens, DelegationToken, Image, TokenChange};
use aquifer_options::Secret;
use aquifer_runtime::CancellationToken;
use aquifer_sasl::{Principal, ScramMechanism, TokenLogin, TokenSecret};
use tokio::time::sleep;
use tracing::info;

use crate::config::TokenOptions;
use crate::services::Services;

/// Most tokens that one command removes.
const MAX_REMOVALS_PER_COMMAND: usize = 1_000;

/// The broker's configuration of delegation tokens.
#[derive(Debug)]
pub struct Tokens {
    /// `None` if tokens are disabled.
    secret: Option<TokenSecret>,
    /// The maximum lifetime of a token.
    pub max_lifetime_ms: i64,
    /// The lifetime of a token that is not renewed.
    pub lifetime_ms: i64,
    check_interval: Duration,
}

impl Tokens {
    pub(crate) fn new(options: &TokenOptions) -> Self {
        let secret = options.secret.as_ref().map(Secret::reveal).filter(|secret| !secret.is_empty());
        Self {
            secret: secret.map(TokenSecret::new),
            max_lifetime_ms: options.max_lifetime_ms,
            lifetime_ms: options.lifetime_ms,
            check_interval: options.check_interval,
        }
    }

    /// The secret from which token HMACs are derived; `None` if tokens are disabled.
    pub fn secret(&self) -> Option<&TokenSecret> {
        self.secret.as_ref()
    }

    /// The owner, expiry time and SCRAM credential of an unexpired token.
    pub(crate) fn login(
        &self,
        image: &Image,
        mechanism: ScramMechanism,
        id: &str,
        now_ms: i64,
    ) -> Option<TokenLogin> {
        let secret = self.secret()?;
        let token = image.security().tokens.get(id).filter(|token| !has_ended(token, now_ms))?;
        let credential = secret.credential(mechanism, id);
        Some(TokenLogin {
            owner: Principal::user(token.owner.as_str()),
            until_ms: token.until_ms,
            credential,
        })
    }

    /// Periodically removes expired tokens from the metadata. Every broker does so, and it is harmless if another broker is first.
    pub(crate) async fn keep_swept(&self, services: &Services, stopping: &CancellationToken) {
        let sweeping = async {
            loop {
                sleep(self.check_interval).await;
                let (image, now_ms) = (services.metadata.image(), services.clock.expiry_ms());
                let ended = image.security().tokens.iter().filter(|(_, token)| has_ended(token, now_ms));
                let changes: Vec<_> = ended
                    .take(MAX_REMOVALS_PER_COMMAND)
                    .map(|(id, _)| TokenChange::Remove { id: id.clone() })
                    .collect();
                if changes.is_empty() {
                    continue;
                }
                let count = changes.len();
                match services.metadata.propose(AlterTokens { changes }).await {
                    Ok(_) => info!(count, "removed expired delegation tokens"),
                    Err(error) => info!(
                        count,
                        "could not remove expired delegation tokens; the next check will retry: {error}"
                    ),
                }
            }
        };
        stopping.run_until_cancelled(sweeping).await;
    }
}

/// Whether the token has expired.
pub fn has_ended(token: &DelegationToken, now_ms: i64) -> bool {
    token.until_ms.min(token.latest_ms) < now_ms
}
