//! Credentials as the cluster metadata stores them.

use std::sync::Arc;

use aquifer_image::{Image, ScramKeys};
use aquifer_sasl::{Principal, Proof, ScramBackend, ScramCredential, ScramMechanism, TokenLogin};
use aquifer_types::LogIndex;

use super::state::{CredentialStatus, Environment};
use crate::context::Context;

/// The SCRAM users and delegation tokens of the current metadata.
pub(super) struct StoredCredentials(pub(super) Arc<Context>);

impl ScramBackend for StoredCredentials {
    fn user(&self, mechanism: ScramMechanism, name: &str) -> Option<ScramCredential> {
        scram_credential(&self.0.image(), mechanism, name)
    }

    fn token(&self, mechanism: ScramMechanism, id: &str) -> Option<TokenLogin> {
        self.0.tokens.login(&self.0.image(), mechanism, id, self.0.now_ms())
    }

    fn nonce(&self) -> String {
        let random = &self.0.services.random;
        format!("{:016x}{:016x}", random.next_u64(), random.next_u64())
    }
}

impl Environment for Context {
    fn now_ms(&self) -> i64 {
        self.services.clock.wall_ms()
    }

    fn credentials_version(&self) -> LogIndex {
        self.image().changed().security
    }

    fn credential_status(&self, principal: &Principal, proof: &Proof) -> CredentialStatus {
        let status = match proof {
            Proof::Scram(mechanism, used) => scram_credential(&self.image(), *mechanism, principal.name())
                .filter(|stored| stored == used)
                .map(|_| CredentialStatus::Valid),
            Proof::Token(id) => self
                .image()
                .security()
                .tokens
                .get(id)
                .map(|token| CredentialStatus::ValidUntil(token.until_ms)),
            Proof::External => Some(CredentialStatus::Valid),
        };
        status.unwrap_or(CredentialStatus::Revoked)
    }
}

fn scram_credential(image: &Image, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
    let keys = image.security().scram.get(&(user.to_owned(), mechanism as i8))?;
    let ScramKeys { salt, stored_key, server_key, iterations } = ScramKeys::clone(keys);
    Some(ScramCredential { salt, stored_key, server_key, iterations })
}
