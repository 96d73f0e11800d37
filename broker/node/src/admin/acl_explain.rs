//! `aquifer acl explain`, which uses the admin API of a running broker.

use std::net::IpAddr;
use std::time::Duration;

use aquifer_admin::{AdminClient, ExplainRequest, ExplainedResource, Explanation, MAX_PRINCIPALS, routes};
use aquifer_cli::acl::AclArguments;
use aquifer_cli::{Outcome, Table};
use aquifer_kafka_client::Client;
use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use tokio::time::timeout;

use crate::admin::BrokerArgs;
use crate::admin::extended::Extended;

/// A slow directory must not hold up a command that has created its ACLs.
const LOOKUP_LIMIT: Duration = Duration::from_secs(10);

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
        broker.client()?.send(routes::EXPLAIN_ACLS, serde_json::to_vec(&request)?).await?;
    broker.print(&explanation, &text(&explanation));
    Ok(())
}

fn text(
    Explanation { principal, account, excluded_by_login_filter, groups, ambiguous_groups, decisions }: &Explanation,
) -> String {
    let mut lines = vec![match account.as_deref() {
        None => format!("{principal} (the broker has no directory)"),
        Some("local") => format!("{principal} (in ldap.local.users, so the directory does not apply)"),
        Some("absent") => format!("{principal} (not in the directory)"),
        Some(_) if *excluded_by_login_filter => format!(
            "{principal} (enabled in the directory, but ldap.login.filter refuses its directory password)"
        ),
        Some(state) => format!("{principal} ({state} in the directory)"),
    }];
    lines.extend(groups.iter().map(|group| format!("  Group:{}", printable(group))));
    let ambiguous = |group: &String| {
        format!(
            "  Group:{} (matches only Deny ACLs, because several groups have this name)",
            printable(group)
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

/// Keeps backslashes and quotes, so that the name can be copied into an ACL.
fn printable(name: &str) -> String {
    let shown = |letter: char| {
        if "\\'\"".contains(letter) { letter.to_string() } else { letter.escape_debug().to_string() }
    };
    name.chars().map(shown).collect()
}

/// Looks up principals in a broker's directory. See [`aquifer_cli::acl::PrincipalCheck`].
pub(crate) fn check_principals(
    client: Client,
    principals: Vec<String>,
) -> LocalBoxFuture<'static, Option<Vec<String>>> {
    Box::pin(async move {
        let (client, mut warnings) = (AdminClient::remote(client), Vec::new());
        for chunk in principals.chunks(MAX_PRINCIPALS) {
            let request = client.send(routes::EXPLAIN_PRINCIPALS, serde_json::to_vec(chunk).ok()?);
            let found: Option<Vec<String>> = timeout(LOOKUP_LIMIT, request).await.ok()?.ok()?;
            warnings.extend(found?.iter().map(|warning| printable(warning)));
        }
        Some(warnings)
    })
}
