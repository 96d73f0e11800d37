//! Restores a topic from a kept point: the list of points, a preview, and the progress.

use aquifer_kafka_client::{AclOperation, time_text};
use aquifer_types::restores::{
    PlannedTopic, PointChoice, PointReport, PointsReport, RestorePlanReport, RestoreRequest, RestoreStatus,
};
use maud::{Markup, html};

use super::records::problem;
use super::{Outcome, PageContext, PageError, changed, hidden, topic};
use crate::fields::{Fields, link};
use crate::format::{bytes, count};
use crate::host::restores::Restores;
use crate::layout::{Page, Section, instead_of_form, table, token};

const PAGE: &str = "topic/restore";
const NEEDS_ALTER: &str = "A restore requires Alter permission on the cluster.";
/// Partitions and gaps that a preview lists.
const ROWS: usize = 100;

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let name = topic::found(context).await?.name;
    let title = format!("{name}: restore");
    if !context.may(AclOperation::Describe).await? {
        return Ok(hidden(&title, Section::Topics));
    }
    let restores = context.host.restores().ok_or(PageError::Unknown)?;
    let may_restore = context.user.is_some() && context.may(AclOperation::Alter).await?;
    let content = match context.query.given("point").filter(|_| may_restore) {
        Some(_) => preview(context, restores).await?,
        None => overview(context, restores, &name, may_restore).await,
    };
    let body = html! { (topic::head(&name, PAGE)) (content) };
    Ok(Page { title, section: Section::Topics, body })
}

async fn overview(
    context: &PageContext<'_>,
    restores: &dyn Restores,
    name: &str,
    may_restore: bool,
) -> Markup {
    let mut points = match restores.points().await {
        Ok(points) => points,
        Err(reason) => return problem(&reason),
    };
    points.retain_topic(name);
    // The list names other topics, which only an administrator may see.
    let mut running = if may_restore { restores.list().await.unwrap_or_default() } else { Vec::new() };
    running.retain(|restore| restore.topics.iter().any(|(original, _)| original == name));
    html! {
        div #restores data-live {
            @if !running.is_empty() { div.sheet { h2 { "Restores" } (progress(context, name, &running)) } }
        }
        (warnings(&points.warnings))
        div.sheet #points {
            p { "A restore copies this topic, as it was at a restore point, into a new topic. It does not change this topic." }
            (point_table(name, &points, may_restore))
            @if points.keep_ms == 0 {
                p.faint { "Only the points before changes that remove records are kept. To keep older points, set store.journal.keep.ms." }
            }
        }
        @if context.user.is_none() { (instead_of_form("restore this topic", "topic restore --help")) }
        @else if !may_restore { p.faint { (NEEDS_ALTER) } }
    }
}

fn point_table(name: &str, points: &PointsReport, may_restore: bool) -> Markup {
    let row = |point: &PointReport| {
        let (id, new_name) = (point.id.to_string(), format!("{name}-restored"));
        let preview = link(PAGE, &[("name", name), ("point", &id), ("as", &new_name)]);
        html! {
            tr {
                th scope="row" { (time_text(point.time_ms)) }
                td { (point.purpose()) @if point.erased_objects > 0 { "; " b.warn { "may be incomplete" } } }
                td { (point.ends_ms().map_or_else(|| "the next point".to_owned(), time_text)) }
                td { @if may_restore { a href=(preview) aria-label={ "Preview point " (id) } { "Preview" } } }
            }
        }
    };
    let heads = [("Time", false), ("Reason", false), ("Kept until", false), ("Restore", false)];
    table("Restore points", &heads, &html! { @for point in points.points.iter().rev() { (row(point)) } })
}

fn progress(context: &PageContext<'_>, name: &str, restores: &[RestoreStatus]) -> Markup {
    let row = |restore: &RestoreStatus| {
        let copy = restore.topics.iter().find(|(original, _)| original == name);
        let new_name = copy.map_or("", |(_, new_name)| new_name);
        html! {
            tr {
                th scope="row" { (new_name) }
                td { (time_text(restore.point_time_ms)) }
                td { (restore.state.name()) @if let Some(reason) = &restore.reason { ": " (reason) } }
                td.number { (bytes(restore.copied_bytes as f64)) " of " (bytes(restore.bytes as f64)) }
                td {
                    @if restore.state.is_running() {
                        form method="post" action=(link(PAGE, &[])) {
                            (token(context.user))
                            input type="hidden" name="name" value=(name);
                            input type="hidden" name="as" value=(new_name);
                            button name="change" value="cancel" { "Cancel" }
                        }
                    }
                }
            }
        }
    };
    let heads =
        [("New topic", false), ("Point", false), ("State", false), ("Copied", true), ("Action", false)];
    table("Restores", &heads, &html! { @for restore in restores.iter().rev() { (row(restore)) } })
}

