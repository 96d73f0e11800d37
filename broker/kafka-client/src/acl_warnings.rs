//! Finds ACLs that are valid, but probably do not match what their author intends.

use std::collections::{BTreeMap, BTreeSet};

use crate::acls::{Acl, AclPattern};

const ASTERISK: &str = "in ACLs, `*` is a wildcard only as a whole literal name, so these names are not patterns \
    (to match the start of a resource name, use a prefixed ACL without `*`)";
const ALL_GROUPS: &str =
    "groups have no wildcard (use User:* for all users), so this principal is not a pattern";
const PRINCIPAL_TYPE: &str =
    "Aquifer's clients have only User: and Group: principals, so these principals match no client";
/// The most names that one warning lists.
const MAX_NAMES: usize = 10;

/// The suspicious names in some ACLs, by their problem.
#[derive(Debug, Default)]
pub struct AclWarnings(BTreeMap<&'static str, BTreeSet<String>>);

impl AclWarnings {
    /// Checks all of these ACLs.
    pub fn of(acls: &[Acl]) -> Self {
        let mut warnings = Self::default();
        for acl in acls {
            warnings.check(&acl.principal, &acl.name, acl.pattern == AclPattern::Prefixed);
        }
        warnings
    }

    /// Checks the principal and the resource name of one ACL.
    pub fn check(&mut self, principal: &str, name: &str, is_prefixed: bool) {
        self.check_name(principal, false);
        self.check_name(name, is_prefixed);
        if !principal.starts_with("User:") && !principal.starts_with("Group:") {
            self.0.entry(PRINCIPAL_TYPE).or_default().insert(principal.to_owned());
        }
    }

    /// Checks a principal or a resource name for `*`. A deny ACL for `secret-*` denies nothing.
    pub fn check_name(&mut self, name: &str, is_prefixed: bool) {
        if name.contains('*') && (is_prefixed || !matches!(name, "*" | "User:*")) {
            let problem = if name == "Group:*" { ALL_GROUPS } else { ASTERISK };
            self.0.entry(problem).or_default().insert(name.to_owned());
        }
    }

    /// One line for each problem.
    pub fn messages(&self) -> Vec<String> {
        let message = |(problem, names): (&&str, &BTreeSet<String>)| {
            let mut listed: Vec<_> = names.iter().take(MAX_NAMES).map(|name| format!("'{name}'")).collect();
            if names.len() > MAX_NAMES {
                listed.push(format!("and {} more", names.len() - MAX_NAMES));
            }
            format!("{problem}: {}", listed.join(", "))
        };
        self.0.iter().map(message).collect()
    }
}
