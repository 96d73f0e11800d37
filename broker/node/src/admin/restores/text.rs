//! The text output of restores of topics.

use aquifer_cli::Table;
use aquifer_types::restores::{RestoreGap, RestorePlanReport, RestoreStatus};
use aquifer_types::{Counted, time_text};
use indicatif::BinaryBytes;

use crate::admin::timestamp;

/// The number of partitions and of gaps that a plan lists. JSON has more.
const LISTED: usize = 100;

pub(super) fn plan(plan: &RestorePlanReport) -> String {
    let partitions = || {
        plan.topics.iter().flat_map(|topic| topic.partitions.iter().enumerate().map(move |it| (topic, it)))
    };
    let (count, bytes) =
        (partitions().count(), partitions().map(|(_, (_, partition))| partition.bytes).sum());
    let mut table = Table::new(["TOPIC", "AS", "PARTITION", "START", "END", "SIZE"]).with_units();
    for (topic, (index, partition)) in partitions().take(LISTED) {
        table.row([
            topic.topic.clone(),
            topic.new_name.clone(),
            index.to_string(),
            partition.start_offset.to_string(),
            partition.end_offset.to_string(),
            BinaryBytes(partition.bytes).to_string(),
        ]);
    }
    let mut lines = vec![
        format!("Restore point:  {} of {}", plan.point, time_text(plan.point_time_ms)),
        format!("Contents:       {}, {}", Counted(count, "partition"), BinaryBytes(bytes)),
        format!("Objects:        {} checked, {} missing", plan.checked_objects, plan.missing_objects),
        String::new(),
        table.to_string().trim_end().to_owned(),
    ];
    if count > LISTED {
        lines.push(format!("and {} more; --json lists all", count - LISTED));
    }
    if !plan.gaps.is_empty() {
        lines.push("\nMissing records:".to_owned());
    }
    for RestoreGap { topic, partition, first_offset, last_offset } in plan.gaps.iter().take(LISTED) {
        lines.push(format!("  {topic}-{partition}: offsets {first_offset} to {last_offset}"));
    }
    if plan.gaps.len() > LISTED {
        lines.push("  and more; --json lists further ones".to_owned());
    }
    lines.join("\n")
}

pub(super) fn list(restores: &[RestoreStatus]) -> String {
    if restores.is_empty() {
        return "no topic is being restored".to_owned();
    }
    let mut table = Table::new(["TOPIC", "AS", "POINT", "STARTED", "STATE", "COPIED"]);
    let mut reasons = Vec::new();
    for restore in restores {
        let (originals, copies): (Vec<_>, Vec<_>) = restore.topics.iter().cloned().unzip();
        table.row([
            originals.join(","),
            copies.join(","),
            restore.point.to_string(),
            timestamp(restore.began_ms),
            restore.state.name().to_owned(),
            copied(restore),
        ]);
        reasons.extend(restore.reason.as_ref().map(|reason| format!("\n{}: {reason}", copies.join(","))));
    }
    format!("{}{}", table.to_string().trim_end(), reasons.concat())
}

pub(super) fn copied(restore: &RestoreStatus) -> String {
    format!("{} of {}", BinaryBytes(restore.copied_bytes), BinaryBytes(restore.bytes))
}

pub(super) fn new_names(topics: &[(String, String)]) -> String {
    let names: Vec<_> = topics.iter().map(|(name, new_name)| format!("'{name}' as '{new_name}'")).collect();
    names.join(", ")
}
