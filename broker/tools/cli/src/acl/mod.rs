//! `aquifer acl …`

mod file;
mod selector;
mod who_can;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;

use aquifer_kafka_client::{Acl, AclFilter, AclPattern, AclPermission, AclWarnings, Client};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use self::selector::{AclArgs, PatternType};
use crate::Outcome;
use crate::confirmation::Safeguards;
use crate::connect::{Change, ConnectionArgs};
use crate::output::{warn, warn_about};
use crate::table::Table;
use crate::text_input::read_text;

/// Brokers limit the number of changes in one request.
const ACLS_PER_REQUEST: usize = 1_000;
/// The only name that the cluster has in ACLs.
const CLUSTER: &str = "kafka-cluster";

/// Returns the warnings about principals that cannot match as intended, or `None` if the cluster cannot look them up. The Kafka
/// protocol has no request for this.
pub type PrincipalCheck = fn(Client, Vec<String>) -> LocalBoxFuture<'static, Option<Vec<String>>>;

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
        #[command(flatten)]
        safeguards: Safeguards,
    },
    /// Show who can perform an operation on a resource, considering prefixes, wildcards, deny ACLs and super users.
    WhoCan(who_can::WhoCan),
    /// Print ACLs as a file for `aquifer acl import` or `aquifer access apply`. Accepts the filters of `list`.
    Export(AclArgs),
    /// Create the ACLs in a file from `aquifer acl export`. Other ACLs are unchanged.
    Import {
        /// The file, or `-` for standard input.
        file: PathBuf,
        /// Show the changes without making them.
        #[arg(long)]
        dry_run: bool,
    },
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
pub async fn run(arguments: &AclArguments, check: PrincipalCheck) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    let client = connect.client()?;
    match &arguments.command {
        AclCommand::List(rules) => {
            let found: Vec<_> = find(&client, rules).await?.iter().map(Listed::from).collect();
            connect.print_result(&found, listed(&found));
        }
        AclCommand::Create { rules, deny } => {
            create(client, connect, check, &rules.acls(permission(*deny))?, false).await?;
        }
        AclCommand::Delete { rules, deny, safeguards } => {
            delete(&client, connect, rules, permission(*deny), *safeguards).await?;
        }
        AclCommand::WhoCan(query) => who_can::show(&client, connect, query).await?,
        AclCommand::Export(rules) => {
            let file = file::AclFile::new(&find(&client, rules).await?);
            connect.print_result(&file, file.text());
        }
        AclCommand::Import { file, dry_run } => {
            let acls =
                file::parse(&read_text(file)?).map_err(|reason| format!("{}: {reason}", file.display()))?;
            create(client, connect, check, &acls, *dry_run).await?;
        }
    }
    Ok(())
}

fn permission(deny: bool) -> AclPermission {
    if deny { AclPermission::Deny } else { AclPermission::Allow }
}

/// The selected ACLs. Warns about other ACLs that apply to the same requests.
async fn find(client: &Client, rules: &AclArgs) -> Result<Vec<Acl>, Box<dyn Error>> {
    warn_about_asterisks(rules.names());
    let pattern = rules.pattern_type().unwrap_or(PatternType::Any);
    let all = client.acls(&AclFilter::default()).await?;
    let (selected, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|acl| rules.selects(acl, pattern));
    let related: Vec<_> = others.iter().filter(|acl| rules.is_related(acl)).map(described).collect();
    warn_about(
        "these ACLs also apply, but the filter omits them (see --pattern-type and `aquifer acl who-can`)",
        &related,
    );
    Ok(selected)
}

async fn create(
    client: Client,
    connect: &ConnectionArgs,
    check: PrincipalCheck,
    acls: &[Acl],
    dry_run: bool,
) -> Outcome {
    let present = BTreeSet::from_iter(client.acls(&AclFilter::default()).await?);
    warn_about_acls(acls);
    let outcome = |acl: &Acl| match (present.contains(acl), dry_run) {
        (true, _) => change(acl, false, "already exists"),
        (false, true) => change(acl, false, "would create (dry run)"),
        (false, false) => change(acl, true, "created"),
    };
    let mut changes = Vec::new();
    let mut lacks_denial = false;
    let by_permission = acls.chunk_by(|one, other| one.permission == other.permission);
    for chunk in by_permission.flat_map(|acls| acls.chunks(ACLS_PER_REQUEST)) {
        let denies = chunk[0].permission == AclPermission::Deny;
        if lacks_denial && !denies {
            warn(
                "no allow ACL was created, because a deny ACL was rejected; correct it and repeat the import",
            );
            break;
        }
        if dry_run {
            changes.extend(chunk.iter().map(outcome).map(Ok));
            continue;
        }
        match client.create_each_acl(chunk).await {
            Ok(results) => {
                lacks_denial |= denies && results.iter().any(Result::is_err);
                changes.extend(chunk.iter().zip(results).map(|(acl, result)| result.map(|()| outcome(acl))));
            }
            Err(error) => {
                changes.push(Err(error));
                break;
            }
        }
    }
    if changes.is_empty() {
        changes.push(Ok(Change::new("", false, "no ACLs to create".to_owned())));
    }
    let principals: BTreeSet<_> = acls.iter().map(|acl| acl.principal.clone()).collect();
    match check(client, Vec::from_iter(principals)).await {
        Some(warnings) => warnings.iter().for_each(|warning| warn(warning)),
        None => warn_about_groups(acls),
    }
    Ok(connect.print_changes(changes)?)
}

