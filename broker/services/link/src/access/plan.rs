//! Decides which changes of the source's ACLs and quotas apply here.
//!
//! No change alters the access to a topic that is writable here. A prefixed or wildcard ACL that covers both such topics and
//! following ones is therefore split into literal ACLs. The link records them like the source's ACLs, so a revert removes them again.
//!
//! A grant relies on denials for its exceptions. Where only some changes apply, a grant is therefore not added without the denials that
//! overlap it, and a denial is not removed before the grants that overlap it.

use std::collections::BTreeSet;

use aquifer_image::{Acl, Named, QuotaEntity};
use aquifer_kafka_client::{AclOperation, AclPattern, AclPermission, AclResource};

/// The literal ACLs into which one plan may split patterns, so that they do not exhaust the cluster's limit.
pub(super) const MAX_SPLIT_ACLS: usize = if cfg!(test) { 4 } else { 20_000 };
const EVERYONE: &str = "User:*";

/// Which cluster governs each topic.
pub(super) struct Ownership<'a> {
    /// The topics that are writable here, or were promoted and then deleted.
    pub(super) own: BTreeSet<&'a str>,
    /// The topics that follow the source, or are about to.
    following: BTreeSet<&'a str>,
    /// Whether a link has handed over any topic. Until then, every change applies.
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
        let spares_moved = if acl.resource_type == AclResource::Topic.code() {
            covered(acl, &self.own).next().is_none()
        } else {
            is_of_application && !(restricts && self.may_have_moved(&acl.principal))
        };
        !self.has_moved || (spares_moved && !self.is_finished())
    }

    /// Whether an ACL overlaps a denial of the source that has no effect here.
    fn lacks_denial(&self, acl: &Acl, plan: &Plan) -> bool {
        overlaps_denial(acl, if names_one_of(acl, &self.following) { &plan.unsplit } else { &plan.withheld })
    }

    /// Compares the source's ACLs with the `copied` ones. A change that an operator has made here too is only recorded.
    pub(super) fn plan(&self, theirs: &BTreeSet<Acl>, copied: &BTreeSet<Acl>) -> Plan {
        let (mut plan, mut wanted, mut budget) = (Plan::default(), BTreeSet::new(), MAX_SPLIT_ACLS);
        let mut split = |acl: &Acl, topics: &BTreeSet<&str>, wanted: &mut BTreeSet<Acl>| {
            budget = budget.checked_sub(covered(acl, topics).count())?;
            let literals = covered(acl, topics).map(|topic| literal(acl, topic));
            // An operator's ACL must not become one that the link removes later.
            wanted.extend(literals.filter(|it| copied.contains(it) || !self.present.contains(it)));
            Some(())
        };
        for acl in theirs.iter().filter(|acl| !allows(acl)).chain(theirs.iter().filter(|acl| allows(acl))) {
            if copied.contains(acl)
                || self.present.contains(acl)
                || (self.follows(acl, !allows(acl)) && !(allows(acl) && self.lacks_denial(acl, &plan)))
            {
                wanted.insert(acl.clone());
                continue;
            }
            plan.withheld.push(acl.clone());
            if (allows(acl) && overlaps_denial(acl, &plan.unsplit))
                || split(acl, &self.following, &mut wanted).is_none()
            {
                plan.unsplit.push(acl.clone());
            }
        }
        let withheld = plan.withheld.iter().cloned().collect();
        let (grants, denials): (Vec<&Acl>, Vec<_>) =
            self.present.iter().copied().filter(|acl| !wanted.contains(*acl)).partition(|acl| allows(acl));
        // The remaining grants that the source lacks. Those of single `own` topics do not matter, because these keep their denials.
        let mut extra = Vec::new();
        for acl in grants.into_iter().chain(denials) {
            if copied.contains(acl) && !is_part_of(acl, &withheld) {
                let is_needed = !allows(acl)
                    && (self.lacks_denial(acl, &plan) || extra.iter().any(|grant| overlap(acl, grant)));
                if !is_needed && self.follows(acl, allows(acl)) {
                    continue;
                }
                if !is_needed && covered(acl, &self.following).next().is_some() {
                    if split(acl, &self.own, &mut wanted).is_some() {
                        continue;
                    }
                    plan.unsplit.push(acl.clone());
                }
                plan.kept.extend((!is_part_of(acl, theirs)).then(|| acl.clone()));
            }
            wanted.extend(copied.get(acl).cloned());
            if self.has_moved && allows(acl) && !names_one_of(acl, &self.own) && !is_part_of(acl, theirs) {
                extra.push(acl.clone());
            }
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

fn is_many(principal: &str) -> bool {
    principal == EVERYONE || !principal.starts_with("User:")
}

/// Whether both ACLs may apply to one request.
fn overlap(a: &Acl, b: &Acl) -> bool {
    // Grants of other operations imply the describing ones.
    const BROAD: [AclOperation; 3] =
        [AclOperation::All, AclOperation::Describe, AclOperation::DescribeConfigs];
    let either = |test: fn(&Acl, &Acl) -> bool| test(a, b) || test(b, a);
    a.resource_type == b.resource_type
        && either(|a, b| a.principal == b.principal || is_many(&a.principal))
        && either(|a, b| matches(a, &b.resource_name))
        && either(|a, b| a.operation == b.operation || BROAD.map(AclOperation::code).contains(&a.operation))
}

/// Whether an ACL overlaps one of the denials with which a list begins.
fn overlaps_denial(acl: &Acl, list: &[Acl]) -> bool {
    list.iter().take_while(|it| !allows(it)).any(|denial| overlap(acl, denial))
}

/// Whether an ACL differs from one of the `patterns` only in that it covers fewer names.
fn is_part_of(acl: &Acl, patterns: &BTreeSet<Acl>) -> bool {
    let mut wider = Acl {
        resource_name: prefix(acl).unwrap_or(&acl.resource_name).to_owned(),
        pattern_type: AclPattern::Prefixed.code(),
        ..acl.clone()
    };
    while !patterns.contains(&wider) {
        if wider.resource_name.pop().is_none() {
            return patterns.contains(&literal(acl, "*"));
        }
    }
    true
}

fn literal(acl: &Acl, name: &str) -> Acl {
    Acl { resource_name: name.to_owned(), pattern_type: AclPattern::Literal.code(), ..acl.clone() }
}

/// The prefix of the names that a prefixed or wildcard ACL covers.
pub(super) fn prefix(acl: &Acl) -> Option<&str> {
    match &*acl.resource_name {
        name if acl.pattern_type == AclPattern::Prefixed.code() => Some(name),
        "*" => Some(""),
        _ => None,
    }
}

fn matches(acl: &Acl, name: &str) -> bool {
    prefix(acl).map_or(acl.resource_name == name, |prefix| name.starts_with(prefix))
}

fn covered<'a>(acl: &'a Acl, topics: &'a BTreeSet<&'a str>) -> impl Iterator<Item = &'a str> {
    let from_first = topics.range(prefix(acl).unwrap_or(&acl.resource_name)..).copied();
    from_first.take_while(|topic| acl.resource_type == AclResource::Topic.code() && matches(acl, topic))
}

