use serde::{Deserialize, Serialize};

use crate::security::{Acl, AclFilter, DelegationToken, QuotaEntity, ScramKeys};

/// See [`Command::AlterAcls`](crate::Command::AlterAcls). Adding an existing ACL or removing a missing ACL is
/// not an error. With filters it is answered by [`Outcome::AclsRemoved`](crate::Outcome::AclsRemoved).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterAcls {
    /// The ACLs to add.
    pub add: Vec<Acl>,
    /// Filters for the ACLs to remove, evaluated when the command is applied.
    pub remove: Vec<AclFilter>,
}

/// See [`Command::AlterScram`](crate::Command::AlterScram). Answered by
/// [`Outcome::ScramAltered`](crate::Outcome::ScramAltered).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterScram {
    /// Each user and mechanism at most once.
    pub changes: Vec<ScramChange>,
}

/// One of [`AlterScram`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramChange {
    /// The user's name.
    pub user: String,
    /// Kafka's number of the mechanism.
    pub mechanism: i8,
    /// The new credential. `None` removes the user's credential for this mechanism.
    pub keys: Option<ScramKeys>,
}

/// See [`Command::AlterQuotas`](crate::Command::AlterQuotas).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterQuotas {
    /// Each entity at most once.
    pub changes: Vec<QuotaChange>,
}

/// One of [`AlterQuotas`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaChange {
    /// The entity that the quotas apply to.
    pub entity: QuotaEntity,
    /// Names with their new values; `None` removes a quota.
    pub values: Vec<(String, Option<String>)>,
}

/// See [`Command::AlterTokens`](crate::Command::AlterTokens).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterTokens {
    /// Applied in order. A change to a token that no longer exists is ignored.
    pub changes: Vec<TokenChange>,
}

/// One of [`AlterTokens`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenChange {
    /// Creates a token.
    Issue {
        /// Drawn at random by the proposer.
        id: String,
        /// The token.
        token: DelegationToken,
    },
    /// Changes a token's expiry time.
    EndAt {
        /// The token's id.
        id: String,
        /// Milliseconds since 1970.
        until_ms: i64,
    },
    /// Removes a token.
    Remove {
        /// The token's id.
        id: String,
    },
}