async fn delete(
    client: &Client,
    connect: &ConnectionArgs,
    rules: &AclArgs,
    permission: AclPermission,
    safeguards: Safeguards,
) -> Outcome {
    if rules.is_empty() {
        return Err(
            "specify the ACLs to delete with at least one filter, such as --topic, --group or --principal"
                .into(),
        );
    }
    warn_about_asterisks(rules.names());
    let pattern = rules.pattern_type_to_delete();
    // After a preview, only the listed ACLs may be deleted. Otherwise the cluster applies the filters, because the broker's list
    // may lack a new ACL.
    let uses_list = safeguards.dry_run || safeguards.prompts() || pattern == PatternType::Match;
    let all = match client.acls(&AclFilter::default()).await {
        Err(error) if !uses_list && error.code() == Some(ResponseError::ClusterAuthorizationFailed) => {
            warn("without Describe permission on the cluster, the remaining ACLs cannot be checked");
            Vec::new()
        }
        all => all?,
    };
    let (selected, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|acl| acl.permission == permission && rules.selects(acl, pattern));
    let related: Vec<_> = others.iter().filter(|acl| rules.is_related(acl)).map(described).collect();
    warn_about("these ACLs also apply, and are not deleted (see --pattern-type and --deny)", &related);
    safeguards.ask("delete", "ACL", &Vec::from_iter(selected.iter().map(described)))?;
    let mut changes = Vec::new();
    if safeguards.dry_run {
        changes.extend(selected.iter().map(|acl| Ok(change(acl, false, "would delete (dry run)"))));
    } else {
        let filters = if uses_list {
            selected.iter().map(AclFilter::from).collect()
        } else {
            rules.filters(pattern, permission)
        };
        for chunk in filters.chunks(ACLS_PER_REQUEST) {
            match client.delete_acls(chunk).await {
                Ok(deleted) => changes.extend(deleted.iter().map(|acl| Ok(change(acl, true, "deleted")))),
                Err(error) => changes.push(Err(error)),
            }
        }
    }
    if changes.is_empty() {
        changes.push(Ok(Change::new("", false, "no matching ACLs".to_owned())));
    }
    Ok(connect.print_changes(changes)?)
}

/// Other commands expand topic patterns, but the filters of ACLs do not.
fn warn_about_asterisks<'a>(names: impl IntoIterator<Item = &'a str>) {
    let mut warnings = AclWarnings::default();
    names.into_iter().for_each(|name| warnings.check_name(name, false));
    warnings.messages().iter().for_each(|message| warn(message));
}

fn warn_about_acls(acls: &[Acl]) {
    AclWarnings::of(acls).messages().iter().for_each(|message| warn(message));
}

fn warn_about_groups(acls: &[Acl]) {
    let groups: BTreeSet<_> =
        acls.iter().map(|acl| &acl.principal).filter(|it| it.starts_with("Group:")).collect();
    warn_about(
        "this command does not check that the brokers know these groups, nor who is in them; use `aquifer acl explain --user NAME`",
        &Vec::from_iter(groups),
    );
}

fn change(acl: &Acl, changed: bool, what: &str) -> Change {
    Change::new(&rule(acl), changed, format!("{what}: {}", described(acl)))
}

fn rule(Acl { resource, name, principal, operation, permission, .. }: &Acl) -> String {
    format!("{permission} {principal} {operation} on {resource} '{name}'")
}

fn described(acl: &Acl) -> String {
    let prefixed = if acl.pattern == AclPattern::Prefixed { " (prefixed)" } else { "" };
    let from = if acl.host == "*" { String::new() } else { format!(" from host {}", acl.host) };
    format!("{}{prefixed}{from}", rule(acl))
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
