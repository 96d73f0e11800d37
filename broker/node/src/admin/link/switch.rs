//! `aquifer link switch`: exchanges the roles of a standby and its primary.

use std::process::ExitCode;
use std::time::Duration;

use aquifer_cli::{confirm, note};
use aquifer_image::SwitchStage;
use aquifer_link::{LinkStatus, Operation, Reply};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::arguments::SwitchArgs;
use super::{PATIENCE, POLL_INTERVAL, Result, Session, code, statuses, text};

/// The brokers decide a switch within a minute. Each failure of the broker that supervises it can add another one.
const DECISION_LIMIT: Duration = Duration::from_secs(180);
const MAX_ATTEMPTS: u32 = 10;
/// The most reasons for a wait that are printed.
const MAX_REASONS: usize = 10;

pub(super) async fn run(arguments: &SwitchArgs) -> Result<ExitCode> {
    let SwitchArgs { ref link, dry_run, force, cancel, timeout, yes } = *arguments;
    let session = Session::of(link)?;
    let name = &link.name;
    if statuses(&session.client).await?.is_empty() {
        return Err("this cluster has no link, so it is not a standby. If you have switched to it, that switch is complete, and \
            `aquifer link status` on the other cluster shows the standby. A switch on that cluster would switch back"
            .into());
    }
    let status = session.status().await?;
    let print = |reply: &Reply, changed: bool, text: &str| {
        link.admin
            .print(&json!({"changed": changed, "topics": reply.topics, "warnings": reply.warnings}), text);
    };
    if cancel {
        let reply = session.operate(&Operation::CancelSwitch).await?;
        let outcome = "The switch is cancelled. The primary accepts writes again as soon as it has reached this cluster.";
        print(&reply, true, outcome);
        return Ok(ExitCode::SUCCESS);
    }
    if dry_run {
        let reply = session.operate(&Operation::Switch { force, dry_run }).await?;
        let count = reply.topics.len();
        print(
            &reply,
            false,
            &format!("Dry run: {count} topic(s) would switch to this cluster. No change was made."),
        );
        return Ok(ExitCode::SUCCESS);
    }
    let reply = if status.switch.is_some() {
        session.operate(&Operation::Switch { force, dry_run: false }).await?
    } else {
        // A mistake in the setup is reported before any question and any wait.
        session.send(&Operation::Switch { force, dry_run: true }).await?;
        confirm(
            yes,
            &format!("cluster {} becomes read-only, and this cluster becomes the primary", status.source),
        )?;
        begin(&session, force, Instant::now() + Duration::from_secs(timeout)).await?
    };
    let unfinished = await_result(&session).await?;
    let outcome = match &unfinished {
        None => format!(
            "This cluster is the primary. Cluster {} is its standby.\nStart the applications with this cluster's bootstrap.servers. \
             To switch back, run `aquifer link switch {name}` on the other cluster.",
            status.source
        ),
        Some(status) => format!(
            "This cluster accepts writes, but the old primary does not follow it.\n{}",
            text::next_step(status)
        ),
    };
    print(&reply, true, &outcome);
    Ok(code(unfinished.is_none()))
}

/// Repeats a refused request, because a partition that moves between the wait and the request is not current for a moment.
async fn begin(session: &Session<'_>, force: bool, deadline: Instant) -> Result<Reply> {
    let mut attempts = 1;
    loop {
        await_readiness(session, force, deadline.saturating_duration_since(Instant::now())).await?;
        match session.operate(&Operation::Switch { force, dry_run: false }).await {
            Err(_) if attempts < MAX_ATTEMPTS && Instant::now() < deadline => attempts += 1,
            result => return result,
        }
    }
}

/// Gives applications that were just stopped the time to leave their groups and to end their transactions.
async fn await_readiness(session: &Session<'_>, force: bool, limit: Duration) -> Result<()> {
    let mut has_announced = false;
    let is_over = |status: &LinkStatus| {
        let awaited = status.switch_delays(force);
        if awaited.is_empty() {
            return true;
        }
        if !has_announced {
            note(&format!("waiting up to {} s, because:", limit.as_secs_f32().round()));
            awaited.iter().take(MAX_REASONS).for_each(|reason| note(&format!("  {reason}")));
        }
        has_announced = true;
        false
    };
    session.poll(limit, is_over).await.map(drop)
}

/// Waits until this cluster is the primary. Returns the link's status if the old primary does not follow soon afterwards.
async fn await_result(session: &Session<'_>) -> Result<Option<LinkStatus>> {
    let deadline = Instant::now() + DECISION_LIMIT;
    let mut promoted = None;
    loop {
        let reason = match session.find().await {
            Ok(None) => return Ok(None),
            Ok(Some(status)) => match status.switch.map(|switch| switch.stage) {
                Some(SwitchStage::Promoted)
                    if promoted.get_or_insert_with(Instant::now).elapsed() > PATIENCE =>
                {
                    return Ok(Some(status));
                }
                Some(_) => text::next_step(&status),
                None => return Err(format!("the switch was cancelled\n{}", text::next_step(&status)).into()),
            },
            // A broker that restarts meanwhile is no failure.
            Err(error) => error.to_string(),
        };
        if Instant::now() > deadline {
            return Err(format!(
                "the result of the switch is unknown; repeat the command to wait longer\n{reason}"
            )
            .into());
        }
        sleep(POLL_INTERVAL).await;
    }
}
