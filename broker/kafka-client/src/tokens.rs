//! Delegation tokens (KIP-48, KIP-373).

use std::fmt;
use std::str::FromStr;

use aquifer_runtime::boxed;
use bytes::Bytes;
use kafka_protocol::messages::create_delegation_token_request::CreatableRenewers;
use kafka_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;
use kafka_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::client::Client;
use crate::error::{ClientError, accepted};

/// As a period, selects the broker's default, or for an expiry the current time.
const NO_PERIOD: i64 = -1;

/// A principal, written as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenPrincipal {
    kind: StrBytes,
    name: StrBytes,
}

impl FromStr for TokenPrincipal {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(':') {
            Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
                Ok(Self { kind: kind.to_owned().into(), name: name.to_owned().into() })
            }
            _ => Err("expected a principal such as User:alice"),
        }
    }
}

impl fmt::Display for TokenPrincipal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.kind.as_str(), self.name.as_str())
    }
}

/// A delegation token. Times are milliseconds since 1970. The type has no `Debug`, because it contains a secret.
#[derive(Clone)]
pub struct DelegationToken {
    /// The user name for a login with the token.
    pub id: String,
    /// The secret. In Base64, it is the password for a login with the token.
    pub hmac: Bytes,
    /// The principal that a login with the token has.
    pub owner: TokenPrincipal,
    /// The principal that created the token. Brokers before Kafka 3.3 do not report it.
    pub requester: Option<TokenPrincipal>,
    /// Other principals that may renew and expire the token.
    pub renewers: Vec<TokenPrincipal>,
    /// When the token was created.
    pub issued_ms: i64,
    /// When the token expires unless it is renewed.
    pub expires_ms: i64,
    /// The latest time to which the token can be renewed.
    pub max_ms: i64,
}

impl Client {
    /// Creates a token for `owner`, or for the user who is logged in.
    ///
    /// # Errors
    /// Tokens are disabled, or the user may not create this token.
    #[boxed]
    pub async fn create_token(
        &self,
        owner: Option<&TokenPrincipal>,
        renewers: &[TokenPrincipal],
        max_lifetime_ms: Option<i64>,
    ) -> Result<DelegationToken, ClientError> {
        let renewer = |it: &TokenPrincipal| {
            CreatableRenewers::default()
                .with_principal_type(it.kind.clone())
                .with_principal_name(it.name.clone())
        };
        let mut request = CreateDelegationTokenRequest::default()
            .with_renewers(renewers.iter().map(renewer).collect())
            .with_max_lifetime_ms(max_lifetime_ms.unwrap_or(NO_PERIOD));
        if let Some(owner) = owner {
            request.owner_principal_type = Some(owner.kind.clone());
            request.owner_principal_name = Some(owner.name.clone());
        }
        // A retry after a lost response would create a second token.
        let created = self.any(&request).await?;
        accepted("the new delegation token", created.error_code, None)?;
        Ok(DelegationToken {
            id: created.token_id.to_string(),
            hmac: created.hmac,
            owner: TokenPrincipal { kind: created.principal_type, name: created.principal_name },
            requester: requester(
                created.token_requester_principal_type,
                created.token_requester_principal_name,
            ),
            renewers: renewers.to_vec(),
            issued_ms: created.issue_timestamp_ms,
            expires_ms: created.expiry_timestamp_ms,
            max_ms: created.max_timestamp_ms,
        })
    }

    /// The tokens that the user may describe, oldest first. With `owners`, only the tokens that these principals own.
    ///
    /// # Errors
    /// Tokens are disabled, or the user has not logged in.
    #[boxed]
    pub async fn tokens(&self, owners: &[TokenPrincipal]) -> Result<Vec<DelegationToken>, ClientError> {
        let filter = owners.iter().map(|it| {
            DescribeDelegationTokenOwner::default()
                .with_principal_type(it.kind.clone())
                .with_principal_name(it.name.clone())
        });
        let request = DescribeDelegationTokenRequest::default()
            .with_owners((!owners.is_empty()).then(|| filter.collect()));
        self.with_retries(|| async {
            let response = self.any(&request).await?;
            accepted("delegation tokens", response.error_code, None)?;
            let mut tokens: Vec<_> = response.tokens.into_iter().map(described).collect();
            // The broker's filter also matches requesters and renewers.
            tokens.retain(|token| owners.is_empty() || owners.contains(&token.owner));
            tokens.sort_by_key(|token| token.issued_ms);
            Ok(tokens)
        })
        .await
    }

    /// Renews a token for `period_ms` from now, or for the broker's default period. Returns the new expiry time.
    ///
    /// # Errors
    /// The token has expired, or the user may not renew it.
    #[boxed]
    pub async fn renew_token(
        &self,
        token: &DelegationToken,
        period_ms: Option<i64>,
    ) -> Result<i64, ClientError> {
        let request = RenewDelegationTokenRequest::default()
            .with_hmac(token.hmac.clone())
            .with_renew_period_ms(period_ms.unwrap_or(NO_PERIOD));
        self.with_retries(|| async {
            let response = self.any(&request).await?;
            accepted(about(token), response.error_code, None)?;
            Ok(response.expiry_timestamp_ms)
        })
        .await
    }

    /// Lets a token expire `after_ms` from now, or revokes it immediately. Returns the new expiry time.
    ///
    /// # Errors
    /// The user may not expire the token.
    #[boxed]
    pub async fn expire_token(
        &self,
        token: &DelegationToken,
        after_ms: Option<i64>,
    ) -> Result<i64, ClientError> {
        let request = ExpireDelegationTokenRequest::default()
            .with_hmac(token.hmac.clone())
            .with_expiry_time_period_ms(after_ms.unwrap_or(NO_PERIOD));
        self.with_retries(|| async {
            let response = self.any(&request).await?;
            accepted(about(token), response.error_code, None)?;
            Ok(response.expiry_timestamp_ms)
        })
        .await
    }
}

fn described(token: DescribedDelegationToken) -> DelegationToken {
    let renewers = token.renewers.into_iter();
    DelegationToken {
        id: token.token_id.to_string(),
        hmac: token.hmac,
        owner: TokenPrincipal { kind: token.principal_type, name: token.principal_name },
        requester: requester(token.token_requester_principal_type, token.token_requester_principal_name),
        renewers: renewers
            .map(|it| TokenPrincipal { kind: it.principal_type, name: it.principal_name })
            .collect(),
        issued_ms: token.issue_timestamp,
        expires_ms: token.expiry_timestamp,
        max_ms: token.max_timestamp,
    }
}

fn requester(kind: StrBytes, name: StrBytes) -> Option<TokenPrincipal> {
    (!name.is_empty()).then_some(TokenPrincipal { kind, name })
}

fn about(token: &DelegationToken) -> String {
    format!("token '{}'", token.id)
}
