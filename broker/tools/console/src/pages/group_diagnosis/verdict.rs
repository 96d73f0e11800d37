//! Whether a group is behind, and what could not be measured.

use aquifer_kafka_client::GroupKind;

use super::evidence::{Evidence, Forecast, MAX_LOOKUPS, Row};
use super::text::{counted, partitions, rate};
use crate::format::span;

/// The state of a group as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Behind,
    /// Every partition was measured, and none is behind.
    Current,
    Unknown,
}

/// The verdict, and the sentences that state it.
pub(super) fn verdict(evidence: &Evidence<'_>) -> (Verdict, String) {
    let (behind, tolerance) = (evidence.behind(), span(evidence.tolerance_ms()));
    if !behind.is_empty() {
        let outlook = match evidence.totals(&behind).forecast {
            Forecast::CatchesUp { records_per_second, in_ms } => format!(
                "The lag there shrinks by {} records/s, and will be gone in about {} at this rate.",
                rate(records_per_second),
                span(in_ms)
            ),
            Forecast::NotShrinking => "At the current rates, it will not catch up.".to_owned(),
            Forecast::UnknownBacklog => format!(
                "There is no forecast, because the group has no offset in {}.",
                partitions(&evidence.rows(Row::lacks_offset))
            ),
            Forecast::NotMeasured => {
                "Its rates have not been measured long enough for a forecast.".to_owned()
            }
        };
        return (
            Verdict::Behind,
            format!("The group is more than {tolerance} behind in {}. {outlook}", partitions(&behind)),
        );
    }
    // A partition that has never had a record needs no offset.
    let undecided = evidence.rows(|row| evidence.is_behind(row).is_none() && row.state.end != Some(0));
    if evidence.partitions.is_empty() {
        (
            Verdict::Unknown,
            "The group has no offsets and no assigned partitions in the topics that you may describe."
                .to_owned(),
        )
    } else if undecided.is_empty() {
        (
            Verdict::Current,
            format!("The group is less than {tolerance} behind in all topics that you may describe."),
        )
    } else {
        (
            Verdict::Unknown,
            format!("It is not known whether the group is behind in {}.", partitions(&undecided)),
        )
    }
}

/// The measurements that are missing, a sentence each.
pub(super) fn unmeasured(evidence: &Evidence<'_>) -> Vec<String> {
    let mut gaps = Vec::new();
    let mut note = |rows: Vec<&Row<'_>>, sentence: &dyn Fn(String) -> String| {
        gaps.extend((!rows.is_empty()).then(|| sentence(partitions(&rows))));
    };
    note(evidence.rows(Row::lacks_offset), &|names| {
        format!(
            "The lag in {names}: the group has no offset there. Its consumers have not committed yet, or store their offsets elsewhere."
        )
    });
    note(evidence.rows(|row| row.state.offset.is_some() && row.state.lag.is_none()), &|names| {
        format!("The lag in {names}: the brokers did not report it.")
    });
    note(evidence.rows(|row| row.has_unread() && row.age_ms(evidence.now_ms).is_none()), &|names| {
        format!(
            "The lag in time in {names}: it requires a readable record with a plausible timestamp, and is looked up for at most {}.",
            counted(MAX_LOOKUPS, "partition")
        )
    });
    match &evidence.activity {
        Ok(_) => note(evidence.rows(|row| row.state.offset.is_some() && row.progress.is_none()), &|names| {
            format!(
                "The rates in {names}: the coordinator needs two measurements, which takes about 20 s after the first commit or a change of coordinator."
            )
        }),
        Err(reason) => gaps.push(format!("Rates, stuck partitions and rebalances: {reason}.")),
    }
    for (node, reason) in &evidence.conditions.missing {
        gaps.push(format!("Throttling and reads from the object store on broker {node}: {reason}."));
    }
    for (node, _) in evidence.conditions.responses.iter().filter(|(_, response)| response.omits_throttled) {
        gaps.push(format!(
            "Some throttling on broker {node}: it has throttled more clients than it can list."
        ));
    }
    if evidence.group.members.is_empty() {
        gaps.push("Throttling: the group has no members, so its client ids are unknown.".to_owned());
    } else if evidence.group.kind == GroupKind::Share {
        gaps.push("The rate of each member: the members of a share group share their partitions.".to_owned());
    }
    gaps
}
