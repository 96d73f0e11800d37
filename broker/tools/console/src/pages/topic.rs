//! One topic: its partitions and its options.

use std::collections::BTreeMap;

use aquifer_kafka_client::{At, Partition, Resource, ResourceKind, Topic, TopicPartition};
use maud::{Markup, html};

use super::options::OptionsPage;
use super::{Outcome, PageContext, PageError, changed};
use crate::fields::{Fields, link};
use crate::format::{bytes, count};
use crate::layout::{Page, Pagination, Section, table, token};

/// Partitions of one page.
const ROWS: usize = 100;

/// The heading and links to a topic's pages.
pub(super) fn head(name: &str, page: &str) -> Markup {
    let tabs = [("topic", "Partitions"), ("topic/records", "Records"), ("topic/options", "Configuration")];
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
    let name = context.query.given("name").ok_or(PageError::Unknown)?;
    context.client.metadata(Some(&[name])).await?.topics.into_iter().next().ok_or(PageError::Unknown)
}

/// What is known of the partitions that a page shows.
struct PartitionDetails {
    begins: BTreeMap<TopicPartition, i64>,
    ends: BTreeMap<TopicPartition, i64>,
    sizes: BTreeMap<TopicPartition, i64>,
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let topic = found(context).await?;
    let pagination = Pagination::requested(&context.query, ROWS, topic.partitions.len());
    let shown = pagination.of(&topic.partitions);
    let places: Vec<_> = shown.iter().map(|shown| TopicPartition::new(&topic.name, shown.index)).collect();
    let topics = std::slice::from_ref(&topic);
    let known = PartitionDetails {
        begins: context.client.known_offsets(topics, &places, At::Begin).await,
        ends: context.client.known_offsets(topics, &places, At::End).await,
        sizes: context.client.partition_sizes(&places).await.unwrap_or_default(),
    };
    let rows =
        html! { @for (partition, place) in shown.iter().zip(&places) { (row(partition, place, &known)) } };
    let heads = [
        ("Partition", false),
        ("Leader", false),
        ("Replicas", false),
        ("Start offset", true),
        ("End offset", true),
        ("Size", true),
    ];
    let body = html! {
        (head(&topic.name, "topic"))
        div.sheet #partitions data-live {
            (table("Partitions", &heads, &rows))
            (pagination.links("topic", &[("name", &topic.name)]))
        }
        @if context.user.is_some() && !topic.is_internal { (forms(context, &topic)) }
    };
    Ok(Page { title: topic.name, section: Section::Topics, body })
}

fn row(partition: &Partition, place: &TopicPartition, known: &PartitionDetails) -> Markup {
    let number =
        |offsets: &BTreeMap<_, i64>| offsets.get(place).map_or_else(|| "–".to_owned(), |at| count(*at));
    let nodes: Vec<_> = partition.replicas.iter().map(ToString::to_string).collect();
    let missing = partition.replicas.len().saturating_sub(partition.in_sync.len());
    let index = partition.index.to_string();
    html! {
        tr {
            th scope="row" { a href=(link("topic/records", &[("name", &place.topic), ("partition", &index)])) { (index) } }
            td {
                @if let Some(leader) = partition.leader { "node " (leader) } @else { b.bad { "none" } }
            }
            td {
                (if nodes.len() == 1 { "node " } else { "nodes " }) (nodes.join(", "))
                @if missing > 0 { " " b.warn { (missing) " out of sync" } }
            }
            td.number { (number(&known.begins)) }
            td.number { (number(&known.ends)) }
            td.number { (known.sizes.get(place).map_or_else(|| "–".to_owned(), |size| bytes(*size as f64))) }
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
                    input #wanted name="partitions" type="number" min=(more) value=(more) required;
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
        let known =
            PartitionDetails { begins: BTreeMap::new(), ends: BTreeMap::new(), sizes: BTreeMap::new() };
        let shown = |replicas: Vec<i32>| {
            let partition = Partition { index: 0, leader: None, in_sync: replicas.clone(), replicas };
            row(&partition, &TopicPartition::new("t", 0), &known).into_string()
        };
        assert!(shown(vec![3]).contains("<td>node 3</td>"));
        assert!(shown(vec![3, 1]).contains("<td>nodes 3, 1</td>"));
    }
}
