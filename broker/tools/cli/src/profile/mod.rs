//! `aquifer profile …`: named connection settings.

mod create;
mod selection;
mod store;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::PathBuf;

use aquifer_kafka_client::ClientFile;
use clap::{Args, Subcommand};
use serde::Serialize;

use self::create::NewProfile;
pub(crate) use self::selection::{Selection, Sources, select};
pub(crate) use self::store::ProfileStore;
use self::store::failed;
use crate::connect::{Change, Changes};
use crate::output::warn;
use crate::table::{Table, cell};
use crate::{DEFAULT_ADDRESS, Outcome, OutputFormat, show};

/// The arguments of `aquifer profile`.
#[derive(Debug, Args)]
pub struct ProfileArguments {
    #[command(subcommand)]
    command: ProfileCommand,
    /// Output format.
    #[arg(long, value_enum, default_value = "text", global = true)]
    format: OutputFormat,
}

#[derive(Debug, Subcommand)]
enum ProfileCommand {
    /// Store the brokers and the security options of a cluster under a name.
    Create {
        /// Profile name.
        name: String,
        #[command(flatten)]
        settings: NewProfile,
        /// Replace the profile if it exists.
        #[arg(long)]
        replace: bool,
        /// Also make it the current profile.
        #[arg(long = "use")]
        make_current: bool,
    },
    /// List the profiles, and mark the current one.
    #[command(alias = "ls")]
    List,
    /// Show the options of a profile, with secrets hidden.
    #[command(alias = "describe")]
    Show {
        /// Profile name. Default: $AQUIFER_PROFILE, then the current profile.
        name: Option<String>,
    },
    /// Select the profile for all commands that name no cluster.
    Use {
        /// Profile name.
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Stop using a profile by default.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Delete a profile. The cluster is not affected.
    Delete {
        /// Profile name.
        name: String,
        /// Do not fail if the profile does not exist.
        #[arg(long)]
        if_exists: bool,
        /// Show the changes without making them.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Serialize)]
struct Profile {
    name: String,
    current: bool,
    path: PathBuf,
    /// The options, with secrets hidden.
    options: BTreeMap<String, String>,
    /// Why the file cannot be read.
    error: Option<String>,
}

/// Runs a subcommand of `aquifer profile`.
///
/// # Errors
/// The profile does not exist, its options are invalid, or its file cannot be read or written.
pub fn run(arguments: &ProfileArguments) -> Outcome {
    let store = ProfileStore::of_user();
    let change = match &arguments.command {
        ProfileCommand::List => {
            let profiles: Vec<_> =
                store.names()?.iter().map(|name| read(&store, name)).collect::<Result<_, _>>()?;
            profiles.iter().filter_map(|profile| profile.error.as_deref()).for_each(warn);
            warn_if_overridden(&store);
            return arguments.print(&profiles, &listed(&profiles));
        }
        ProfileCommand::Show { name } => {
            let name = name.clone().or(Sources::from_environment().profile).or(store.current()?);
            let profile =
                read(&store, &name.ok_or("there is no current profile; name the profile to show")?)?;
            if let Some(error) = profile.error {
                return Err(error.into());
            }
            let lines: Vec<_> =
                profile.options.iter().map(|(name, value)| format!("{name}={value}")).collect();
            return arguments.print(&profile, &format!("# {}\n{}", profile.path.display(), lines.join("\n")));
        }
        ProfileCommand::Create { name, settings, replace, make_current } => {
            let mut change = create(&store, name, settings, *replace)?;
            if *make_current {
                let selected = set_current(&store, Some(name))?;
                change.changed |= selected.changed;
                change.message = format!("{}\n{}", change.message, selected.message);
            }
            change
        }
        ProfileCommand::Use { name, .. } => set_current(&store, name.as_deref())?,
        ProfileCommand::Delete { name, if_exists, dry_run } => delete(&store, name, *if_exists, *dry_run)?,
    };
    arguments.print(
        &Changes { changed: change.changed, changes: std::slice::from_ref(&change), at_risk: None },
        &change.message,
    )
}

impl ProfileArguments {
    fn print(&self, value: &impl Serialize, text: &str) -> Outcome {
        match self.format {
            OutputFormat::Text => show(text),
            OutputFormat::Json => show(&serde_json::to_string(value)?),
        }
        Ok(())
    }
}

fn read(store: &ProfileStore, name: &str) -> Result<Profile, String> {
    let path = store.find(name)?;
    let decoded = fs::read(&path).map_err(|error| failed("read", &path, &error)).and_then(|bytes| {
        ClientFile::decode(&bytes).map_err(|reason| format!("{}: {reason}", path.display()))
    });
    // A line of a carelessly pasted key is parsed as a name.
    let is_name =
        |name: &str| name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '_' | '-'));
    let options = decoded.iter().flatten().map(|(name, value)| {
        let shown = if is_name(name) { name.as_str() } else { "(malformed name)" };
        (shown.to_owned(), ClientFile::redacted(name, value))
    });
    let (options, current) = (options.collect(), store.current()?.as_deref() == Some(name));
    Ok(Profile { name: name.to_owned(), current, path, options, error: decoded.err() })
}

fn listed(profiles: &[Profile]) -> String {
    if profiles.is_empty() {
        return "no profiles found; create one with `aquifer profile create`".to_owned();
    }
    let mut table = Table::new(["PROFILE", "CURRENT", "BROKERS", "PROTOCOL", "MECHANISM"]);
    for profile in profiles {
        let option =
            |names: &[&str]| names.iter().find_map(|name| profile.options.get(*name)).map(String::as_str);
        let protocol = option(&["security.protocol"]).unwrap_or("PLAINTEXT").to_uppercase();
        let mechanism = option(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or("GSSAPI");
        let mechanism = cell(protocol.starts_with("SASL").then_some(mechanism));
        let brokers = cell(option(&["bootstrap.servers", "metadata.broker.list"]));
        table.row([
            profile.name.clone(),
            cell(profile.current.then_some("yes")),
            brokers,
            protocol,
            mechanism,
        ]);
    }
    table.to_string()
}

fn create(
    store: &ProfileStore,
    name: &str,
    settings: &NewProfile,
    replace: bool,
) -> Result<Change, Box<dyn Error>> {
    let path = store.path(name)?;
    let exists = path.exists();
    if exists && !replace {
        return Err(format!("profile '{name}' already exists; pass --replace to replace it").into());
    }
    let contents = settings.contents()?;
    let changed = !fs::read(&path).is_ok_and(|old| old == contents.as_bytes());
    store.write(&path, &contents)?;
    let action = if exists { "replaced" } else { "created" };
    Ok(Change::new(name, changed, format!("{action} profile '{name}' in {}", path.display())))
}

fn set_current(store: &ProfileStore, name: Option<&str>) -> Result<Change, String> {
    let message = match name {
        Some(name) => store.find(name).map(|_| format!("the current profile is '{name}'"))?,
        None => format!(
            "there is no current profile; the default broker is {DEFAULT_ADDRESS}, or the node on this host"
        ),
    };
    let changed = store.current()?.as_deref() != name;
    if changed {
        store.set_current(name)?;
    }
    warn_if_overridden(store);
    Ok(Change::new(name.unwrap_or_default(), changed, message))
}

fn delete(store: &ProfileStore, name: &str, if_exists: bool, dry_run: bool) -> Result<Change, String> {
    if if_exists && !store.path(name)?.exists() {
        return Ok(Change::new(name, false, format!("profile '{name}' does not exist")));
    }
    let path = store.find(name)?;
    if dry_run {
        return Ok(Change::planned(name, &format!("delete profile '{name}' in {}", path.display())));
    }
    fs::remove_file(&path).map_err(|error| failed("delete", &path, &error))?;
    let mut message = format!("deleted profile '{name}'");
    if store.current()?.as_deref() == Some(name) {
        message = format!("{message}\n{}", set_current(store, None)?.message);
    }
    Ok(Change::new(name, true, message))
}

fn warn_if_overridden(store: &ProfileStore) {
    if let (Some(variable), Ok(Some(_))) =
        (Sources::from_environment().overriding_variable(), store.current())
    {
        warn(&format!("${variable} is set, and takes precedence over the current profile"));
    }
}
