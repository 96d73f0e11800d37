//! Remembers the access that a user has lost, so that a replica that lags cannot restore it. Times are Unix times in seconds. Pure.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_sasl::AccountState;

use crate::LdapError;
use crate::entry::PasswordState;

/// How long a lost group is remembered.
const MAX_LAG: i64 = 7 * 86_400;

/// One server's answer about a user.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub(crate) state: AccountState,
    pub(crate) server: usize,
    pub(crate) at: i64,
    pub(crate) password: PasswordState,
    /// The distinguished names of the groups, each with its last change.
    pub(crate) groups: BTreeMap<String, Option<i64>>,
    /// The search terms from the user's own entry, such as its primary group.
    pub(crate) terms: Vec<String>,
}

/// A server has reported a loss that happened after a certain time.
#[derive(Clone, Copy, Debug)]
struct Loss {
    server: usize,
    after: i64,
}

impl Loss {
    /// Only a later change can undo a loss. The reporting server is always believed, because it may have been restored from a backup.
    fn is_unknown_to(self, server: usize, modified: Option<i64>) -> bool {
        server != self.server && modified.is_some_and(|at| at <= self.after)
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) had_account: bool,
    /// The server and the time of the latest reading in which the account was enabled.
    enabled: Option<Loss>,
    groups: BTreeSet<String>,
    terms: Vec<String>,
    lost_account: Option<Loss>,
    lost_password: Option<Loss>,
    lost_groups: BTreeMap<String, Loss>,
}

impl History {
    /// Fails if an enabled account's entry is known to be outdated.
    pub(crate) fn check_entry(&self, server: usize, entry: &PasswordState) -> Result<(), LdapError> {
        if self.lost_account.is_some_and(|loss| loss.is_unknown_to(server, entry.modified)) {
            return Err(outdated("that the account was disabled or removed"));
        }
        if self.lost_password.is_some_and(|loss| loss.is_unknown_to(server, entry.changed.or(entry.modified)))
        {
            return Err(outdated("a newer password"));
        }
        Ok(())
    }

    /// Returns the user's state, or fails if the reading is known to be outdated.
    pub(crate) fn admit(&mut self, reading: Reading) -> Result<AccountState, LdapError> {
        let Reading { state, server, at, password, groups, terms } = reading;
        // If another server lacks an entry, that server may be the one that lags.
        let loss = self.enabled.filter(|previous| previous.server == server);
        match state {
            AccountState::Enabled(_) => {
                self.check_entry(server, &password)?;
                self.lost_groups.retain(|_, loss| at - loss.after < MAX_LAG);
                // A new membership changes one of the gained groups, or the terms.
                let gained = groups.iter().filter(|(group, _)| !self.groups.contains(*group));
                let own = password.modified.filter(|_| terms != self.terms);
                let modified = gained.filter_map(|(_, at)| *at).max().map(|at| at.max(own.unwrap_or(at)));
                let groups: BTreeSet<_> = groups.into_keys().collect();
                let mut regained = self.lost_groups.iter().filter(|(group, _)| groups.contains(*group));
                if let Some((group, _)) = regained.find(|(_, loss)| loss.is_unknown_to(server, modified)) {
                    return Err(outdated(&format!("that the user has left '{group}'")));
                }
                self.lost_groups.retain(|group, _| !groups.contains(group));
                self.lost_groups
                    .extend(self.groups.difference(&groups).filter_map(|it| Some((it.clone(), loss?))));
                self.terms = terms;
                self.lost_password = password.changed.map(|at| Loss { server, after: at - 1 });
                (self.enabled, self.lost_account, self.groups) =
                    (Some(Loss { server, after: at }), None, groups);
            }
            AccountState::Disabled => {
                self.lost_account = password.modified.map(|after| Loss { server, after });
            }
            _ if self.had_account => {
                self.lost_account = self.lost_account.or(loss);
                return Ok(AccountState::Removed);
            }
            _ => return Ok(state),
        }
        self.had_account = true;
        Ok(state)
    }
}

fn outdated(change: &str) -> LdapError {
    LdapError::Failed(format!(
        "its data is outdated, because another server has reported {change}; check the directory's replication"
    ))
}

#[cfg(test)]
mod tests {
    use aquifer_sasl::Account;

    use super::*;

    fn member(server: usize, modified: i64) -> Reading {
        Reading {
            state: AccountState::Enabled(Account::default()),
            server,
            at: modified + 5,
            password: PasswordState {
                changed: Some(modified),
                modified: Some(modified),
                ..PasswordState::default()
            },
            groups: [("cn=a".to_owned(), Some(modified))].into(),
            terms: Vec::new(),
        }
    }

    #[test]
    fn only_a_later_change_or_the_same_server_undoes_a_loss() {
        for (server, modified, is_admitted) in [(1, 10, false), (1, 30, true), (0, 10, true)] {
            for loss in [
                Reading { state: AccountState::Disabled, ..member(0, 20) },
                Reading { state: AccountState::Absent, ..Reading::default() },
                Reading { groups: BTreeMap::new(), ..member(0, 10) },
                member(0, 20),
            ] {
                let mut history = History::default();
                history.admit(member(0, 10)).unwrap();
                assert_ne!(history.admit(loss).unwrap(), AccountState::Absent);
                assert_eq!(history.admit(member(server, modified)).is_ok(), is_admitted, "{history:?}");
            }
        }
    }

    #[test]
    fn a_replica_that_lacks_a_new_account_does_not_outdate_the_other_servers() {
        let mut history = History::default();
        history.admit(member(0, 10)).unwrap();
        history.admit(Reading { state: AccountState::Absent, server: 1, ..Reading::default() }).unwrap();
        history.admit(member(0, 10)).unwrap();
    }
}
