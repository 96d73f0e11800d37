//! Lists and creates topics.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_kafka_client::{NewTopic, Topic, TopicPartition};
use maud::{Markup, html};
use tokio::time::timeout;

use super::{Outcome, PageContext, PageError, retention};
use crate::fields::{Fields, link};
use crate::format::{Unit, count};
use crate::host::{TopicRate, TopicRates};
use crate::layout::{Page, Pagination, Section, instead_of_form, token};
use crate::quantity::option_value;
use crate::sorting::{Column, Sorting};

/// Topics of one page.
const ROWS: usize = 50;
/// Sizes come from all brokers. A page is shown without sizes if a broker takes longer than this.
pub(super) const SIZES_LIMIT: Duration = Duration::from_secs(4);

struct Row {
    topic: Topic,
    replicas: usize,
    offline: usize,
    rate: TopicRate,
    size: Option<f64>,
    retention: Option<String>,
}

const COLUMNS: [Column<Row>; 9] = [
    Column::text("name", "Topic", |row| &row.topic.name),
    Column::number("in", "Bytes in", |row| Some(row.rate.bytes_in)),
    Column::number("records", "Records in", |row| Some(row.rate.records_in)),
    Column::number("out", "Bytes out", |row| Some(row.rate.bytes_out)),
    Column::number("size", "Size", |row| row.size),
    Column::number("partitions", "Partitions", |row| Some(row.topic.partitions.len() as f64)),
    Column::number("offline", "Offline", |row| Some(row.offline as f64)),
    Column::number("replicas", "Replication factor", |row| Some(row.replicas as f64)),
    Column::unsorted("Retention"),
];

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let part = context.query.text("name").trim().to_owned();
    let internal = context.query.text("internal") == "yes";
    let (metadata, rates) = tokio::join!(context.client.metadata(None), context.host.topic_rates());
    // The rows come from the metadata, which names only the topics that the user may describe.
    let mut topics = metadata?.topics;
    topics.retain(|topic| (internal || !topic.is_internal) && topic.name.contains(&part));
    let mut rows: Vec<_> = topics.into_iter().map(|topic| Row::new(topic, &rates)).collect();
    let sorting = Sorting::requested(&context.query, &COLUMNS, "name");
    let pagination = Pagination::requested(&context.query, ROWS, rows.len());
    sorting.sort(&mut rows);
    let measured = if sorting.uses(&["size"]) { &mut rows[..] } else { pagination.of_mut(&mut rows) };
    let sizes = add_sizes(context, measured).await;
    sorting.sort(&mut rows);
    add_retention(context, pagination.of_mut(&mut rows)).await;
    let shown = html! { @for row in pagination.of(&rows) { (row.markup()) } };
    let kept = [("name", part.as_str()), ("internal", if internal { "yes" } else { "" })];
    let body = html! {
        h1 { "Topics" }
        form.line method="get" action=(link("topics", &[])) role="search" {
            div.field { label for="name" { "Name contains" } input #name name="name" type="search" value=(part); }
            label { input type="checkbox" name="internal" value="yes" checked[internal]; " Show internal topics" }
            (sorting.field())
            button { "Search" }
            @if context.user.is_some() { a.button.first href=(link("topics/new", &[])) { "Create topic" } }
        }
        div.sheet #topics data-live {
            (incomplete(&rates))
            @if rows.is_empty() { p { "No topics found. Only topics that you have permission to describe are listed." } }
            @else { (sorting.table("Topics", "topics", &kept, &shown)) }
            (sorting.pages(&pagination, "topics", &kept))
            @if let (Err(reason), false) = (&sizes, rows.is_empty()) { p.faint.remark { "Sizes are unavailable: " (reason) "." } }
            @if !rows.is_empty() { p.faint.remark { "The replication factor does not set the number of copies. A topic's page shows them." } }
        }
        @if context.user.is_none() { (instead_of_form("create a topic", "topic create NAME")) }
    };
    Ok(Page { title: "Topics".to_owned(), section: Section::Topics, body })
}

/// Names the brokers whose traffic the rates do not include.
pub(super) fn incomplete(rates: &TopicRates) -> Markup {
    let nodes: Vec<_> = rates.missing.keys().map(|node| format!("node {node}")).collect();
    html! {
        @if !nodes.is_empty() { p { b.warn { "The rates are incomplete." } " No rates were received from " (nodes.join(", ")) "." } }
    }
}

async fn add_sizes(context: &PageContext<'_>, rows: &mut [Row]) -> Result<(), String> {
    let mut partitions = Vec::new();
    for Row { topic, .. } in &*rows {
        partitions.extend(
            topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index)),
        );
    }
    let sizes = timeout(SIZES_LIMIT, context.client.partition_sizes(&partitions)).await;
    let sizes = sizes.map_err(|_| "a broker did not respond in time")?.map_err(|error| error.to_string())?;
    let mut totals = BTreeMap::<String, i64>::new();
    for (partition, size) in sizes {
        *totals.entry(partition.topic).or_default() += size;
    }
    for row in rows {
        row.size = Some(totals.get(&row.topic.name).copied().unwrap_or(0) as f64);
    }
    Ok(())
}

