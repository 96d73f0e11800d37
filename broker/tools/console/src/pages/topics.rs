//! All topics, and making one.

use aquifer_kafka_client::{NewTopic, Topic, TopicPartition};
use maud::{Markup, html};

use super::{Outcome, PageContext, PageError};
use crate::fields::{Fields, link};
use crate::format::{bytes, count};
use crate::layout::{Page, Pagination, Section, table, token};

/// Topics of one page.
const ROWS: usize = 50;

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let part = context.query.text("name").trim().to_owned();
    let internal = context.query.text("internal") == "yes";
    let mut topics = context.client.metadata(None).await?.topics;
    topics.retain(|topic| (internal || !topic.is_internal) && topic.name.contains(&part));
    let pagination = Pagination::requested(&context.query, ROWS, topics.len());
    let shown = pagination.of(&topics);
    let places = shown.iter().flat_map(places).collect::<Vec<_>>();
    let sizes = context.client.partition_sizes(&places).await.ok();
    let size = |topic: &Topic| {
        let sizes = sizes.as_ref()?;
        Some(places_of(topic).filter_map(|place| sizes.get(&place)).sum::<i64>())
    };
    let rows = html! { @for topic in shown { (row(topic, size(topic))) } };
    let heads = [
        ("Topic", false),
        ("Partitions", true),
        ("Replication factor", true),
        ("Offline partitions", true),
        ("Size", true),
    ];
    let kept = [("name", part.as_str()), ("internal", if internal { "yes" } else { "" })];
    let body = html! {
        h1 { "Topics" }
        form.line method="get" action=(link("topics", &[])) role="search" {
            div.field { label for="name" { "Name contains" } input #name name="name" type="search" value=(part); }
            label { input type="checkbox" name="internal" value="yes" checked[internal]; " Show internal topics" }
            button { "Search" }
            @if context.user.is_some() { a.button.first href=(link("topics/new", &[])) { "Create topic" } }
        }
        div.sheet #topics data-live {
            @if topics.is_empty() { p { "No topics found. Only topics that you have permission to describe are listed." } }
            @else { (table("Topics", &heads, &rows)) }
            (pagination.links("topics", &kept))
        }
    };
    Ok(Page { title: "Topics".to_owned(), section: Section::Topics, body })
}

fn places(topic: &Topic) -> Vec<TopicPartition> {
    places_of(topic).collect()
}

fn places_of(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index))
}

fn row(topic: &Topic, size: Option<i64>) -> Markup {
    let copies = topic.partitions.iter().map(|partition| partition.replicas.len()).max().unwrap_or(0);
    let without_leader = topic.partitions.iter().filter(|partition| partition.leader.is_none()).count();
    html! {
        tr {
            th scope="row" { a href=(link("topic", &[("name", &topic.name)])) { (topic.name) } }
            td.number { (count(topic.partitions.len())) }
            td.number { (copies) }
            td.number { @if without_leader > 0 { b.bad { (count(without_leader)) } } @else { "0" } }
            td.number { (size.map_or_else(|| "–".to_owned(), |size| bytes(size as f64))) }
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
                input #partitions name="partitions" type="number" min="1" value=(filled.text("partitions"));
                small { "Defaults to the cluster's num.partitions. The count can be increased later, but not reduced." }
            }
            div.field {
                label for="options" { "Configuration" }
                textarea #options name="options" spellcheck="false" placeholder="retention.ms=604800000" { (filled.text("options")) }
                small { "One NAME=VALUE per line." }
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
        Some(number) => {
            Some(number.parse().map_err(|_| format!("'{number}' is not a valid partition count"))?)
        }
        None => None,
    };
    let lines = form.text("options").lines().map(str::trim).filter(|line| !line.is_empty());
    let options = lines.map(|line| {
        let (name, value) = line.split_once('=').ok_or_else(|| format!("'{line}': expected NAME=VALUE"))?;
        Ok((name.trim().to_owned(), value.trim().to_owned()))
    });
    Ok(NewTopic {
        name: form.text("name").trim().to_owned(),
        partitions,
        replication_factor: None,
        configs: options.collect::<Result<_, String>>()?,
    })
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
        assert!(wanted("name=a&options=x").is_err_and(|error| error.contains("NAME=VALUE")));
    }
}
