//! The text output of `aquifer link`.

use std::time::Duration;

use aquifer_cli::{Table, cell};
use aquifer_image::{LinkSettings, LinkState, Selection};
use aquifer_link::tools::{CheckReport, Verification};
use aquifer_link::{LinkStatus, Problem, TopicStatus};
use indicatif::BinaryBytes;

/// The topics that a message lists.
const MAX_LISTED: usize = 10;

pub(super) fn settings(settings: &LinkSettings) -> String {
    let selection = |Selection { include, exclude }: &Selection| match exclude.is_empty() {
        true => include.join(","),
        false => format!("{} except {}", include.join(","), exclude.join(",")),
    };
    let access = if settings.copies_access { "with" } else { "without" };
    let (topics, groups) = (selection(&settings.topics), selection(&settings.groups));
    let standby = if settings.standby { "standby; " } else { "" };
    format!(
        "{standby}topics {topics}; groups {groups}; {access} ACLs and quotas; at most {}/s",
        BinaryBytes(settings.bytes_per_second)
    )
}

pub(super) fn status(status: &LinkStatus) -> String {
    let mut parts = vec![format!(
        "Link '{}' from cluster {}{}: {}\n",
        status.name,
        status.source,
        match (status.failover, status.switch) {
            (Some(_), _) => " (failed over)",
            (None, Some(_)) => " (switching)",
            (None, None) => "",
        },
        settings(&status.settings)
    )];
    if !status.topics.is_empty() {
        let mut table = Table::new([
            "TOPIC",
            "STATE",
            "PARTITIONS",
            "OFFSETS",
            "LAG",
            "LAG-SECONDS",
            "PRODUCERS-ON-SOURCE",
            "LAST-WRITER-ON-SOURCE",
        ]);
        for topic in &status.topics {
            let writers = status.source_producers(topic);
            let (partitions, offsets) = (topic.partitions.to_string(), topic.offsets.to_string());
            table.row([
                topic.topic.clone(),
                topic.describe().to_owned(),
                partitions,
                offsets,
                cell(topic.lag),
                cell(topic.lag_seconds),
                cell(writers),
                cell(topic.writers_since(0).next().map(|writer| writer.describe(None, status.now_ms))),
            ]);
        }
        parts.push(table.to_string());
    }
    if !status.groups.is_empty() {
        let mut table = Table::new(["GROUP", "STATE"]);
        status.groups.iter().for_each(|group| table.row([group.group.clone(), group.describe()]));
        parts.push(table.to_string());
    }
    parts.extend(status.notices.iter().map(|notice| format!("Notice: {notice}\n")));
    parts.push(next_step(status));
    parts.join("\n")
}

/// The next step follows the problems, because it can refer to them.
pub(super) fn next_step(status: &LinkStatus) -> String {
    let problems: String = status.problems.iter().map(|it| problem(it) + "\n").collect();
    format!("{problems}Next step: {}", status.next_step)
}

fn problem(Problem { subject, cause, remedy }: &Problem) -> String {
    format!("Problem: {subject}: {cause}\n Remedy: {remedy}\n")
}

pub(super) fn changed(topics: &[String], done: &str) -> String {
    match topics {
        [] => format!(
            "no topic was changed, because none of the selected ones can be {done} in its current state"
        ),
        [topic] => format!("topic '{topic}' is {done}"),
        _ => format!("{} topics are {done}", topics.len()),
    }
}

pub(super) fn unfinished(status: &LinkStatus, topics: &[TopicStatus], done: &str) -> String {
    let mut lines = vec![format!("{} topic(s) are not {done}:", topics.len())];
    for topic in topics.iter().take(MAX_LISTED) {
        let reason = topic
            .waits_for()
            .map_or("the change was cancelled".to_owned(), |awaited| format!("waiting for {awaited}"));
        lines.push(format!("  {}: {reason}", topic.topic));
    }
    lines.extend(status.problems.iter().map(|it| problem(it).trim_end().to_owned()));
    let waiting = || topics.iter().filter(|topic| topic.waits_for().is_some());
    if waiting().any(|topic| topic.state != LinkState::Following) {
        lines.push("The brokers continue, and cancel a change after 60 s. Run the command again to wait longer, or add --cancel".to_owned());
    } else if waiting().next().is_some() {
        lines.push("The topics follow the source again. The brokers continue until every broker of the source has removed the ACL that denies writes".to_owned());
    }
    lines.join("\n")
}

pub(super) fn check(report: &CheckReport) -> String {
    let size = |bytes| BinaryBytes(bytes).to_string();
    let mut table = Table::new(["TOPIC", "PARTITIONS", "SIZE"]).with_units();
    for topic in &report.topics {
        table.row([topic.topic.clone(), topic.partitions.to_string(), cell(topic.bytes.map(size))]);
    }
    let partitions: usize = report.topics.iter().map(|topic| topic.partitions).sum();
    let mut copied = vec![format!(
        "{} topic(s) with {partitions} partition(s) and {}",
        report.topics.len(),
        size(report.bytes)
    )];
    copied.extend(
        report.groups.iter().map(|(kind, count)| format!("the positions of {count} {kind} group(s)")),
    );
    copied.push(format!("{} ACL(s) and {} quota(s)", report.acls, report.quotas));
    copied.extend(report.follows_users.then(|| format!("{} SCRAM user(s)", report.users.len())));
    let section = |title: &str, lines: &[String]| match lines {
        [] => format!("{title}: none\n"),
        _ => format!("{title}:\n  {}\n", lines.join("\n  ")),
    };
    let rates = format!(
        "at {}/s, while the source receives about {}/s",
        size(report.copy_bytes_per_second),
        size(report.written_bytes_per_second)
    );
    let time = match report.copy_seconds {
        Some(seconds) => {
            let rounded = if seconds > 600 { seconds / 60 * 60 } else { seconds.max(1) };
            format!(
                "The copy takes at least {} {rates}.",
                humantime::format_duration(Duration::from_secs(rounded))
            )
        }
        None if report.written_bytes_per_second >= report.copy_bytes_per_second => {
            format!("The copy never catches up {rates}; raise --rate, or the limit that a warning names.")
        }
        None => {
            "The time of the copy is unknown, because the source does not report the size of every topic."
                .to_owned()
        }
    };
    [
        format!("Cluster {} with {} broker(s)\n", report.cluster, report.brokers),
        table.to_string(),
        section("Copied", &copied),
        section("Not copied", &report.not_copied),
        section("Missing permissions", &report.missing_permissions),
        section("Warnings", &report.warnings),
        time,
    ]
    .join("\n")
}

pub(super) fn verification(result: &Verification) -> String {
    let mut lines: Vec<_> =
        result.differences.iter().map(|it| format!("{}-{}: {}", it.topic, it.partition, it.reason)).collect();
    lines.push(match lines.len() {
        0 => format!("{} partition(s) are equal in {} offsets", result.partitions, result.offsets),
        count => format!("{count} of {} partition(s) differ, or could not be compared", result.partitions),
    });
    lines.extend(
        (result.lag > 0).then(|| {
            format!("{} newer offset(s) were on only one cluster, and were not compared", result.lag)
        }),
    );
    lines.join("\n")
}
