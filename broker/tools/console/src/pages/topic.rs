//! One topic: its partitions and its options.

use aquifer_kafka_client::{At, Metadata, Partition, Resource, ResourceKind, Topic, TopicPartition};
use maud::{Markup, html};
use tokio::time::timeout;

use super::options::OptionsPage;
use super::topics::{SIZES_LIMIT, incomplete};
use super::{Outcome, PageContext, PageError, changed, retention};
use crate::fields::{Fields, link};
use crate::format::{Unit, count};
use crate::layout::{Page, Pagination, Section, instead_of_form, token};
use crate::sorting::{Column, Sorting};

/// Partitions of one page.
const ROWS: usize = 100;

struct Row {
    partition: Partition,
    start: Option<i64>,
    end: Option<i64>,
    size: Option<f64>,
}

const COLUMNS: [Column<Row>; 7] = [
    Column::id("partition", "Partition", |row| Some(row.partition.index.into())),
    // Partitions without a leader come first.
    Column::id("leader", "Leader", |row| Some(row.partition.leader.map_or(-1, i64::from))),
    Column::unsorted("Replicas"),
    Column::number("start", "Start offset", |row| row.start.map(|offset| offset as f64)),
    Column::number("end", "End offset", |row| row.end.map(|offset| offset as f64)),
    Column::number("retained", "Retained offsets", |row| row.retained().map(|offsets| offsets as f64)),
    Column::number("size", "Size", |row| row.size),
];

/// The heading and links to a topic's pages.
pub(super) fn head(name: &str, page: &str) -> Markup {
    let tabs = [
        ("topic", "Partitions"),
        ("topic/records", "Records"),
        ("topic/groups", "Groups"),
        ("topic/charts", "Charts"),
        ("topic/options", "Configuration"),
        ("topic/table", "Table"),
        ("topic/restore", "Restore"),
    ];
    html! {
        h1.data { (name) }
        nav.tabs aria-label="Topic" {
            ul {
                @for (address, title) in tabs {
                    li { a href=(link(address, &[("name", name)])) aria-current=[(address == page).then_some("page")] { (title) } }
                }
            }
        }
    }
}

/// The topic that a page is about.
pub(super) async fn found(context: &PageContext<'_>) -> Result<Topic, PageError> {
    named(context, context.query.given("name").ok_or(PageError::Unknown)?).await
}

pub(super) async fn named(context: &PageContext<'_>, name: &str) -> Result<Topic, PageError> {
    context.client.metadata(Some(&[name])).await?.topics.into_iter().next().ok_or(PageError::Unknown)
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let name = context.query.given("name").ok_or(PageError::Unknown)?;
    let Metadata { nodes, topics, .. } = context.client.metadata(Some(&[name])).await?;
    let topic = topics.first().ok_or(PageError::Unknown)?;
    let mut rows: Vec<_> = topic.partitions.iter().cloned().map(Row::new).collect();
    let sorting = Sorting::requested(&context.query, &COLUMNS, "partition");
    let pagination = Pagination::requested(&context.query, ROWS, rows.len());
    sorting.sort(&mut rows);
    let needs_all = sorting.uses(&["start", "end", "retained", "size"]);
    let measured = if needs_all { &mut rows[..] } else { pagination.of_mut(&mut rows) };
    let names = [name];
    let ((), rates, copies, retentions) = tokio::join!(
        Box::pin(add_details(context, topic, measured)),
        context.host.topic_rates(),
        context.client.copies(&nodes, &topics),
        retention::of(context, &names)
    );
    let replicas = topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0);
    sorting.sort(&mut rows);
    let rate = rates.topics.get(&topic.name).copied().unwrap_or_default();
    let shown = html! { @for row in pagination.of(&rows) { (row.markup(&topic.name)) } };
    let kept = [("name", topic.name.as_str())];
    let body = html! {
        (head(&topic.name, "topic"))
        div.sheet #facts data-live {
            (incomplete(&rates))
            dl.facts {
                div { dt { "Partitions" } dd { (count(rows.len())) } }
                div { dt { "Bytes in" } dd { (Unit::BytesPerSecond.text(rate.bytes_in)) } }
                div { dt { "Records in" } dd { (Unit::PerSecond.text(rate.records_in)) } }
                div { dt { "Bytes out" } dd { (Unit::BytesPerSecond.text(rate.bytes_out)) } }
                @if let Some(size) = rows.iter().map(|row| row.size).sum::<Option<f64>>() {
                    div { dt { "Size" } dd { (Unit::Bytes.text(size)) } }
                }
                @if let Some(retention) = retentions.get(name) { div { dt { "Retention" } dd { (retention) } } }
                div { dt { "Replicas" } dd { (replicas) } }
            }
            p.faint.remark {
                "Replicas are nominal. Copies of each record: " (copies.of(topic).as_deref().unwrap_or("unknown")) "."
            }
        }
        div.sheet #partitions data-live {
            (sorting.table("Partitions", "topic", &kept, &shown))
            (sorting.pages(&pagination, "topic", &kept))
        }
        @if topic.is_internal {}
        @else if context.user.is_some() { (forms(context, topic)) }
        @else { (instead_of_form("change or delete this topic", "topic --help")) }
    };
    Ok(Page { title: topic.name.clone(), section: Section::Topics, body })
}

