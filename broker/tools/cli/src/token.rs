//! `aquifer token …`

use std::error::Error;

use aquifer_kafka_client::{Client, DelegationToken, TokenPrincipal, time_text};
use aquifer_runtime::boxed;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::Outcome;
use crate::confirmation::Safeguards;
use crate::connect::{Change, ConnectionArgs};
use crate::table::{Table, cell};
use crate::units;

/// The arguments of `aquifer token`.
#[derive(Debug, Args)]
pub struct TokenArguments {
    #[command(subcommand)]
    command: TokenCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a delegation token, and print its id and its secret HMAC.
    Create {
        /// The principal that the token authenticates as, such as User:alice. Default: the user who is logged in.
        #[arg(long, value_name = "PRINCIPAL")]
        owner: Option<TokenPrincipal>,
        /// Another principal that may renew and expire the token. May be repeated.
        #[arg(long = "renewer", value_name = "PRINCIPAL")]
        renewers: Vec<TokenPrincipal>,
        /// The time after which the token cannot be renewed, such as 12h. Default and maximum: delegation.token.max.lifetime.ms.
        #[arg(long, value_name = "TIME", value_parser = period)]
        max_lifetime: Option<i64>,
    },
    /// List the delegation tokens that you may describe.
    #[command(alias = "ls")]
    List {
        /// List only the tokens of this owner, such as User:alice. May be repeated.
        #[arg(long = "owner", value_name = "PRINCIPAL")]
        owners: Vec<TokenPrincipal>,
        /// Also print the secret HMAC of each token.
        #[arg(long)]
        show_hmac: bool,
    },
    /// Extend the validity of delegation tokens.
    Renew {
        /// Token ids.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// The new validity from now, such as 12h. Default and maximum: delegation.token.expiry.time.ms.
        #[arg(long, value_name = "TIME", value_parser = period)]
        period: Option<i64>,
    },
    /// Revoke delegation tokens.
    Expire {
        /// Token ids.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
        /// Let the tokens expire after this time, such as 10m. Default: immediately.
        #[arg(long, value_name = "TIME", value_parser = period)]
        after: Option<i64>,
        #[command(flatten)]
        safeguards: Safeguards,
    },
}

#[derive(Serialize)]
struct Listed {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hmac: Option<String>,
    owner: String,
    requester: Option<String>,
    renewers: Vec<String>,
    issued_ms: i64,
    expires_ms: i64,
    max_ms: i64,
}

#[derive(Serialize)]
struct Created {
    changed: bool,
    #[serde(flatten)]
    token: Listed,
}

/// Runs a subcommand of `aquifer token`.
#[boxed(?Send)]
pub async fn run(arguments: &TokenArguments) -> Outcome {
    let connect = &arguments.connect;
    let client = connect.client()?;
    match &arguments.command {
        TokenCommand::Create { owner, renewers, max_lifetime } => {
            let token =
                Listed::new(&client.create_token(owner.as_ref(), renewers, *max_lifetime).await?, true);
            let text = created(&token);
            connect.print_result(&Created { changed: true, token }, text);
        }
        TokenCommand::List { owners, show_hmac } => {
            let tokens: Vec<_> =
                client.tokens(owners).await?.iter().map(|it| Listed::new(it, *show_hmac)).collect();
            connect.print_result(&tokens, listed(&tokens));
        }
        TokenCommand::Renew { ids, period } => {
            let mut changes = Vec::new();
            for token in find(&client, ids).await? {
                changes.push(client.renew_token(&token, *period).await.map(|ms| new_expiry(&token, ms)));
            }
            connect.print_changes(changes)?;
        }
        TokenCommand::Expire { ids, after, safeguards } => {
            let tokens = find(&client, ids).await?;
            safeguards.ask("revoke", "token", ids)?;
            let mut changes = Vec::new();
            for token in tokens {
                if safeguards.dry_run {
                    changes.push(Ok(Change::planned(&token.id, &format!("revoke token '{}'", token.id))));
                    continue;
                }
                changes.push(client.expire_token(&token, *after).await.map(|ms| match after {
                    Some(_) => new_expiry(&token, ms),
                    None => Change::new(&token.id, true, format!("revoked token '{}'", token.id)),
                }));
            }
            connect.print_changes(changes)?;
        }
    }
    Ok(())
}

/// The protocol identifies a token by its HMAC. The lookup by id keeps that secret out of the arguments of a process.
async fn find(client: &Client, ids: &[String]) -> Result<Vec<DelegationToken>, Box<dyn Error>> {
    let tokens = client.tokens(&[]).await?;
    let found = ids.iter().map(|id| {
        tokens.iter().find(|token| token.id == *id).cloned().ok_or_else(|| {
            format!("token '{id}' does not exist, or you may not describe it; see `aquifer token list`")
                .into()
        })
    });
    found.collect()
}

fn new_expiry(token: &DelegationToken, expires_ms: i64) -> Change {
    let message = format!("token '{}' expires at {}", token.id, time_text(expires_ms));
    Change::new(&token.id, expires_ms != token.expires_ms, message)
}

fn period(text: &str) -> Result<i64, String> {
    let ms = i64::try_from(units::milliseconds(text)?).ok().filter(|ms| *ms > 0);
    ms.ok_or_else(|| "the time must be longer than 0".to_owned())
}

impl Listed {
    fn new(token: &DelegationToken, show_hmac: bool) -> Self {
        Self {
            id: token.id.clone(),
            hmac: show_hmac.then(|| STANDARD.encode(&token.hmac)),
            owner: token.owner.to_string(),
            requester: token.requester.as_ref().map(ToString::to_string),
            renewers: token.renewers.iter().map(ToString::to_string).collect(),
            issued_ms: token.issued_ms,
            expires_ms: token.expires_ms,
            max_ms: token.max_ms,
        }
    }
}

fn created(token: &Listed) -> String {
    format!(
        "created a token for {}\n  id:              {}\n  HMAC:            {}\n  expires:         {}\n  renewable until: {}\n\
         to log in, use SCRAM with the id as the user name, the HMAC as the password, and tokenauth=true",
        token.owner,
        token.id,
        cell(token.hmac.as_ref()),
        time_text(token.expires_ms),
        time_text(token.max_ms),
    )
}

fn listed(tokens: &[Listed]) -> String {
    let mut table =
        Table::new(["ID", "OWNER", "REQUESTER", "RENEWERS", "EXPIRES", "RENEWABLE UNTIL", "HMAC"]);
    for token in tokens {
        table.row([
            token.id.clone(),
            token.owner.clone(),
            cell(token.requester.as_ref()),
            cell((!token.renewers.is_empty()).then(|| token.renewers.join(" "))),
            time_text(token.expires_ms),
            time_text(token.max_ms),
            token.hmac.clone().unwrap_or_else(|| "hidden".to_owned()),
        ]);
    }
    if table.is_empty() { "no delegation tokens found".to_owned() } else { table.to_string() }
}
