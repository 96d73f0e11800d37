//! One topic: its partitions and its options.

use std::collections::BTreeMap;

use aquifer_kafka_client::{At, ConfigEntry, Partition, Resource, ResourceKind, Topic, TopicPartition};
use maud::{Markup, html};

use super::{Ask, Outcome, Problem, changed};
use crate::fields::{Fields, link};
use crate::format::{bytes, count};
use crate::layout::{Page, Place, Slice, table, token};

/// Partitions of one page.
const ROWS: usize = 100;

/// The heading and links to a topic's pages.
pub(super) fn head(name: &str, page: &str) -> Markup {
    let tabs = [("topic", "Partitions"), ("topic/records", "Records"), ("topic/options", "Options")];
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
pub(super) async fn found(ask: &Ask<'_>) -> Result<Topic, Problem> {
    let name = ask.query.given("name").ok_or(Problem::Unknown)?;
    ask.client.metadata(Some(&[name])).await?.topics.into_iter().next().ok_or(Problem::Unknown)
}

/// What is known of the partitions that a page shows.
struct Known {
    begins: BTreeMap<TopicPartition, i64>,
    ends: BTreeMap<TopicPartition, i64>,
    sizes: BTreeMap<TopicPartition, i64>,
}

pub(super) async fn show(ask: &Ask<'_>) -> Result<Page, Problem> {
    let topic = found(ask).await?;
    let slice = Slice::asked(&ask.query, ROWS, topic.partitions.len());
    let shown = slice.of(&topic.partitions);
    let places: Vec<_> = shown.iter().map(|shown| TopicPartition::new(&topic.name, shown.index)).collect();
    let topics = std::slice::from_ref(&topic);
    let known = Known {
        begins: ask.client.known_offsets(topics, &places, At::Begin).await,
        ends: ask.client.known_offsets(topics, &places, At::End).await,
        sizes: ask.client.partition_sizes(&places).await.unwrap_or_default(),
    };
    let rows =
        html! { @for (partition, place) in shown.iter().zip(&places) { (row(partition, place, &known)) } };
    let heads = [
        ("Partition", false),
        ("Leader", false),
        ("Replicas", false),
        ("First offset", true),
        ("Next offset", true),
        ("Size", true),
    ];
    let body = html! {
        (head(&topic.name, "topic"))
        div.sheet #partitions data-live {
            (table("Partitions", &heads, &rows))
            (slice.links("topic", &[("name", &topic.name)]))
        }
        @if ask.user.is_some() && !topic.is_internal { (forms(ask, &topic)) }
    };
    Ok(Page { title: topic.name, place: Place::Topics, body })
}

fn row(partition: &Partition, place: &TopicPartition, known: &Known) -> Markup {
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
                @if missing > 0 { " " b.warn { (missing) " missing" } }
            }
            td.number { (number(&known.begins)) }
            td.number { (number(&known.ends)) }
            td.number { (known.sizes.get(place).map_or_else(|| "–".to_owned(), |size| bytes(*size as f64))) }
        }
    }
}

fn forms(ask: &Ask<'_>, topic: &Topic) -> Markup {
    let more = topic.partitions.len() + 1;
    html! {
        details.sheet {
            summary { "More partitions" }
            form.line method="post" action=(link("topic", &[])) {
                (token(ask.user))
                input type="hidden" name="name" value=(topic.name);
                input type="hidden" name="change" value="grow";
                div.field {
                    label for="wanted" { "Partitions in all" }
                    input #wanted name="partitions" type="number" min=(more) value=(more) required;
                }
                button { "Add partitions" }
                span.faint { "They cannot become fewer, and keys go to other partitions from then on." }
            }
        }
        details.sheet {
            summary { "Delete the topic" }
            form.line method="post" action=(link("topic", &[])) {
                (token(ask.user))
                input type="hidden" name="name" value=(topic.name);
                input type="hidden" name="change" value="delete";
                div.field {
                    label for="again" { "Type its name: all its records go with it" }
                    input #again name="again" autocomplete="off" spellcheck="false" autocapitalize="none" required;
                }
                button.risky { "Delete" }
            }
        }
    }
}

