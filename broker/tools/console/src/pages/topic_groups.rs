//! The groups that read a topic.

use aquifer_kafka_client::ListedGroup;
use maud::html;

use super::groups::{COLUMNS, ROWS, Row, add_lags, unread};
use super::{PageContext, PageError, topic};
use crate::layout::{Page, Pagination, Section};
use crate::sorting::Sorting;

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let topic = topic::found(context).await?;
    let groups: Vec<ListedGroup> = context.client.groups().await?;
    let mut rows: Vec<Row> = groups.into_iter().map(Row::new).collect();
    let missing = add_lags(context, &mut rows, Some(&topic)).await?;
    let all = rows.len();
    rows.retain(|row| row.has_offsets);
    let sorting = Sorting::requested(&context.query, &COLUMNS, "-lag");
    sorting.sort(&mut rows);
    let pagination = Pagination::requested(&context.query, ROWS, rows.len());
    let shown = html! { @for row in pagination.of(&rows) { (row.markup()) } };
    let kept = [("name", topic.name.as_str())];
    let body = html! {
        (topic::head(&topic.name, "topic/groups"))
        div.sheet #groups data-live {
            (unread(missing, all, "They may read this topic too."))
            @if rows.is_empty() { p { "No group has committed offsets for this topic." } }
            @else { (sorting.table("Groups", "topic/groups", &kept, &shown)) }
            (sorting.pages(&pagination, "topic/groups", &kept))
        }
        p.faint {
            "The lag counts only this topic. A group is listed after its first commit, if you have permission to describe it."
        }
    };
    Ok(Page { title: format!("{}: groups", topic.name), section: Section::Topics, body })
}
