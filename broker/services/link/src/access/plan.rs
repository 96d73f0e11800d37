//! Decides which changes of the source's ACLs and quotas apply here.
//!
//! No change alters the access to a topic that is writable here. A prefixed or wildcard ACL that covers both such topics and
//! following ones is therefore split into literal ACLs. The link records them like the source's ACLs, so a revert removes them again.

use std::collections::BTreeSet;

use aquifer_image::{Acl, Named, QuotaEntity};
use aquifer_kafka_client::{AclOperation, AclPattern, AclPermission, AclResource};

/// The literal ACLs into which one plan may split patterns, so that they do not exhaust the cluster's limit.
pub(super) const MAX_SPLIT_ACLS: usize = 20_000;
const EVERYONE: &str = "User:*";

/// Which cluster governs each topic.
pub(super) struct Ownership<'a> {
    /// The topics that are writable here, or were promoted and then deleted.
    own: BTreeSet<&'a str>,
    /// The topics that follow the source, or are about to.
    following: BTreeSet<&'a str>,
    /// Whether a link has handed over any topic. Until then, a topic that was created for a test splits no pattern.
    pub(super) has_moved: bool,
    /// The ACLs of this cluster.
    present: BTreeSet<&'a Acl>,
    /// The principals that may read or write one of the `own` topics.
    moved_principals: BTreeSet<&'a str>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) added: Vec<Acl>,
    pub(super) removed: Vec<Acl>,
    /// The source's ACLs that this cluster does not get, or gets only for the following topics.
    pub(super) withheld: Vec<Acl>,
    /// The copied ACLs that remain although the source lacks them.
    pub(super) kept: Vec<Acl>,
    /// The changes that do not reach the following topics, because of [`MAX_SPLIT_ACLS`].
    pub(super) unsplit: Vec<Acl>,
}

impl<'a> Ownership<'a> {
    pub(super) fn new(
        own: BTreeSet<&'a str>,
        following: BTreeSet<&'a str>,
        has_moved: bool,
        present: BTreeSet<&'a Acl>,
    ) -> Self {
        let uses = [AclOperation::All, AclOperation::Read, AclOperation::Write].map(AclOperation::code);
        let grants = present.iter().filter(|acl| allows(acl) && uses.contains(&acl.operation));
        let moved_principals =
            grants.filter(|acl| covered(acl, &own).next().is_some()).map(|acl| &*acl.principal).collect();
        Self { has_moved: has_moved && !own.is_empty(), own, following, present, moved_principals }
    }

    /// Whether the source governs nothing at the moment.
    fn is_finished(&self) -> bool {
        self.has_moved && self.following.is_empty()
    }

    /// Whether a moved application may run as this principal. That is true of all principals unless the ACLs name single users.
    fn may_have_moved(&self, principal: &str) -> bool {
        let is_many = |name: &str| name == EVERYONE || !name.starts_with("User:");
        let moved = &self.moved_principals;
        // `Group:` sorts before `User:`.
        is_many(principal)
            || moved.first().is_none_or(|first| is_many(first))
            || moved.contains(EVERYONE)
            || moved.contains(principal)
    }

    pub(super) fn follows_quota(&self, entity: &QuotaEntity) -> bool {
        let is_unmoved =
            matches!(&entity.user, Some(Named::Name(user)) if !self.may_have_moved(&format!("User:{user}")));
        !self.has_moved || (is_unmoved && !self.is_finished())
    }

    /// Whether the addition or removal of an ACL applies as it is. `restricts` says whether it can take a permission away.
    fn follows(&self, acl: &Acl, restricts: bool) -> bool {
        let is_of_application = [AclResource::Group, AclResource::TransactionalId]
            .map(AclResource::code)
            .contains(&acl.resource_type)
            || acl.operation == AclOperation::IdempotentWrite.code();
        if self.is_finished() {
            false
        } else if acl.resource_type == AclResource::Topic.code() {
            covered(acl, &self.own).next().is_none() || (!self.has_moved && prefix(acl).is_some())
        } else {
            !self.has_moved || (is_of_application && !(restricts && self.may_have_moved(&acl.principal)))
        }
    }

