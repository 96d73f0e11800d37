//! `aquifer link failover`, and the text of its report.

use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use aquifer_cli::{Table, cell, confirm, note, warn};
use aquifer_link::{FailoverReport, Operation, PartitionLoss, Reply};

use super::arguments::FailoverArgs;
use super::{Result, Session};

/// The rows of each table, and the partitions in one cell. JSON has all of them.
const MAX_ROWS: usize = 50;
const MAX_PLACES: usize = 4;

pub(super) async fn run(arguments: &FailoverArgs) -> Result<ExitCode> {
    let FailoverArgs { ref link, dry_run, offset_gap, force, yes } = *arguments;
    let (session, operation) =
        (Session::of(link)?, |dry_run| Operation::Failover { offset_gap, force, dry_run });
    // A failover must not depend on the status, which only adds the users and ACLs that differ from the source's.
    for notice in session.status().await.map(|status| status.notices).unwrap_or_default() {
        warn(&notice);
    }
    let mut shown = String::new();
    if !yes && !dry_run {
        shown = text(&session.operate(&operation(true)).await?);
        shown.lines().for_each(note);
        confirm(
            false,
            "a failover is final: it loses the records that were not copied, and stops the source's producers",
        )?;
    }
    let reply = session.operate(&operation(dry_run)).await?;
    let (count, name) = (reply.topics.len(), &link.name);
    let outcome = match dry_run {
        true => format!("Dry run: {count} topic(s) would fail over. No change was made."),
        false if count == 0 => {
            format!("All topics of link '{name}' are already writable; see `aquifer link status {name}`.")
        }
        false => format!(
            "{count} topic(s) have failed over, and all topics of link '{name}' are writable.\nNext step: Change bootstrap.servers to \
             this cluster for all clients. Keep the link until `aquifer link status {name}` reports that the source is fenced."
        ),
    };
    let report = Some(text(&reply)).filter(|report| *report != shown).unwrap_or_default();
    link.admin.print(&reply, &(report + &outcome));
    Ok(ExitCode::SUCCESS)
}

/// The report in a reply, if it has one.
pub(super) fn text(reply: &Reply) -> String {
    let Some(FailoverReport { complete_ms, incomplete_topics, partitions, groups, transactions }) =
        &reply.failover
    else {
        return String::new();
    };
    let lag = |it: &PartitionLoss| it.source_end.map(|end| (end - it.copied_end).max(0));
    let known_lost = match partitions.iter().filter_map(lag).sum::<i64>() {
        0 => String::new(),
        offsets => format!("; the source is known to have used {offsets} further offset(s)"),
    };
    let except = match incomplete_topics.is_empty() {
        true => String::new(),
        false => format!(
            ", except in the unfinished or stopped topics {}",
            places(incomplete_topics.iter().cloned())
        ),
    };
    let summary = format!(
        "The copy has all records that the source had at {}{except}.\nRecords that the source acknowledged later may be lost. Their \
         number is unknown{known_lost}.\n",
        humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(complete_ms.unsigned_abs())),
    );
    let partitions = partitions.iter().filter(|it| it.next_offset > it.copied_end).map(|it| {
        [
            format!("{}-{}", it.topic, it.partition),
            it.copied_end.to_string(),
            cell(lag(it)),
            it.next_offset.to_string(),
        ]
    });
    let groups = groups.iter().map(|it| {
        [
            it.group.clone(),
            format!("{}-{}", it.topic, it.partition),
            it.position.to_string(),
            it.next_position.to_string(),
        ]
    });
    let transactions = transactions.iter().map(|it| {
        let aborted = it.aborted.iter().map(|(place, offset)| format!("{place} from {offset}"));
        [it.producer_id.to_string(), places(aborted), places(it.ended.iter().cloned())]
    });
    [
        summary,
        section(
            "Partitions that skip offsets",
            "Every partition continues at the end of its copy.",
            ["PARTITION", "END-OF-COPY", "LAG", "NEXT-OFFSET"],
            partitions,
        ),
        section(
            "Groups that have consumed records which the copy lacks (there may be others)",
            "Groups that have consumed lost records: unknown; the last copied positions are within the copy.",
            ["GROUP", "PARTITION", "POSITION", "NEW-POSITION"],
            groups,
        ),
        section(
            "Transactions that may be torn",
            "The copy has no transaction that is open, or that ended close to that time.",
            ["PRODUCER-ID", "ABORTED-IN", "RECENTLY-ENDED-IN"],
            transactions,
        ),
        String::new(),
    ]
    .join("\n")
}

fn places(all: impl ExactSizeIterator<Item = String>) -> String {
    let more = (all.len() > MAX_PLACES).then(|| format!("and {} more", all.len() - MAX_PLACES));
    cell(Some(Vec::from_iter(all.take(MAX_PLACES).chain(more)).join(", ")).filter(|text| !text.is_empty()))
}

fn section<const N: usize>(
    title: &str,
    if_empty: &str,
    columns: [&'static str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let (mut table, mut rows) = (Table::new(columns), rows.peekable());
    if rows.peek().is_none() {
        return format!("{if_empty}\n");
    }
    rows.by_ref().take(MAX_ROWS).for_each(|row| table.row(row));
    match rows.count() {
        0 => format!("{title}:\n{table}"),
        more => format!("{title}:\n{table}and {more} more, which --format json lists\n"),
    }
}
