//! `aquifer acl who-can`

use aquifer_kafka_client::{
    Acl, AclFilter, AclOperation, AclPermission, AclResource, Client, Resource, ResourceKind,
};
use clap::Args;
use serde::Serialize;

use super::selector::host_covers;
use super::{CLUSTER, described, warn_about_acls, warn_about_asterisks, warn_about_groups};
use crate::Outcome;
use crate::connect::ConnectionArgs;
use crate::output::warn;
use crate::table::Table;

const SUPER_USERS: &str = "super.users";
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

#[derive(Debug, Args)]
pub(super) struct WhoCan {
    /// The operation, such as read, write or describe.
    operation: AclOperation,
    #[command(flatten)]
    resource: ResourceArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ResourceArgs {
    /// Topic name.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Group id.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// The cluster resource.
    #[arg(long)]
    cluster: bool,
}

/// The options of a broker that grant access without an ACL.
#[derive(Debug, Default)]
struct AuthorizerOptions {
    super_users: Vec<String>,
    allows_everyone: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Access {
    /// `allowed`, `denied`, or `partly-allowed` if a deny ACL applies to some of the users or addresses.
    access: &'static str,
    principal: String,
    host: String,
    reason: String,
}

pub(super) async fn show(client: &Client, connect: &ConnectionArgs, query: &WhoCan) -> Outcome {
    let (resource, name) = match &query.resource {
        ResourceArgs { topic: Some(name), .. } => (AclResource::Topic, name.as_str()),
        ResourceArgs { group: Some(name), .. } => (AclResource::Group, name.as_str()),
        ResourceArgs { transactional_id: Some(name), .. } => (AclResource::TransactionalId, name.as_str()),
        ResourceArgs { .. } => (AclResource::Cluster, CLUSTER),
    };
    if query.operation == AclOperation::All {
        return Err("specify one operation, such as read; `aquifer acl list --pattern-type match` lists the ACLs of all".into());
    }
    let mut acls = client.acls(&AclFilter { resource: Some(resource), ..AclFilter::default() }).await?;
    acls.retain(|acl| acl.covers_name(name));
    warn_about_asterisks([name]);
    warn_about_acls(&acls);
    warn_about_groups(&acls);
    let options = authorizer_options(client).await.unwrap_or_else(|| {
        warn(&format!("the result omits {SUPER_USERS} and {ALLOW_EVERYONE}, which only Aquifer reports, with DescribeConfigs permission on the cluster"));
        AuthorizerOptions::default()
    });
    let rows = evaluate(&acls, query.operation, &options);
    let mut table = Table::new(["ACCESS", "PRINCIPAL", "HOST", "REASON"]);
    for row in &rows {
        table.row([row.access, &row.principal, &row.host, &row.reason].map(str::to_owned));
    }
    match table.is_empty() {
        true => {
            connect.print_result(&rows, format!("no ACL allows {} on {resource} '{name}'", query.operation));
        }
        false => connect.print_result(&rows, table),
    }
    Ok(())
}

async fn authorizer_options(client: &Client) -> Option<AuthorizerOptions> {
    let name = client.metadata(Some(&[])).await.ok()?.nodes.first()?.id.to_string();
    let entries = client.configs(&Resource { kind: ResourceKind::Broker, name }).await.ok()?;
    let value = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
    let super_users =
        value(SUPER_USERS).unwrap_or_default().split(';').map(str::trim).filter(|user| !user.is_empty());
    Some(AuthorizerOptions {
        super_users: super_users.map(str::to_owned).collect(),
        allows_everyone: value(ALLOW_EVERYONE)?.eq_ignore_ascii_case("true"),
    })
}

/// Applies the authorizer's rules to all ACLs of one resource. An allow ACL that is overridden completely has no row.
fn evaluate(acls: &[Acl], operation: AclOperation, options: &AuthorizerOptions) -> Vec<Access> {
    let row = |access, principal: &str, host: &str, reason: &str| Access {
        access,
        principal: principal.to_owned(),
        host: host.to_owned(),
        reason: reason.to_owned(),
    };
    let mut rows: Vec<_> =
        options.super_users.iter().map(|user| row("allowed", user, "*", SUPER_USERS)).collect();
    if acls.is_empty() && options.allows_everyone {
        rows.push(row("allowed", "User:*", "*", ALLOW_EVERYONE));
    }
    let (denials, grants): (Vec<&Acl>, Vec<&Acl>) = acls
        .iter()
        .filter(|acl| acl.covers_operation(operation) && !options.super_users.contains(&acl.principal))
        .partition(|acl| acl.permission == AclPermission::Deny);
    rows.extend(denials.iter().map(|acl| row("denied", &acl.principal, &acl.host, &described(acl))));
    for grant in grants {
        let overrides = |denial: &&Acl| {
            denial.covers_principal(&grant.principal) && host_covers(&denial.host, &grant.host)
        };
        let overlaps = |denial: &&Acl| {
            // The members of a group are unknown here; `aquifer acl explain` shows the result for one user.
            let has_group = [denial, &grant].iter().any(|acl| acl.principal.starts_with("Group:"));
            (has_group
                || denial.covers_principal(&grant.principal)
                || grant.covers_principal(&denial.principal))
                && (host_covers(&denial.host, &grant.host) || host_covers(&grant.host, &denial.host))
        };
        if !denials.iter().any(overrides) {
            let access = if denials.iter().any(overlaps) { "partly-allowed" } else { "allowed" };
            rows.push(row(access, &grant.principal, &grant.host, &described(grant)));
        }
    }
    rows.sort();
    rows
}

#[cfg(test)]
mod tests {
    use aquifer_kafka_client::AclPattern;

    use super::*;

    /// Evaluates ACLs of the form `PERMISSION USER OPERATION HOST`.
    fn access(acls: &[&str], operation: AclOperation, options: &AuthorizerOptions) -> Vec<String> {
        let acls = acls.iter().map(|text| Vec::from_iter(text.split(' '))).map(|words| Acl {
            resource: AclResource::Topic,
            name: "t".to_owned(),
            pattern: AclPattern::Literal,
            permission: words[0].parse().expect("a permission"),
            principal: format!("User:{}", words[1]),
            operation: words[2].parse().expect("an operation"),
            host: words[3].to_owned(),
        });
        let rows = evaluate(&Vec::from_iter(acls), operation, options);
        rows.iter().map(|row| format!("{} {}", row.access, row.principal)).collect()
    }

    #[test]
    fn a_denial_overrides_only_its_operation_users_and_addresses() {
        let acls = [
            "allow ann all *",
            "allow bob read 192.0.2.7",
            "allow eve read 198.51.100.1",
            "deny * read 192.0.2.0/24",
        ];
        let to = |operation| access(&acls, operation, &AuthorizerOptions::default());
        assert_eq!(to(AclOperation::Read), ["allowed User:eve", "denied User:*", "partly-allowed User:ann"]);
        assert_eq!(to(AclOperation::Describe), ["allowed User:ann", "allowed User:bob", "allowed User:eve"]);
        assert_eq!(to(AclOperation::Write), ["allowed User:ann"]);
    }

    #[test]
    fn super_users_are_never_denied_and_any_acl_ends_the_default_access() {
        let options = AuthorizerOptions { super_users: vec!["User:root".to_owned()], allows_everyone: true };
        assert_eq!(access(&[], AclOperation::Read, &options), ["allowed User:*", "allowed User:root"]);
        for acl in ["deny root all *", "allow ann write *"] {
            assert_eq!(access(&[acl], AclOperation::Read, &options), ["allowed User:root"]);
        }
    }
}