fn names_one_of(acl: &Acl, topics: &BTreeSet<&str>) -> bool {
    prefix(acl).is_none() && covered(acl, topics).next().is_some()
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
                principal: format!("{}:{}", if words[1] == "staff" { "Group" } else { "User" }, words[1]),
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
        check(PARTLY, MOVED, "allow bob group b, deny * group x", &format!("{MOVED}, allow bob group b"));
    }

    #[test]
    fn the_literals_of_a_withheld_pattern_are_not_reported_as_revoked() {
        let (present, theirs) = (acls(MOVED), acls("allow ann topic app-*"));
        assert_eq!(ownership(PARTLY, &present).plan(&theirs, &present).kept, []);
    }

    /// One bit for each pair of a user and a name. Ann and Bob belong to the staff.
    fn permitted(acls: &BTreeSet<Acl>, kind: AclResource) -> u8 {
        let mut bits = [0, 0];
        for acl in acls.iter().filter(|acl| acl.resource_type == kind.code()) {
            let users = u8::from(acl.principal != "User:bob") | (u8::from(acl.principal != "User:ann") << 4);
            for (index, name) in ["m", "m-new", "n", "n-new"].into_iter().enumerate() {
                if prefix(acl).map_or(acl.resource_name == name, |prefix| name.starts_with(prefix)) {
                    bits[usize::from(allows(acl))] |= users << index;
                }
            }
        }
        bits[1] & !bits[0]
    }

    #[test]
    fn no_plan_widens_access_or_locks_a_moved_application_out() {
        let mut seed = 1_u64;
        let mut pick = |count: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(seed >> 40).unwrap() % count
        };
        for _ in 0..30_000 {
            let (kind, base, needed) =
                [(AclResource::Topic, "", 0x11), (AclResource::Group, "allow ann topic m", 0x0f)][pick(2)];
            let mut sides = [acls(base), acls(base)];
            for _ in 0..=pick(7) {
                let (permission, user) = (["allow", "deny"][pick(2)], ["ann", "bob", "*", "staff"][pick(4)]);
                let acl =
                    acls(&format!("{permission} {user} {kind} {}", ["m", "m*", "n", "n*", "*"][pick(5)]));
                for side in &mut sides[[0..1, 1..2, 0..2][pick(3)].clone()] {
                    side.extend(acl.clone());
                }
            }
            let ([before, theirs], has_moved) = (sides, pick(4) > 0);
            // With more topics, the patterns exceed the limit of splitting.
            let following = ["n", "o", "p", "q", "r"].into_iter().take(pick(6)).collect();
            let plan = Ownership::new(["m"].into(), following, has_moved, before.iter().collect())
                .plan(&theirs, &before);
            let (old, source, mut after) =
                (permitted(&before, kind), permitted(&theirs, kind), before.clone());
            for acl in plan.added.iter().chain(&plan.removed) {
                after = &after ^ &[acl.clone()].into();
                let new = permitted(&after, kind);
                assert_eq!(new & !old & !source, 0, "wider: {before:?} {theirs:?} {plan:?}");
                assert!(!has_moved || old & needed & !new == 0, "locked out: {before:?} {plan:?}");
            }
            assert!(theirs.difference(&after).all(|acl| plan.withheld.contains(acl)), "{plan:?}");
        }
    }

    #[test]
    fn nothing_changes_while_no_topic_follows() {
        check(("app-moved", ""), "allow bob group b", "allow bob topic other", "allow bob group b");
    }

    #[test]
    fn a_test_topic_splits_no_pattern_of_the_first_link() {
        let first = Ownership::new(["test"].into(), ["orders"].into(), false, BTreeSet::new());
        let theirs = acls("allow ann topic *, deny ann topic test, allow root cluster c");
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
