//! The directory's part in a login: it verifies PLAIN passwords, and adds groups to the principal of every mechanism.

use aquifer_access::Requester;
use aquifer_ldap::Directory;
use aquifer_sasl::{Identity, Principal, Proof, SaslError};

use super::Sasl;
use crate::context::Context;

/// Where a user's credential is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// In the cluster's metadata or in the broker's configuration, under the user's exact name.
    Local,
    /// In the directory.
    Directory,
    /// In a delegation token, which has its owner's exact name.
    Token,
    /// At a KDC, at an identity provider or in a certificate.
    External,
}

/// Whether `super.users` lists the user by name.
fn is_super_user(context: &Context, name: &str) -> bool {
    let authorizer = &context.services.authorizer;
    let requester = Requester { principal: &Principal::user(name), host: [0, 0, 0, 0].into() };
    authorizer.keeps_acls() && authorizer.is_unlimited(requester)
}

/// Verifies the password of a user that the listener does not list.
pub(super) async fn log_in(
    context: &Context,
    directory: &Directory,
    sasl: &Sasl,
    (name, password): (&str, &str),
) -> Result<Identity, SaslError> {
    let principal = directory.log_in(name, password).await?;
    let name = principal.name();
    // Whoever can create accounts in the directory must not become the local administrator by choosing that name.
    let is_local = || {
        sasl.plain_of_node.iter().any(|users| users.has(name))
            || context.image().security().scram.keys().any(|(user, _)| user == name)
    };
    if sasl.plain.has(name)
        || directory.options().is_local(name)
        || principal == Principal::anonymous()
        || (is_super_user(context, name) && is_local())
    {
        let reason = format!("the directory's account '{name}' has the name of a local user");
        return Err(SaslError::Denied { message: SaslError::InvalidCredentials.to_string(), reason });
    }
    Ok(Identity { principal, until_ms: None, proof: Proof::External })
}

/// The principal with its groups.
///
/// # Errors
/// The account is disabled, or the groups are unknown. A super user needs no groups unless its password is in the directory,
/// and a local one is never looked up. Neither are the users in `ldap.local.users`.
pub(super) async fn with_groups(
    context: &Context,
    principal: Principal,
    origin: Origin,
) -> Result<Principal, SaslError> {
    let Some(directory) = context.services.directory.as_ref().filter(|_| principal != Principal::anonymous())
    else {
        return Ok(principal);
    };
    let needs_no_groups = origin != Origin::Directory && is_super_user(context, principal.name());
    let options = directory.options();
    if (needs_no_groups && origin == Origin::Local) || options.is_local(principal.name()) {
        return Ok(principal);
    }
    let membership = match directory.membership(principal.name()).await {
        Ok(membership) => membership,
        Err((_, unknown)) if needs_no_groups => unknown,
        Err((error, _)) => {
            return Err(SaslError::Unavailable(format!("cannot read the groups of {principal}: {error}")));
        }
    };
    let member = principal.clone().in_directory(membership, needs_no_groups);
    // A cached password can outlive its account.
    let needs_account = origin == Origin::Directory || (options.is_account_required && !needs_no_groups);
    let member = if needs_account { member.needing_account() } else { member };
    let denied = |reason| SaslError::Denied {
        message: "Authentication failed: the account cannot be used".to_owned(),
        reason,
    };
    if member != principal
        && (matches!(origin, Origin::Local | Origin::Token)
            || is_super_user(context, member.name())
            || options.is_local(member.name()))
    {
        return Err(denied(format!(
            "{principal} differs only in its spelling from {member} in the directory"
        )));
    }
    member.refusal().map_or(Ok(member), |refusal| Err(denied(refusal.to_string())))
}
