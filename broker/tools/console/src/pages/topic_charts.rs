//! The traffic of one topic over time.

use maud::html;

use super::performance::brokers::{BrokerHistories, Range, Series};
use super::topic::{found, head};
use super::{PageContext, PageError};
use crate::format::Unit;
use crate::history::cluster::Combine::Sum;
use crate::history::topics::TopicPoint;
use crate::layout::{Page, Section};

const PAGE: &str = "topic/charts";
const PRODUCED: Series<TopicPoint> = ("produced", |at| at.traffic.map(|[bytes, ..]| bytes.into()));
const RECORDS: Series<TopicPoint> = ("records", |at| at.traffic.map(|[_, records, ..]| records.into()));
const FETCHED: Series<TopicPoint> = ("fetched", |at| at.traffic.map(|[.., bytes, _]| bytes.into()));
const FROM_STORE: Series<TopicPoint> = ("fetched", |at| at.traffic.map(|[.., bytes]| bytes.into()));

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    // The brokers return the topic only to a user who may describe it.
    let name = found(context).await?.name;
    let range = Range::requested(context);
    let points = context.host.topic_history(&name, range.time.0).await;
    let has_omissions = points.responses.values().flatten().any(|point| point.traffic.is_none());
    let histories = BrokerHistories::new(points, range, |point| (point.begin_ms, point.at_ms), PRODUCED.1);
    let body = html! {
        (head(&name, PAGE))
        (range.links(PAGE, Some(("name", name.as_str()))))
        div #charts data-live {
            (histories.notice())
            @if has_omissions {
                div.sheet.notice {
                    p { "Some periods are missing, because a broker keeps the history of its busiest topics only. The brokers keep this topic from now on." }
                }
            }
            div.grid {
                (histories.chart("Throughput", Unit::BytesPerSecond, Sum, &[PRODUCED, FETCHED]))
                (histories.chart("Records produced", Unit::PerSecond, Sum, &[RECORDS]))
                (histories.chart("Reads from the object store", Unit::BytesPerSecond, Sum, &[FROM_STORE]))
                (histories.by_broker("Produced by broker", PRODUCED))
            }
        }
    };
    Ok(Page { title: format!("Topic {name}: charts"), section: Section::Topics, body })
}
