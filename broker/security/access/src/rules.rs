//! Evaluates ACLs with the semantics of Kafka's StandardAuthorizer.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use aquifer_image::{Acl, Image};
use aquifer_sasl::{GroupName, Principal, Refusal};
use aquifer_types::LogIndex;
use parking_lot::RwLock;

use crate::{AclHost, Authorizer, Operation, Requester, Resource};

/// Kafka's numbers in ACLs.
pub mod acl {
    /// Every operation.
    pub const ALL_OPERATIONS: i8 = 2;
    /// The name is that of one resource, or `*` for all of its kind.
    pub const LITERAL: i8 = 3;
    /// The name is a prefix of resource names.
    pub const PREFIXED: i8 = 4;
    /// The rule forbids.
    pub const DENY: i8 = 2;
    /// The rule permits.
    pub const ALLOW: i8 = 3;
    /// The wildcard for resource names and hosts. `User:*` matches all users.
    pub const ANY: &str = "*";
}

/// The authorizer's options, which apply in addition to the ACLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RulesConfig {
    /// Principals that have all permissions, such as `User:admin` or `Group:operators`.
    pub super_users: BTreeSet<String>,
    /// Whether all clients may access a resource that has no ACLs.
    pub allow_if_none: bool,
}

/// What has decided about an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DecisionBasis {
    /// The user's state in the directory.
    Refused(Refusal),
    /// This entry of `super.users`.
    SuperUser(String),
    /// This ACL.
    Acl(Acl),
    /// The resource has ACLs, and none of them matches.
    NoMatch,
    /// The resource has no ACLs.
    NoAcls,
}

/// Returns the current metadata.
pub type Images = Box<dyn Fn() -> Arc<Image> + Send + Sync>;

/// Authorizes requests with the cluster's ACLs. A change applies from the next request of every connection.
pub struct AclAuthorizer {
    config: RulesConfig,
    /// The groups among the super users.
    super_groups: Vec<(String, GroupName)>,
    images: Images,
    /// The cached index, with the log position at which its ACLs last changed.
    index: RwLock<(LogIndex, Arc<Index>)>,
}

impl std::fmt::Debug for AclAuthorizer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("AclAuthorizer").field("config", &self.config).finish_non_exhaustive()
    }
}

impl AclAuthorizer {
    /// Creates an authorizer that reads the ACLs from the current image.
    pub fn new(config: RulesConfig, images: Images) -> Self {
        let super_groups =
            config.super_users.iter().filter_map(|it| Some((it.clone(), GroupName::of(it)?))).collect();
        Self { config, super_groups, images, index: RwLock::default() }
    }

    /// Decides like [`Authorizer::allows`], and returns the basis of the decision.
    pub fn explain(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> (bool, DecisionBasis) {
        let basis = match (requester.principal.refusal(), self.super_user(requester.principal)) {
            (Some(refusal), _) => DecisionBasis::Refused(refusal),
            (None, Some(entry)) => DecisionBasis::SuperUser(entry.clone()),
            (None, None) => match self.index().deciding_rule(requester, operation, resource) {
                Ok(rule) => DecisionBasis::Acl(rule.acl.clone()),
                Err(basis) => basis,
            },
        };
        (self.allows(requester, operation, resource), basis)
    }

    /// The entry of `super.users` that matches a user.
    fn super_user(&self, principal: &Principal) -> Option<&String> {
        let users = &self.config.super_users;
        let by_group =
            || self.super_groups.iter().find(|(_, group)| principal.is_in(group)).map(|(entry, _)| entry);
        if users.is_empty() { None } else { users.get(&principal.to_string()).or_else(by_group) }
    }

    fn index(&self) -> Arc<Index> {
        let image = (self.images)();
        let present = image.changed().security;
        let (seen, index) = self.index.read().clone();
        if seen == present {
            return index;
        }
        let index = Arc::new(Index::of(image.security().acls.iter()));
        let mut kept = self.index.write();
        // If two threads have indexed different images, the newer index is kept.
        if kept.0 < present {
            *kept = (present, index.clone());
        }
        index
    }
}

impl Authorizer for AclAuthorizer {
    fn allows(&self, requester: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        requester.principal.refusal().is_none()
            && (self.is_unlimited(requester)
                || self.index().decide(requester, operation, resource).unwrap_or(self.config.allow_if_none))
    }

    fn allows_any(&self, requester: Requester<'_>, operation: Operation, kind: Resource<'_>) -> bool {
        // `kind` has the name `*`, so wildcard ACLs decide first. Without such ACLs, the default applies.
        self.allows(requester, operation, kind)
            || self.index().allows_some(requester, operation, kind.number())
    }

