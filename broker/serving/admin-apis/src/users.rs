//! Changes of SCRAM credentials. A user who loses the last credential is deleted, together with that user's delegation tokens.

use std::collections::BTreeSet;

use aquifer_client::{MetadataClient, ProposeError};
use aquifer_image::{AlterScram, AlterTokens, Outcome, ScramChange, Security, TokenChange};
use aquifer_sasl::ScramMechanism;
use futures::future::BoxFuture;
use tracing::warn;

/// Proposes changes of credentials. Tokens that a deleted user owns or has requested are removed, and `revoked` gets the id and the
/// owner of each.
///
/// # Errors
/// A proposal failed. The credentials are unchanged if the tokens could not be removed.
pub fn alter_credentials<'a>(
    metadata: &'a MetadataClient,
    changes: Vec<ScramChange>,
    revoked: &'a (dyn Fn(&str, &str) + Sync),
) -> BoxFuture<'a, Result<Outcome, ProposeError>> {
    Box::pin(async move {
        let mut deleted = deleted_users(metadata.image().security(), &changes);
        // Tokens first: if the node fails between the two commands, the user still exists and the deletion can be repeated.
        revoke_tokens(metadata, &deleted, revoked).await?;
        let removals = changes.iter().filter(|change| change.keys.is_none());
        deleted.extend(removals.map(|change| change.user.clone()));
        let outcome = metadata.propose(AlterScram { changes }).await?;
        // Repeats with the current image, for tokens that were issued meanwhile or were missing from the earlier image.
        let image = metadata.image();
        let unknown = match &outcome {
            Outcome::ScramAltered { unknown } => unknown.as_slice(),
            _ => &[],
        };
        deleted.retain(|user| !unknown.contains(user) && !has_credential(image.security(), user));
        if let Err(error) = revoke_tokens(metadata, &deleted, revoked).await {
            warn!(target: "aquifer_server::users", %error, "delegation tokens of a deleted user may remain; list them and expire them");
        }
        Ok(outcome)
    })
}

/// Whether the user has a SCRAM credential.
pub(crate) fn has_credential(security: &Security, user: &str) -> bool {
    mechanisms_of(security, user).next().is_some()
}

fn mechanisms_of(security: &Security, user: &str) -> impl Iterator<Item = i8> {
    let all = ScramMechanism::ALL.into_iter().map(|mechanism| mechanism as i8);
    all.filter(move |mechanism| security.scram.contains_key(&(user.to_owned(), *mechanism)))
}

/// The users for whom `changes` remove exactly the existing credentials, and set none.
fn deleted_users(security: &Security, changes: &[ScramChange]) -> BTreeSet<String> {
    let (removals, updates): (Vec<_>, Vec<_>) = changes.iter().partition(|change| change.keys.is_none());
    let removed: BTreeSet<(&str, i8)> =
        removals.iter().map(|change| (&*change.user, change.mechanism)).collect();
    let updated: BTreeSet<&str> = updates.iter().map(|change| &*change.user).collect();
    let is_deleted = |user: &str| {
        let gone = removed.range((user, i8::MIN)..=(user, i8::MAX)).map(|(_, mechanism)| *mechanism);
        !updated.contains(user) && gone.collect::<BTreeSet<_>>() == mechanisms_of(security, user).collect()
    };
    removals.iter().filter(|change| is_deleted(&change.user)).map(|change| change.user.clone()).collect()
}

async fn revoke_tokens(
    metadata: &MetadataClient,
    users: &BTreeSet<String>,
    revoked: &(dyn Fn(&str, &str) + Sync),
) -> Result<(), ProposeError> {
    let mut tokens = Vec::new();
    for (id, token) in &metadata.image().security().tokens {
        // Whoever requested a token for another owner knows its secret.
        if users.contains(&token.owner) || users.contains(&token.requester) {
            tokens.push((id.clone(), token.owner.clone()));
        }
    }
    if !tokens.is_empty() {
        let changes = tokens.iter().map(|(id, _)| TokenChange::Remove { id: id.clone() }).collect();
        metadata.propose(AlterTokens { changes }).await?;
        tokens.iter().for_each(|(id, owner)| revoked(id, owner));
    }
    Ok(())
}

/// A token that was revoked with its user, as the audit log shows it.
pub fn audited_revocation(id: &str, owner: &str) -> (String, String) {
    (format!("token:{id}"), format!("of User:{owner}, revoked because its owner or requester is deleted"))
}
