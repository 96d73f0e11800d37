use std::path::PathBuf;
use std::time::Duration;

use aquifer_options::{Kind, Secret, options, ours};
use aquifer_sasl::fold_group;

options! {
    /// The directory that has the users and their groups.
    #[derive(Clone, Debug)]
    pub struct LdapOptions {
        /// URLs of the directory's servers, such as `ldaps://dc1.example.org`, which are tried in order. An `ldap://` URL uses
        /// StartTLS. If set, `Group:` principals match the directory's groups, and PLAIN on `SASL_SSL` listeners accepts its users.
        pub urls: Vec<String> = ours("ldap.url", Kind::List).default(""),
        /// How the directory stores users and groups. `openldap` also suits 389 Directory Server and FreeIPA.
        pub schema: String = ours("ldap.schema", Kind::Choice(&["openldap", "active-directory"])).default("openldap"),
        /// The service account with which the broker searches the directory. It needs only read access.
        pub bind_dn: Option<String> = ours("ldap.bind.dn", Kind::Text),
        /// The password of the service account.
        pub bind_password: Option<Secret> = ours("ldap.bind.password", Kind::Secret),
        /// A file with the password of the service account, instead of `ldap.bind.password`. A change applies within 15 s.
        pub bind_password_file: Option<PathBuf> = ours("ldap.bind.password.file", Kind::Text),
        /// The subtree that contains the users.
        pub user_base: Option<String> = ours("ldap.user.base.dn", Kind::Text),
        /// The subtree that contains the groups, including those through which a membership is nested. Default: `ldap.user.base.dn`.
        pub group_base: Option<String> = ours("ldap.group.base.dn", Kind::Text),
        /// The attribute with a user's name. Default: `uid`, or `sAMAccountName` in Active Directory.
        pub name_attribute: Option<String> = ours("ldap.user.name.attribute", Kind::Text),
        /// An LDAP filter that an account must match to log in with its directory password, such as
        /// `(memberOf=cn=kafka,ou=groups,dc=example,dc=org)`. By default, every enabled account can log in.
        pub login_filter: Option<String> = ours("ldap.login.filter", Kind::Text),
        /// Whether a user without an account in the directory is refused, with every mechanism. The users that `ldap.local.users` or
        /// `super.users` lists by name need no account.
        pub is_account_required: bool = ours("ldap.account.required", Kind::Bool).default("false"),
        /// Users that are unrelated to the directory, separated by semicolons, such as `User:connect;User:CN=app,O=Example`. They
        /// have no directory groups and work during an outage, and an account with the same name cannot log in with its password.
        pub local_users: Option<String> = ours("ldap.local.users", Kind::Text),
        /// PEM file with the CAs of the directory's servers. A change applies within 15 s. By default, the CAs of the operating
        /// system are trusted.
        pub truststore: Option<PathBuf> = ours("ldap.ssl.truststore.location", Kind::Text),
        /// How long a user's last known groups and password remain in use while the directory is unavailable. The user is refused
        /// afterwards.
        pub max_age: Duration =
            ours("ldap.cache.max.age.ms", Kind::Int { min: 30_000, max: 604_800_000 }).default("900000"),
    }
}

impl LdapOptions {
    /// Whether a directory is configured.
    pub fn is_on(&self) -> bool {
        !self.urls.is_empty()
    }

    /// Whether `ldap.local.users` lists a user.
    pub fn is_local(&self, name: &str) -> bool {
        self.local_principals().any(|principal| principal.strip_prefix("User:") == Some(name))
    }

    fn local_principals(&self) -> impl Iterator<Item = &str> {
        self.local_users.iter().flat_map(|list| list.split(';')).map(str::trim).filter(|it| !it.is_empty())
    }

    /// The domain or organization that contains the subtree of the users, [folded](fold_group).
    pub(crate) fn domain(&self) -> String {
        let base = format!(",{}", fold_group(self.user_base.as_deref().unwrap_or_default()));
        base[base.find(",dc=").or_else(|| base.find(",o=")).unwrap_or(0) + 1..].to_owned()
    }

    /// The first option that is missing or invalid, and what is expected of it.
    pub fn invalid(&self) -> Option<(&'static str, &'static str)> {
        let is_url = |url: &String| {
            let address =
                url.strip_prefix("ldaps://").or_else(|| url.strip_prefix("ldap://")).unwrap_or_default();
            let address = address.strip_suffix('/').unwrap_or(address);
            !address.is_empty() && !address.starts_with(':') && !address.contains(['/', '@', '?', '#', ' '])
        };
        let is_attribute =
            |name: &String| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        let has_password = self.bind_password.as_ref().is_some_and(|password| !password.reveal().is_empty());
        let checks = [
            (
                "ldap.url",
                self.urls.iter().all(is_url),
                "URLs such as ldaps://dc1.example.org:636, without a path",
            ),
            (
                "ldap.bind.dn",
                self.bind_dn.is_some(),
                "the name of a service account that may read users and groups",
            ),
            (
                "ldap.bind.password",
                has_password || self.bind_password_file.is_some(),
                "the password of the service account, unless ldap.bind.password.file is set",
            ),
            (
                "ldap.bind.password.file",
                !has_password || self.bind_password_file.is_none(),
                "no value, because ldap.bind.password is set",
            ),
            (
                "ldap.login.filter",
                self.login_filter.iter().all(|filter| ldap3::parse_filter(filter).is_ok()),
                "an LDAP filter such as (employeeType=staff)",
            ),
            (
                "ldap.local.users",
                self.local_principals()
                    .all(|it| it.starts_with("User:") && it != "User:*" && it.matches("User:").count() == 1),
                "principals such as User:connect, separated by semicolons",
            ),
            (
                "ldap.user.base.dn",
                self.user_base.is_some(),
                "the subtree of the users, such as dc=example,dc=org",
            ),
            (
                "ldap.user.name.attribute",
                self.name_attribute.iter().all(is_attribute),
                "the name of an attribute",
            ),
        ];
        checks
            .into_iter()
            .find(|(_, is_valid, _)| self.is_on() && !is_valid)
            .map(|(name, _, expected)| (name, expected))
    }
}
