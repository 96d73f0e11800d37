//! The flags that describe or select ACLs.

use std::net::IpAddr;

use aquifer_kafka_client::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource};
use clap::{Args, ValueEnum};
use ipnet::IpNet;

use super::CLUSTER;

/// The values of `--pattern-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum PatternType {
    /// Literal ACLs with exactly this name.
    Literal,
    /// Prefixed ACLs with exactly this prefix.
    Prefixed,
    /// Both of these.
    Any,
    /// All ACLs that apply to the name, including shorter prefixes and `*`.
    Match,
}

impl PatternType {
    /// The only pattern that it selects, if there is one.
    fn pattern(self) -> Option<AclPattern> {
        match self {
            Self::Literal => Some(AclPattern::Literal),
            Self::Prefixed => Some(AclPattern::Prefixed),
            Self::Any | Self::Match => None,
        }
    }
}

/// The flags that describe or select ACLs.
#[derive(Debug, Args)]
pub(super) struct AclArgs {
    /// Topic name, or `*` for all topics. May be repeated.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// Consumer group id, or `*` for all groups. May be repeated.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// Transactional id, or `*` for all ids. May be repeated.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster resource.
    #[arg(long)]
    cluster: bool,
    /// Treat resource names as prefixes.
    #[arg(long)]
    prefixed: bool,
    /// How resource names select ACLs. Default: `any` for `list` and `export`, and `literal` for `create` and `delete`.
    #[arg(long, value_enum, value_name = "TYPE", conflicts_with = "prefixed")]
    pattern_type: Option<PatternType>,
    /// Principal, such as `User:ann` or `Group:billing`, or `User:*` for all users. May be repeated.
    #[arg(long, value_name = "TYPE:NAME")]
    principal: Vec<String>,
    /// Comma-separated operations: all, read, write, create, delete, alter, describe, describe-configs, alter-configs,
    /// cluster-action, idempotent-write, create-tokens, describe-tokens or two-phase-commit.
    #[arg(long, value_name = "OPERATION,…", value_delimiter = ',')]
    operation: Vec<AclOperation>,
    /// Client IP address, or a network such as 192.0.2.0/24. Users of the web console need permission from both the
    /// browser's address and the node's.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
}

impl AclArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.resources().is_empty()
            && self.principal.is_empty()
            && self.operation.is_empty()
            && self.host.is_none()
    }

    fn resources(&self) -> Vec<(AclResource, &str)> {
        let kinds = [
            (AclResource::Topic, &self.topic),
            (AclResource::Group, &self.group),
            (AclResource::TransactionalId, &self.transactional_id),
        ];
        let named = kinds.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, &**name)));
        named.chain(self.cluster.then_some((AclResource::Cluster, CLUSTER))).collect()
    }

    /// The names of the resources and of the principals.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.resources().into_iter().map(|(_, name)| name).chain(self.principal.iter().map(String::as_str))
    }

    /// The pattern type, if a flag sets it.
    pub(super) fn pattern_type(&self) -> Option<PatternType> {
        self.pattern_type.or(self.prefixed.then_some(PatternType::Prefixed))
    }

    /// By default, a name deletes only the ACLs that `create` adds with the same flags. A prefix also covers other resources.
    pub(super) fn pattern_type_to_delete(&self) -> PatternType {
        self.pattern_type().unwrap_or(if self.resources().is_empty() {
            PatternType::Any
        } else {
            PatternType::Literal
        })
    }

    pub(super) fn selects(&self, acl: &Acl, pattern: PatternType) -> bool {
        let has_name =
            |name: &str| if pattern == PatternType::Match { acl.covers_name(name) } else { acl.name == name };
        pattern.pattern().is_none_or(|pattern| pattern == acl.pattern)
            && omitted_or_any(&self.resources(), |(kind, name)| *kind == acl.resource && has_name(name))
            && omitted_or_any(&self.principal, |principal| *principal == acl.principal)
            && omitted_or_any(&self.operation, |operation| *operation == acl.operation)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
    }

    /// Whether the ACL applies to a request that the flags describe.
    pub(super) fn is_related(&self, acl: &Acl) -> bool {
        omitted_or_any(&self.resources(), |(kind, name)| *kind == acl.resource && acl.covers_name(name))
            && omitted_or_any(&self.principal, |principal| acl.covers_principal(principal))
            && omitted_or_any(&self.operation, |operation| {
                *operation == AclOperation::All || acl.covers_operation(*operation)
            })
            && self
                .host
                .as_ref()
                .is_none_or(|host| host_covers(&acl.host, host) || host_covers(host, &acl.host))
    }

    /// One filter for each combination of the arguments. An omitted argument matches everything.
    pub(super) fn filters(&self, pattern: PatternType, permission: AclPermission) -> Vec<AclFilter> {
        let or_any = |count: usize| count.max(1);
        let resources = self.resources();
        let mut filters = Vec::new();
        for resource in 0..or_any(resources.len()) {
            for principal in 0..or_any(self.principal.len()) {
                for operation in 0..or_any(self.operation.len()) {
                    let resource = resources.get(resource);
                    filters.push(AclFilter {
                        resource: resource.map(|(kind, _)| *kind),
                        name: resource.map(|(_, name)| (*name).to_owned()),
                        pattern: pattern.pattern(),
                        principal: self.principal.get(principal).cloned(),
                        host: self.host.clone(),
                        operation: self.operation.get(operation).copied(),
                        permission: Some(permission),
                    });
                }
            }
        }
        filters
    }

    /// One ACL for each combination of the arguments, which must specify the ACL completely.
    pub(super) fn acls(&self, permission: AclPermission) -> Result<Vec<Acl>, &'static str> {
        let pattern_type = self.pattern_type().unwrap_or(PatternType::Literal);
        let pattern =
            pattern_type.pattern().ok_or("the --pattern-type of a new ACL must be literal or prefixed")?;
        let complete = self.filters(pattern_type, permission).into_iter().map(|filter| {
            Some(Acl {
                resource: filter.resource?,
                name: filter.name?,
                pattern,
                principal: filter.principal?,
                host: filter.host.unwrap_or_else(|| "*".to_owned()),
                operation: filter.operation?,
                permission,
            })
        });
        complete.collect::<Option<_>>().ok_or(
            "an ACL requires a resource (--topic, --group, --transactional-id or --cluster), --principal and --operation",
        )
    }
}

