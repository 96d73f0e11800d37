//! The links to other clusters: their next steps, problems, topics and groups.

use aquifer_kafka_client::AclOperation;
use maud::{Markup, html};

use super::{PageContext, PageError};
use crate::fields::Fields;
use crate::format::count;
use crate::host::{LinkView, LinkedTopic};
use crate::layout::{Page, Pagination, Section, table};

const TITLE: &str = "Links";
const ROWS_PER_PAGE: usize = 100;

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    // The status names topics and groups regardless of the user's permissions on them.
    let links = match context.may(AclOperation::Describe).await? {
        true => context.host.cluster_links().await,
        false => Err("This page requires the Describe permission on the cluster.".to_owned()),
    };
    let body = html! {
        h1 { (TITLE) }
        p { "A link copies topics from another cluster at the same offsets. " code { "aquifer link" } " manages it." }
        div #links data-live {
            @match &links {
                Ok(links) if links.is_empty() => { div.sheet { p.faint { "This cluster has no link." } } },
                Ok(links) => { @for link in links { (section(link, &context.query)) } },
                Err(reason) => { div.sheet.notice.warn { p.data { (reason) } } },
            }
        }
    };
    Ok(Page { title: TITLE.to_owned(), section: Section::Nodes, body })
}

fn section(link: &LinkView, query: &Fields) -> Markup {
    let heads = [
        ("Topic", false),
        ("State", false),
        ("Partitions", true),
        ("Progress", false),
        ("Lag", true),
        ("Lag in seconds", true),
        ("Producers on the source", true),
    ];
    let page = Pagination::requested(query, ROWS_PER_PAGE, link.topics.len().max(link.groups.len()));
    let topics = html! { @for topic in page.of(&link.topics) { (row(topic)) } };
    let groups = html! {
        @for (group, state) in page.of(&link.groups) { tr { th.data scope="row" { (group) } td { (state) } } }
    };
    html! {
        div.sheet {
            h2 { span.data { (link.name) } ", from cluster " span.data { (link.source) } }
            p { strong { "Next step: " } span.data { (link.next_step) } }
        }
        @for [subject, cause, remedy] in &link.problems {
            div.sheet.notice.warn { p.data { strong { (subject) ": " } (cause) } p.data { "Remedy: " (remedy) } }
        }
        div.sheet {
            (table(&format!("Topics of {}", link.name), &heads, &topics))
            @if !link.groups.is_empty() {
                (table(&format!("Groups of {}", link.name), &[("Group", false), ("State", false)], &groups))
            }
            (page.links("links", &[]))
        }
    }
}

fn row(topic: &LinkedTopic) -> Markup {
    let total = topic.offsets.max(1);
    html! {
        tr {
            th.data scope="row" { (topic.name) }
            td { (topic.state) }
            td.number { (topic.partitions) }
            td {
                @if let Some(lag) = topic.lag {
                    progress max=(total) value=(total.saturating_sub(lag)) aria-label="Offsets on both clusters" {}
                }
            }
            @for lag in [topic.lag, topic.lag_seconds] {
                td.number { @match lag { Some(lag) => { (count(lag)) }, None => { "–" } } }
            }
            td.number { @match topic.source_producers { Some(producers) => { (producers) }, None => { "–" } } }
        }
    }
}
