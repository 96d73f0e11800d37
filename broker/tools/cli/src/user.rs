//! `aquifer user …`

use std::error::Error;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use aquifer_kafka_client::{Client, ClientError, DEFAULT_ITERATIONS};
use aquifer_runtime::boxed;
use aquifer_sasl::ScramMechanism;
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::confirmation::Safeguards;
use crate::connect::{Change, ConnectionArgs};
use crate::output::warn;
use crate::suggestion::with_hints;
use crate::table::Table;
use crate::text_input::read_text;

/// The arguments of `aquifer user`.
#[derive(Debug, Args)]
pub struct UserArguments {
    #[command(subcommand)]
    command: UserCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// List SCRAM users.
    #[command(alias = "ls")]
    List,
    /// Create a SCRAM user, or change a user's password. Prompts for the password unless --password-file is set.
    Create {
        /// User name.
        #[arg(value_name = "USER")]
        name: String,
        /// File whose first line is the password, or `-` for standard input.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
        /// SCRAM mechanisms to create credentials for. Default: SCRAM-SHA-256 and SCRAM-SHA-512.
        #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = mechanism)]
        mechanism: Vec<ScramMechanism>,
        /// Number of SCRAM hash iterations. A higher number slows down both password guessing and each login.
        #[arg(long, default_value_t = DEFAULT_ITERATIONS)]
        iterations: NonZeroU32,
        /// Keep the current password if the user already exists.
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Delete users. Their ACLs are not deleted.
    Delete {
        /// User names.
        #[arg(required = true, value_name = "USER")]
        names: Vec<String>,
        /// Do not fail if a user does not exist.
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        safeguards: Safeguards,
    },
}

#[derive(Debug, Serialize)]
struct Listed {
    user: String,
    mechanisms: Vec<&'static str>,
}

/// Runs a subcommand of `aquifer user`.
#[boxed(?Send)]
pub async fn run(arguments: &UserArguments) -> Result<(), Box<dyn Error>> {
    let client = arguments.connect.client()?;
    with_hints(&client, Box::pin(execute(&client, arguments))).await
}

async fn execute(client: &Client, arguments: &UserArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    match &arguments.command {
        UserCommand::List => {
            let users = client.users().await?.into_iter().map(|user| Listed {
                user: user.name,
                mechanisms: user.mechanisms.iter().map(|(mechanism, _)| mechanism.name()).collect(),
            });
            let users: Vec<_> = users.collect();
            connect.print_result(&users, listed(&users));
        }
        UserCommand::Create { name, password_file, mechanism, iterations, if_not_exists } => {
            let existing = mechanisms_of(client, name).await?;
            let known = !existing.is_empty();
            if known && *if_not_exists {
                let there = Change::new(name, false, format!("user '{name}' already exists"));
                return Ok(connect.print_changes([Ok(there)])?);
            }
            let password = match password_file {
                Some(path) => read_password(path)?,
                None => ask_password(name)?,
            };
            let mechanisms = if mechanism.is_empty() { &ScramMechanism::ALL[..] } else { mechanism };
            let set = async |mechanism| client.set_password(name, &password, &[mechanism], *iterations).await;
            change_credentials(client, name, mechanisms, set).await?;
            let unchanged: Vec<_> = existing.into_iter().filter(|it| !mechanisms.contains(it)).collect();
            let message = match (known, unchanged.is_empty()) {
                (false, _) => format!("created user '{name}'"),
                (true, true) => format!("changed the password of user '{name}'"),
                (true, false) => format!(
                    "changed the password of user '{name}' only for {}; the previous password remains valid for {}",
                    joined(mechanisms),
                    joined(&unchanged)
                ),
            };
            connect.print_changes([Ok(Change::new(name, true, message))])?;
        }
        UserCommand::Delete { names, if_exists, safeguards } => {
            safeguards.ask("delete", "user", names)?;
            let mut changes = Vec::new();
            for name in names {
                changes.push(delete(client, name, *if_exists, *safeguards).await);
            }
            connect.print_changes(changes)?;
        }
    }
    Ok(())
}

/// The mechanisms that a user has credentials for.
async fn mechanisms_of(client: &Client, name: &str) -> Result<Vec<ScramMechanism>, ClientError> {
    let user = client.users().await?.into_iter().filter(|user| user.name == name);
    Ok(user.flat_map(|user| user.mechanisms).map(|(mechanism, _)| mechanism).collect())
}

/// Applies `change` to each of `mechanisms`. Each change is a separate request, so a failure can leave some of them applied.
async fn change_credentials(
    client: &Client,
    name: &str,
    mechanisms: &[ScramMechanism],
    change: impl AsyncFn(ScramMechanism) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    // Users who change their own credential lose their session, so the session's mechanism is changed last.
    let mut ordered = mechanisms.to_vec();
    ordered.sort_by_key(|mechanism| mechanism.name() == client.sasl_mechanism());
    for (done, mechanism) in ordered.iter().enumerate() {
        let changed = change(*mechanism).await;
        if changed.is_err() && done > 0 {
            warn(&format!(
                "user '{name}' was changed only for {}; a previous password may remain valid for {}, so repeat the command",
                joined(&ordered[..done]),
                joined(&ordered[done..])
            ));
        }
        changed?;
    }
    Ok(())
}

async fn delete(
    client: &Client,
    name: &str,
    if_exists: bool,
    safeguards: Safeguards,
) -> Result<Change, ClientError> {
    let (mut mechanisms, what) = (mechanisms_of(client, name).await?, format!("user '{name}'"));
    if mechanisms.is_empty() {
        if if_exists {
            return Ok(Change::new(name, false, format!("{what} does not exist")));
        }
        if safeguards.dry_run {
            return Err(ClientError::Refused { what, code: ResponseError::ResourceNotFound, message: None });
        }
        // Lets the broker report that the user does not exist.
        mechanisms = ScramMechanism::ALL.to_vec();
    }
    if !safeguards.dry_run {
        let delete = async |mechanism| client.delete_password(name, &[mechanism]).await;
        change_credentials(client, name, &mechanisms, delete).await?;
    }
    Ok(safeguards.deleted(name, &what))
}

fn joined(mechanisms: &[ScramMechanism]) -> String {
    mechanisms.iter().map(|mechanism| mechanism.name()).collect::<Vec<_>>().join(", ")
}

fn mechanism(name: &str) -> Result<ScramMechanism, &'static str> {
    ScramMechanism::named(&name.to_uppercase()).ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")
}

