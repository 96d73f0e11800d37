//! `aquifer acl explain`: the authorizer's decisions for one user and one resource, with their reasons.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use aquifer_access::{Authorizer as _, DecisionBasis, Requester, Resource};
use aquifer_sasl::{AccountState, Principal};
use serde::{Deserialize, Serialize};

use super::access::described;
use super::open_broker::ServingBroker;

/// The number of principals that one request can look up in the directory.
pub const MAX_PRINCIPALS: usize = 100;

/// The body of a request for an explanation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExplainRequest {
    /// The user name.
    pub user: String,
    /// The groups that the user's OAuth token claims.
    pub claimed_groups: BTreeSet<String>,
    /// The client's address. Without it, only the ACLs for all hosts apply.
    pub host: Option<IpAddr>,
    /// The resource.
    pub resource: ExplainedResource,
}

/// A resource of an [`ExplainRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExplainedResource {
    /// The cluster.
    Cluster,
    /// A topic.
    Topic(String),
    /// A consumer group.
    Group(String),
    /// A transactional id.
    TransactionalId(String),
}

/// The response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Explanation {
    /// The principal, as the directory spells it.
    pub principal: String,
    /// `enabled`, `disabled`, `absent`, or `local` for a user in `ldap.local.users`; `None` without a directory.
    pub account: Option<String>,
    /// Whether `ldap.login.filter` refuses the account's directory password.
    #[serde(default)]
    pub excluded_by_login_filter: bool,
    /// The user's groups.
    pub groups: BTreeSet<String>,
    /// The short names that several groups have. They match only Deny ACLs.
    pub ambiguous_groups: BTreeSet<String>,
    /// One decision for each operation on the resource.
    pub decisions: Vec<Decision>,
}

/// The decision about one operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Decision {
    /// The operation.
    pub operation: String,
    /// Whether it is allowed.
    pub allowed: bool,
    /// The ACL or the option that decides.
    pub reason: String,
}

pub(super) async fn explain(broker: &ServingBroker, request: ExplainRequest) -> Result<Explanation, String> {
    let ExplainRequest { user, claimed_groups, host, resource } = request;
    let authorizer = broker.authorizer.as_ref();
    let authorizer = authorizer
        .ok_or("the broker has no authorizer (authorizer.class.name), so every client may do everything")?;
    let mut principal = Principal::user(user).claiming(claimed_groups.clone());
    let (mut account, mut groups, mut ambiguous_groups) = (None, claimed_groups, BTreeSet::new());
    let mut excluded_by_login_filter = false;
    if broker.directory.as_ref().is_some_and(|directory| directory.options().is_local(principal.name())) {
        account = Some("local".to_owned());
    } else if let Some(directory) = &broker.directory {
        let by_name =
            Requester { principal: &Principal::user(principal.name()), host: Ipv4Addr::UNSPECIFIED.into() };
        let needs_account = directory.options().is_account_required
            && principal != Principal::anonymous()
            && !authorizer.is_unlimited(by_name);
        let membership = directory.read(principal.name()).await;
        let membership =
            membership.map_err(|error| format!("cannot read the groups of {principal}: {error}"))?;
        account = Some(match &*membership.get() {
            AccountState::Enabled(found) => {
                groups.extend(found.groups.iter().cloned());
                ambiguous_groups.clone_from(&found.ambiguous);
                excluded_by_login_filter = found.password.is_none();
                "enabled".to_owned()
            }
            AccountState::Disabled => "disabled".to_owned(),
            AccountState::Absent | AccountState::Removed | AccountState::Unknown => "absent".to_owned(),
        });
        principal = principal.in_directory(membership, false);
        if needs_account {
            principal = principal.needing_account();
        }
    }
    let resource = match &resource {
        ExplainedResource::Cluster => Resource::Cluster,
        ExplainedResource::Topic(name) => Resource::Topic(name),
        ExplainedResource::Group(name) => Resource::Group(name),
        ExplainedResource::TransactionalId(name) => Resource::TransactionalId(name),
    };
    let requester = Requester { principal: &principal, host: host.unwrap_or(Ipv4Addr::UNSPECIFIED.into()) };
    let decide = |operation: &_| {
        let (allowed, basis) = authorizer.explain(requester, *operation, resource);
        let reason = match basis {
            DecisionBasis::Refused(refusal) => refusal.to_string(),
            DecisionBasis::SuperUser(entry) => format!("super.users has {entry}"),
            DecisionBasis::Acl(acl) => format!("ACL: {}", described(&acl)),
            DecisionBasis::NoMatch => "no ACL allows it".to_owned(),
            DecisionBasis::NoAcls => {
                format!("the resource has no ACLs, and allow.everyone.if.no.acl.found is {allowed}")
            }
        };
        Decision { operation: format!("{operation:?}"), allowed, reason }
    };
    let decisions = resource.operations().iter().map(decide).collect();
    Ok(Explanation {
        principal: principal.to_string(),
        account,
        excluded_by_login_filter,
        groups,
        ambiguous_groups,
        decisions,
    })
}

/// The warnings about principals that cannot match as intended. `None` without a directory.
pub(super) async fn principals(
    broker: &ServingBroker,
    principals: BTreeSet<String>,
) -> Result<Option<Vec<String>>, String> {
    let Some(directory) = &broker.directory else { return Ok(None) };
    if principals.len() > MAX_PRINCIPALS {
        return Err(format!("one request can check at most {MAX_PRINCIPALS} principals"));
    }
    let (image, mut warnings) = (broker.metadata.image(), Vec::new());
    for principal in &principals {
        let name = principal.strip_prefix("User:");
        let has_scram = image.security().scram.keys().any(|(user, _)| Some(user.as_str()) == name);
        warnings.extend(
            directory
                .check_principal(principal, has_scram, false)
                .await
                .map_err(|error| error.to_string())?,
        );
    }
    Ok(Some(warnings))
}
