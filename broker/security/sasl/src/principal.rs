use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use crate::{AccountState, GroupName, Membership, PasswordVersion, Refusal};

/// The user that a connection acts as. Displayed as in Kafka: `User:alice`. Principals with the same name are equal, whatever their groups.
#[derive(Clone, Debug)]
pub struct Principal {
    name: Arc<str>,
    /// The groups in the token with which the user has logged in.
    claimed_groups: Option<Arc<BTreeSet<String>>>,
    directory: Option<InDirectory>,
    /// The directory password with which the user has logged in.
    password: Option<PasswordVersion>,
}

#[derive(Clone, Debug)]
struct InDirectory {
    membership: Arc<Membership>,
    needs_account: bool,
    /// Whether the user keeps its access while the directory is unavailable.
    outlasts_outage: bool,
}

impl Principal {
    /// The user of that name.
    pub fn user(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into(), claimed_groups: None, directory: None, password: None }
    }

    /// The principal of unauthenticated clients.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// The name without its type.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The same user as a member of the groups that a token claims.
    #[must_use]
    pub fn claiming(self, groups: BTreeSet<String>) -> Self {
        Self { claimed_groups: (!groups.is_empty()).then(|| Arc::new(groups)), ..self }
    }

    /// Whether a token has claimed groups for the user.
    pub fn has_claimed_groups(&self) -> bool {
        self.claimed_groups.is_some()
    }

    /// The same user with its state in the directory, and under the directory's spelling of its name. Another spelling would evade the
    /// user's Deny ACLs.
    #[must_use]
    pub fn in_directory(self, membership: Arc<Membership>, outlasts_outage: bool) -> Self {
        let (name, needs_account) = match &*membership.get() {
            AccountState::Enabled(account) => (account.name.as_str().into(), true),
            _ => (self.name, false),
        };
        Self { name, directory: Some(InDirectory { membership, needs_account, outlasts_outage }), ..self }
    }

    /// The same user, who has access only for as long as the directory has its account.
    #[must_use]
    pub fn needing_account(mut self) -> Self {
        self.directory.iter_mut().for_each(|directory| directory.needs_account = true);
        self
    }

    /// The same user, who has access only for as long as this password is valid in the directory.
    #[must_use]
    pub fn with_password(self, version: PasswordVersion) -> Self {
        Self { password: Some(version), ..self }
    }

    /// Why the directory currently rules out all access of this user.
    pub fn refusal(&self) -> Option<Refusal> {
        let directory = self.directory.as_ref()?;
        match &*directory.membership.get() {
            AccountState::Disabled => Some(Refusal::Disabled),
            AccountState::Absent => directory.needs_account.then_some(Refusal::NoAccount),
            AccountState::Removed => Some(Refusal::Deleted),
            AccountState::Unknown => (!directory.outlasts_outage).then_some(Refusal::Unknown),
            AccountState::Enabled(account) => (self.password.is_some() && self.password != account.password)
                .then_some(Refusal::PasswordChanged),
        }
    }

    /// Whether the user is certainly a member of a group.
    pub fn is_in(&self, group: &GroupName) -> bool {
        self.is_claimed(group)
            || self.state().is_some_and(
                |it| matches!(&*it, AccountState::Enabled(account) if account.groups.contains(&group.folded)),
            )
    }

    /// Whether the user is, or may be, a member of a group.
    pub fn may_be_in(&self, group: &GroupName) -> bool {
        self.is_claimed(group)
            || self.state().is_some_and(|state| match &*state {
                AccountState::Enabled(account) => {
                    account.groups.contains(&group.folded) || account.ambiguous.contains(&group.folded)
                }
                AccountState::Unknown | AccountState::Disabled | AccountState::Removed => true,
                AccountState::Absent => false,
            })
    }

    fn is_claimed(&self, group: &GroupName) -> bool {
        self.claimed_groups.as_ref().is_some_and(|groups| groups.contains(&group.exact))
    }

    fn state(&self) -> Option<Arc<AccountState>> {
        self.directory.as_ref().map(|directory| directory.membership.get())
    }
}

impl PartialEq for Principal {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Principal {}

impl Hash for Principal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "User:{}", self.name)
    }
}
