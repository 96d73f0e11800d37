//! Explains why a group is behind.

mod evidence;
mod findings;
mod tables;
#[cfg(test)]
mod tests;
mod text;
mod verdict;

use std::collections::BTreeSet;

use aquifer_kafka_client::AclOperation;
use maud::{Markup, html};

use self::evidence::Evidence;
use self::verdict::Verdict;
use super::group::head;
use super::{PageContext, PageError};
use crate::host::consumers::ReadQuery;
use crate::layout::{Page, Section};

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    // These requests fail, or omit topics, without Describe permission. The host's measurements are used only for what they return.
    let group = context.client.group(id).await?;
    let lag = context.client.group_lag(&group).await?;
    let activity = context.host.group_activity(id).await;
    let mut evidence = Evidence::new(&group, lag.partitions, activity, context.now_ms);
    evidence.may_see_quotas = context.may(AclOperation::DescribeConfigs).await?;
    // Only a partition whose end offset the user has received is certain to be describable.
    let described = evidence.partitions.iter().filter(|row| row.state.end.is_some());
    let topics: BTreeSet<_> = described.map(|row| row.state.partition.topic.clone()).collect();
    let client_ids: BTreeSet<_> = group.members.iter().map(|member| member.client_id.clone()).collect();
    let mut positions = evidence.positions();
    positions.retain(|(topic, ..)| topics.contains(topic));
    let query =
        ReadQuery { positions, topics: Vec::from_iter(topics), client_ids: Vec::from_iter(client_ids) };
    let conditions = context.host.read_conditions(query).await;
    evidence.set_conditions(conditions);
    let body = html! { (head(id, "group/diagnosis")) div #diagnosis data-live { (diagnosis(&evidence)) } };
    Ok(Page { title: format!("Group {id}: diagnosis"), section: Section::Groups, body })
}

fn diagnosis(evidence: &Evidence<'_>) -> Markup {
    let (verdict, text) = verdict::verdict(evidence);
    let (findings, unmeasured) = (findings::findings(evidence), verdict::unmeasured(evidence));
    let is_good = verdict == Verdict::Current && findings.is_empty();
    html! {
        div.sheet.notice.good[is_good].bad[verdict == Verdict::Behind] #verdict {
            p { strong { (text) } }
            @if verdict == Verdict::Behind && findings.is_empty() {
                p { "The measurements show no cause. The brokers cannot see how long the application takes to process a record." }
            }
        }
        (tables::summary(evidence))
        @if !findings.is_empty() {
            h2 { "Findings, the most likely cause first" }
            ol.findings {
                @for (finding, number) in findings.iter().zip(1..) {
                    li.sheet.notice.warn {
                        h3 { (number) ". " (finding.title) }
                        p.data { (finding.facts) }
                        p { b { "What to do: " } (finding.advice) }
                    }
                }
            }
        }
        @if !unmeasured.is_empty() {
            div.sheet.notice #unmeasured { h2 { "Not measured" } ul { @for sentence in &unmeasured { li { (sentence) } } } }
        }
        (tables::members(evidence))
        (tables::partitions(evidence))
        (tables::rebalances(evidence))
        div.grid { (tables::throttling(evidence)) (tables::store_reads(evidence)) }
    }
}
