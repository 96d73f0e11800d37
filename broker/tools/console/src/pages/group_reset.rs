//! Resets the offsets of a group, for all its partitions, one topic or one partition.

use std::collections::BTreeSet;

use aquifer_kafka_client::{At, GroupOffsets, TopicPartition, When, time_text};
use maud::{Markup, html};

use super::group_offsets::current;
use super::groups::{Offsets, name, number};
use super::records::{input, next_record, problem, select};
use super::{Outcome, PageContext, PageError, topic};
use crate::fields::{Fields, link};
use crate::format::count;
use crate::layout::{Page, Section, table, token};

const PAGE: &str = "group/offsets";
/// Partitions that a preview lists.
const ROWS: usize = 100;
const TARGETS: [(&str, &str); 5] = [
    ("oldest", "Earliest"),
    ("newest", "Latest"),
    ("time", "Timestamp"),
    ("offset", "Offset"),
    ("skip", "After the next record"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Lookup(At),
    Offset(i64),
    Skip,
}

struct Plan {
    offsets: Offsets,
    /// The fields that the confirmation sends. They are absolute, because an age or "the next record" can change after the preview.
    fields: Vec<(&'static str, String)>,
    /// Warnings, or the record that is skipped.
    details: Markup,
}

pub(super) fn form(id: &str, topics: &BTreeSet<&str>, filled: &Fields) -> Markup {
    let topics: Vec<_> = [("", "All topics")].into_iter().chain(topics.iter().map(|it| (*it, *it))).collect();
    html! {
        form.record-filter method="get" action=(link(PAGE, &[])) {
            input type="hidden" name="id" value=(id);
            (select(filled, "topic", "Topic", &topics))
            (input(filled, "partition", "Partition", "all"))
            (select(filled, "to", "Reset to", &TARGETS))
            (input(filled, "at", "Offset or timestamp", "2h, or 2027-01-31T18:30:00Z"))
            button { "Preview" }
        }
    }
}

pub(super) fn skip_link(id: &str, partition: &TopicPartition) -> Markup {
    let index = partition.partition.to_string();
    let address =
        link(PAGE, &[("id", id), ("topic", &partition.topic), ("partition", &index), ("to", "skip")]);
    html! { a href=(address) aria-label={ "Skip next record of " (partition.to_string()) } { "Skip next record" } }
}

fn target(fields: &Fields) -> Result<Target, String> {
    match (fields.text("to"), fields.given("at")) {
        ("oldest", None) => Ok(Target::Lookup(At::Begin)),
        ("newest", None) => Ok(Target::Lookup(At::End)),
        ("skip", None) => Ok(Target::Skip),
        ("oldest" | "newest" | "skip", Some(at)) => {
            Err(format!("To use '{at}', set 'Reset to' to Timestamp or Offset. Otherwise, clear the field."))
        }
        (_, None) => Err("Enter an offset or a timestamp.".to_owned()),
        ("offset", Some(at)) => {
            fields.read("at").map(Target::Offset).ok_or_else(|| format!("'{at}' is not a valid offset."))
        }
        (_, Some(at)) => at.parse().map(|When(ms)| Target::Lookup(At::Time(ms.max(0)))),
    }
}

/// The group's partitions that the form selects. There is at least one.
fn selection(fields: &Fields, mut partitions: Vec<TopicPartition>) -> Result<Vec<TopicPartition>, String> {
    if partitions.is_empty() {
        return Err("The group does not exist, or has no offsets. Check its name.".to_owned());
    }
    partitions.retain(|it| fields.given("topic").is_none_or(|topic| it.topic == topic));
    if fields.given("partition").is_some() {
        let index = fields.read("partition");
        partitions.retain(|it| Some(it.partition) == index);
        if partitions.len() > 1 {
            return Err("Select the topic of this partition.".to_owned());
        }
    }
    match partitions.is_empty() {
        true => Err("The group has no such topic or partition.".to_owned()),
        false => Ok(partitions),
    }
}

async fn plan(context: &PageContext<'_>, form: &Fields, current: &GroupOffsets) -> Result<Plan, PageError> {
    let mut candidates = current.partitions();
    // A consumer that fails at the first record of a partition has not committed an offset for it.
    if let (Some(name), Some(_), false) =
        (form.given("topic"), form.given("partition"), candidates.is_empty())
    {
        let partitions = topic::named(context, name).await?.partitions;
        candidates = partitions.iter().map(|it| TopicPartition::new(name, it.index)).collect();
    }
    let partitions = selection(form, candidates).map_err(PageError::Form)?;
    let lookup = |at| context.client.offsets(&partitions, at);
    let mut fields = Vec::new();
    let (partition, offset, details) = match (target(form).map_err(PageError::Form)?, &partitions[..]) {
        (Target::Lookup(at), _) => {
            let (offsets, mut details) = (lookup(at).await?, html! {});
            fields.push(("to", form.text("to").to_owned()));
            if let At::Time(ms) = at {
                fields.push(("at", time_text(ms)));
                details = time_notes(ms, &offsets, &lookup(At::Begin).await?, &lookup(At::End).await?);
            }
            return Ok(Plan { offsets, fields, details });
        }
        (Target::Offset(offset), [partition]) => {
            let only = |offsets: Offsets| offsets.get(partition).copied().unwrap_or_default();
            let (start, end) = (only(lookup(At::Begin).await?), only(lookup(At::End).await?));
            if !(start..=end).contains(&offset) {
                let (start, end) = (count(start), count(end));
                return Err(PageError::Form(format!(
                    "Enter an offset from {start} to {end} for {partition}."
                )));
            }
            (partition, offset, html! {})
        }
        (Target::Skip, [partition]) => {
            let unknown = || {
                PageError::Form(format!("The group has no offset for {partition}. Reset it to an offset."))
            };
            let from = *current.offsets.get(partition).ok_or_else(unknown)?;
            // The group's offset can refer to a transaction marker or a compacted record, so adding 1 might skip nothing.
            let (offset, record) = Box::pin(next_record(context, partition, from)).await?;
            fields.push(("from", from.to_string()));
            (partition, offset + 1, html! { div.sheet #records { h2 { "Record to skip" } (record) } })
        }
        _ => return Err(PageError::Form("Select one topic and one partition for this reset.".to_owned())),
    };
    fields.extend([("to", "offset".to_owned()), ("at", offset.to_string())]);
    Ok(Plan { offsets: Offsets::from([(partition.clone(), offset)]), fields, details })
}

/// Shows how a time was interpreted, and warns if it is outside the records of a partition.
fn time_notes(ms: i64, offsets: &Offsets, starts: &Offsets, ends: &Offsets) -> Markup {
    let clamped = |limits: &Offsets| {
        let filled = offsets.iter().filter(|(it, _)| starts.get(*it) != ends.get(*it));
        filled.filter(|(it, offset)| limits.get(*it) == Some(*offset)).count()
    };
    let warnings = [
        (
            clamped(starts),
            "the first record is not older than this time, so the group will read all records.",
        ),
        (clamped(ends), "all records are older than this time, so the group will skip all of them."),
    ];
    html! {
        p { "The timestamp is " (time_text(ms)) "." }
        @for (affected, text) in warnings {
            @if affected > 0 { div.sheet.notice.warn { p { "In " (share(affected, offsets.len())) ", " (text) } } }
        }
    }
}

fn share(part: usize, all: usize) -> String {
    format!("{} of {} partition{}", count(part), count(all), if all == 1 { "" } else { "s" })
}

pub(super) async fn preview(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let current = current(context, id).await?;
    let content = match plan(context, &context.query, &current).await {
        Ok(plan) => confirmation(context, &current, &plan),
        Err(PageError::Form(reason)) => {
            let partitions = current.partitions();
            let topics = partitions.iter().map(|it| it.topic.as_str()).collect();
            html! { (problem(&reason)) div.sheet { (form(id, &topics, &context.query)) } }
        }
        Err(error) => return Err(error),
    };
    let body = html! { h1.data { (name(id)) ": reset offsets" } (content) };
    Ok(Page { title: format!("Group {id}: reset offsets"), section: Section::Groups, body })
}

fn confirmation(context: &PageContext<'_>, current: &GroupOffsets, plan: &Plan) -> Markup {
    // A reset to the same start offset makes a share group deliver its later, acknowledged records again.
    let moved: Vec<_> = plan
        .offsets
        .iter()
        .filter(|(partition, offset)| current.is_share() || current.offsets.get(*partition) != Some(*offset))
        .collect();
    let rows = html! {
        @for (partition, offset) in moved.iter().take(ROWS) {
            tr {
                th scope="row" { (partition.to_string()) }
                td.number { (number(current.offsets.get(*partition).copied())) }
                td.number { (count(**offset)) }
            }
        }
    };
    let heads = [("Partition", false), ("Current offset", true), ("New offset", true)];
    html! {
        (plan.details)
        @if context.query.given("partition").is_none() { p.faint { "Partitions without an offset are not reset." } }
        div.sheet #new-offsets {
            @if moved.is_empty() { p { "The group's offsets are already at this position." } } @else {
                (table("New offsets", &heads, &rows))
                @if moved.len() > ROWS { p.faint { "And " (count(moved.len() - ROWS)) " more." } }
                @if current.is_share() { p { "The reset also discards the acknowledgements and delivery counts of these partitions." } }
            }
        }
        @if !moved.is_empty() {
            form.line method="post" action=(link(PAGE, &[])) {
                (token(context.user))
                @for field in ["id", "topic", "partition"] { input type="hidden" name=(field) value=(context.query.text(field)); }
                @for (field, value) in &plan.fields { input type="hidden" name=(field) value=(value); }
                button.first { "Reset offsets" }
                a href=(link("group", &[("id", context.query.text("id"))])) { "Cancel" }
            }
        }
    }
}

pub(super) async fn apply(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    let id = form.text("id");
    let to = link("group", &[("id", id)]);
    let before = current(context, id).await?;
    let Plan { offsets, .. } = plan(context, form, &before).await?;
    if form
        .read::<i64>("from")
        .is_some_and(|from| offsets.keys().any(|it| before.offsets.get(it) != Some(&from)))
    {
        let text = "Nothing was skipped: the group's offset has changed since the preview.".to_owned();
        return Ok(Outcome::Failed { text, to });
    }
    let Err(error) = context.client.reset_offsets(id, before.is_share(), &offsets).await else {
        let text = format!("The offsets were reset for {}.", share(offsets.len(), before.partitions().len()));
        return Ok(Outcome::Done { text, to });
    };
    // The coordinator accepts or rejects each partition separately.
    let state = match current(context, id).await {
        Ok(after) => {
            let changed = offsets.keys().filter(|it| after.offsets.get(*it) != before.offsets.get(*it));
            format!("The offset has changed in {}", share(changed.count(), offsets.len()))
        }
        Err(_) => "Some offsets may have changed".to_owned(),
    };
    Ok(Outcome::Failed { text: format!("The reset failed: {error}. {state}."), to })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_choice_selects_its_target_and_no_value_is_ignored() {
        let target = |query: &str| target(&Fields::parse(query.as_bytes())).ok();
        assert_eq!(target("to=oldest&at="), Some(Target::Lookup(At::Begin)));
        assert_eq!(target("to=newest&at="), Some(Target::Lookup(At::End)));
        assert_eq!(target("to=time&at=1700000000000"), Some(Target::Lookup(At::Time(1_700_000_000_000))));
        assert_eq!(target("to=offset&at=48\u{202f}214"), Some(Target::Offset(48_214)));
        for invalid in ["to=time&at=", "to=oldest&at=2h", "to=newest&at=7", "to=skip&at=3", "to=offset&at=2h"]
        {
            assert_eq!(target(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn an_invalid_selection_never_widens_the_reset() {
        let all = [("a", 0), ("a", 1), ("b", 0)].map(|(topic, index)| TopicPartition::new(topic, index));
        let selected = |query: &str| selection(&Fields::parse(query.as_bytes()), all.to_vec());
        assert_eq!(selected("topic=&partition=").unwrap(), all);
        assert_eq!(selected("topic=a").unwrap(), all[..2]);
        assert_eq!(selected("topic=b&partition=0").unwrap(), all[2..]);
        for invalid in ["partition=0", "topic=c", "topic=a&partition=x", "topic=b&partition=1"] {
            assert!(selected(invalid).is_err(), "{invalid}");
        }
        assert!(
            selection(&Fields::default(), Vec::new()).is_err_and(|error| error.contains("does not exist"))
        );
    }

    #[test]
    fn a_time_outside_the_records_causes_a_warning() {
        let at = |offset| {
            Offsets::from([(TopicPartition::new("a", 0), offset), (TopicPartition::new("empty", 0), 0)])
        };
        let notes = |offset| time_notes(0, &at(offset), &at(3), &at(9)).into_string();
        assert!(notes(3).contains("In 1 of 2 partitions, the first") && notes(9).contains("will skip all"));
        assert!(!notes(5).contains("warn"));
    }
}
