//! `aquifer erase`, which uses the admin API of a running broker.

use std::error::Error;
use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use aquifer_admin::{EraseStatus, PendingCompaction, PendingErasure, StartedErasure, TopicStatus, routes};
use aquifer_image::PURGED_TOPICS;
use aquifer_types::Counted;
use clap::Subcommand;

use crate::admin::balance::topic_name;
use crate::admin::{BrokerArgs, timestamp};

/// The exit code if a deadline has passed.
const OVERDUE: u8 = 3;

#[derive(Debug, Subcommand)]
pub(crate) enum EraseCommand {
    /// List the remaining copies of removed records, with their deadlines.
    ///
    /// Exits with 3 if copies remain after their deadline.
    Status {
        /// Show only this topic, which may have been purged.
        #[arg(value_parser = topic_name)]
        topic: Option<String>,
        #[command(flatten)]
        broker: BrokerArgs,
    },
    /// Erase the records of all topics that were purged without an erasure deadline.
    ///
    /// The brokers read the index of every object, and rewrite the objects that these topics share with others. Deleted topics in
    /// their grace period are unaffected.
    Purged(BrokerArgs),
}

pub(crate) async fn run(command: &EraseCommand) -> Result<ExitCode, Box<dyn Error>> {
    match command {
        EraseCommand::Status { topic, broker } => status(topic.as_deref(), broker).await,
        EraseCommand::Purged(broker) => {
            let started: StartedErasure = broker.client()?.ask(routes::ERASE_PURGED).await?;
            let text = format!(
                "the brokers are erasing the purged topics, with the deadline {}\nnext: follow the erasure with `aquifer erase status`",
                timestamp(started.deadline_ms)
            );
            broker.print(&started, &text);
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn status(topic: Option<&str>, broker: &BrokerArgs) -> Result<ExitCode, Box<dyn Error>> {
    let mut status: EraseStatus = broker.client()?.ask(routes::ERASURE).await?;
    if let Some(name) = topic {
        status.topics.retain(|found| found.topic == name);
        if status.topics.is_empty() {
            return Err(format!(
                "topic '{name}' does not exist, or has no erasure deadline, so removed records may stay in the store; if it exists, run \
                 `aquifer config alter topic {name} --set erase.max.delay.ms=MS`; if it is deleted, run `aquifer topic purge {name}` \
                 during its grace period, or `aquifer erase purged` afterwards"
            )
            .into());
        }
    }
    broker.print(&status, &text(&status));
    let is_overdue = status.topics.iter().any(|topic| topic.is_overdue(status.now_ms));
    Ok(if is_overdue { ExitCode::from(OVERDUE) } else { ExitCode::SUCCESS })
}

fn text(status: &EraseStatus) -> String {
    let mut sections: Vec<_> = status.topics.iter().map(|topic| topic_text(topic, status.now_ms)).collect();
    if sections.is_empty() {
        sections.push("no topic has an erasure deadline (erase.max.delay.ms)".to_owned());
    }
    for (title, lines) in [("Obstacles", &status.obstacles), ("Not verified", &status.not_verified)] {
        sections.extend((!lines.is_empty()).then(|| format!("{title}:\n  - {}", lines.join("\n  - "))));
    }
    sections.join("\n\n")
}

fn topic_text(topic: &TopicStatus, now_ms: i64) -> String {
    let mut text = match topic.delay_ms {
        Some(delay_ms) => {
            format!("{}: records are erased within {} of their removal", topic.topic, span(delay_ms))
        }
        None if topic.id == PURGED_TOPICS.to_string() => format!("{}:", topic.topic),
        None => format!("{}: purged, or no longer has a deadline (id {})", topic.topic, topic.id),
    };
    let mut line = |line: String| _ = write!(text, "\n  {line}");
    match topic.max_compaction_lag_ms.zip(topic.delay_ms) {
        Some((i64::MAX, _)) => {
            line(
                "warning: without max.compaction.lag.ms, compaction may never remove a replaced value"
                    .to_owned(),
            );
        }
        Some((lag_ms, delay_ms)) => line(format!(
            "a replaced value is erased within about {}, including max.compaction.lag.ms; a deleted key also waits for delete.retention.ms",
            span(lag_ms.saturating_add(delay_ms))
        )),
        None => {}
    }
    if let Some(purge_ms) = topic.purge_ms {
        line(format!(
            "the topic is deleted, and keeps its records until its purge at {}",
            timestamp(purge_ms)
        ));
    }
    if let Some((until_ms, at_ms)) = topic.erased_until_ms.zip(topic.erased_at_ms) {
        let late = if topic.was_late { ", after the deadline" } else { "" };
        line(format!(
            "records that were removed until {}: no copy remains since {}{late}",
            timestamp(until_ms),
            timestamp(at_ms)
        ));
    }
    for erasure in &topic.pending {
        let (removed, deadline) = (timestamp(erasure.removed_ms), deadline(erasure.deadline_ms, now_ms));
        line(format!(
            "records that were removed from {removed} on: in the stage '{}', {deadline}",
            erasure.stage
        ));
        line(format!("  {}", copies(erasure)));
    }
    if let Some(compaction) = &topic.compaction {
        let next = topic.compaction_deadline_ms().map(|at_ms| format!("next {}", deadline(at_ms, now_ms)));
        line(format!(
            "records that compaction has not removed yet: {}",
            next.as_deref().unwrap_or("no deadline")
        ));
        remains(compaction).for_each(|remains| line(format!("  {remains}")));
    }
    if topic.is_erased {
        line("no erasure is pending".to_owned());
    } else if topic.has_namesake {
        line(
            "warning: an earlier topic of this name may still have records; see also `aquifer topic deleted`"
                .to_owned(),
        );
    } else if topic.delay_ms.is_none() && topic.pending.is_empty() {
        line("records that were removed later may remain".to_owned());
    }
    text
}

fn deadline(deadline_ms: i64, now_ms: i64) -> String {
    match deadline_ms.saturating_sub(now_ms) {
        left_ms @ 0.. => format!("deadline {} (in {})", timestamp(deadline_ms), span(left_ms)),
        left_ms => format!("deadline {} (OVERDUE by {})", timestamp(deadline_ms), span(left_ms)),
    }
}

fn remains(compaction: &PendingCompaction) -> impl Iterator<Item = String> {
    let kinds = [
        ("deleted keys and replaced values may remain in", compaction.unexamined_partitions),
        ("tombstones keep deleted keys for delete.retention.ms in", compaction.tombstone_partitions),
        ("warning: no leader has reported on", compaction.unchecked_partitions),
    ];
    let kinds = kinds.into_iter().filter(|(_, count)| *count > 0);
    let obstacles = compaction.obstacles.iter().map(|obstacle| format!("warning: {obstacle}"));
    kinds.map(|(kind, count)| format!("{kind} {}", Counted(count, "partition"))).chain(obstacles)
}

fn copies(erasure: &PendingErasure) -> String {
    let brokers: Vec<_> = erasure.brokers.iter().map(ToString::to_string).collect();
    let places = [
        (erasure.objects, Counted(erasure.objects, "object").to_string()),
        (erasure.objects_to_search, Counted(erasure.objects_to_search, "unexamined object").to_string()),
        (
            erasure.partitions_to_cut,
            format!("the oldest range of {}", Counted(erasure.partitions_to_cut, "partition")),
        ),
        (
            brokers.len(),
            format!(
                "the disks of broker{} {}",
                if brokers.len() == 1 { "" } else { "s" },
                brokers.join(", ")
            ),
        ),
    ];
    let places: Vec<_> = places.into_iter().filter(|(count, _)| *count > 0).map(|(_, place)| place).collect();
    if places.is_empty() {
        "only the final confirmation is missing".to_owned()
    } else {
        format!("copies may remain in {}", places.join("; "))
    }
}

fn span(ms: i64) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(ms.unsigned_abs() / 1_000))
}
