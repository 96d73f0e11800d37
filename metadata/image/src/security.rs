//! Credentials, ACLs, quotas and delegation tokens, stored with Kafka's codes and names. Only the brokers
//! interpret them.

use std::fmt;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::entities::is_default;
use crate::image::Configs;

/// An ACL. Its numeric fields are Kafka's codes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    /// Kind of resource.
    pub resource_type: i8,
    /// Name or prefix of the resource; `*` for all.
    pub resource_name: String,
    /// Whether the name is a literal or a prefix.
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's address, or `*` for any address.
    pub host: String,
    /// The operation.
    pub operation: i8,
    /// Whether it allows or denies.
    pub permission: i8,
}

impl Acl {
    /// The pattern type that matches names by prefix.
    const PREFIXED: i8 = 4;
    /// The name that stands for all resources of a kind.
    const ANY_NAME: &str = "*";
}

/// Selects the ACLs that match every field. An absent field matches any value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    /// Kind of resource, or [`AclFilter::ANY`].
    pub resource_type: i8,
    /// Name of the resource, as the rule has it.
    pub resource_name: Option<String>,
    /// The pattern type, [`AclFilter::ANY`] or [`AclFilter::MATCH`].
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: Option<String>,
    /// The client's address.
    pub host: Option<String>,
    /// The operation, or [`AclFilter::ANY`].
    pub operation: i8,
    /// Whether it allows or denies, or [`AclFilter::ANY`].
    pub permission: i8,
}

impl AclFilter {
    /// Any value.
    pub const ANY: i8 = 1;
    /// Every pattern that concerns the resource of that name.
    pub const MATCH: i8 = 2;

    /// Whether the filter matches this ACL.
    pub fn fits(&self, acl: &Acl) -> bool {
        let same = |asked: &Option<String>, has: &str| asked.as_deref().is_none_or(|asked| asked == has);
        let one = |asked: i8, has: i8| asked == Self::ANY || asked == has;
        let named = match (&self.resource_name, self.pattern_type) {
            (Some(name), Self::MATCH) if acl.pattern_type == Acl::PREFIXED => {
                name.starts_with(&acl.resource_name)
            }
            (Some(name), Self::MATCH) => acl.resource_name == *name || acl.resource_name == Acl::ANY_NAME,
            (name, _) => same(name, &acl.resource_name),
        };
        named
            && one(self.resource_type, acl.resource_type)
            && (self.pattern_type == Self::MATCH || one(self.pattern_type, acl.pattern_type))
            && same(&self.principal, &acl.principal)
            && same(&self.host, &acl.host)
            && one(self.operation, acl.operation)
            && one(self.permission, acl.permission)
    }

    /// The ACLs that the filter matches.
    pub fn among<'a>(&'a self, acls: &'a OrdSet<Acl>) -> Box<dyn Iterator<Item = &'a Acl> + 'a> {
        let Some(first) = self.first() else { return Box::new(acls.iter().filter(|acl| self.fits(acl))) };
        let (kind, name) = (first.resource_type, first.resource_name.clone());
        let of_resource =
            acls.range(first..).take_while(move |acl| acl.resource_type == kind && acl.resource_name == name);
        Box::new(of_resource.filter(|acl| self.fits(acl)))
    }

    /// Whether the filter requires a scan of all ACLs.
    pub(crate) fn needs_full_scan(&self) -> bool {
        self.first().is_none()
    }

    /// The lower bound of the matching ACLs, if the filter names a single resource.
    fn first(&self) -> Option<Acl> {
        let name = self.resource_name.as_ref()?;
        (![Self::ANY, Self::MATCH].contains(&self.pattern_type) && self.resource_type != Self::ANY).then(
            || Acl {
                resource_type: self.resource_type,
                resource_name: name.clone(),
                pattern_type: i8::MIN,
                principal: String::new(),
                host: String::new(),
                operation: i8::MIN,
                permission: i8::MIN,
            },
        )
    }
}

impl From<Acl> for AclFilter {
    /// A filter that matches exactly this ACL.
    fn from(acl: Acl) -> Self {
        Self {
            resource_type: acl.resource_type,
            resource_name: Some(acl.resource_name),
            pattern_type: acl.pattern_type,
            principal: Some(acl.principal),
            host: Some(acl.host),
            operation: acl.operation,
            permission: acl.permission,
        }
    }
}

/// A SCRAM credential for one mechanism. It is never displayed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramKeys {
    /// Makes equal passwords look different.
    pub salt: Vec<u8>,
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Proves to the client that the server has the credential.
    pub server_key: Vec<u8>,
    /// How often the password was hashed.
    pub iterations: u32,
}

impl fmt::Debug for ScramKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ScramKeys({} iterations)", self.iterations)
    }
}

/// The entity that a quota applies to. An absent component is ignored, and a default component covers all
/// names without their own quota.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QuotaEntity {
    /// A user.
    #[serde(default, skip_serializing_if = "is_default")]
    pub user: Option<Named>,
    /// A client id.
    #[serde(default, skip_serializing_if = "is_default")]
    pub client_id: Option<Named>,
    /// An address.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ip: Option<Named>,
}

/// A specific name, or the default for its entity type.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Named {
    /// All names without their own quota.
    Default,
    /// A specific name.
    Name(String),
}

/// A delegation token, without its secret. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    /// The user it acts for.
    pub owner: String,
    /// The user who asked for it.
    pub requester: String,
    /// The users besides the owner who may renew and expire the token.
    pub renewers: Vec<String>,
    /// When it was made.
    pub issued_ms: i64,
    /// The latest expiry time, regardless of renewals.
    pub latest_ms: i64,
    /// The expiry time unless the token is renewed.
    pub until_ms: i64,
}

/// All security state of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    /// The ACLs.
    #[serde(default, skip_serializing_if = "OrdSet::is_empty")]
    pub acls: OrdSet<Acl>,
    /// By user and Kafka's number of the mechanism.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub scram: OrdMap<(String, i8), Arc<ScramKeys>>,
    /// Each entity's quota names and values, as text.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub quotas: OrdMap<QuotaEntity, Configs>,
    /// By id.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub tokens: OrdMap<String, Arc<DelegationToken>>,
}

impl Security {
    /// Whether there is no security state.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