/// The first line of a file, or of standard input.
pub(super) fn read_password(path: &Path) -> Result<String, String> {
    match read_text(path)?.lines().next() {
        Some(line) if !line.is_empty() => Ok(line.to_owned()),
        _ => Err(format!("{} has no password in its first line", path.display())),
    }
}

/// Asks twice on the terminal, without showing what is typed.
fn ask_password(user: &str) -> Result<String, String> {
    let ask = |question: String| {
        rpassword::prompt_password(question).map_err(|error| {
            format!("cannot prompt for a password without a terminal: {error}; use --password-file")
        })
    };
    let password = ask(format!("Password for '{user}': "))?;
    if password.is_empty() {
        return Err("the password must not be empty".to_owned());
    }
    if ask("Confirm password: ".to_owned())? != password {
        return Err("the passwords do not match".to_owned());
    }
    Ok(password)
}

fn listed(users: &[Listed]) -> String {
    let mut table = Table::new(["USER", "MECHANISMS"]);
    for user in users {
        table.row([user.user.clone(), user.mechanisms.join(", ")]);
    }
    if table.is_empty() { "no SCRAM users found".to_owned() } else { table.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_first_line_of_its_file() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "se cret\nmore\n").expect("written");
        assert_eq!(read_password(file.path()), Ok("se cret".to_owned()));
        std::fs::write(file.path(), "\u{feff}secret\r\n").expect("written");
        assert_eq!(read_password(file.path()), Ok("secret".to_owned()));
        std::fs::write(file.path(), "\n").expect("written");
        assert!(read_password(file.path()).is_err());
    }
}