    fn keeps_acls(&self) -> bool {
        true
    }

    fn is_unlimited(&self, requester: Requester<'_>) -> bool {
        self.super_user(requester.principal).is_some()
    }
}

/// ACLs indexed by resource.
#[derive(Debug, Default)]
struct Index {
    /// By kind of resource.
    kinds: BTreeMap<i8, Kind>,
}

/// ACLs of one kind of resource, by name.
#[derive(Debug, Default)]
struct Kind {
    literal: HashMap<String, Vec<Rule>>,
    prefixed: HashMap<String, Vec<Rule>>,
    /// The distinct prefix lengths, so that only a few prefixes of a name need a lookup.
    lengths: BTreeSet<usize>,
}

#[derive(Debug)]
struct Rule {
    acl: Acl,
    /// Present if the principal is a group.
    group: Option<GroupName>,
    /// `None` for a stored host that cannot match; new ACLs with such a host are rejected.
    host: Option<AclHost>,
    allows: bool,
}

impl Index {
    fn of<'a>(acls: impl Iterator<Item = &'a Acl>) -> Self {
        let mut index = Self::default();
        for acl in acls {
            let kind = index.kinds.entry(acl.resource_type).or_default();
            let names = if acl.pattern_type == acl::PREFIXED {
                kind.lengths.insert(acl.resource_name.len());
                &mut kind.prefixed
            } else {
                &mut kind.literal
            };
            names.entry(acl.resource_name.clone()).or_default().push(Rule {
                acl: acl.clone(),
                group: GroupName::of(&acl.principal),
                host: acl.host.parse().ok(),
                allows: acl.permission == acl::ALLOW,
            });
        }
        index
    }

    /// Allows the operation if an ALLOW rule matches and no DENY rule does. Returns `None` if the resource has no ACLs.
    fn decide(&self, requester: Requester<'_>, operation: Operation, resource: Resource<'_>) -> Option<bool> {
        match self.deciding_rule(requester, operation, resource) {
            Ok(rule) => Some(rule.allows),
            Err(basis) => (basis == DecisionBasis::NoMatch).then_some(false),
        }
    }

    /// A DENY rule that matches, or else an ALLOW rule that does.
    fn deciding_rule(
        &self,
        requester: Requester<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<&Rule, DecisionBasis> {
        let (kind, name) =
            (self.kinds.get(&resource.number()).ok_or(DecisionBasis::NoAcls)?, resource.name());
        let beginnings = kind.lengths.iter().filter_map(|length| name.get(..*length));
        let prefixed = beginnings.filter_map(|beginning| kind.prefixed.get(beginning));
        let literal = [name, acl::ANY].into_iter().filter_map(|name| kind.literal.get(name));
        let (mut named, mut allowing) = (false, None);
        let principal = requester.principal.to_string();
        for rule in prefixed.chain(literal).flatten() {
            named = true;
            if rule.concerns(&principal, requester, operation) {
                if !rule.allows {
                    return Ok(rule);
                }
                allowing = Some(rule);
            }
        }
        allowing.ok_or(if named { DecisionBasis::NoMatch } else { DecisionBasis::NoAcls })
    }

    /// Whether a rule allows the operation for a name or a prefix for which no rule denies it.
    fn allows_some(&self, requester: Requester<'_>, operation: Operation, kind: i8) -> bool {
        let Some(kind) = self.kinds.get(&kind) else { return false };
        let principal = requester.principal.to_string();
        let named = |names: &HashMap<String, Vec<Rule>>, allows: bool| -> Vec<String> {
            let concerns =
                |rule: &Rule| rule.allows == allows && rule.concerns(&principal, requester, operation);
            names
                .iter()
                .filter(|(_, rules)| rules.iter().any(concerns))
                .map(|(name, _)| name.clone())
                .collect()
        };
        let (denied, denied_prefixes) = (named(&kind.literal, false), named(&kind.prefixed, false));
        if denied.iter().any(|name| name == acl::ANY) {
            return false;
        }
        let free = |name: &String| !denied_prefixes.iter().any(|prefix| name.starts_with(prefix));
        named(&kind.prefixed, true).iter().any(free)
            || named(&kind.literal, true)
                .iter()
                .any(|name| name == acl::ANY || free(name) && !denied.contains(name))
    }
}

impl Rule {
    /// `user` is the requester's principal as text. In doubt about a membership, only a denial applies.
    fn concerns(&self, user: &str, requester: Requester<'_>, operation: Operation) -> bool {
        let is_named = match &self.group {
            Some(group) if self.allows => requester.principal.is_in(group),
            Some(group) => requester.principal.may_be_in(group),
            None => self.acl.principal == user || self.acl.principal == "User:*",
        };
        is_named && self.host.is_some_and(|hosts| hosts.contains(requester.host)) && self.covers(operation)
    }

