//! PLAIN and SCRAM, with a password or a delegation token.

use aquifer_options::Secret;
use aquifer_runtime::Random;
use aquifer_sasl::{LoginModule, ScramClient, ScramMechanism};

use super::{Exchange, module_flag};
use crate::config::{ClientConfig, ConfigError};
use crate::error::ClientError;

#[derive(Debug)]
pub(crate) struct PasswordLogin {
    /// `None` selects PLAIN.
    pub(super) scram: Option<ScramMechanism>,
    pub(crate) user: String,
    pub(crate) password: Secret,
    /// Whether the user name and the password are the id and the HMAC of a delegation token.
    is_token: bool,
}

impl PasswordLogin {
    pub(super) fn of(
        scram: Option<ScramMechanism>,
        config: &ClientConfig,
        modules: &[LoginModule],
    ) -> Result<Self, ConfigError> {
        if let Some((user, password)) = config.typed.clone() {
            return Ok(Self { scram, user, password, is_token: false });
        }
        let found = modules.iter().find_map(|module| {
            let (user, password) = (module.options.get("username")?, module.options.get("password")?);
            let is_token = module_flag(Some(module), "tokenauth");
            Some(Self { scram, user: user.clone(), password: Secret::new(password), is_token })
        });
        match found.ok_or(ConfigError::NoLogin)? {
            Self { scram: None, is_token: true, .. } => Err(ConfigError::Credentials(
                "tokenauth=true in sasl.jaas.config requires SCRAM; set sasl.mechanism to SCRAM-SHA-256 or SCRAM-SHA-512"
                    .to_owned(),
            )),
            login => Ok(login),
        }
    }

    pub(super) async fn run(&self, exchange: &mut Exchange<'_>) -> Result<(), ClientError> {
        exchange.handshake(&self.user).await?;
        let Some(mechanism) = self.scram else {
            return exchange.send(format!("\0{}\0{}", self.user, self.password.reveal())).await.map(drop);
        };
        // A nonce need only be new, not secret.
        let nonce = Random::from_os().uuid().simple().to_string();
        let (client, first) = match self.is_token {
            true => ScramClient::begin_with_token(mechanism, &self.user, &nonce),
            false => ScramClient::begin(mechanism, &self.user, &nonce),
        };
        let reply = exchange.send(first).await?;
        let address = exchange.connection.address().to_owned();
        let failed = |error| ClientError::login(&address, &self.user, &error);
        let (last, proof) = client.prove(&reply, self.password.reveal()).map_err(failed)?;
        let reply = exchange.send(last).await?;
        proof.verify(&reply).map_err(failed)
    }
}
