//! Delegation tokens (KIP-48) as this broker knows them: the metadata have who and how long, the shared secret makes their own.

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
const REMOVED_AT_ONCE: usize = 1_000;

/// What this broker needs for delegation tokens.
#[derive(Debug)]
pub struct Tokens {
    /// `None`: there are no tokens.
    secret: Option<TokenSecret>,
    /// How long a token lives at most.
    pub max_lifetime_ms: i64,
    /// How long it lives without being prolonged.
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

    /// What makes the tokens' own secrets; `None` if the operator wants no tokens.
    pub fn secret(&self) -> Option<&TokenSecret> {
        self.secret.as_ref()
    }

    /// What a client must know that logs in with a token.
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

    /// Removes tokens that have ended from the metadata, again and again. Every broker does so; a token that another one removed is
    /// not there any more.
    pub(crate) async fn keep_swept(&self, services: &Services, stopping: &CancellationToken) {
        let sweeping = async {
            loop {
                sleep(self.check_interval).await;
                let (image, now_ms) = (services.metadata.image(), services.clock.wall_ms());
                let ended = image.security().tokens.iter().filter(|(_, token)| has_ended(token, now_ms));
                let changes: Vec<_> = ended
                    .take(REMOVED_AT_ONCE)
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

/// Whether nobody can log in with it any more.
pub fn has_ended(token: &DelegationToken, now_ms: i64) -> bool {
    token.until_ms.min(token.latest_ms) < now_ms
}
