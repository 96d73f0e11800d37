//! Makes the SCRAM users of a standby follow those of its source.

use std::collections::BTreeSet;

use aquifer_image::{AlterTokens, Image, Link, LinkChange, ScramChange, ScramKeys, Security, TokenChange};
use aquifer_kafka_client::ClientError;
use tracing::info;

use super::export::{self, CredentialId, Credentials, refresh};
use super::{CHANGES_PER_COMMAND, NAMES_PER_NOTICE};
use crate::context::Context;
use crate::text::{list_first, listed};
use crate::view::View;
use crate::{Result, other};

pub(super) fn follows_users(link: &Link) -> bool {
    link.settings.standby && link.settings.copies_access && link.copies()
}

/// `theirs` keeps the source's credentials between rounds.
pub(super) async fn follow(
    context: &Context,
    view: &View,
    theirs: &mut Credentials,
    notices: &mut Vec<String>,
) -> Result<()> {
    let image = context.broker.image();
    // Whether a source without users would export them does not matter.
    let needs_export =
        !theirs.is_empty() || !context.link(&image)?.users.is_empty() || has_users(view).await?;
    let cluster = image.cluster_id().map(|id| id.to_string()).unwrap_or_default();
    if needs_export && let Err(reason) = refresh(view, cluster, theirs).await? {
        notices.push(format!("the SCRAM users do not follow, because {reason}"));
        return Ok(());
    }
    let image = context.broker.image();
    let others = image.links().filter(|link| link.name != context.name && follows_users(link));
    let foreign = others.flat_map(|link| &link.users).map(|(user, _)| &**user).collect();
    let plan = plan(theirs, image.security(), &context.link(&image)?.users.iter().collect(), foreign);
    let mut notice = |text: &str, users: &BTreeSet<&str>| {
        if !users.is_empty() {
            notices.push(format!("{text}: {}", list_first(NAMES_PER_NOTICE, users)));
        }
    };
    notice("these users keep the passwords that another link has copied", &plan.kept);
    notice(
        "the source lacks these users, who can still log in here; delete those that you have revoked with `aquifer user delete`",
        &plan.local,
    );
    // As in any deletion of a user, the tokens go first, so that an interrupted deletion is repeated.
    let tokens = image.security().tokens.iter();
    let tokens =
        tokens.filter(|(_, it)| plan.deleted.contains(&*it.owner) || plan.deleted.contains(&*it.requester));
    let changes: Vec<_> = tokens.map(|(id, _)| TokenChange::Remove { id: id.clone() }).collect();
    if !changes.is_empty() {
        context.broker.parts.metadata.propose(AlterTokens { changes }).await.map_err(other)?;
    }
    for changes in plan.changed.chunks(CHANGES_PER_COMMAND).chain(plan.added.chunks(CHANGES_PER_COMMAND)) {
        context.change(LinkChange::Users(changes.to_vec())).await?;
        let users = listed(changes.iter().map(|it| &it.user).collect::<BTreeSet<_>>());
        info!(link = &*context.name, users, "applied the source's changes of SCRAM users");
    }
    Ok(())
}

/// Names the users whose passwords a new standby link will replace.
pub(crate) async fn replacement_warning(image: &Image, view: &View) -> Option<String> {
    if export::obstacle(view).await.is_some() {
        return None;
    }
    let ours: BTreeSet<&str> = image.security().scram.keys().map(|(user, _)| &**user).collect();
    let theirs = view.client.users().await.ok()?;
    let shared = list_first(
        NAMES_PER_NOTICE,
        theirs.iter().map(|user| &*user.name).filter(|name| ours.contains(name)),
    );
    (!shared.is_empty())
        .then(|| format!("from now on, these users have the source's passwords here too: {shared}"))
}

async fn has_users(view: &View) -> Result<bool> {
    match view.client.users().await {
        Err(ClientError::Unsupported { .. }) => Ok(false),
        users => Ok(!users?.is_empty()),
    }
}

#[derive(Default)]
struct Plan<'a> {
    changed: Vec<ScramChange>,
    /// Applied last and separately, so that the cluster's limit of credentials delays no revocation.
    added: Vec<ScramChange>,
    /// The users who lose their last credential.
    deleted: BTreeSet<&'a str>,
    /// The source's users who follow another link.
    kept: BTreeSet<&'a str>,
    /// The users who exist only here, and follow no link.
    local: BTreeSet<&'a str>,
}

