//! `aquifer node …` and `aquifer recover`: node administration through the admin API of any running node.

use std::error::Error;
use std::io::{self, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use aquifer_admin::routes::{self, Route};
use aquifer_admin::{
    Backlog, ConditionsReport, Gap, LossReport, NodeReport, Recovery, ResumeOffset, SpoolReport, State,
    Verdict,
};
use aquifer_cli::note;
use aquifer_types::Counted;
use indicatif::{BinaryBytes, HumanDuration};
use tokio::time::{Instant, sleep};

use crate::admin::NOT_NOW;
use crate::arguments::{NodeCommand, NodeWait, Recover};

type Outcome = Result<ExitCode, Box<dyn Error>>;

/// The polling interval while a command waits for a node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A node did not reach the requested state in time.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {node} is not {wanted} after {limit:?}: {status}; the operation continues, and you can run the \
     same command to wait again"
)]
struct WaitTimeout {
    node: u32,
    wanted: State,
    limit: Duration,
    status: String,
}

/// Runs a subcommand of `aquifer node`.
pub(crate) async fn run(command: &NodeCommand) -> Outcome {
    match command {
        NodeCommand::Drain(wait) => wait_for(wait, routes::DRAIN, State::Drained).await,
        NodeCommand::Decommission(wait) => wait_for(wait, routes::DECOMMISSION, State::Decommissioned).await,
        NodeCommand::Resume(target) => {
            let report: NodeReport = target.admin.client()?.ask(routes::RESUME_NODE.of(target.id)).await?;
            target.admin.print(&report, &format!("node {}: {}", target.id, report.state));
            Ok(ExitCode::SUCCESS)
        }
        NodeCommand::Status(target) => {
            let report: NodeReport = target.admin.client()?.ask(routes::NODE.of(target.id)).await?;
            target.admin.print(&report, &described(&report));
            Ok(if report.quorum_lost.is_none() { ExitCode::SUCCESS } else { ExitCode::from(NOT_NOW) })
        }
        NodeCommand::Conditions(admin) => {
            let report: ConditionsReport = admin.client()?.ask(routes::CONDITIONS).await?;
            admin.print(&report, &conditions_text(&report));
            Ok(if report.conditions.0.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(NOT_NOW) })
        }
        NodeCommand::SafeToStop(target) => {
            let verdict: Verdict = target.admin.client()?.ask(routes::SAFE_TO_STOP.of(target.id)).await?;
            target.admin.print(&verdict, &verdict_text(&verdict));
            Ok(if verdict.safe { ExitCode::SUCCESS } else { ExitCode::from(NOT_NOW) })
        }
    }
}

/// Runs `aquifer recover`.
pub(crate) async fn recover(command: &Recover) -> Outcome {
    let target = &command.target;
    let described: Result<Recovery, _> = target.admin.client()?.ask(routes::RECOVERY.of(target.id)).await;
    if let Ok(recovery) = &described {
        warn_of_newer_points(command, recovery)?;
    }
    if command.accept_loss {
        let given_up: LossReport = target.admin.client()?.ask(routes::ACCEPT_NODE_LOSS.of(target.id)).await?;
        target.admin.print(&given_up, &loss_text(&given_up));
        return Ok(ExitCode::SUCCESS);
    }
    let recovery = described?;
    let text =
        recovery.blocked.clone().unwrap_or_else(|| format!("no takeover of node {} is blocked", target.id));
    target.admin.print(&recovery, &text);
    Ok(if recovery.blocked.is_none() { ExitCode::SUCCESS } else { ExitCode::from(NOT_NOW) })
}

/// Prints the records that a restore would keep. On a terminal, their loss needs a confirmation.
fn warn_of_newer_points(command: &Recover, recovery: &Recovery) -> Result<(), Box<dyn Error>> {
    if let Some(error) = &recovery.comparison_error {
        writeln!(
            io::stderr(),
            "Warning: could not check whether a restore from the store would lose less: {error}"
        )?;
    }
    let Some(best) = recovery.newer_points.first() else { return Ok(()) };
    let (point, ranges) = (best.point, crate::restore::Ranges(&best.ahead));
    writeln!(
        io::stderr(),
        "Warning: restore point {point} in the store has records that this cluster lacks:\n{ranges}Recommended: stop all nodes, and \
         run `aquifer restore --point {point}`. That loses the writes since `aquifer quorum force` instead."
    )?;
    let asks = command.accept_loss && !command.yes && io::stdin().is_terminal();
    aquifer_cli::confirm(!asks, "with --accept-loss, the cluster continues without these records")
}

