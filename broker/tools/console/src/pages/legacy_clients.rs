//! The clients that use protocol versions which Kafka 4 has removed.

use aquifer_kafka_client::AclOperation;
use maud::{Markup, html};

use super::{PageContext, PageError, hidden};
use crate::fields::Fields;
use crate::format::{count, span};
use crate::host::{LegacyClient, LegacyClients};
use crate::layout::{Page, Pagination, Section, table};

const TITLE: &str = "Legacy clients";
const ROWS_PER_PAGE: usize = 100;

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    if !context.may(AclOperation::Describe).await? {
        return Ok(hidden(TITLE, Section::Nodes));
    }
    let found = context.host.legacy_clients().await;
    let body = html! {
        h1 { (TITLE) }
        p {
            "These clients have used protocol versions that Kafka 4 has removed. They cannot work with these versions if "
            code { "legacy.protocol.enable" } " is false. A broker lists the requests since its start."
        }
        div #clients data-live {
            @match &found {
                Ok(found) => { (listed(found, &context.query, context.now_ms)) },
                Err(reason) => { div.sheet.notice.warn { p.data { (reason) } } },
            }
        }
    };
    Ok(Page { title: TITLE.to_owned(), section: Section::Nodes, body })
}

fn listed(found: &LegacyClients, query: &Fields, now_ms: i64) -> Markup {
    let heads = [
        ("Client id", false),
        ("Principal", false),
        ("Address", false),
        ("APIs and versions", false),
        ("Brokers", false),
        ("Requests", true),
        ("Last seen", true),
    ];
    let page = Pagination::requested(query, ROWS_PER_PAGE, found.clients.len());
    let rows = html! { @for client in page.of(&found.clients) { (row(client, now_ms)) } };
    html! {
        @if !found.missing.is_empty() {
            div.sheet.notice.warn {
                p { strong { "The list lacks the clients of these brokers:" } }
                ul { @for (node, reason) in &found.missing { li.data { "Node " (node) ": " (reason) } } }
            }
        }
        div.sheet {
            @if found.clients.is_empty() {
                p.faint { "No client has used a legacy version." }
            } @else {
                (table(TITLE, &heads, &rows))
                (page.links("legacy-clients", &[]))
            }
        }
    }
}

fn row(client: &LegacyClient, now_ms: i64) -> Markup {
    let versions = client.versions.iter().map(|(api, versions)| format!("{api} {}", joined(versions, "/")));
    html! {
        tr {
            th.data scope="row" { @if client.client_id.is_empty() { "–" } @else { (client.client_id) } }
            td.data { (client.principal) }
            td { (client.address) }
            td { (joined(versions, ", ")) }
            td { (joined(&client.brokers, ", ")) }
            td.number { (count(client.requests)) }
            td.number { (span(now_ms - client.last_seen_ms)) " ago" }
        }
    }
}

fn joined(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_and_missing_brokers_are_listed() {
        let client = LegacyClient {
            client_id: "<b>".to_owned(),
            principal: "User:ann".to_owned(),
            address: "192.0.2.1".to_owned(),
            versions: [("Fetch".to_owned(), [0, 1].into()), ("Produce".to_owned(), [2].into())].into(),
            brokers: [1, 3].into(),
            requests: 7,
            last_seen_ms: 1_000,
        };
        let found = LegacyClients { clients: vec![client], missing: [(2, "timed out".to_owned())].into() };
        let text = listed(&found, &Fields::default(), 6_000).into_string();
        for part in ["&lt;b&gt;", "Fetch 0/1, Produce 2", "1, 3", "5 s ago", "Node 2: timed out"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