    /// Compares the source's ACLs with the `copied` ones. A change that an operator has made here too is only recorded.
    pub(super) fn plan(&self, theirs: &BTreeSet<Acl>, copied: &BTreeSet<Acl>) -> Plan {
        let (mut plan, mut wanted, mut budget) = (Plan::default(), BTreeSet::new(), MAX_SPLIT_ACLS);
        let mut split = |acl: &Acl, topics: &BTreeSet<&str>, wanted: &mut BTreeSet<Acl>| {
            budget = budget.checked_sub(covered(acl, topics).count())?;
            let literals = covered(acl, topics).map(|topic| Acl {
                resource_name: topic.to_owned(),
                pattern_type: AclPattern::Literal.code(),
                ..acl.clone()
            });
            // An operator's ACL must not become one that the link removes later.
            wanted.extend(literals.filter(|it| copied.contains(it) || !self.present.contains(it)));
            Some(())
        };
        // A grant may rely on a denial for its exceptions, so it is not applied without that denial.
        let mut undenied = BTreeSet::new();
        let (grants, denials): (Vec<_>, Vec<_>) = theirs.iter().partition(|acl| allows(acl));
        for acl in denials.into_iter().chain(grants) {
            let lacks_denial = allows(acl)
                && [&*acl.principal, EVERYONE].iter().any(|it| undenied.contains(&(acl.resource_type, *it)));
            if copied.contains(acl)
                || self.present.contains(acl)
                || (self.follows(acl, !allows(acl)) && !lacks_denial)
            {
                wanted.insert(acl.clone());
                continue;
            }
            plan.withheld.push(acl.clone());
            if split(acl, &self.following, &mut wanted).is_none() {
                plan.unsplit.push(acl.clone());
            }
            if !allows(acl) && acl.resource_type != AclResource::Topic.code() {
                undenied.insert((acl.resource_type, &*acl.principal));
            }
        }
        for acl in copied {
            if wanted.contains(acl) || !self.present.contains(acl) || self.follows(acl, allows(acl)) {
                continue;
            }
            if covered(acl, &self.following).next().is_some() {
                if split(acl, &self.own, &mut wanted).is_some() {
                    continue;
                }
                plan.unsplit.push(acl.clone());
            }
            wanted.insert(acl.clone());
            plan.kept.push(acl.clone());
        }
        plan.added = wanted.difference(copied).cloned().collect();
        plan.removed = copied.difference(&wanted).cloned().collect();
        // Denials are added first and removed last, so that no step allows more than both states do.
        plan.added.sort_by_key(allows);
        plan.removed.sort_by_key(|acl| !allows(acl));
        plan
    }
}

fn allows(acl: &Acl) -> bool {
    acl.permission == AclPermission::Allow.code()
}

/// The prefix of the names that a prefixed or wildcard ACL covers.
pub(super) fn prefix(acl: &Acl) -> Option<&str> {
    match &*acl.resource_name {
        name if acl.pattern_type == AclPattern::Prefixed.code() => Some(name),
        "*" => Some(""),
        _ => None,
    }
}

fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<&'a str>) -> impl Iterator<Item = &'a str> {
    let (prefix, name) = (prefix(acl), &*acl.resource_name);
    topics.range(prefix.unwrap_or(name)..).copied().take_while(move |topic| {
        acl.resource_type == AclResource::Topic.code()
            && prefix.map_or(*topic == name, |prefix| topic.starts_with(prefix))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a list such as `allow ann topic app-*, deny * group readers`.
    fn acls(text: &str) -> BTreeSet<Acl> {
        let parse = |text: &str| {
            let words: Vec<_> = text.split_whitespace().collect();
            let prefix = words[3].strip_suffix('*').filter(|prefix| !prefix.is_empty());
            Acl {
                permission: words[0].parse::<AclPermission>().unwrap().code(),
                principal: format!("User:{}", words[1]),
                resource_type: words[2].parse::<AclResource>().unwrap().code(),
                resource_name: prefix.unwrap_or(words[3]).to_owned(),
                pattern_type: prefix.map_or(AclPattern::Literal, |_| AclPattern::Prefixed).code(),
                host: "*".to_owned(),
                operation: AclOperation::All.code(),
            }
        };
        text.split_terminator(',').map(parse).collect()
    }

    fn ownership<'a>((own, following): (&'a str, &'a str), present: &'a BTreeSet<Acl>) -> Ownership<'a> {
        let names = |text: &'a str| text.split_whitespace().collect();
        Ownership::new(names(own), names(following), true, present.iter().collect())
    }

    /// Checks the ACLs after one round, and that the next round changes nothing and reports every difference.
    #[track_caller]
    fn check(topics: (&str, &str), before: &str, theirs: &str, after: &str) {
        let (mut present, theirs) = (acls(before), acls(theirs));
        let plan = ownership(topics, &present).plan(&theirs, &present);
        present.extend(plan.added);
        present.retain(|acl| !plan.removed.contains(acl));
        assert_eq!(present, acls(after));
        let next = ownership(topics, &present).plan(&theirs, &present);
        assert!(next.added.is_empty() && next.removed.is_empty(), "{next:?}");
        assert_eq!(next.withheld.is_empty() && next.kept.is_empty(), present == theirs);
    }

    const PARTLY: (&str, &str) = ("app-moved", "app-next");
    const REVERTED: (&str, &str) = ("", "app-moved app-next");
    const MOVED: &str = "allow ann topic app-moved";

    #[test]
    fn only_the_acls_of_following_topics_change() {
        let theirs = "deny ann topic app-moved, deny ann topic app-next";
        check(PARTLY, MOVED, theirs, "allow ann topic app-moved, deny ann topic app-next");
        check(PARTLY, "allow ann topic app-m*, allow ann topic app-n*", "", "allow ann topic app-m*");
    }

    #[test]
    fn a_pattern_that_covers_both_kinds_of_topics_is_split_until_a_revert() {
        for pattern in ["allow ann topic app-*", "allow ann topic *"] {
            check(PARTLY, pattern, pattern, pattern);
            check(PARTLY, pattern, "", MOVED);
            check(PARTLY, "", pattern, "allow ann topic app-next");
            check(REVERTED, "allow ann topic app-next", pattern, pattern);
        }
        check(PARTLY, "", "deny ann topic *", "deny ann topic app-next");
        check(REVERTED, MOVED, "", "");
    }

    #[test]
    fn a_cleanup_keeps_what_moved_applications_and_operators_need() {
        let needed =
            format!("{MOVED}, allow ann group a, allow ann transactional-id a*, allow root cluster c");
        check(PARTLY, &format!("{needed}, allow bob topic app-next, allow bob group b"), "", &needed);
    }

    #[test]
    fn a_moved_principal_gains_groups_unless_a_denial_is_withheld() {
        check(PARTLY, MOVED, "allow ann group b", &format!("{MOVED}, allow ann group b"));
        check(PARTLY, MOVED, "allow ann group *, deny ann group b", MOVED);
    }

    #[test]
    fn nothing_changes_while_no_topic_follows() {
        check(("app-moved", ""), "allow bob group b", "allow bob topic other", "allow bob group b");
    }

    #[test]
    fn a_test_topic_splits_no_pattern_of_the_first_link() {
        let first = Ownership::new(["test"].into(), ["orders"].into(), false, BTreeSet::new());
        let theirs = acls("allow ann topic *, allow root cluster c");
        assert_eq!(BTreeSet::from_iter(first.plan(&theirs, &acls("")).added), theirs);
    }

    #[test]
    fn a_change_on_both_clusters_is_only_recorded() {
        let (none, pattern) = (acls(""), acls("allow ann topic *"));
        let (added, removed) = (Vec::from_iter(pattern.clone()), Vec::from_iter(pattern.clone()));
        assert_eq!(ownership(PARTLY, &pattern).plan(&pattern, &none), Plan { added, ..Plan::default() });
        assert_eq!(ownership(PARTLY, &none).plan(&none, &pattern), Plan { removed, ..Plan::default() });
    }

    #[test]
    fn a_pattern_with_too_many_topics_remains() {
        let own = Vec::from_iter((0..=MAX_SPLIT_ACLS).map(|number| number.to_string())).join(" ");
        let pattern = acls("allow ann topic *");
        let plan = ownership((&own, "next"), &pattern).plan(&acls(""), &pattern);
        assert_eq!((plan.added.len(), plan.removed.len(), plan.unsplit.len()), (0, 0, 1));
    }

    #[test]
    fn only_quotas_that_cannot_apply_to_moved_applications_are_followed() {
        let follows = |topics, user| {
            let entity = QuotaEntity { user: Some(user), client_id: None, ip: None };
            ownership(topics, &acls(MOVED)).follows_quota(&entity)
        };
        assert!(follows(PARTLY, Named::Name("bob".into())) && follows(REVERTED, Named::Default));
        assert!(!follows(PARTLY, Named::Name("ann".into())) && !follows(PARTLY, Named::Default));
    }
}