fn loss_text(given_up: &LossReport) -> String {
    let gap =
        |Gap { topic, partition, first, last }: &Gap| format!("\n  {topic}-{partition} {first} to {last}");
    let gaps: String = given_up.gaps.iter().map(gap).collect();
    let gaps = format!("these offsets were stored only in lost spools, and their records are lost:{gaps}");
    match (given_up.given_up.is_empty(), given_up.gaps.is_empty()) {
        (true, true) if given_up.unconfirmed => format!(
            "node {} was taken over with a WAL copy that no other copy has confirmed; no loss is known",
            given_up.node
        ),
        (true, true) => format!("no data of node {} was discarded, because none was missing", given_up.node),
        (true, false) => gaps,
        (false, true) => wal_loss_text(given_up),
        (false, false) => format!("{}\n{gaps}", wal_loss_text(given_up)),
    }
}

/// Describes the WAL data that was discarded.
fn wal_loss_text(given_up: &LossReport) -> String {
    let mut text = format!("discarded data of node {}:\n", given_up.node);
    for segment in &given_up.given_up {
        text.push_str(&format!("  {segment}\n"));
    }
    if given_up.partitions.is_empty() {
        return text + "the node led no partitions, so no topic lost records";
    }
    text.push_str("acknowledged records from these offsets onwards are lost:");
    for ResumeOffset { topic, partition, offset } in &given_up.partitions {
        text.push_str(&format!("\n  {topic}-{partition} {offset}"));
    }
    text
}

/// Requests `action`, and waits until the node is in the state `wanted`.
async fn wait_for(wait: &NodeWait, action: Route, wanted: State) -> Outcome {
    let (target, limit) = (&wait.target, Duration::from_secs(wait.timeout));
    let deadline = Instant::now() + limit;
    let client = target.admin.client()?;
    let mut report: NodeReport = client.ask(action.of(target.id)).await?;
    let mut shown = String::new();
    let mut trouble = None;
    while report.state != wanted {
        let status = trouble.take().unwrap_or_else(|| status(&report, wanted));
        if status != shown {
            note(&format!("node {}: {status}", target.id));
            shown = status;
        }
        if Instant::now() >= deadline {
            return Err(WaitTimeout { node: target.id, wanted, limit, status: shown }.into());
        }
        sleep(POLL_INTERVAL).await;
        match client.ask(routes::NODE.of(target.id)).await {
            Ok(NodeReport { quorum_lost: Some(lost), .. }) => trouble = Some(lost),
            Ok(newer) => report = newer,
            // The queried node may itself be the node that is leaving.
            Err(error) => trouble = Some(error.to_string()),
        }
    }
    let text = match wanted {
        State::Drained => {
            format!(
                "node {0} is drained: it leads no partitions until you run `aquifer node resume {0}`",
                target.id
            )
        }
        _ => format!("node {} is decommissioned and can be switched off", target.id),
    };
    target.admin.print(&report, &text);
    Ok(ExitCode::SUCCESS)
}

/// Describes the condition that the command is waiting for.
fn status(report: &NodeReport, wanted: State) -> String {
    let NodeReport { leads, moving, live, state, left, .. } = report;
    match state {
        State::Draining | State::Decommissioning if !live && *leads > 0 => {
            let wait = if *leads == 1 { "is waiting" } else { "are waiting" };
            format!("the node is down, and {} {wait} for it: start the node", Counted(*leads, "partition"))
        }
        State::Draining => drain_progress(*leads, *moving),
        State::Decommissioning if *leads > 0 => drain_progress(*leads, *moving),
        State::Decommissioning => match left.first() {
            Some(first) => format!("{first}{}", if left.len() > 1 { ", and more" } else { "" }),
            None => "no steps remain".to_owned(),
        },
        other => format!("{other}, not yet {wanted}"),
    }
}

