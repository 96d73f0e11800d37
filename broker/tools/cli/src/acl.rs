//! `aquifer acl …`

use std::error::Error;

use aquifer_kafka_client::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connect::{Change, ConnectionArgs};
use crate::table::Table;

/// The only name that the cluster has in ACLs.
const CLUSTER: &str = "kafka-cluster";

/// The arguments of `aquifer acl`.
#[derive(Debug, Args)]
pub struct AclArguments {
    #[command(subcommand)]
    command: AclCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// List ACLs, optionally filtered by resource, principal, operation or host.
    #[command(alias = "ls")]
    List(AclArgs),
    /// Create one ACL for each combination of resource, principal and operation.
    Create {
        #[command(flatten)]
        rules: AclArgs,
        /// Create deny ACLs instead of allow ACLs. A deny ACL overrides any allow ACL.
        #[arg(long)]
        deny: bool,
    },
    /// Delete the allow ACLs that match the given filters.
    Delete {
        #[command(flatten)]
        rules: AclArgs,
        /// Delete deny ACLs instead of allow ACLs.
        #[arg(long)]
        deny: bool,
    },
}

/// The flags that describe or select ACLs.
#[derive(Debug, Args)]
struct AclArgs {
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
    /// Principal, such as `User:ann`, or `User:*` for all users. May be repeated.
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

#[derive(Debug, Serialize)]
struct Listed {
    principal: String,
    permission: String,
    operation: String,
    resource: String,
    name: String,
    pattern: String,
    host: String,
}

/// Runs a subcommand of `aquifer acl`.
#[boxed(?Send)]
pub async fn run(arguments: &AclArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    let client = connect.client()?;
    match &arguments.command {
        AclCommand::List(rules) => {
            let mut found = Vec::new();
            for filter in rules.filters() {
                found.extend(client.acls(&filter).await?);
            }
            found.sort();
            found.dedup();
            let found: Vec<_> = found.iter().map(Listed::from).collect();
            connect.say(&found, listed(&found));
        }
        AclCommand::Create { rules, deny } => {
            let wanted = rules.acls(if *deny { AclPermission::Deny } else { AclPermission::Allow })?;
            let present = client.acls(&AclFilter::default()).await?;
            client.create_acls(&wanted).await?;
            connect.say_changes(wanted.iter().map(|acl| {
                let is_new = !present.contains(acl);
                Ok(change(acl, is_new, if is_new { "created" } else { "already exists" }))
            }))?;
        }
        AclCommand::Delete { rules, deny } => {
            if rules.is_empty() {
                return Err("specify the ACLs to delete with at least one filter, such as --topic, --group or --principal".into());
            }
            let mut deleted = Vec::new();
            for mut filter in rules.filters() {
                // A name without an explicit pattern type deletes only literal ACLs.
                filter.pattern = filter.pattern.or(filter.name.as_ref().map(|_| AclPattern::Literal));
                filter.permission = Some(if *deny { AclPermission::Deny } else { AclPermission::Allow });
                deleted.extend(client.delete_acls(&filter).await?);
            }
            if deleted.is_empty() {
                let nothing = Change::new("", false, "no matching ACLs".to_owned());
                return Ok(connect.say_changes([Ok(nothing)])?);
            }
            connect.say_changes(deleted.iter().map(|acl| Ok(change(acl, true, "deleted"))))?;
        }
    }
    Ok(())
}

fn change(acl: &Acl, changed: bool, what: &str) -> Change {
    let Acl { resource, name, principal, pattern, host, operation, permission } = acl;
    let rule = format!("{permission} {principal} {operation} on {resource} '{name}'");
    let prefixed = if *pattern == AclPattern::Prefixed { " (prefixed)" } else { "" };
    let from = if host == "*" { String::new() } else { format!(" from host {host}") };
    Change::new(&rule, changed, format!("{what}: {rule}{prefixed}{from}"))
}

impl AclArgs {
    fn is_empty(&self) -> bool {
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

    /// One filter for each combination of the arguments. An omitted argument matches everything.
    fn filters(&self) -> Vec<AclFilter> {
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
                        pattern: self.prefixed.then_some(AclPattern::Prefixed),
                        principal: self.principal.get(principal).cloned(),
                        host: self.host.clone(),
                        operation: self.operation.get(operation).copied(),
                        permission: None,
                    });
                }
            }
        }
        filters
    }

    /// One ACL for each combination of the arguments, which must specify the ACL completely.
    fn acls(&self, permission: AclPermission) -> Result<Vec<Acl>, &'static str> {
        let complete = self.filters().into_iter().map(|filter| {
            Some(Acl {
                resource: filter.resource?,
                name: filter.name?,
                pattern: filter.pattern.unwrap_or(AclPattern::Literal),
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

impl From<&Acl> for Listed {
    fn from(acl: &Acl) -> Self {
        Self {
            principal: acl.principal.clone(),
            permission: acl.permission.to_string(),
            operation: acl.operation.to_string(),
            resource: acl.resource.to_string(),
            name: acl.name.clone(),
            pattern: acl.pattern.to_string(),
            host: acl.host.clone(),
        }
    }
}

fn listed(rules: &[Listed]) -> String {
    let heads = ["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"];
    let mut table = Table::new(heads);
    for rule in rules {
        let Listed { principal, permission, operation, resource, name, pattern, host } = rule;
        table.row([principal, permission, operation, resource, name, pattern, host].map(Clone::clone));
    }
    if table.is_empty() { "no matching ACLs".to_owned() } else { table.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules() -> AclArgs {
        AclArgs {
            topic: vec!["a".to_owned(), "b".to_owned()],
            group: Vec::new(),
            transactional_id: Vec::new(),
            cluster: false,
            prefixed: true,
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
        assert!(rules.filters().iter().all(|filter| filter.principal.is_none()));
    }
}