    /// Allowing Read, Write, Delete or Alter implies Describe, and allowing AlterConfigs implies DescribeConfigs. A denial implies nothing.
    fn covers(&self, operation: Operation) -> bool {
        use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let implied: &[Operation] = match operation {
            Describe if self.allows => &[Read, Write, Delete, Alter],
            DescribeConfigs if self.allows => &[AlterConfigs],
            _ => &[],
        };
        self.acl.operation == acl::ALL_OPERATIONS
            || self.acl.operation == operation as i8
            || implied.iter().any(|implying| self.acl.operation == *implying as i8)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use aquifer_sasl::{Account, AccountState, Membership};

    use super::*;
    use Operation::{AlterConfigs, Create, Describe, DescribeConfigs, Read, Write};

    fn acl(principal: &str, name: &str, pattern: i8, operation: i8, permission: i8) -> Acl {
        Acl {
            resource_type: Resource::Topic("").number(),
            resource_name: name.to_owned(),
            pattern_type: pattern,
            principal: format!("User:{principal}"),
            host: "*".to_owned(),
            operation,
            permission,
        }
    }

    fn decide(acls: &[Acl], who: &str, operation: Operation, topic: &str) -> Option<bool> {
        let principal = Principal::user(who);
        let requester = Requester { principal: &principal, host: IpAddr::from([10, 0, 0, 1]) };
        Index::of(acls.iter()).decide(requester, operation, Resource::Topic(topic))
    }

    #[test]
    fn a_resource_without_acls_is_left_to_the_default() {
        assert_eq!(decide(&[], "ann", Read, "t"), None);
        let acls = [acl("ann", "t", acl::LITERAL, Read as i8, acl::ALLOW)];
        assert_eq!(decide(&acls, "ann", Read, "t2"), None);
        assert_eq!(decide(&acls, "ann", Read, "t"), Some(true));
        assert_eq!(decide(&acls, "bob", Read, "t"), Some(false), "others are denied once a rule names it");
    }

    #[test]
    fn one_rule_that_denies_is_enough() {
        let acls = [
            acl("*", "*", acl::LITERAL, acl::ALL_OPERATIONS, acl::ALLOW),
            acl("ann", "secret-", acl::PREFIXED, acl::ALL_OPERATIONS, acl::DENY),
        ];
        assert_eq!(decide(&acls, "ann", Read, "secret-1"), Some(false));
        assert_eq!(decide(&acls, "ann", Read, "secret"), Some(true));
        assert_eq!(decide(&acls, "bob", Read, "secret-1"), Some(true));
    }

    #[test]
    fn a_doubtful_membership_matches_only_denials() {
        let for_group = |permission| Acl {
            principal: "Group:Staff".to_owned(),
            ..acl("", "t", acl::LITERAL, Read as i8, permission)
        };
        let granting = Index::of([for_group(acl::ALLOW)].iter());
        let denying =
            Index::of([acl("*", "t", acl::LITERAL, Read as i8, acl::ALLOW), for_group(acl::DENY)].iter());
        let membership = Arc::new(Membership::default());
        let principal = Principal::user("ann").in_directory(Arc::clone(&membership), false);
        let requester = Requester { principal: &principal, host: IpAddr::from([10, 0, 0, 1]) };
        let staff = || BTreeSet::from(["staff".to_owned()]);
        for (state, expected) in [
            (AccountState::Enabled(Account { groups: staff(), ..Account::default() }), [true, false]),
            (AccountState::Enabled(Account { ambiguous: staff(), ..Account::default() }), [false, false]),
            (AccountState::Unknown, [false, false]),
            (AccountState::Absent, [false, true]),
        ] {
            membership.set(state);
            let decisions =
                [&granting, &denying].map(|acls| acls.decide(requester, Read, Resource::Topic("t")));
            assert_eq!(decisions, expected.map(Some), "{membership:?}");
        }
    }

    #[test]
    fn some_operations_imply_others_when_they_are_allowed() {
        let allowed = |operation: Operation| [acl("ann", "t", acl::LITERAL, operation as i8, acl::ALLOW)];
        assert_eq!(decide(&allowed(Write), "ann", Describe, "t"), Some(true));
        assert_eq!(decide(&allowed(AlterConfigs), "ann", DescribeConfigs, "t"), Some(true));
        assert_eq!(decide(&allowed(Create), "ann", Describe, "t"), Some(false));
        let denied = [
            acl("ann", "t", acl::LITERAL, Read as i8, acl::DENY),
            acl("ann", "t", acl::LITERAL, Describe as i8, acl::ALLOW),
        ];
        assert_eq!(decide(&denied, "ann", Describe, "t"), Some(true));
    }

    #[test]
    fn rules_match_by_host_and_handle_non_ascii_prefixes() {
        let mut only_there = acl("ann", "t", acl::LITERAL, Read as i8, acl::ALLOW);
        only_there.host = "10.0.0.2".to_owned();
        assert_eq!(decide(&[only_there], "ann", Read, "t"), Some(false));
        let prefix = [acl("ann", "é", acl::PREFIXED, Read as i8, acl::ALLOW)];
        assert_eq!(decide(&prefix, "ann", Read, "ü"), None, "a prefix that would end within a letter");
    }

    #[test]
    fn a_deny_rule_for_a_network_overrides_an_allow_rule() {
        let from = |host: &str| {
            let denied =
                Acl { host: host.to_owned(), ..acl("ann", "t", acl::LITERAL, Read as i8, acl::DENY) };
            decide(&[acl("ann", "t", acl::LITERAL, Read as i8, acl::ALLOW), denied], "ann", Read, "t")
        };
        assert_eq!((from("10.0.0.0/8"), from("10.1.0.0/16")), (Some(false), Some(true)));
    }

    #[test]
    fn an_address_has_several_texts() {
        let mut rule = acl("ann", "t", acl::LITERAL, Read as i8, acl::ALLOW);
        rule.host = "2001:db8:0:0:0:0:0:1".to_owned();
        let (index, principal) = (Index::of([rule].iter()), Principal::user("ann"));
        let requester = Requester { principal: &principal, host: "2001:db8::1".parse().expect("an address") };
        assert_eq!(index.decide(requester, Read, Resource::Topic("t")), Some(true));
    }

    #[test]
    fn allows_some_needs_an_allow_rule_that_no_denial_covers() {
        let may = |acls: &[Acl]| {
            let principal = Principal::user("ann");
            let requester = Requester { principal: &principal, host: IpAddr::from([10, 0, 0, 1]) };
            Index::of(acls.iter()).allows_some(requester, Write, Resource::Topic("").number())
        };
        let allowed = acl("ann", "a-", acl::PREFIXED, Write as i8, acl::ALLOW);
        let denied = |name: &str, pattern| acl("ann", name, pattern, Write as i8, acl::DENY);
        assert!(!may(&[]) && may(std::slice::from_ref(&allowed)));
        assert!(may(&[allowed.clone(), denied("a-b", acl::PREFIXED)]));
        assert!(!may(&[allowed.clone(), denied("a", acl::PREFIXED)]));
        assert!(!may(&[allowed, denied("*", acl::LITERAL)]));
    }

    #[test]
    fn an_acl_change_applies_to_the_next_check() {
        use aquifer_image::{AlterAcls, Bootstrap, Command};
        use parking_lot::Mutex;
        let mut image = Image::new();
        let apply = |image: &mut Image, command: Command| {
            image.apply(image.applied().next(), &command).expect("it is valid");
        };
        apply(&mut image, Bootstrap::new(aquifer_types::ClusterId(uuid::Uuid::from_u128(1))).into());
        let shared = Arc::new(Mutex::new(Arc::new(image)));
        let config = RulesConfig { super_users: ["User:root".to_owned()].into(), allow_if_none: false };
        let images = shared.clone();
        let authorizer = AclAuthorizer::new(config, Box::new(move || images.lock().clone()));
        let allows = |who: &str| {
            let principal = Principal::user(who);
            let requester = Requester { principal: &principal, host: IpAddr::from([10, 0, 0, 1]) };
            authorizer.allows(requester, Read, Resource::Topic("t"))
        };
        assert!(!allows("ann") && allows("root"));
        let mut next = Image::clone(&shared.lock());
        let add = vec![acl("ann", "t", acl::LITERAL, Read as i8, acl::ALLOW)];
        apply(&mut next, AlterAcls { add, remove: vec![] }.into());
        *shared.lock() = Arc::new(next);
        assert!(allows("ann") && !allows("bob"));
    }
}
