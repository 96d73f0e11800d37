//! The groups of a user, from a directory or from the claim of a token.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::fold_group;

/// What the directory last said about a user. It is shared by all connections of that user, so that a change applies to them at once.
#[derive(Debug, Default)]
pub struct Membership(RwLock<Arc<AccountState>>);

/// The state of a user in the directory.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum AccountState {
    /// The directory has not answered recently. This differs from having no groups, because a Deny ACL might apply.
    #[default]
    Unknown,
    /// The directory has no such user.
    Absent,
    /// The directory had such a user earlier.
    Removed,
    /// The account is disabled or has expired.
    Disabled,
    /// The account can be used.
    Enabled(Account),
}

/// An enabled account. The names of its groups are [folded](fold_group).
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Account {
    /// The user name as the directory spells it.
    pub name: String,
    /// The distinguished names of its groups, and those of their short names that no other group has.
    pub groups: BTreeSet<String>,
    /// The short names that other groups have too. They match only Deny ACLs.
    pub ambiguous: BTreeSet<String>,
    /// `None` if the account may not log in with its password.
    pub password: Option<PasswordVersion>,
}

/// Changes whenever the directory stops accepting a password of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PasswordVersion {
    /// The Unix time in seconds at which the password was set, if the directory records it.
    pub changed: Option<i64>,
    /// Whether the directory may still accept the previous password.
    pub accepts_previous: bool,
}

/// Why an authenticated user has no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// See [`AccountState::Disabled`].
    #[error("the user's account in the directory is disabled or has expired")]
    Disabled,
    /// The account existed earlier.
    #[error("the user's account was deleted from the directory, or moved out of ldap.user.base.dn")]
    Deleted,
    /// The user needs an account.
    #[error("the user has no account in the directory, and is not in ldap.local.users")]
    NoAccount,
    /// The user has logged in with a password of the directory, and must do so again.
    #[error(
        "the user's password in the directory has changed, or ldap.login.filter no longer matches the account"
    )]
    PasswordChanged,
    /// See [`AccountState::Unknown`].
    #[error(
        "the user's groups are unknown, because the directory has been unavailable for ldap.cache.max.age.ms"
    )]
    Unknown,
}

/// The name in a `Group:` principal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupName {
    pub(crate) exact: String,
    pub(crate) folded: String,
}

impl GroupName {
    /// `None` for a principal of another type.
    pub fn of(principal: &str) -> Option<Self> {
        principal.strip_prefix("Group:").map(|name| Self { exact: name.to_owned(), folded: fold_group(name) })
    }
}

impl Membership {
    /// The current state.
    pub fn get(&self) -> Arc<AccountState> {
        Arc::clone(&self.0.read())
    }

    /// Replaces the state.
    pub fn set(&self, state: AccountState) {
        *self.0.write() = Arc::new(state);
    }
}

/// The form in which the names of a directory are compared. Directories ignore case, but their Unicode tables differ. Only
/// the long-established pairs of Latin, Greek, Cyrillic and Armenian letters are folded, so that different entries stay different.
pub fn fold_case(name: &str) -> String {
    let is_kept = |letter: char| {
        let is_established = matches!(u32::from(letter), 0..=0x21f | 0x386..=0x3ab | 0x400..=0x4bf | 0x4d0..=0x4f5 | 0x531..=0x556 | 0x1e00..=0x1ef9);
        let is_paired = letter.to_lowercase().flat_map(char::to_uppercase).eq([letter]);
        !(letter.is_lowercase() || (is_established && is_paired))
    };
    // The lower case of a sigma depends on its neighbours.
    let fold = |part: &str| {
        let (folded, kept) = part.split_at(part.trim_end_matches(is_kept).len());
        folded.to_lowercase() + kept
    };
    name.split_inclusive(is_kept).map(fold).collect()
}