pub(super) async fn change(ask: &Ask<'_>, form: &Fields) -> Outcome {
    let name = form.text("name");
    let to = link("topic", &[("name", name)]);
    let failed = |text: &str| Outcome::Failed { text: text.to_owned(), to: to.clone() };
    match form.text("change") {
        "grow" => {
            let Some(partitions) = form.read("partitions") else { return failed("How many partitions?") };
            let grown = ask.client.grow_topic(name, partitions).await;
            changed(grown, format!("{name} has {partitions} partitions now."), to)
        }
        "delete" if form.text("again").trim() != name => {
            failed("Nothing was deleted: what was typed is not the topic's name.")
        }
        "delete" => match ask.client.delete_topic(name).await {
            Ok(()) => Outcome::Done { text: format!("Deleted the topic {name}."), to: link("topics", &[]) },
            Err(error) => failed(&error.to_string()),
        },
        _ => failed("Nothing was asked for."),
    }
}

fn resource(name: &str) -> Resource {
    Resource { kind: ResourceKind::Topic, name: name.to_owned() }
}

pub(super) async fn options(ask: &Ask<'_>) -> Result<Page, Problem> {
    let name = ask.query.given("name").ok_or(Problem::Unknown)?;
    let resource = resource(name);
    let entries = ask.client.configs(&resource).await?;
    let chosen = ask.query.text("option");
    let rows = html! {
        @for entry in &entries {
            tr.set[resource.sets(entry)] {
                th scope="row" { (entry.name) }
                td.data { (entry.value.as_deref().unwrap_or("–")) }
                td { (source(entry)) }
                @if ask.user.is_some() {
                    td {
                        @if !entry.read_only {
                            a href={ (link("topic/options", &[("name", name), ("option", &entry.name)])) "#change" }
                                aria-label={ "Change " (entry.name) } { "Change" }
                        }
                    }
                }
            }
        }
    };
    let heads = [("Option", false), ("Value", false), ("Set by", false), ("Change", false)];
    let heads = if ask.user.is_some() { &heads[..] } else { &heads[..3] };
    let body = html! {
        (head(name, "topic/options"))
        @if let (Some(_), Some(entry)) = (ask.user, entries.iter().find(|entry| entry.name == chosen)) {
            form.line.sheet #change method="post" action=(link("topic/options", &[])) {
                (token(ask.user))
                input type="hidden" name="name" value=(name);
                input type="hidden" name="option" value=(entry.name);
                div.field {
                    label for="value" { (entry.name) }
                    input #value name="value" value=(entry.value.as_deref().unwrap_or_default()) spellcheck="false" autocapitalize="none" autofocus;
                }
                button.first name="change" value="set" { "Set" }
                @if resource.sets(entry) { button name="change" value="default" { "Back to the default" } }
            }
        }
        div.sheet { (table("Options", heads, &rows)) }
    };
    Ok(Page { title: format!("{name}: options"), place: Place::Topics, body })
}

fn source(entry: &ConfigEntry) -> String {
    entry.source.map_or_else(|| "–".to_owned(), |source| source.to_string())
}

pub(super) async fn set_option(ask: &Ask<'_>, form: &Fields) -> Outcome {
    let (name, option) = (form.text("name"), form.text("option"));
    let value = (form.text("change") != "default").then(|| form.text("value").trim().to_owned());
    let done = match &value {
        Some(value) => format!("{option} is {value} now."),
        None => format!("{option} has its default again."),
    };
    let result = ask.client.alter_configs(&resource(name), &[(option.to_owned(), value)], false).await;
    changed(result, done, link("topic/options", &[("name", name)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_shown_as_nodes_and_cannot_be_read_as_a_count() {
        let known = Known { begins: BTreeMap::new(), ends: BTreeMap::new(), sizes: BTreeMap::new() };
        let shown = |replicas: Vec<i32>| {
            let partition = Partition { index: 0, leader: None, in_sync: replicas.clone(), replicas };
            row(&partition, &TopicPartition::new("t", 0), &known).into_string()
        };
        assert!(shown(vec![3]).contains("<td>node 3</td>"));
        assert!(shown(vec![3, 1]).contains("<td>nodes 3, 1</td>"));
    }
}
