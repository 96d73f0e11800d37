//! Reads a user's account and groups, in either schema.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::fmt::Write as _;

use aquifer_sasl::{Account, AccountState, fold_case};
use ldap3::{SearchEntry, ldap_escape};

use crate::servers::Servers;
use crate::{LdapError, LdapOptions};

/// The number of alternatives in one filter.
const TERMS_PER_SEARCH: usize = 100;
/// The bit of `userAccountControl` that disables an account.
const ACCOUNT_DISABLED: u32 = 2;
/// The milliseconds from 1601, the epoch of `accountExpires`, to 1970.
const WINDOWS_EPOCH_MS: i64 = 11_644_473_600_000;
/// The `pwdAccountLockedTime` of an account that an administrator has locked. A lock after wrong passwords does not count, or anybody
/// could end a user's connections.
const LOCKED_PERMANENTLY: &str = "000001010000Z";

/// Where and how a directory stores users and groups.
#[derive(Debug)]
pub(crate) struct Schema {
    is_active_directory: bool,
    user_base: String,
    group_base: String,
    name_attribute: String,
}

/// A user's entry.
pub(crate) struct User {
    entry: SearchEntry,
    /// The name as the directory spells it.
    pub(crate) name: String,
}

impl User {
    pub(crate) fn dn(&self) -> &str {
        &self.entry.dn
    }
}

impl Schema {
    pub(crate) fn new(options: &LdapOptions) -> Self {
        let is_active_directory = options.schema == "active-directory";
        let usual_attribute = if is_active_directory { "sAMAccountName" } else { "uid" };
        let user_base = options.user_base.clone().unwrap_or_default();
        Self {
            is_active_directory,
            group_base: options.group_base.clone().unwrap_or_else(|| user_base.clone()),
            user_base,
            name_attribute: options.name_attribute.clone().unwrap_or_else(|| usual_attribute.to_owned()),
        }
    }

    /// `pattern` must be escaped.
    fn user_filter(&self, pattern: &str) -> String {
        let class = if self.is_active_directory { "(objectClass=user)" } else { "" };
        format!("(&{class}({}={pattern}))", self.name_attribute)
    }

    /// The filter that selects groups, and the attribute with their names. Active Directory's distribution groups grant nothing.
    fn group_class(&self) -> (&'static str, &'static str) {
        match self.is_active_directory {
            true => ("(objectClass=group)(groupType:1.2.840.113556.1.4.803:=2147483648)", "sAMAccountName"),
            false => (
                "(|(objectClass=groupOfNames)(objectClass=groupOfUniqueNames)(objectClass=posixGroup))",
                "cn",
            ),
        }
    }

    /// The only user with this name.
    pub(crate) async fn user(&self, servers: &Servers, name: &str) -> Result<Option<User>, LdapError> {
        let state: &[&str] = match self.is_active_directory {
            true => &["userAccountControl", "accountExpires", "objectSid", "primaryGroupID"],
            false => &["pwdAccountLockedTime", "nsAccountLock", "gidNumber"],
        };
        let attributes = [&[self.name_attribute.as_str()], state].concat();
        let mut found = servers
            .search(&self.user_base, &self.user_filter(&ldap_escape(name)), &attributes, Some(2))
            .await?;
        let Some(entry) = found.pop() else { return Ok(None) };
        if let Some(other) = found.first() {
            return Err(LdapError::Failed(format!(
                "both '{}' and '{}' have the user name {name:?}",
                other.dn, entry.dn
            )));
        }
        // An account with several names must always be the same principal.
        let names = values(&entry, &self.name_attribute);
        let is_in_dn = |name: &&String| {
            entry.dn.split_once('=').is_some_and(|(_, rest)| rest.starts_with(&format!("{name},")))
        };
        let name = names.iter().find(is_in_dn).or_else(|| names.iter().min()).cloned();
        let name = name.ok_or_else(|| unreadable(&entry, &self.name_attribute))?;
        Ok(Some(User { entry, name }))
    }

