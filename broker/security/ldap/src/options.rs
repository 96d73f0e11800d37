use std::path::PathBuf;
use std::time::Duration;

use aquifer_options::{Kind, Secret, options, ours};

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
        /// The subtree that contains the users.
        pub user_base: Option<String> = ours("ldap.user.base.dn", Kind::Text),
        /// The subtree that contains the groups, including those through which a membership is nested. Default: `ldap.user.base.dn`.
        pub group_base: Option<String> = ours("ldap.group.base.dn", Kind::Text),
        /// The attribute with a user's name. Default: `uid`, or `sAMAccountName` in Active Directory.
        pub name_attribute: Option<String> = ours("ldap.user.name.attribute", Kind::Text),
        /// PEM file with the CAs of the directory's servers. By default, the CAs of the operating system are trusted.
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
                self.bind_password.as_ref().is_some_and(|password| !password.reveal().is_empty()),
                "the password of the service account",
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
