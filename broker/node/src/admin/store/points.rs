//! `aquifer store points` and `drop-points`.

use aquifer_admin::{DropPointsRequest, routes};
use aquifer_cli::{Outcome, Table, confirm};
use aquifer_types::restores::PointsReport;
use aquifer_types::{Counted, time_text};
use clap::Args;
use indicatif::BinaryBytes;

use crate::admin::balance::topic_name;
use crate::admin::{BrokerArgs, note, timestamp};

#[derive(Debug, Args)]
pub(crate) struct Points {
    /// List only the points that are kept for this topic or for all topics. A dry run of the restore checks a point.
    #[arg(long, value_parser = topic_name)]
    topic: Option<String>,
    #[command(flatten)]
    broker: BrokerArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DropPoints {
    /// Drop this point and the older ones. Default: all kept points.
    #[arg(long, value_name = "ID")]
    through: Option<u64>,
    /// Drop only the points that are kept for changes of this topic.
    #[arg(long, value_parser = topic_name)]
    topic: Option<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    broker: BrokerArgs,
}

pub(super) async fn list(Points { topic, broker }: &Points) -> Outcome {
    let mut report: PointsReport = broker.client()?.ask(routes::POINTS).await?;
    if let Some(topic) = topic {
        report.retain_topic(topic);
    }
    broker.print(&report, &text(&report));
    for warning in &report.warnings {
        note(&format!("aquifer: warning: {warning}"));
    }
    Ok(())
}

pub(super) async fn drop(DropPoints { through, topic, yes, broker }: &DropPoints) -> Outcome {
    let client = broker.client()?;
    let before: PointsReport = client.ask(routes::POINTS).await?;
    let selected = before.points.iter().filter(|point| {
        through.is_none_or(|through| point.id <= through)
            && point.claims.iter().any(|claim| topic.is_none() || claim.topic == *topic)
    });
    let selected: Vec<_> = selected.collect();
    let Some(newest) = selected.last() else {
        broker.print(&before, "no such point is kept");
        return Ok(());
    };
    let points = Counted(selected.len(), "restore point");
    let scope = topic.as_ref().map_or_else(String::new, |topic| format!(" of topic '{topic}'"));
    confirm(*yes, &format!("This permanently drops {points}{scope}, up to {}", time_text(newest.time_ms)))?;
    let request = DropPointsRequest { through: newest.id, topic: topic.clone() };
    let after: PointsReport = client.send(routes::DROP_POINTS, serde_json::to_vec(&request)?).await?;
    let freed = BinaryBytes(before.held_bytes.saturating_sub(after.held_bytes));
    broker.print(&after, &format!("dropped {points}, which releases {freed} in the store"));
    let remains = |id: u64| after.points.iter().any(|point| point.id == id && !point.claims.is_empty());
    let remaining = selected.iter().filter(|point| remains(point.id)).count();
    if remaining > 0 {
        note(&format!(
            "aquifer: warning: other topics or the schedule still keep {remaining} of these points, which may hold the same \
             records; to release them, run `aquifer store drop-points --through {}`",
            newest.id
        ));
    }
    Ok(())
}

fn text(report: &PointsReport) -> String {
    if report.points.is_empty() {
        return "the cluster has no restore point; `aquifer store status` shows why".to_owned();
    }
    let mut table = Table::new(["POINT", "TIME", "KEPT UNTIL", "HOLDS", "REASON"]).with_units();
    for point in &report.points {
        let state = if point.erased_objects > 0 { " (may be incomplete)" } else { "" };
        table.row([
            point.id.to_string(),
            time_text(point.time_ms),
            point.ends_ms().map_or_else(|| "-".to_owned(), timestamp),
            BinaryBytes(point.held_bytes).to_string(),
            format!("{}{state}", point.purpose()),
        ]);
    }
    format!(
        "{}\nall kept points hold {} in the store",
        table.to_string().trim_end(),
        BinaryBytes(report.held_bytes)
    )
}
