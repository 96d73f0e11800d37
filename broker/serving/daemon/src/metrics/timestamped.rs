//! The page `/metrics/kafka_exporter`, from which Prometheus builds one series for each partition and group of the cluster.
//!
//! All brokers are scraped under one `instance` label, so the next leader or coordinator continues a series. When a series disappears
//! from a target, Prometheus marks it as stale, which also hides the next broker's samples. It does not do so if the samples have
//! timestamps, and then keeps the last value for 5 minutes.
//!
//! `/metrics` cannot have these timestamps: with one `instance` for each node, a sum would count a moved partition twice.

use std::fmt::Write as _;
use std::sync::Arc;

use super::encoder::render;
use super::topics::Topics;
use super::{Page, kafka};

/// Returns the page, or the reason why it is unavailable. The page of a dedicated controller is empty.
pub(crate) async fn render_kafka_exporter(page: &Page) -> Result<String, &'static str> {
    let Some(broker) = &page.broker else { return Ok(String::new()) };
    let now_ms = page.clock.wall_ms();
    // A broker that was replaced without knowing it would report lower offsets than its successor, and `rate` would see a reset.
    if !broker.partitions.confirm_image().await {
        return Err("this broker cannot confirm with the metadata quorum which partitions it leads");
    }
    let (node, limit) = (broker.node, page.options.max_series);
    let mut topics = Topics::snapshot(broker);
    let image = Arc::clone(&topics.image);
    topics.partitions.retain(|led| {
        let id = led.partition.id();
        image.partition(id.topic_id, id.index).is_some_and(|partition| partition.leader == Some(node))
    });
    let lags = page.lags();
    let measured_ms = lags.measured_ms;
    let coordinator = broker.groups.clone();
    let groups = render(move |out| {
        let coordinated = lags.groups.iter().filter(|it| coordinator.leader_of(&it.group) == Some(node));
        kafka::write_groups(out, &coordinated.collect::<Vec<_>>(), limit)
    });

    // This series belongs to one broker, and must end with it.
    let mut text = render(move |out| kafka::write_broker(out, &image, node));
    append_with_timestamp(&mut text, &render(move |out| kafka::write_topics(out, &topics, limit)), now_ms);
    append_with_timestamp(&mut text, &groups, measured_ms);
    Ok(text)
}

/// The encoder has no support for timestamps. It escapes line breaks in labels, so each line is a comment or a whole sample.
fn append_with_timestamp(text: &mut String, metrics: &str, timestamp_ms: i64) {
    for line in metrics.lines() {
        text.push_str(line);
        if !line.starts_with('#') {
            write!(text, " {timestamp_ms}").expect("writing to a string does not fail");
        }
        text.push('\n');
    }
}
