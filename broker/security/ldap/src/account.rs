//! Reads a user's account and groups, in either schema.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::fmt::Write as _;
use std::time::Duration;

use aquifer_sasl::{Account, AccountState, PasswordVersion, fold_group};
use ldap3::{Scope, SearchEntry, ldap_escape};
use tokio::time::Instant;

use crate::connection::Connection;
use crate::entry::{MODIFIED, PasswordState, number, time, values};
use crate::history::Reading;
use crate::{LdapError, LdapOptions};

/// The number of alternatives in one filter.
const TERMS_PER_SEARCH: usize = 100;
/// The number of accounts whose attributes a check examines.
const SAMPLE_SIZE: i32 = 100;
/// The bit of `userAccountControl` that disables an account.
const ACCOUNT_DISABLED: u32 = 2;
/// The seconds for which Active Directory accepts the previous password by default, plus the clock skew that it tolerates.
pub(crate) const PREVIOUS_PASSWORD_PERIOD: i64 = 65 * 60;
/// The two searches for a user and its groups lack an index if they take this much longer than two reads of an entry.
const SLOW_SEARCH: Duration = Duration::from_millis(20);
/// The `pwdAccountLockedTime` of an account that an administrator has locked. A lock after wrong passwords does not count, or anybody
/// could end a user's connections.
const LOCKED_PERMANENTLY: &str = "000001010000Z";
/// One less than the strictest usual lockout threshold.
const TOLERATED_FAILURES: i64 = 2;

/// Where and how a directory stores users and groups.
#[derive(Debug)]
pub(crate) struct Schema {
    is_active_directory: bool,
    is_account_required: bool,
    user_base: String,
    group_base: String,
    name_attribute: String,
    /// The tree around the subtree of the users.
    domain: String,
    login_filter: Option<String>,
}

/// A user's entry.
pub(crate) struct User {
    entry: SearchEntry,
    /// The name as the directory spells it.
    pub(crate) name: String,
    pub(crate) is_disabled: bool,
    pub(crate) password: PasswordState,
}