async fn add_retention(context: &PageContext<'_>, rows: &mut [Row]) {
    let names: Vec<_> = rows.iter().map(|row| row.topic.name.as_str()).collect();
    let mut retentions = retention::of(context, &names).await;
    for row in rows {
        row.retention = retentions.remove(&row.topic.name);
    }
}

impl Row {
    fn new(topic: Topic, rates: &TopicRates) -> Self {
        Self {
            replicas: topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0),
            offline: topic.partitions.iter().filter(|partition| partition.leader.is_none()).count(),
            rate: rates.topics.get(&topic.name).copied().unwrap_or_default(),
            size: None,
            retention: None,
            topic,
        }
    }

    fn markup(&self) -> Markup {
        let name = &self.topic.name;
        let rate = |unit: Unit, value: f64| html! { td.number.faint[value <= 0.0] { (unit.text(value)) } };
        html! {
            tr {
                th scope="row" { a href=(link("topic", &[("name", name)])) { (name) } }
                (rate(Unit::BytesPerSecond, self.rate.bytes_in))
                (rate(Unit::PerSecond, self.rate.records_in))
                (rate(Unit::BytesPerSecond, self.rate.bytes_out))
                td.number { (Unit::Bytes.optional(self.size)) }
                td.number { (count(self.topic.partitions.len())) }
                td.number { @if self.offline > 0 { b.bad { (count(self.offline)) } } @else { "0" } }
                td.number { (self.replicas) }
                td { (self.retention.as_deref().unwrap_or("–")) }
            }
        }
    }
}

/// The form for a new topic, as it was filled in, and why that was refused.
pub(super) fn form(context: &PageContext<'_>, filled: &Fields, refused: Option<&str>) -> Page {
    let title = "Create topic";
    let body = html! {
        h1 { (title) }
        @if let Some(refused) = refused { div.sheet.notice.bad role="alert" { p.data { (refused) } } }
        form.stack.sheet method="post" action=(link("topics/new", &[])) {
            (token(context.user))
            div.field {
                label for="name" { "Name" }
                input #name name="name" value=(filled.text("name")) required maxlength="249" spellcheck="false" autocapitalize="none";
                small { "Letters, digits, dots, dashes and underscores." }
            }
            div.field {
                label for="partitions" { "Partitions" }
                input #partitions name="partitions" inputmode="numeric" value=(filled.text("partitions"));
                small { "Defaults to the cluster's num.partitions. The count can be increased later, but not reduced." }
            }
            div.field {
                label for="options" { "Configuration" }
                textarea #options name="options" spellcheck="false" placeholder="retention.ms=7d" { (filled.text("options")) }
                small { "One NAME=VALUE per line. Durations and sizes can have units, such as 7d and 10GiB." }
            }
            div { button.first { "Create" } }
        }
    };
    Page { title: title.to_owned(), section: Section::Topics, body }
}

pub(super) async fn create(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let created = match wanted(form) {
        Ok(topic) => context.client.create_topic(&topic, false).await.map_err(|error| error.to_string()),
        Err(error) => Err(error),
    };
    let name = form.text("name").trim();
    match created {
        Ok(()) => {
            Outcome::Done { text: format!("Created topic {name}."), to: link("topic", &[("name", name)]) }
        }
        Err(error) => Outcome::Page(self::form(context, form, Some(&error))),
    }
}

/// The topic that a form describes.
fn wanted(form: &Fields) -> Result<NewTopic, String> {
    let partitions = match form.given("partitions") {
        Some(number) => Some(
            form.read("partitions")
                .filter(|count| *count > 0)
                .ok_or_else(|| format!("'{number}' is not a valid partition count"))?,
        ),
        None => None,
    };
    let lines = form.text("options").lines().map(str::trim).filter(|line| !line.is_empty());
    let options = lines.map(|line| {
        let (name, value) = line.split_once('=').ok_or_else(|| format!("'{line}': expected NAME=VALUE"))?;
        Ok((name.trim().to_owned(), option_value(name.trim(), value)?))
    });
    let configs: Vec<(String, String)> = options.collect::<Result<_, String>>()?;
    let mut values = BTreeMap::new();
    for (name, value) in &configs {
        if values.insert(name, value).is_some_and(|other| other != value) {
            return Err(format!("{name} has two different values; remove one of the lines"));
        }
    }
    Ok(NewTopic { name: form.text("name").trim().to_owned(), partitions, replication_factor: None, configs })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_describes_a_topic_or_says_what_is_wrong() {
        let wanted = |form: &str| wanted(&Fields::parse(form.as_bytes()));
        let topic =
            wanted("name=+a+&partitions=3&options=retention.ms%3D5%0D%0A%0D%0Acleanup.policy+%3D+compact");
        let topic = topic.expect("sound");
        assert_eq!((topic.name.as_str(), topic.partitions), ("a", Some(3)));
        let options = [("retention.ms", "5"), ("cleanup.policy", "compact")];
        assert_eq!(topic.configs, options.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(wanted("name=a").expect("sound").partitions, None);
        assert!(wanted("name=a&partitions=many").is_err_and(|error| error.contains("many")));
        assert_eq!(wanted("name=a&partitions=1+000").expect("sound").partitions, Some(1000));
        assert!(wanted("name=a&options=x=1%0Ax=2").is_err_and(|error| error.contains("two different")));
        assert!(wanted("name=a&options=x").is_err_and(|error| error.contains("NAME=VALUE")));
    }
}