/// `governed` are the credentials that follow this link, and `foreign` the users who follow another one.
///
/// The source owns every user of its names, with all mechanisms. A credential that was set here would outlast its revocation there.
fn plan<'a>(
    theirs: &'a Credentials,
    ours: &'a Security,
    governed: &BTreeSet<&'a CredentialId>,
    foreign: BTreeSet<&'a str>,
) -> Plan<'a> {
    let change = |(user, mechanism): &CredentialId, keys: Option<&ScramKeys>| ScramChange {
        user: user.clone(),
        mechanism: *mechanism,
        keys: keys.cloned(),
    };
    let on_source: BTreeSet<&str> = theirs.keys().map(|(user, _)| &**user).collect();
    let followed: BTreeSet<&str> = governed.iter().map(|(user, _)| &**user).collect();
    let mut plan = Plan::default();
    let present: BTreeSet<&CredentialId> = ours.scram.keys().chain(governed.iter().copied()).collect();
    for id in present.into_iter().filter(|id| !theirs.contains_key(id)) {
        let user = &*id.0;
        let is_owned = (on_source.contains(user) || followed.contains(user)) && !foreign.contains(user);
        if is_owned || governed.contains(id) {
            plan.changed.push(change(id, None));
        }
        if on_source.contains(user) || foreign.contains(user) {
            continue;
        }
        if is_owned {
            plan.deleted.insert(user);
        } else {
            plan.local.insert(user);
        }
    }
    for (id, keys) in theirs {
        let present = ours.scram.get(id);
        let is_governed = governed.contains(id);
        if !is_governed && foreign.contains(&*id.0) {
            plan.kept.insert(&id.0);
        } else if present.is_none() {
            plan.added.push(change(id, Some(keys)));
        } else if !is_governed || present != Some(keys) {
            plan.changed.push(change(id, Some(keys)));
        }
    }
    plan
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::Arc;

    use super::*;

    pub(crate) fn keys(password: u8) -> Arc<ScramKeys> {
        Arc::new(ScramKeys {
            salt: vec![1],
            stored_key: vec![password],
            server_key: vec![2],
            iterations: 4096,
        })
    }

    /// Describes the plan for one user, whose credentials are pairs of a mechanism and a password.
    fn planned(theirs: &[(i8, u8)], ours: &[(i8, u8)], governed: &[i8], foreign: &[&str]) -> String {
        let id = |mechanism: &i8| ("ann".to_owned(), *mechanism);
        let entry = |(mechanism, password): &(i8, u8)| (id(mechanism), keys(*password));
        let theirs = theirs.iter().map(entry).collect();
        let ours = Security { scram: ours.iter().map(entry).collect(), ..Security::default() };
        let governed: Vec<_> = governed.iter().map(id).collect();
        let plan = plan(&theirs, &ours, &governed.iter().collect(), foreign.iter().copied().collect());
        let changes = plan.changed.iter().chain(&plan.added).map(|it| match &it.keys {
            Some(keys) => format!("{}={}", it.mechanism, keys.stored_key[0]),
            None => format!("-{}", it.mechanism),
        });
        let states = plan.deleted.iter().map(|_| "deleted").chain(plan.kept.iter().map(|_| "kept"));
        let states = states.chain(plan.local.iter().map(|_| "local"));
        Vec::from_iter(changes.chain(states.map(str::to_owned))).join(" ")
    }

    #[test]
    fn new_changed_and_deleted_credentials_follow() {
        assert_eq!(planned(&[(1, 7), (2, 7)], &[], &[], &[]), "1=7 2=7");
        assert_eq!(planned(&[(1, 7)], &[(1, 7)], &[1], &[]), "");
        assert_eq!(planned(&[(1, 8), (2, 8)], &[(2, 7)], &[2], &[]), "2=8 1=8");
        assert_eq!(planned(&[(1, 7)], &[(2, 7)], &[2], &[]), "-2 1=7");
        assert_eq!(planned(&[], &[(1, 7)], &[1, 2], &[]), "-1 -2 deleted");
    }

    #[test]
    fn an_equal_credential_is_adopted_unless_another_link_governs_it() {
        assert_eq!(planned(&[(1, 7)], &[(1, 7)], &[], &[]), "1=7");
        assert_eq!(planned(&[(1, 7)], &[(1, 7)], &[], &["ann"]), "kept");
    }

    #[test]
    fn a_user_of_the_same_name_gets_only_the_passwords_of_the_source() {
        assert_eq!(planned(&[(1, 7), (2, 7)], &[(1, 9)], &[], &[]), "1=7 2=7");
        assert_eq!(planned(&[(2, 7)], &[(1, 9)], &[], &[]), "-1 2=7");
        assert_eq!(planned(&[(2, 7)], &[(1, 9)], &[], &["ann"]), "kept");
    }

    #[test]
    fn a_user_whom_the_source_has_never_had_is_only_reported() {
        assert_eq!(planned(&[], &[(1, 9)], &[], &[]), "local");
        assert_eq!(planned(&[], &[(1, 9)], &[], &["ann"]), "");
    }

    #[test]
    fn a_local_credential_does_not_outlast_the_revocation_of_its_user() {
        assert_eq!(planned(&[(1, 8)], &[(1, 7), (2, 9)], &[1], &[]), "-2 1=8");
        assert_eq!(planned(&[], &[(1, 7), (2, 9)], &[1], &[]), "-1 -2 deleted");
    }
}
