//! The audit events of `aquifer access apply`: one for each credential and ACL, named as those of Kafka's APIs are.

use aquifer_admin_apis::{audited_acl, audited_revocation};
use aquifer_audit::{Actor, Audit, Event, Kind};
use aquifer_image::{Acl, ScramChange};
use aquifer_sasl::ScramMechanism;

/// One change: action, resource and details.
#[derive(Debug)]
pub(super) struct Change(&'static str, String, String);

impl Change {
    pub(super) fn of_credential(change: &ScramChange) -> Self {
        let mechanism = ScramMechanism::numbered(change.mechanism).map_or("?", ScramMechanism::name);
        let done = if change.keys.is_some() { "set" } else { "removed" };
        Self("AlterUserScramCredentials", format!("user:{}", change.user), format!("{mechanism} {done}"))
    }

    pub(super) fn of_revocation(id: &str, owner: &str) -> Self {
        let (resource, details) = audited_revocation(id, owner);
        Self("AlterUserScramCredentials", resource, details)
    }

    pub(super) fn of_acl(acl: &Acl, removed: bool) -> Self {
        let (resource, details) = audited_acl(acl);
        Self(if removed { "DeleteAcls" } else { "CreateAcls" }, resource, details)
    }
}

/// Records the outcome of changes that were proposed together.
pub(super) fn record(audit: &Audit, actor: &Actor, changes: Vec<Change>, error: Option<&String>) {
    for Change(action, resource, details) in changes {
        let (actor, action) = (actor.clone(), action.to_owned());
        audit.record(|| Event {
            kind: Kind::Change,
            actor,
            action,
            resource,
            details,
            error: error.cloned(),
        });
    }
}
