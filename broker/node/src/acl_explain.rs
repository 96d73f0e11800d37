//! `aquifer acl explain`, which uses the admin API of a running broker.

use std::net::IpAddr;

use aquifer_admin::{ExplainRequest, ExplainedResource, Explanation};
use aquifer_cli::acl::AclArguments;
use aquifer_cli::{Outcome, Table};
use clap::{Args, Subcommand};
use hyper::Method;

use crate::broker_admin::BrokerArgs;
use crate::extended::Extended;

/// The subcommands of `aquifer acl`: those of `aquifer-cli`, and `explain`.
pub(crate) type AclCommand = Extended<AclArguments, ExplainCommand>;

#[derive(Debug, Subcommand)]
pub(crate) enum ExplainCommand {
    /// Show a user's groups, and the ACL that decides each operation on a resource.
    Explain(Explain),
}

#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// The user name, with or without `User:`.
    #[arg(long, value_name = "NAME")]
    user: String,
    #[command(flatten)]
    resource: ExplainedArgs,
    /// The client's address. By default, only the ACLs for all hosts are considered.
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    /// A group that the user's OAuth token claims. May be repeated.
    #[arg(long, value_name = "NAME")]
    claimed_group: Vec<String>,
    #[command(flatten)]
    broker: BrokerArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ExplainedArgs {
    /// Topic name.
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Consumer group id.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// The cluster resource.
    #[arg(long)]
    cluster: bool,
}

pub(crate) async fn run(ExplainCommand::Explain(arguments): &ExplainCommand) -> Outcome {
    let Explain { user, resource, host, claimed_group, broker } = arguments;
    let resource = match resource {
        ExplainedArgs { topic: Some(name), .. } => ExplainedResource::Topic(name.clone()),
        ExplainedArgs { group: Some(name), .. } => ExplainedResource::Group(name.clone()),
        ExplainedArgs { transactional_id: Some(name), .. } => {
            ExplainedResource::TransactionalId(name.clone())
        }
        ExplainedArgs { .. } => ExplainedResource::Cluster,
    };
    let user = user.strip_prefix("User:").unwrap_or(user).to_owned();
    let request = ExplainRequest {
        user,
        claimed_groups: claimed_group.iter().cloned().collect(),
        host: *host,
        resource,
    };
    let explanation: Explanation =
        broker.client()?.send(Method::POST, "/v1/acls/explain", serde_json::to_vec(&request)?).await?;
    broker.print(&explanation, &text(&explanation));
    Ok(())
}

fn text(Explanation { principal, account, groups, ambiguous_groups, decisions }: &Explanation) -> String {
    let mut lines = vec![match account.as_deref() {
        None => format!("{principal} (the broker has no directory)"),
        Some("absent") => format!("{principal} (not in the directory)"),
        Some(state) => format!("{principal} ({state} in the directory)"),
    }];
    lines.extend(groups.iter().map(|group| format!("  Group:{}", group.escape_debug())));
    let ambiguous = |group: &String| {
        format!(
            "  Group:{} (matches only Deny ACLs, because several groups have this name)",
            group.escape_debug()
        )
    };
    lines.extend(ambiguous_groups.iter().map(ambiguous));
    let mut table = Table::new(["OPERATION", "ACCESS", "REASON"]);
    for decision in decisions {
        let access = if decision.allowed { "allowed" } else { "denied" };
        table.row([decision.operation.clone(), access.to_owned(), decision.reason.clone()]);
    }
    format!("{}\n\n{table}", lines.join("\n"))
}
