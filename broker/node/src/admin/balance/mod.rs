//! `aquifer balance …`: inspects and controls balancing through the admin API of any running node.

mod text;

use std::error::Error;
use std::process::ExitCode;

use aquifer_admin::routes::{self, Route};
use aquifer_admin::{PauseReport, Queried, UnpinReport};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::admin::NOT_NOW;
use crate::arguments::{AdminArgs, BalanceCommand, Unpin};

type Outcome = Result<ExitCode, Box<dyn Error>>;

/// Runs a subcommand of `aquifer balance`.
pub(crate) async fn run(command: &BalanceCommand) -> Outcome {
    match command {
        BalanceCommand::Status(arguments) => query(arguments, routes::BALANCE, text::status).await,
        BalanceCommand::Plan(arguments) => query(arguments, routes::BALANCE_PLAN, text::plan).await,
        BalanceCommand::Pause(arguments) => set_paused(arguments, routes::PAUSE_BALANCE).await,
        BalanceCommand::Resume(arguments) => set_paused(arguments, routes::RESUME_BALANCE).await,
        BalanceCommand::Unpin(arguments) => unpin(arguments).await,
    }
}

async fn query<T: Serialize + DeserializeOwned>(
    arguments: &AdminArgs,
    route: Route,
    render: fn(&T) -> String,
) -> Outcome {
    let response: Queried<T> = arguments.client()?.ask(route).await?;
    let (text, code) = match &response {
        Queried::Current(current) => (render(current), ExitCode::SUCCESS),
        Queried::Unavailable { quorum_lost } => {
            (format!("{quorum_lost}\nno partition can move until then"), ExitCode::from(NOT_NOW))
        }
    };
    arguments.print(&response, &text);
    Ok(code)
}

async fn set_paused(arguments: &AdminArgs, route: Route) -> Outcome {
    let report: PauseReport = arguments.client()?.ask(route).await?;
    arguments.print(&report, text::pause(report));
    Ok(ExitCode::SUCCESS)
}

async fn unpin(Unpin { topic, partitions, admin }: &Unpin) -> Outcome {
    let body = serde_json::to_vec(partitions)?;
    let report: UnpinReport = admin.client()?.send(routes::UNPIN.of(topic), body).await?;
    admin.print(&report, &text::unpin(&report, partitions.is_empty()));
    Ok(ExitCode::SUCCESS)
}

/// Accepts only names that a topic can have, because the name becomes a segment of a URL.
pub(crate) fn topic_name(name: &str) -> Result<String, &'static str> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    match matches!(name, "" | "." | "..") || name.len() > 249 || !name.bytes().all(is_legal) {
        true => {
            Err("a topic name has 1 to 249 ASCII letters, digits, '.', '_' and '-', and is not '.' or '..'")
        }
        false => Ok(name.to_owned()),
    }
}
