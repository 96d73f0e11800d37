//! Users that log in by SCRAM.

use std::num::NonZeroU32;

use aquifer_runtime::boxed;
use aquifer_sasl::ScramMechanism;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use kafka_protocol::protocol::StrBytes;

use crate::client::Client;
use crate::error::{ClientError, accepted};

/// How often a password is hashed by default.
pub const DEFAULT_ITERATIONS: NonZeroU32 = NonZeroU32::new(8192).expect("not zero");

/// A user with SCRAM credentials.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct User {
    /// Their name.
    pub name: String,
    /// Mechanisms with the number of iterations.
    pub mechanisms: Vec<(ScramMechanism, u32)>,
}

impl Client {
    /// All users with a password, by name.
    ///
    /// # Errors
    /// The request fails, for example because the user lacks the required permission.
    #[boxed]
    pub async fn users(&self) -> Result<Vec<User>, ClientError> {
        // Kafka does not respond if it denies a request whose list is null.
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(Vec::new()));
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            accepted("users", answer.error_code, answer.error_message.as_deref())?;
            let mut users = Vec::new();
            for user in &answer.results {
                accepted(about(&user.user), user.error_code, user.error_message.as_deref())?;
                let mut mechanisms: Vec<_> = user
                    .credential_infos
                    .iter()
                    .filter_map(|info| {
                        Some((ScramMechanism::numbered(info.mechanism)?, info.iterations.unsigned_abs()))
                    })
                    .collect();
                mechanisms.sort();
                users.push(User { name: user.user.to_string(), mechanisms });
            }
            users.sort();
            Ok(users)
        })
        .await
    }

    /// Sets a user's password for each of these mechanisms. Only the salted password is sent.
    ///
    /// # Errors
    /// The broker refuses.
    #[boxed]
    pub async fn set_password(
        &self,
        user: &str,
        password: &str,
        mechanisms: &[ScramMechanism],
        iterations: NonZeroU32,
    ) -> Result<(), ClientError> {
        for mechanism in mechanisms {
            // Makes equal passwords look different; need not be secret.
            let salt = uuid_bytes();
            let salted = mechanism.salted_password(&salt, iterations, password);
            let upsertion = ScramCredentialUpsertion::default()
                .with_name(StrBytes::from_string(user.to_owned()))
                .with_mechanism(*mechanism as i8)
                .with_iterations(i32::try_from(iterations.get()).unwrap_or(i32::MAX))
                .with_salt(salt.into())
                .with_salted_password(salted.into());
            let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
            self.alter_credentials(user, request).await?;
        }
        Ok(())
    }

    /// Deletes a user's password for each of these mechanisms.
    ///
    /// # Errors
    /// The credential does not exist, or the broker rejects the request.
    #[boxed]
    pub async fn delete_password(
        &self,
        user: &str,
        mechanisms: &[ScramMechanism],
    ) -> Result<(), ClientError> {
        for mechanism in mechanisms {
            let deletion = ScramCredentialDeletion::default()
                .with_name(StrBytes::from_string(user.to_owned()))
                .with_mechanism(*mechanism as i8);
            let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
            self.alter_credentials(user, request).await?;
        }
        Ok(())
    }

    /// Apache Kafka accepts only one change for each user in a request.
    async fn alter_credentials(
        &self,
        user: &str,
        request: AlterUserScramCredentialsRequest,
    ) -> Result<(), ClientError> {
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            let result = answer.results.first().ok_or_else(|| ClientError::Missing(about(user)))?;
            accepted(about(user), result.error_code, result.error_message.as_deref())
        })
        .await
    }
}

fn uuid_bytes() -> Vec<u8> {
    aquifer_runtime::Random::from_os().uuid().as_bytes().to_vec()
}

fn about(user: &str) -> String {
    format!("user '{user}'")
}