fn warnings(warnings: &[String]) -> Markup {
    html! { @for warning in warnings { div.sheet.notice.warn { p.data { "Warning: " (warning) "." } } } }
}

fn request(fields: &Fields) -> Result<RestoreRequest, PageError> {
    let point = fields.read("point").ok_or_else(|| PageError::Form("Select a restore point.".to_owned()))?;
    Ok(RestoreRequest {
        topics: vec![(fields.text("name").to_owned(), fields.text("as").trim().to_owned())],
        point: PointChoice::Id(point),
        retention_ms: None,
        accepts_missing: false,
    })
}

async fn preview(context: &PageContext<'_>, restores: &dyn Restores) -> Result<Markup, PageError> {
    let query = &context.query;
    let plan = match restores.plan(request(query)?).await {
        Ok(plan) => plan,
        Err(reason) => return Ok(problem(&reason)),
    };
    Ok(html! {
        @if let Some(refusal) = &plan.refusal { (problem(refusal)) }
        (warnings(&plan.warnings))
        div.sheet #preview {
            p { "The topic as it was at " (time_text(plan.point_time_ms)) ", in restore point " (plan.point) "." }
            @for topic in &plan.topics { (partition_table(topic)) }
            (gap_list(&plan))
            @if plan.missing_objects > 0 { p.faint { "Only the command aquifer topic restore can restore with gaps." } }
        }
        form.line method="post" action=(link(PAGE, &[])) {
            (token(context.user))
            @for field in ["name", "point"] { input type="hidden" name=(field) value=(query.text(field)); }
            div.field {
                label for="as" { "Name of the new topic" }
                input #as name="as" value=(query.text("as")) autocapitalize="off" spellcheck="false" required;
            }
            button.first name="change" value="restore" { "Restore" }
            a href=(link(PAGE, &[("name", query.text("name"))])) { "Cancel" }
        }
    })
}

fn partition_table(topic: &PlannedTopic) -> Markup {
    let rows = html! {
        @for (index, partition) in topic.partitions.iter().enumerate().take(ROWS) {
            tr {
                th scope="row" { (index) }
                td.number { (count(partition.start_offset)) }
                td.number { (count(partition.end_offset)) }
                td.number { (bytes(partition.bytes as f64)) }
            }
        }
    };
    let heads = [("Partition", false), ("Start offset", true), ("End offset", true), ("Size", true)];
    html! {
        (table("Partitions", &heads, &rows))
        @if topic.partitions.len() > ROWS { p.faint { "And " (count(topic.partitions.len() - ROWS)) " more." } }
    }
}

fn gap_list(plan: &RestorePlanReport) -> Markup {
    html! {
        @for gap in plan.gaps.iter().take(ROWS) {
            p.bad {
                "Partition " (gap.partition) " lacks the offsets " (count(gap.first_offset)) " to " (count(gap.last_offset)) "."
            }
        }
    }
}

pub(super) async fn change(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    let restores = context.host.restores().ok_or(PageError::Unknown)?;
    let (new_name, to) = (form.text("as").trim(), link(PAGE, &[("name", form.text("name"))]));
    // The host does not check permissions.
    let user = match context.user {
        Some(user) if context.may(AclOperation::Alter).await? => &user.name,
        _ => return Ok(Outcome::Failed { text: NEEDS_ALTER.to_owned(), to }),
    };
    match form.text("change") {
        "restore" => {
            let result = restores.begin(request(form)?, user, &context.address).await;
            Ok(changed(
                result,
                format!("The restore has begun. Topic {new_name} appears when it is complete."),
                to,
            ))
        }
        "cancel" => {
            let result = restores.cancel(new_name, user, &context.address).await;
            Ok(changed(result, format!("Cancelled the restore of {new_name}."), to))
        }
        _ => Err(PageError::Form("The action must be restore or cancel.".to_owned())),
    }
}