async fn add_details(context: &PageContext<'_>, topic: &Topic, rows: &mut [Row]) {
    let partitions: Vec<_> =
        rows.iter().map(|row| TopicPartition::new(&topic.name, row.partition.index)).collect();
    let topics = std::slice::from_ref(topic);
    let starts = context.client.known_offsets(topics, &partitions, At::Begin).await;
    let ends = context.client.known_offsets(topics, &partitions, At::End).await;
    let sizes = timeout(SIZES_LIMIT, context.client.partition_sizes(&partitions)).await;
    let sizes = sizes.ok().and_then(Result::ok).unwrap_or_default();
    for (row, partition) in rows.iter_mut().zip(&partitions) {
        row.start = starts.get(partition).copied();
        row.end = ends.get(partition).copied();
        row.size = sizes.get(partition).map(|size| *size as f64);
    }
}

impl Row {
    fn new(partition: Partition) -> Self {
        Self { partition, start: None, end: None, size: None }
    }

    /// This exceeds the number of records after compaction, and if the partition has transaction markers.
    fn retained(&self) -> Option<i64> {
        Some(self.end? - self.start?)
    }

    fn markup(&self, topic: &str) -> Markup {
        let partition = &self.partition;
        let nodes: Vec<_> = partition.replicas.iter().map(ToString::to_string).collect();
        let out_of_sync = partition.replicas.iter().filter(|node| !partition.in_sync.contains(node));
        let missing: Vec<_> = out_of_sync.map(ToString::to_string).collect();
        let index = partition.index.to_string();
        html! {
            tr {
                th scope="row" { a href=(link("topic/records", &[("name", topic), ("partition", &index)])) { (index) } }
                td {
                    @if let Some(leader) = partition.leader { "node " (leader) } @else { b.bad { "none" } }
                }
                td {
                    (if nodes.len() == 1 { "node " } else { "nodes " }) (nodes.join(", "))
                    @if !missing.is_empty() { "; " b.warn { "out of sync: " (missing.join(", ")) } }
                }
                @for offset in [self.start, self.end, self.retained()] {
                    td.number { (offset.map_or_else(|| "–".to_owned(), count)) }
                }
                td.number { (Unit::Bytes.optional(self.size)) }
            }
        }
    }
}

fn forms(context: &PageContext<'_>, topic: &Topic) -> Markup {
    let more = topic.partitions.len() + 1;
    html! {
        details.sheet {
            summary { "Add partitions" }
            form.line method="post" action=(link("topic", &[])) {
                (token(context.user))
                input type="hidden" name="name" value=(topic.name);
                input type="hidden" name="change" value="grow";
                div.field {
                    label for="wanted" { "New partition count" }
                    input #wanted name="partitions" inputmode="numeric" value=(more) required;
                }
                button { "Add partitions" }
                span.faint { "The partition count cannot be reduced later. Adding partitions changes which partition a key maps to." }
            }
        }
        details.sheet {
            summary { "Delete topic" }
            form.line method="post" action=(link("topic", &[])) {
                (token(context.user))
                input type="hidden" name="name" value=(topic.name);
                input type="hidden" name="change" value="delete";
                div.field {
                    label for="again" { "Type the topic name to delete the topic and all its records" }
                    input #again name="again" autocomplete="off" spellcheck="false" autocapitalize="none" required;
                }
                button.risky { "Delete" }
                span.faint { "Until the grace period ends (delete.topic.grace.ms), an operator can bring the topic back with " code { "aquifer topic undelete" } ". Internal topics have no grace period." }
            }
        }
    }
}

pub(super) async fn change(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let name = form.text("name");
    let to = link("topic", &[("name", name)]);
    let failed = |text: &str| Outcome::Failed { text: text.to_owned(), to: to.clone() };
    match form.text("change") {
        "grow" => {
            let Some(partitions) = form.read("partitions") else {
                return failed("Enter a valid partition count.");
            };
            let grown = context.client.grow_topic(name, partitions).await;
            changed(grown, format!("Topic {name} now has {partitions} partitions."), to)
        }
        "delete" if form.text("again").trim() != name => {
            failed("Nothing was deleted: the name that you typed does not match the topic name.")
        }
        "delete" => match context.client.delete_topic(name).await {
            Ok(()) => Outcome::Done { text: format!("Deleted topic {name}."), to: link("topics", &[]) },
            Err(error) => failed(&error.to_string()),
        },
        _ => failed("The action must be grow or delete."),
    }
}

fn options_page(name: &str) -> OptionsPage {
    let resource = Resource { kind: ResourceKind::Topic, name: name.to_owned() };
    OptionsPage { page: "topic/options", field: "name", resource }
}

pub(super) async fn options(context: &PageContext<'_>) -> Result<Page, PageError> {
    let name = context.query.given("name").ok_or(PageError::Unknown)?;
    let options = options_page(name).body(context).await?;
    let body = html! { (head(name, "topic/options")) (options) };
    Ok(Page { title: format!("{name}: configuration"), section: Section::Topics, body })
}

pub(super) async fn set_option(context: &PageContext<'_>, form: &Fields) -> Outcome {
    options_page(form.text("name")).set(context, form).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_shown_as_nodes_and_cannot_be_read_as_a_count() {
        let shown = |replicas: Vec<i32>| {
            let partition = Partition { index: 0, leader: None, in_sync: replicas.clone(), replicas };
            Row::new(partition).markup("t").into_string()
        };
        assert!(shown(vec![3]).contains("<td>node 3</td>"));
        assert!(shown(vec![3, 1]).contains("<td>nodes 3, 1</td>"));
    }
}