fn described(report: &NodeReport) -> String {
    let NodeReport { node, state, live, voter, leads, .. } = report;
    let alive = if *live { "alive" } else { "not alive" };
    let votes = if *voter { ", a voter of the metadata quorum" } else { "" };
    let waiting = if !*live && *leads > 0 {
        "; they are unavailable until the node restarts or is taken over"
    } else {
        ""
    };
    let leads = Counted(*leads, "partition");
    let first = match &report.quorum_lost {
        None => format!("node {node}: {state}, {alive}{votes}, leads {leads}{waiting}"),
        Some(lost) => format!("{lost}\nstale, as last recorded: node {node}: {state}{votes}, leads {leads}"),
    };
    let not_ready = report.not_ready.as_ref().map(|reason| format!("not ready: {reason}"));
    let spool = report.spool.clone().filter(|spool| spool.store_away_s.is_some() || report.backlog.is_some());
    let degraded = report.degraded.map(|symptom| {
        format!("degraded ({symptom}): run `aquifer doctor` on its host; the mark lasts for at least 30 s after the repair")
    });
    let lines = [Some(first), not_ready, degraded, report.backlog.map(backlog_text), spool.map(spool_text)];
    lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

fn backlog_text(backlog: Backlog) -> String {
    let Backlog { objects, bytes, unreadable_objects, stored_in_s } = backlog;
    let (objects, size) = (Counted(objects as usize, "object"), BinaryBytes(bytes));
    let mut text = format!("spooled in the whole cluster, awaiting upload: {size} in {objects}");
    if let Some(seconds) = stored_in_s {
        text += &format!("; the upload will finish in about {}", HumanDuration(Duration::from_secs(seconds)));
    }
    if unreadable_objects > 0 {
        text += &format!("; no live broker holds {unreadable_objects} of the objects");
    }
    text
}

fn spool_text(spool: SpoolReport) -> String {
    let SpoolReport { used_bytes, room_bytes, bound_by_ranges, store_away_s, store_rejection, full_in_s } =
        spool;
    let room = if room_bytes == 0 { "full".to_owned() } else { format!("{} free", BinaryBytes(room_bytes)) };
    let mut text = format!("local spool: {} used, {room}", BinaryBytes(used_bytes));
    if bound_by_ranges {
        text += " (wal.spool.max.ranges)";
    }
    if let Some(seconds) = full_in_s {
        text += &format!(", full in about {}", HumanDuration(Duration::from_secs(seconds)));
    }
    if let Some(seconds) = store_away_s {
        let duration = HumanDuration(Duration::from_secs(seconds));
        text += &match store_rejection {
            Some(cause) => format!("; spooling for {duration}: {cause}"),
            None => format!("; the object store has been unavailable for {duration}"),
        };
    }
    text
}

fn drain_progress(leads: usize, moving: usize) -> String {
    format!("{} left, {moving} being handed over", Counted(leads, "partition"))
}

fn conditions_text(ConditionsReport { conditions, not_checked }: &ConditionsReport) -> String {
    let first =
        if conditions.0.is_empty() { "no conditions are reported" } else { "the cluster needs attention" };
    let mut lines = vec![first.to_owned()];
    lines.extend(conditions.lines().iter().map(|line| format!("  - {line}")));
    lines.extend(conditions.references());
    lines.extend(not_checked.iter().map(|what| format!("not checked: {what}")));
    lines.join("\n")
}

fn verdict_text(verdict: &Verdict) -> String {
    if verdict.safe {
        return format!("node {} is safe to stop", verdict.node);
    }
    let reasons: Vec<_> = verdict.reasons.iter().map(|reason| format!("  - {reason}")).collect();
    format!("node {} is not safe to stop:\n{}", verdict.node, reasons.join("\n"))
}

#[cfg(test)]
mod tests {
    use aquifer_types::{NodeId, Symptom};

    use super::*;

    fn report(state: State, leads: usize, live: bool, left: &[&str]) -> NodeReport {
        let left = left.iter().map(|reason| (*reason).to_owned()).collect();
        NodeReport {
            node: NodeId(2),
            state,
            live,
            voter: false,
            leads,
            moving: leads,
            left,
            degraded: None,
            backlog: None,
            spool: None,
            not_ready: None,
            quorum_lost: None,
        }
    }

    #[test]
    fn without_a_quorum_the_status_says_so_first_and_calls_no_node_alive() {
        let stale = NodeReport {
            quorum_lost: Some("no majority".to_owned()),
            ..report(State::InService, 1, true, &[])
        };
        assert_eq!(
            described(&stale),
            "no majority\nstale, as last recorded: node 2: in service, leads 1 partition"
        );
    }

    #[test]
    fn the_status_names_the_symptom_of_a_degraded_broker() {
        let degraded =
            NodeReport { degraded: Some(Symptom::Stalls), ..report(State::InService, 0, true, &[]) };
        assert!(described(&degraded).contains("\ndegraded (stalls): "), "{}", described(&degraded));
    }

    #[test]
    fn the_progress_text_names_the_remaining_work() {
        let moving = report(State::Draining, 5, true, &[]);
        assert_eq!(status(&moving, State::Drained), "5 partitions left, 5 being handed over");
        let last = report(State::Decommissioning, 1, true, &[]);
        assert_eq!(status(&last, State::Decommissioned), "1 partition left, 1 being handed over");
        let dead = |leads| status(&report(State::Draining, leads, false, &[]), State::Drained);
        assert_eq!(dead(5), "the node is down, and 5 partitions are waiting for it: start the node");
        assert_eq!(dead(1), "the node is down, and 1 partition is waiting for it: start the node");
        let voter = report(State::Decommissioning, 0, true, &["it is a voter", "a copy"]);
        assert_eq!(status(&voter, State::Decommissioned), "it is a voter, and more");
        let resumed = report(State::InService, 0, true, &[]);
        assert_eq!(status(&resumed, State::Drained), "in service, not yet drained");
    }

    #[test]
    fn the_loss_report_lists_resume_offsets_and_gaps() {
        let mut given_up = LossReport {
            node: NodeId(2),
            given_up: vec!["WAL segment 9".to_owned()],
            unconfirmed: false,
            partitions: Vec::new(),
            gaps: Vec::new(),
        };
        assert!(loss_text(&given_up).ends_with("\nthe node led no partitions, so no topic lost records"));
        given_up.partitions.push(ResumeOffset { topic: "t".to_owned(), partition: 1, offset: 70 });
        assert!(loss_text(&given_up).ends_with("from these offsets onwards are lost:\n  t-1 70"));
        given_up.gaps.push(Gap { topic: "t".to_owned(), partition: 0, first: 5, last: 9 });
        assert!(loss_text(&given_up).ends_with("their records are lost:\n  t-0 5 to 9"));
    }

    #[test]
    fn the_status_shows_the_spool_only_during_an_outage_or_a_backlog() {
        let mut report = report(State::InService, 1, true, &[]);
        let spool = SpoolReport {
            used_bytes: 3 << 30,
            room_bytes: 1 << 30,
            bound_by_ranges: false,
            store_away_s: None,
            store_rejection: None,
            full_in_s: None,
        };
        report.spool = Some(spool.clone());
        assert_eq!(described(&report), "node 2: in service, alive, leads 1 partition");
        report.spool = Some(SpoolReport { store_away_s: Some(600), full_in_s: Some(200), ..spool.clone() });
        report.backlog =
            Some(Backlog { objects: 96, bytes: 3 << 30, unreadable_objects: 0, stored_in_s: None });
        assert_eq!(
            described(&report).lines().skip(1).collect::<Vec<_>>(),
            [
                "spooled in the whole cluster, awaiting upload: 3.00 GiB in 96 objects",
                "local spool: 3.00 GiB used, 1.00 GiB free, full in about 3 minutes; the object store has \
                 been unavailable for 10 minutes"
            ]
        );
        let full = SpoolReport { room_bytes: 0, bound_by_ranges: true, ..spool };
        assert_eq!(spool_text(full), "local spool: 3.00 GiB used, full (wal.spool.max.ranges)");
    }

    #[test]
    fn answers_have_the_form_that_tools_read() {
        let verdict = Verdict { node: NodeId(1), safe: false, reasons: vec!["a".to_owned()] };
        let text = serde_json::to_string(&verdict).expect("it encodes");
        assert_eq!(text, r#"{"node":1,"safe":false,"reasons":["a"]}"#);
        assert_eq!(verdict_text(&verdict), "node 1 is not safe to stop:\n  - a");
        let text = serde_json::to_string(&report(State::InService, 3, true, &[])).expect("it encodes");
        assert_eq!(
            text,
            r#"{"node":2,"state":"in-service","live":true,"voter":false,"leads":3,"moving":3,"left":[]}"#
        );
    }
}
