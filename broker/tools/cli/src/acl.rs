//! `aquifer acl …`

use std::error::Error;

use aquifer_kafka_client::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connect::{Change, Connect};
use crate::table::Table;

/// The only name that the cluster has in ACLs.
const CLUSTER: &str = "kafka-cluster";

/// The arguments of `aquifer acl`.
#[derive(Debug, Args)]
pub struct AclArguments {
    #[command(subcommand)]
    command: AclCommand,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, Subcommand)]
enum AclCommand {
    /// The rules, or those about these resources and principals.
    #[command(alias = "ls")]
    List(Rules),
    /// Allow something, or deny it.
    Create {
        #[command(flatten)]
        rules: Rules,
        /// Forbid it, whatever other rules allow.
        #[arg(long)]
        deny: bool,
    },
    /// Delete the rules that match: those that allow.
    Delete {
        #[command(flatten)]
        rules: Rules,
        /// Those that forbid instead.
        #[arg(long)]
        deny: bool,
    },
}

/// Rules by what they are about.
#[derive(Debug, Args)]
struct Rules {
    /// A topic; `*` for all. May be repeated, as all of these.
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group.
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A producer's transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// The cluster itself.
    #[arg(long)]
    cluster: bool,
    /// All resources whose names begin so.
    #[arg(long)]
    prefixed: bool,
    /// Whom it is about, as in `User:ann`; `User:*` for everybody.
    #[arg(long, value_name = "TYPE:NAME")]
    principal: Vec<String>,
    /// What they do: read, write, create, describe, all, and so on.
    #[arg(long, value_name = "WORD,…", value_delimiter = ',')]
    operation: Vec<AclOperation>,
    /// The client's IP address, or a network such as 192.0.2.0/24. Users of the web console need permission from both the browser's
    /// address and the node's.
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
                Ok(change(acl, is_new, if is_new { "created" } else { "is there already" }))
            }))?;
        }
        AclCommand::Delete { rules, deny } => {
            if rules.is_empty() {
                return Err("say which rules: --topic, --group, --principal, …".into());
            }
            let mut deleted = Vec::new();
            for mut filter in rules.filters() {
                // Only a rule of the kind that was named goes.
                filter.pattern = filter.pattern.or(filter.name.as_ref().map(|_| AclPattern::Literal));
                filter.permission = Some(if *deny { AclPermission::Deny } else { AclPermission::Allow });
                deleted.extend(client.delete_acls(&filter).await?);
            }
            if deleted.is_empty() {
                let nothing = Change::new("", false, "no rule matches".to_owned());
                return Ok(connect.say_changes([Ok(nothing)])?);
            }
            connect.say_changes(deleted.iter().map(|acl| Ok(change(acl, true, "deleted"))))?;
        }
    }
    Ok(())
}

fn change(acl: &Acl, changed: bool, what: &str) -> Change {
    let Acl { resource, name, principal, operation, permission, .. } = acl;
    let rule = format!("{permission} {principal} {operation} on {resource} '{name}'");
    Change::new(&rule, changed, format!("{what}: {rule}"))
}

impl Rules {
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

    /// One filter for each combination; what was not said matches everything.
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

    /// One rule for each combination, all of which must be said.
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
            "a rule needs a resource (--topic, --group, --transactional-id or --cluster), --principal and --operation",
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
    if table.is_empty() { "no rule matches".to_owned() } else { table.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules() -> Rules {
        Rules {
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
    fn a_rule_without_a_principal_is_refused_and_a_filter_without_one_matches_all() {
        let rules = Rules { principal: Vec::new(), ..rules() };
        assert!(rules.acls(AclPermission::Allow).is_err());
        assert!(rules.filters().iter().all(|filter| filter.principal.is_none()));
    }
}