/// Whether a flag is omitted, or one of its values passes the test.
fn omitted_or_any<T>(values: &[T], test: impl Fn(&T) -> bool) -> bool {
    values.is_empty() || values.iter().any(test)
}

/// Whether the host of one ACL includes all addresses of the host `inner`.
pub(super) fn host_covers(outer: &str, inner: &str) -> bool {
    let network =
        |host: &str| host.parse::<IpNet>().ok().or_else(|| Some(host.parse::<IpAddr>().ok()?.into()));
    outer == "*"
        || outer == inner
        || network(outer).zip(network(inner)).is_some_and(|(outer, inner)| outer.contains(&inner))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::change;

    fn rules() -> AclArgs {
        AclArgs {
            topic: vec!["a".to_owned(), "b".to_owned()],
            group: Vec::new(),
            transactional_id: Vec::new(),
            cluster: false,
            prefixed: true,
            pattern_type: None,
            principal: vec!["User:ann".to_owned()],
            operation: vec![AclOperation::Read, AclOperation::Describe],
            host: None,
        }
    }

    #[test]
    fn each_combination_is_a_rule() {
        let acls = rules().acls(AclPermission::Allow).expect("complete");
        assert_eq!(acls.len(), 4);
        assert!(acls.iter().all(|acl| acl.pattern == AclPattern::Prefixed && acl.host == "*"));
        assert_eq!((acls[3].name.as_str(), acls[3].operation), ("b", AclOperation::Describe));
    }

    #[test]
    fn a_confirmation_names_the_host_and_the_pattern() {
        let message = |rules: AclArgs| {
            change(&rules.acls(AclPermission::Allow).expect("complete")[0], true, "created").message
        };
        assert_eq!(
            message(AclArgs { prefixed: false, ..rules() }),
            "created: allow User:ann read on topic 'a'"
        );
        assert_eq!(
            message(AclArgs { host: Some("192.0.2.7".to_owned()), ..rules() }),
            "created: allow User:ann read on topic 'a' (prefixed) from host 192.0.2.7"
        );
    }

    #[test]
    fn a_rule_without_a_principal_is_refused_and_a_filter_without_one_matches_all() {
        let rules = AclArgs { principal: Vec::new(), ..rules() };
        assert!(rules.acls(AclPermission::Allow).is_err());
        assert!(
            rules
                .filters(PatternType::Any, AclPermission::Allow)
                .iter()
                .all(|filter| filter.principal.is_none())
        );
    }
}