    /// The state and the groups of a user.
    async fn state(&self, servers: &Servers, user: &User, now_ms: i64) -> Result<AccountState, LdapError> {
        if self.is_disabled(&user.entry, now_ms)? {
            return Ok(AccountState::Disabled);
        }
        let (mut groups, mut terms) =
            (BTreeMap::<String, Vec<String>>::new(), self.direct_terms(&user.entry)?);
        // Each round finds one level of nesting. A group is followed once, so a cycle ends the search.
        while !terms.is_empty() {
            for (dn, names) in self.groups(servers, &std::mem::take(&mut terms)).await? {
                if let btree_map::Entry::Vacant(new) = groups.entry(dn) {
                    terms.push(self.containing(new.key()));
                    new.insert(names);
                }
            }
        }
        let names: BTreeSet<&String> = groups.values().flatten().collect();
        let name_attribute = self.group_class().1;
        let terms: Vec<_> =
            names.iter().map(|name| format!("({name_attribute}={})", ldap_escape(*name))).collect();
        let namesakes = self.groups(servers, &terms).await?;
        let is_unique = |name: &String| namesakes.values().filter(|names| names.contains(name)).count() <= 1;
        let (mut unique, ambiguous): (BTreeSet<_>, _) = names.into_iter().cloned().partition(is_unique);
        unique.extend(groups.keys().map(|dn| fold_case(dn)));
        Ok(AccountState::Enabled(Account { name: user.name.clone(), groups: unique, ambiguous }))
    }

    /// The groups that match any of the terms, with their folded names.
    async fn groups(
        &self,
        servers: &Servers,
        terms: &[String],
    ) -> Result<BTreeMap<String, Vec<String>>, LdapError> {
        let ((class, name_attribute), mut groups) = (self.group_class(), BTreeMap::new());
        for terms in terms.chunks(TERMS_PER_SEARCH) {
            let filter = format!("(&{class}(|{}))", terms.concat());
            for entry in servers.search(&self.group_base, &filter, &[name_attribute], None).await? {
                let names: Vec<_> =
                    values(&entry, name_attribute).iter().map(|name| fold_case(name)).collect();
                if names.is_empty() {
                    return Err(unreadable(&entry, name_attribute));
                }
                // Whoever names a group must not be able to give it the distinguished name of another.
                groups.insert(entry.dn, names.into_iter().filter(|name| !name.contains('=')).collect());
            }
        }
        Ok(groups)
    }

    fn containing(&self, dn: &str) -> String {
        let dn = ldap_escape(dn);
        if self.is_active_directory {
            format!("(member={dn})")
        } else {
            format!("(member={dn})(uniqueMember={dn})")
        }
    }

    /// The terms for the groups that list a user, and for the primary group, which does not.
    fn direct_terms(&self, user: &SearchEntry) -> Result<Vec<String>, LdapError> {
        let mut terms = vec![self.containing(&user.dn)];
        if self.is_active_directory {
            terms.push(format!(
                "(objectSid={})",
                primary_group(user).ok_or_else(|| unreadable(user, "primaryGroupID"))?
            ));
        } else {
            terms.extend(
                values(user, &self.name_attribute)
                    .iter()
                    .map(|name| format!("(memberUid={})", ldap_escape(name))),
            );
            terms.extend(
                values(user, "gidNumber").iter().map(|id| format!("(gidNumber={})", ldap_escape(id))),
            );
        }
        Ok(terms)
    }

    fn is_disabled(&self, user: &SearchEntry, now_ms: i64) -> Result<bool, LdapError> {
        let has = |attribute, value: &str| {
            values(user, attribute).iter().any(|found| found.eq_ignore_ascii_case(value))
        };
        if !self.is_active_directory {
            return Ok(has("pwdAccountLockedTime", LOCKED_PERMANENTLY) || has("nsAccountLock", "true"));
        }
        let number = |attribute| values(user, attribute).first().and_then(|value| value.parse::<i64>().ok());
        let control = number("userAccountControl").ok_or_else(|| unreadable(user, "userAccountControl"))?;
        let has_expired =
            number("accountExpires").is_some_and(|at| at != 0 && at / 10_000 - WINDOWS_EPOCH_MS <= now_ms);
        Ok(control & i64::from(ACCOUNT_DISABLED) != 0 || has_expired)
    }

    /// Checks that the service account can read a user, that user's groups, and any group.
    pub(crate) async fn check(&self, servers: &Servers, now_ms: i64) -> Result<(), LdapError> {
        self.read(servers, &self.any_user(servers).await?, now_ms).await?;
        self.require_groups(servers).await
    }

