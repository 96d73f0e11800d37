//! ACLs and credentials.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::check_count;
use super::registry::check_config;
use crate::command::{AlterAcls, AlterScram, AlterTokens, Outcome, ScramChange, TokenChange};
use crate::image::Image;
use crate::limits::{
    MAX_ACL_COMPARISONS, MAX_ACLS, MAX_DELEGATION_TOKENS, MAX_SCRAM_CREDENTIALS, MAX_SECURITY_CHANGES,
    MAX_TOKEN_RENEWERS,
};
use crate::rejection::Rejection;
use crate::security::{Acl, AclFilter, ScramKeys};

pub(super) fn alter_acls(image: &mut Image, command: &AlterAcls) -> Result<Outcome, Rejection> {
    let changes = command.add.len() + command.remove.len();
    check_count("ACL changes", changes, 1, MAX_SECURITY_CHANGES)?;
    let mut acls = image.security.acls.clone();
    let by_filter = matching_acls(&acls, &command.remove)?;
    for acl in by_filter.iter().flatten() {
        acls.remove(acl);
    }
    for acl in &command.add {
        check_config(&acl.resource_name, Some(&acl.principal))?;
        check_config(&acl.host, None)?;
        acls.insert(acl.clone());
    }
    check_count("ACLs", acls.len(), 0, MAX_ACLS)?;
    image.security.acls = acls;
    image.changed.security = image.applied;
    Ok(if by_filter.is_empty() { Outcome::Done } else { Outcome::AclsRemoved { by_filter } })
}

/// The ACLs that each filter matches.
fn matching_acls(acls: &OrdSet<Acl>, filters: &[AclFilter]) -> Result<Vec<Vec<Acl>>, Rejection> {
    let looks = filters.iter().filter(|filter| filter.needs_full_scan()).count();
    let comparisons = looks.saturating_mul(acls.len());
    check_count("comparisons of ACLs with filters", comparisons, 0, MAX_ACL_COMPARISONS)?;
    let mut found = 0;
    let mut of_filter = |filter: &AclFilter| {
        let acls: Vec<Acl> = filter.among(acls).take(MAX_SECURITY_CHANGES + 1).cloned().collect();
        found += acls.len();
        check_count("ACLs to remove", found, 0, MAX_SECURITY_CHANGES).map(|()| acls)
    };
    filters.iter().map(&mut of_filter).collect()
}

pub(super) fn alter_scram(image: &mut Image, command: &AlterScram) -> Result<Outcome, Rejection> {
    check_count("credential changes", command.changes.len(), 1, MAX_SECURITY_CHANGES)?;
    let (scram, unknown) = altered(image, &command.changes)?;
    image.security.scram = scram;
    image.changed.security = image.applied;
    Ok(Outcome::ScramAltered { unknown })
}

type Scram = OrdMap<(String, i8), Arc<ScramKeys>>;

/// Returns the updated credentials, and the users who lack a credential that was to be removed. Those users
/// are left unchanged.
pub(super) fn altered(image: &Image, changes: &[ScramChange]) -> Result<(Scram, Vec<String>), Rejection> {
    let present = &image.security.scram;
    let is_missing = |change: &&ScramChange| {
        change.keys.is_none() && !present.contains_key(&(change.user.clone(), change.mechanism))
    };
    let unknown: BTreeSet<&String> = changes.iter().filter(is_missing).map(|change| &change.user).collect();
    let mut scram = present.clone();
    for change in changes.iter().filter(|change| !unknown.contains(&change.user)) {
        check_config(&change.user, None)?;
        let key = (change.user.clone(), change.mechanism);
        match &change.keys {
            Some(keys) => scram.insert(key, Arc::new(keys.clone())),
            None => scram.remove(&key),
        };
    }
    check_count("SCRAM credentials", scram.len(), 0, MAX_SCRAM_CREDENTIALS)?;
    Ok((scram, unknown.into_iter().cloned().collect()))
}

pub(super) fn alter_tokens(image: &mut Image, command: &AlterTokens) -> Result<Outcome, Rejection> {
    check_count("delegation token changes", command.changes.len(), 1, MAX_SECURITY_CHANGES)?;
    let mut tokens = image.security.tokens.clone();
    for change in &command.changes {
        match change {
            TokenChange::Issue { id, token } => {
                check_count("renewers of a delegation token", token.renewers.len(), 0, MAX_TOKEN_RENEWERS)?;
                for name in token.renewers.iter().chain([id, &token.owner, &token.requester]) {
                    check_config(name, None)?;
                }
                tokens.insert(id.clone(), Arc::new(token.clone()));
            }
            TokenChange::EndAt { id, until_ms } => {
                if let Some(token) = tokens.get_mut(id) {
                    Arc::make_mut(token).until_ms = *until_ms;
                }
            }
            TokenChange::Remove { id } => {
                tokens.remove(id);
            }
        }
    }
    check_count("delegation tokens", tokens.len(), 0, MAX_DELEGATION_TOKENS)?;
    image.security.tokens = tokens;
    image.changed.security = image.applied;
    Ok(Outcome::Done)
}
