//! The addresses, disks and configuration of one node.

use aquifer_kafka_client::{Resource, ResourceKind};
use maud::{Markup, html};

use super::options::OptionsPage;
use super::{PageContext, PageError};
use crate::fields::link;
use crate::format::bytes;
use crate::host::{NodeCache, NodeDetails, NodeDisk};
use crate::layout::{Page, Section, table};

pub(super) fn tables(details: &NodeDetails) -> Markup {
    let addresses = html! {
        @for address in &details.addresses {
            tr {
                th scope="row" { (address.listener) }
                td.nowrap { (address.bound.as_deref().unwrap_or("–")) }
                td.nowrap { (address.advertised.as_deref().unwrap_or("–")) }
            }
        }
    };
    html! {
        div #details data-live {
            @if !details.addresses.is_empty() {
                div.sheet {
                    h2 { "Addresses" }
                    (table("Addresses", &[("Listener", false), ("Listens on", false), ("Advertised as", false)], &addresses))
                }
            }
            div.sheet {
                h2 { "Disks" }
                @match &details.disks {
                    Ok(found) => { (disks(found)) },
                    Err(reason) => { p.data { "The node did not report its disks: " (reason) "." } },
                }
                @if let Some(found) = details.cache { (cache(found)) }
            }
        }
    }
}

fn cache(cache: NodeCache) -> Markup {
    let [used, limit, hits, misses] =
        [cache.bytes, cache.limit_bytes, cache.hit_bytes, cache.miss_bytes].map(|count| bytes(count as f64));
    html! {
        p {
            @if cache.limit_bytes == 0 {
                "The disk cache is disabled, or has no space (" code { "cache.disk.bytes" } ")."
            } @else {
                "The disk cache uses " (used) " of " (limit) ". Since its start, the broker has read " (hits)
                " from this cache, and " (misses) " from the object store."
            }
        }
    }
}

fn disks(disks: &[NodeDisk]) -> Markup {
    let rows = html! {
        @for disk in disks {
            tr {
                th scope="row" { (disk.content) }
                td.data { (disk.path) }
                @match &disk.space {
                    Ok((total, free)) => { td.number { (bytes(*total as f64)) } td.number { (bytes(*free as f64)) } },
                    Err(reason) => { td.data colspan="2" { b.bad { (reason) } } },
                }
            }
        }
    };
    table(
        "Disks",
        &[("Content", false), ("Directory", false), ("File system size", true), ("Free space", true)],
        &rows,
    )
}

/// The broker checks the user's permission, and omits the values of secrets.
pub(super) async fn options(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.read::<u32>("id").ok_or(PageError::Unknown)?.to_string();
    let resource = Resource { kind: ResourceKind::Broker, name: id.clone() };
    let options = OptionsPage { page: "node/options", field: "id", resource }.body(context).await?;
    let title = format!("Configuration of node {id}");
    let body = html! {
        h1 { (title) }
        p { a href=(link("node", &[("id", &id)])) { "Back to node " (id) } }
        (options)
    };
    Ok(Page { title, section: Section::Nodes, body })
}