struct Group {
    /// The folded short names.
    names: Vec<String>,
    modified: Option<i64>,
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
            is_account_required: options.is_account_required,
            group_base: options.group_base.clone().unwrap_or_else(|| user_base.clone()),
            domain: options.domain(),
            login_filter: options.login_filter.clone(),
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
                "(|(objectClass=groupOfNames)(objectClass=groupOfMembers)(objectClass=groupOfUniqueNames)(objectClass=posixGroup))",
                "cn",
            ),
        }
    }

    fn user_attributes(&self) -> Vec<&str> {
        let state: &[&str] = match self.is_active_directory {
            true => &["userAccountControl", "accountExpires", "objectSid", "primaryGroupID"],
            false => {
                &["nsAccountLock", "pwdStartTime", "pwdEndTime", "krbPrincipalExpiration", "uid", "gidNumber"]
            }
        };
        let mut all = [state, &PasswordState::attributes()].concat();
        all.retain(|name| !name.eq_ignore_ascii_case(&self.name_attribute));
        all.push(&self.name_attribute);
        all
    }

    /// The only user with this name. A directory hides unreadable entries, so an empty result counts only while others are visible.
    pub(crate) async fn user(
        &self,
        connection: &Connection,
        name: &str,
        now: i64,
    ) -> Result<Option<User>, LdapError> {
        let filter = self.user_filter(&ldap_escape(name));
        let mut found = connection.search(&self.user_base, &filter, &self.user_attributes(), Some(2)).await?;
        let Some(entry) = found.pop() else { return self.any_user(connection).await.map(|_| None) };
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
        let (is_disabled, password) = (self.is_disabled(&entry, now)?, PasswordState::of(&entry, now));
        Ok(Some(User { entry, name, is_disabled, password }))
    }

    /// `None` if the user may not log in with a password.
    pub(crate) async fn password_version(
        &self,
        connection: &Connection,
        user: &User,
        now: i64,
    ) -> Result<Option<PasswordVersion>, LdapError> {
        if let Some(filter) = &self.login_filter
            && connection.find((user.dn(), Scope::Base), filter, &["1.1"]).await?.is_empty()
        {
            return Ok(None);
        }
        let changed = user.password.changed;
        let accepts_previous =
            self.is_active_directory && changed.is_some_and(|at| now - at < PREVIOUS_PASSWORD_PERIOD);
        Ok((!user.is_disabled).then_some(PasswordVersion { changed, accepts_previous }))
    }

    /// The state and the groups of a name.
    pub(crate) async fn read(
        &self,
        connection: &Connection,
        name: &str,
        now: i64,
    ) -> Result<Reading, LdapError> {
        let reading = |state, password| Reading {
            state,
            password,
            server: connection.server,
            at: now,
            ..Reading::default()
        };
        let Some(user) = self.user(connection, name, now).await? else {
            return match self.disabled_elsewhere(connection, name, now).await {
                Ok(Some(entry)) => Ok(reading(AccountState::Disabled, PasswordState::of(&entry, now))),
                // A site need not allow this search. The periodic test reports its failure.
                Ok(None) | Err(LdapError::Failed(_)) => {
                    Ok(reading(AccountState::Absent, PasswordState::default()))
                }
                Err(error) => Err(error),
            };
        };
        if user.is_disabled {
            // This version of the entry becomes valid by itself, so it outdates only earlier versions.
            let starts = time(&user.entry, "pwdStartTime").is_some_and(|at| at > now);
            let modified = user.password.modified.map(|at| at - i64::from(starts));
            return Ok(reading(AccountState::Disabled, PasswordState { modified, ..user.password }));
        }
        let groups = self.nested_groups(connection, &user).await?;
        let names: BTreeSet<&String> = groups.values().flat_map(|group| &group.names).collect();
        let terms: Vec<_> = names.iter().map(|name| self.named(name)).collect();
        let namesakes = self.groups(connection, &terms).await?;
        let is_unique = |name: &String| {
            // The server may compare names more strictly, and omit the user's own group.
            let named = namesakes.iter().chain(&groups).filter(|(_, group)| group.names.contains(name));
            named.map(|(dn, _)| dn).collect::<BTreeSet<_>>().len() == 1
        };
        let (mut unique, ambiguous): (BTreeSet<_>, _) = names.into_iter().cloned().partition(is_unique);
        let groups: BTreeMap<_, _> =
            groups.iter().map(|(dn, group)| (fold_group(dn), group.modified)).collect();
        unique.extend(groups.keys().cloned());
        let terms = self.direct_terms(&user.entry)?;
        let password = self.password_version(connection, &user, now).await?;
        let account = Account { name: user.name, groups: unique, ambiguous, password };
        Ok(Reading { groups, terms, ..reading(AccountState::Enabled(account), user.password) })
    }

    /// Sites move the accounts of former staff out of the subtree of the users.
    async fn disabled_elsewhere(
        &self,
        connection: &Connection,
        name: &str,
        now: i64,
    ) -> Result<Option<SearchEntry>, LdapError> {
        if self.domain == fold_group(&self.user_base) {
            return Ok(None);
        }
        let filter = self.user_filter(&ldap_escape(name));
        let found = connection.find((&self.domain, Scope::Subtree), &filter, &self.user_attributes()).await?;
        Ok(found.into_iter().find(|entry| matches!(self.is_disabled(entry, now), Ok(true))))
    }

    async fn nested_groups(
        &self,
        connection: &Connection,
        user: &User,
    ) -> Result<BTreeMap<String, Group>, LdapError> {
        let (mut groups, mut terms) = (BTreeMap::<String, Group>::new(), self.direct_terms(&user.entry)?);
        // Each round finds one level of nesting. A group is followed once, so a cycle ends the search.
        while !terms.is_empty() {
            for (dn, group) in self.groups(connection, &std::mem::take(&mut terms)).await? {
                if let btree_map::Entry::Vacant(new) = groups.entry(dn) {
                    terms.push(self.containing(new.key()));
                    new.insert(group);
                }
            }
        }
        if groups.is_empty() {
            self.require_groups(connection).await?;
        }
        Ok(groups)
    }

    /// The distinguished names of the groups that the name in a `Group:` principal denotes.
    pub(crate) async fn resolve(
        &self,
        connection: &Connection,
        name: &str,
    ) -> Result<Vec<String>, LdapError> {
        let name = fold_group(name);
        let found: Vec<_> = if name.contains('=') {
            let filter = format!("(&{})", self.group_class().0);
            let entries = connection.find((&name, Scope::Base), &filter, &["1.1"]).await?;
            let is_in_base = format!(",{name}").ends_with(&format!(",{}", fold_group(&self.group_base)));
            entries.iter().map(|entry| fold_group(&entry.dn)).filter(|dn| is_in_base && *dn == name).collect()
        } else {
            let groups = self.groups(connection, &[self.named(&name)]).await?;
            groups
                .iter()
                .filter(|(_, group)| group.names.contains(&name))
                .map(|(dn, _)| fold_group(dn))
                .collect()
        };
        if found.is_empty() {
            self.require_groups(connection).await?;
        }
        Ok(found)
    }

    fn named(&self, name: &str) -> String {
        format!("({}={})", self.group_class().1, ldap_escape(name))
    }

    /// The groups that match any of the terms.
    async fn groups(
        &self,
        connection: &Connection,
        terms: &[String],
    ) -> Result<BTreeMap<String, Group>, LdapError> {
        let ((class, name_attribute), mut groups) = (self.group_class(), BTreeMap::new());
        for terms in terms.chunks(TERMS_PER_SEARCH) {
            let filter = format!("(&{class}(|{}))", terms.concat());
            for entry in
                connection.search(&self.group_base, &filter, &[name_attribute, MODIFIED], None).await?
            {
                let names: Vec<_> =
                    values(&entry, name_attribute).iter().map(|name| fold_group(name)).collect();
                if names.is_empty() {
                    return Err(unreadable(&entry, name_attribute));
                }
                // Whoever names a group must not be able to give it the distinguished name of another.
                let names = names.into_iter().filter(|name| !name.contains('=')).collect();
                let modified = time(&entry, MODIFIED);
                groups.insert(entry.dn, Group { names, modified });
            }
        }
        Ok(groups)
    }

    fn containing(&self, dn: &str) -> String {
        let dn = ldap_escape(dn);
        if self.is_active_directory {
            format!("(member={dn})")
        } else {
            // `uniqueMember` often has no index. Its class keeps the server from scanning the other groups.
            format!("(member={dn})(&(objectClass=groupOfUniqueNames)(uniqueMember={dn}))")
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
            // RFC 2307 lists members by `uid`, whichever name they log in with.
            let names: BTreeSet<_> =
                values(user, "uid").iter().chain(values(user, &self.name_attribute)).collect();
            terms.extend(names.iter().map(|name| format!("(memberUid={})", ldap_escape(*name))));
            terms.extend(
                values(user, "gidNumber").iter().map(|id| format!("(gidNumber={})", ldap_escape(id))),
            );
        }
        Ok(terms)
    }

    fn is_disabled(&self, user: &SearchEntry, now: i64) -> Result<bool, LdapError> {
        let has = |attribute, value: &str| {
            values(user, attribute).iter().any(|found| found.eq_ignore_ascii_case(value))
        };
        let has_passed = |attribute| time(user, attribute).is_some_and(|at| at <= now);
        if !self.is_active_directory {
            return Ok(has("pwdAccountLockedTime", LOCKED_PERMANENTLY)
                || has("nsAccountLock", "true")
                || has_passed("pwdEndTime")
                || has_passed("krbPrincipalExpiration")
                || time(user, "pwdStartTime") > Some(now));
        }
        let control =
            number(user, "userAccountControl").ok_or_else(|| unreadable(user, "userAccountControl"))?;
        Ok(control & i64::from(ACCOUNT_DISABLED) != 0 || has_passed("accountExpires"))
    }

    /// Whether a doubtful password can be tried. It may use half of the failures that OpenLDAP's strictest policy allows.
    pub(crate) async fn tolerates_failure(&self, connection: &Connection, state: &PasswordState) -> bool {
        if state.failures < TOLERATED_FAILURES {
            return true;
        }
        let policies = connection
            .find((&self.domain, Scope::Subtree), "(objectClass=pwdPolicy)", &["pwdMaxFailure"])
            .await;
        let limits = policies.iter().flatten().filter_map(|policy| number(policy, "pwdMaxFailure"));
        limits.filter(|limit| *limit > 0).min().is_some_and(|limit| state.failures < limit / 2)
    }

    /// Checks that the service account can read a user, that user's groups, and any group. Returns warnings.
    pub(crate) async fn check(&self, connection: &Connection, now: i64) -> Result<Vec<String>, LdapError> {
        let name = self.any_user(connection).await?;
        self.read(connection, &name, now).await?;
        self.require_groups(connection).await?;
        let failure =
            self.disabled_elsewhere(connection, &name, now).await.err().filter(|_| !self.is_account_required);
        Ok(Vec::from_iter(failure.map(|error| format!("disabled accounts outside ldap.user.base.dn are not found, because {error}; index {}, raise the limits of ldap.bind.dn, or set ldap.account.required", self.name_attribute))))
    }

    /// Returns warnings if a sample of the accounts lacks the times of changes.
    pub(crate) async fn check_times(&self, connection: &Connection, now: i64) -> Vec<String> {
        let (filter, attributes) = (self.user_filter("*"), PasswordState::attributes());
        let Ok(sample) = connection.search(&self.user_base, &filter, &attributes, Some(SAMPLE_SIZE)).await
        else {
            return vec![format!(
                "could not read {SAMPLE_SIZE} accounts to check the times of their changes; raise the size limit of ldap.bind.dn"
            )];
        };
        let (states, mut warnings) =
            (Vec::from_iter(sample.iter().map(|entry| PasswordState::of(entry, now))), Vec::new());
        if states.iter().all(|state| state.changed.is_none()) {
            warnings.push("no sampled account shows when its password changed, so a new password may close no connections; check the permissions of ldap.bind.dn, and enable the ppolicy overlay in OpenLDAP or passwordTrackUpdateTime in 389 Directory Server".to_owned());
        }
        if states.iter().all(|state| state.modified.is_none()) {
            warnings.push(format!("no sampled account shows {MODIFIED}, so a replica that lags can restore lost access; check the permissions of ldap.bind.dn"));
        }
        warnings
    }

    /// Returns a warning if no account can log in, or if a lookup is expensive for the server.
    pub(crate) async fn advise(
        &self,
        connection: &Connection,
        now: i64,
    ) -> Result<Option<String>, LdapError> {
        if let Some(filter) = &self.login_filter
            && connection.search(&self.user_base, filter, &["1.1"], Some(1)).await?.is_empty()
        {
            return Ok(Some(
                "ldap.login.filter matches no account, so no directory password is accepted".to_owned(),
            ));
        }
        let Some(user) = self.user(connection, &self.any_user(connection).await?, now).await? else {
            return Ok(None);
        };
        let (mut read, mut lookup) = (Duration::MAX, Duration::MAX);
        // The fastest of several rounds is the least affected by other load.
        for _ in 0..3 {
            let began = Instant::now();
            connection.find((user.dn(), Scope::Base), "(objectClass=*)", &["1.1"]).await?;
            let between = Instant::now();
            self.user(connection, &user.name, now).await?;
            self.groups(connection, &self.direct_terms(&user.entry)?).await?;
            (read, lookup) = (read.min(between - began), lookup.min(between.elapsed()));
        }
        let others = match self.is_active_directory {
            true => "member",
            false => "objectClass, cn, member, uniqueMember, memberUid, gidNumber",
        };
        Ok((lookup > 2 * read + SLOW_SEARCH).then(|| format!("a lookup takes {} ms, and each broker repeats it for every connected user; check the equality indexes of {others} and {}", lookup.as_millis(), self.name_attribute)))
    }

    async fn any_user(&self, connection: &Connection) -> Result<String, LdapError> {
        let users = connection
            .search(&self.user_base, &self.user_filter("*"), &[&self.name_attribute], Some(1))
            .await?;
        let name = users.first().and_then(|user| values(user, &self.name_attribute).first());
        name.cloned().ok_or_else(|| invisible("user", &self.user_base, "ldap.user.base.dn"))
    }

    async fn require_groups(&self, connection: &Connection) -> Result<(), LdapError> {
        let filter = format!("(&{}(|(member=*)(uniqueMember=*)(memberUid=*)))", self.group_class().0);
        match connection.search(&self.group_base, &filter, &["1.1"], Some(1)).await?.is_empty() {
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
            Schema::new(&options).is_disabled(&entry(attributes), 1_800_000_000).ok()
        };
        assert_eq!(is_disabled("openldap", &[("pwdaccountlockedtime", LOCKED_PERMANENTLY)]), Some(true));
        assert_eq!(is_disabled("openldap", &[("nsAccountLock", "TRUE")]), Some(true));
        assert_eq!(is_disabled("openldap", &[("pwdAccountLockedTime", "20270101000000Z")]), Some(false));
        for (attribute, expected) in
            [("pwdEndTime", true), ("krbPrincipalExpiration", true), ("pwdStartTime", false)]
        {
            assert_eq!(is_disabled("openldap", &[(attribute, "20200101000000Z")]), Some(expected));
            assert_eq!(is_disabled("openldap", &[(attribute, "20400101000000Z")]), Some(!expected));
        }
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