    /// The state of a name. A directory hides unreadable entries, so an empty result counts only while other entries are visible.
    pub(crate) async fn read(
        &self,
        servers: &Servers,
        name: &str,
        now_ms: i64,
    ) -> Result<AccountState, LdapError> {
        let Some(user) = self.user(servers, name).await? else {
            return self.any_user(servers).await.map(|_| AccountState::Absent);
        };
        let state = self.state(servers, &user, now_ms).await?;
        if matches!(&state, AccountState::Enabled(account) if account.groups.is_empty()) {
            self.require_groups(servers).await?;
        }
        Ok(state)
    }

    async fn any_user(&self, servers: &Servers) -> Result<String, LdapError> {
        let users =
            servers.search(&self.user_base, &self.user_filter("*"), &[&self.name_attribute], Some(1)).await?;
        let name = users.first().and_then(|user| values(user, &self.name_attribute).first());
        name.cloned().ok_or_else(|| invisible("user", &self.user_base, "ldap.user.base.dn"))
    }

    async fn require_groups(&self, servers: &Servers) -> Result<(), LdapError> {
        let filter = format!("(&{}(|(member=*)(uniqueMember=*)(memberUid=*)))", self.group_class().0);
        match servers.search(&self.group_base, &filter, &["1.1"], Some(1)).await?.is_empty() {
            true => Err(invisible("group with members", &self.group_base, "ldap.group.base.dn")),
            false => Ok(()),
        }
    }
}

fn invisible(what: &str, base: &str, option: &str) -> LdapError {
    LdapError::Failed(format!(
        "found no {what} below '{base}'; check {option}, ldap.schema and the permissions of ldap.bind.dn"
    ))
}

/// Attribute names are case-insensitive.
fn values<'a>(entry: &'a SearchEntry, attribute: &str) -> &'a [String] {
    entry
        .attrs
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(attribute))
        .map_or(&[], |(_, values)| values)
}

fn unreadable(entry: &SearchEntry, attribute: &str) -> LdapError {
    LdapError::Failed(format!("ldap.bind.dn cannot read the attribute {attribute} of '{}'", entry.dn))
}

/// The escaped SID of a user's primary group, which differs from the user's SID in its last four bytes.
fn primary_group(user: &SearchEntry) -> Option<String> {
    let id: u32 = values(user, "primaryGroupID").first()?.parse().ok()?;
    // The library decodes a binary value as text if it happens to be valid UTF-8.
    let binary = user.bin_attrs.get("objectSid").and_then(|values| values.first()).map(Vec::as_slice);
    let (domain, _) =
        binary.or_else(|| Some(values(user, "objectSid").first()?.as_bytes()))?.split_last_chunk::<4>()?;
    Some(domain.iter().chain(&id.to_le_bytes()).fold(String::new(), |mut text, byte| {
        _ = write!(text, "\\{byte:02x}");
        text
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(attributes: &[(&str, &str)]) -> SearchEntry {
        let attrs =
            attributes.iter().map(|(name, value)| ((*name).to_owned(), vec![(*value).to_owned()])).collect();
        SearchEntry { dn: "cn=ann".to_owned(), attrs, bin_attrs: [].into() }
    }

    #[test]
    fn an_account_is_disabled_by_an_administrator_or_by_its_expiry_but_not_by_wrong_passwords() {
        let is_disabled = |schema: &str, attributes: &[_]| {
            let options = LdapOptions { schema: schema.to_owned(), ..LdapOptions::default() };
            Schema::new(&options).is_disabled(&entry(attributes), 1_800_000_000_000).ok()
        };
        assert_eq!(is_disabled("openldap", &[("pwdaccountlockedtime", LOCKED_PERMANENTLY)]), Some(true));
        assert_eq!(is_disabled("openldap", &[("nsAccountLock", "TRUE")]), Some(true));
        assert_eq!(is_disabled("openldap", &[("pwdAccountLockedTime", "20270101000000Z")]), Some(false));
        for (control, expires, expected) in [
            ("512", "0", false),
            ("512", "9223372036854775807", false),
            ("514", "0", true),
            ("512", "133000000000000000", true),
        ] {
            let attributes = [("userAccountControl", control), ("accountExpires", expires)];
            assert_eq!(is_disabled("active-directory", &attributes), Some(expected), "{attributes:?}");
        }
        assert_eq!(is_disabled("active-directory", &[]), None);
    }

    #[test]
    fn the_primary_group_is_found_in_a_sid_that_is_valid_text() {
        let user = entry(&[("objectSid", "\u{1}\u{5}abcd"), ("primaryGroupID", "513")]);
        assert_eq!(primary_group(&user).as_deref(), Some(r"\01\05\01\02\00\00"));
    }
}
