//! `aquifer user …`

use std::error::Error;
use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use aquifer_kafka_client::{Client, ClientError, DEFAULT_ITERATIONS};
use aquifer_runtime::boxed;
use aquifer_sasl::ScramMechanism;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connect::{Change, ConnectionArgs};
use crate::suggestion::with_hints;
use crate::table::Table;
use crate::text_input::without_bom;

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
            connect.say(&users, listed(&users));
        }
        UserCommand::Create { name, password_file, mechanism, iterations, if_not_exists } => {
            let known = client.users().await?.iter().any(|user| user.name == *name);
            if known && *if_not_exists {
                let there = Change::new(name, false, format!("user '{name}' already exists"));
                return Ok(connect.say_changes([Ok(there)])?);
            }
            let password = match password_file {
                Some(path) => read_password(path)?,
                None => ask_password(name)?,
            };
            let mechanisms = if mechanism.is_empty() { &ScramMechanism::ALL[..] } else { mechanism };
            client.set_password(name, &password, mechanisms, *iterations).await?;
            let message = if known {
                format!("changed the password of user '{name}'")
            } else {
                format!("created user '{name}'")
            };
            connect.say_changes([Ok(Change::new(name, true, message))])?;
        }
        UserCommand::Delete { names, if_exists } => {
            let mut changes = Vec::new();
            for name in names {
                changes.push(delete(client, name, *if_exists).await);
            }
            connect.say_changes(changes)?;
        }
    }
    Ok(())
}

async fn delete(client: &Client, name: &str, if_exists: bool) -> Result<Change, ClientError> {
    let users = client.users().await?;
    let mechanisms: Vec<_> = match users.iter().find(|user| user.name == name) {
        Some(user) => user.mechanisms.iter().map(|(mechanism, _)| *mechanism).collect(),
        None if if_exists => return Ok(Change::new(name, false, format!("user '{name}' does not exist"))),
        // Lets the broker report that the user does not exist.
        None => ScramMechanism::ALL.to_vec(),
    };
    client.delete_password(name, &mechanisms).await?;
    Ok(Change::new(name, true, format!("deleted user '{name}'")))
}

fn mechanism(name: &str) -> Result<ScramMechanism, &'static str> {
    ScramMechanism::named(&name.to_uppercase()).ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")
}

/// The first line of a file, or of standard input.
pub(super) fn read_password(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => std::io::stdin().read_to_end(&mut bytes),
        _ => File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    let failed = |reason: &dyn Display| format!("{}: {reason}", path.display());
    read.map_err(|error| failed(&error))?;
    let text = without_bom(&bytes).map_err(|reason| failed(&reason))?;
    let text = std::str::from_utf8(text).map_err(|_| failed(&"the password is not UTF-8"))?;
    match text.lines().next() {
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
