//! The text output of `aquifer balance`.

use aquifer_admin::{PauseReport, UnpinReport};
use aquifer_cli::{Table, cell};
use aquifer_image::DEFAULT_WEIGHT;
use aquifer_types::{
    BalancePlan, BalanceStatus, BrokerLoad, Counted, Move, MoveSubject, PartitionLoad, RecentMove,
};
use indicatif::BinaryBytes;

/// The length of a bar that stands for a broker's share. A full bar is twice as long.
const SHARE_CELLS: usize = 10;
/// The most recent moves that the status lists.
const MAX_RECENT_MOVES: usize = 10;
/// The most moves that a plan lists.
const MAX_PLANNED_MOVES: usize = 50;
/// The most partitions that the result of `unpin` lists.
const MAX_UNPINNED: usize = 20;
/// Shorter stalls occur on every busy host.
const NOTABLE_STALLS: f64 = 0.01;

pub(super) fn status(status: &BalanceStatus) -> String {
    let mut text = format!("{}: {}\n", status.state.name(), status.explanation);
    if status.brokers.is_empty() {
        return text;
    }
    text += &format!("\n{}", brokers(&status.brokers));
    if !status.oversized.is_empty() {
        text +=
            &format!("\nPartitions that alone exceed a broker's share:\n{}", oversized(&status.oversized));
    }
    match status.recent_moves.as_slice() {
        [] => text + "\nNo recent moves.\n",
        moves => text + &format!("\nRecent moves:\n{}", recent_moves(moves)),
    }
}

fn brokers(brokers: &[BrokerLoad]) -> Table<10> {
    let mut table = Table::new([
        "BROKER",
        "LOAD",
        "RATIO",
        "     SHARE|",
        "IN",
        "OUT",
        "PARTITIONS",
        "MIRRORS",
        "DISK",
        "",
    ])
    .with_units();
    // A new active controller has no load of any broker yet.
    let is_measured = brokers.iter().any(|broker| broker.rates.is_some());
    for broker in brokers {
        let disk = broker.vitals.and_then(|vitals| vitals.disk_latency_ms);
        table.row([
            broker.node.to_string(),
            cell(broker.rates.map(|rates| rate(rates.load))),
            ratio(broker.ratio),
            bar(broker.ratio),
            cell(broker.rates.map(|rates| rate(rates.written_bytes))),
            cell(broker.rates.map(|rates| rate(rates.read_bytes))),
            broker.partitions.to_string(),
            broker.mirrored_brokers.to_string(),
            cell(disk.map(|ms| format!("{ms:.1} ms"))),
            notes(broker, is_measured),
        ]);
    }
    table
}

/// Whatever distinguishes a broker from an ordinary one, the most important first.
fn notes(broker: &BrokerLoad, is_measured: bool) -> String {
    let stalled = broker.vitals.map_or(0.0, |vitals| vitals.stalled_fraction);
    let notes = [
        broker.degraded.map(|symptom| format!("DEGRADED ({symptom})")),
        broker.excluded.map(|reason| format!("EXCLUDED ({reason})")),
        (!broker.in_service).then(|| "not in service".to_owned()),
        (is_measured && broker.in_service && broker.rates.is_none()).then(|| "no load report".to_owned()),
        (stalled >= NOTABLE_STALLS).then(|| format!("stalled {:.0} % of the time", stalled * 100.0)),
        (broker.pinned > 0).then(|| format!("{} pinned", broker.pinned)),
        (broker.weight != DEFAULT_WEIGHT).then(|| format!("weight {}", broker.weight)),
        broker.rack.as_ref().map(|rack| format!("rack={rack}")),
    ];
    notes.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn oversized(partitions: &[PartitionLoad]) -> Table<3> {
    let mut table = Table::new(["PARTITION", "BROKER", "LOAD"]).with_units();
    for PartitionLoad { topic, partition, node, load } in partitions {
        table.row([format!("{topic}-{partition}"), node.to_string(), rate(*load)]);
    }
    table
}

fn recent_moves(moves: &[RecentMove]) -> String {
    let mut table = Table::new(["WHEN", "MOVED", "FROM", "TO", "LOAD", "REASON"]).with_units();
    for RecentMove { age_ms, moved } in moves.iter().take(MAX_RECENT_MOVES) {
        let [subject, from, to, load, reason] = move_cells(moved);
        table.row([age(*age_ms), subject, from, to, load, reason]);
    }
    table.to_string() + &omitted(moves.len(), MAX_RECENT_MOVES)
}

pub(super) fn plan(plan: &BalancePlan) -> String {
    let mut text = format!("{}\n", plan.explanation);
    if plan.moves.is_empty() {
        return text;
    }
    let mut brokers =
        Table::new(["BROKER", "PARTITIONS", "RATIO", "NOW  SHARE|", "THEN SHARE|"]).with_units();
    for broker in &plan.brokers {
        brokers.row([
            broker.node.to_string(),
            format!("{} → {}", broker.partitions, broker.planned_partitions),
            format!("{} → {}", ratio(broker.ratio), ratio(broker.planned_ratio)),
            bar(broker.ratio),
            bar(broker.planned_ratio),
        ]);
    }
    let mut moves = Table::new(["MOVE", "FROM", "TO", "LOAD", "REASON"]).with_units();
    plan.moves.iter().take(MAX_PLANNED_MOVES).for_each(|planned| moves.row(move_cells(planned)));
    text += &format!("\n{brokers}\n{moves}{}", omitted(plan.moves.len(), MAX_PLANNED_MOVES));
    text + "\nThis is a preview: the command has moved nothing.\n"
}

fn move_cells(Move { subject, from, to, load, reason, detail }: &Move) -> [String; 5] {
    let subject = match subject {
        MoveSubject::Partition { topic, partition } => format!("{topic}-{partition}"),
        MoveSubject::Mirror { wal_of } => format!("WAL mirror of broker {wal_of}"),
    };
    [subject, from.to_string(), to.to_string(), rate(*load), format!("{}: {detail}", reason.name())]
}

fn omitted(moves: usize, listed: usize) -> String {
    match moves.saturating_sub(listed) {
        0 => String::new(),
        more => format!("and {more} more; see --format json\n"),
    }
}

pub(super) fn pause(PauseReport { paused, changed }: PauseReport) -> &'static str {
    match (paused, changed) {
        (true, true) => {
            "balancing is paused until you run `aquifer balance resume`; drains and takeovers still move partitions"
        }
        (true, false) => "balancing is already paused",
        (false, true) => "balancing is resumed",
        (false, false) => "balancing is not paused",
    }
}

pub(super) fn unpin(report: &UnpinReport, whole_topic: bool) -> String {
    let UnpinReport { topic, unpinned, replication_factor, with_fewer_replicas, .. } = report;
    if unpinned.is_empty() {
        let subject = if whole_topic { "no partition" } else { "none of these partitions" };
        return format!("{subject} of topic '{topic}' is pinned; nothing was changed");
    }
    let mut listed: Vec<_> = unpinned.iter().take(MAX_UNPINNED).map(ToString::to_string).collect();
    if unpinned.len() > MAX_UNPINNED {
        listed.push("…".to_owned());
    }
    let done = format!(
        "unpinned {} of topic '{topic}': {}",
        Counted(unpinned.len(), "partition"),
        listed.join(", ")
    );
    match replication_factor {
        Some(factor) if !with_fewer_replicas.is_empty() => format!(
            "{done}\nwarning: the replication factor of {} has fallen to {factor}, that of the topic, which also limits \
             min.insync.replicas; to raise it, run `aquifer topic alter {topic} --replication-factor N`",
            Counted(with_fewer_replicas.len(), "partition")
        ),
        _ => done,
    }
}

/// A bar with a mark at the broker's share. It ends in an arrow if the load exceeds twice the share.
fn bar(ratio: Option<f64>) -> String {
    let filled = (ratio.unwrap_or(0.0) * SHARE_CELLS as f64).round() as usize;
    let mut cells: Vec<_> = (0..2 * SHARE_CELLS).map(|at| if at < filled { '█' } else { '·' }).collect();
    if filled > cells.len() {
        cells[2 * SHARE_CELLS - 1] = '▶';
    }
    cells.insert(SHARE_CELLS, '|');
    cells.into_iter().collect()
}

fn ratio(ratio: Option<f64>) -> String {
    cell(ratio.map(|ratio| format!("{ratio:.2}")))
}

fn rate(bytes: f64) -> String {
    format!("{}/s", BinaryBytes(bytes.round() as u64))
}

fn age(ms: u64) -> String {
    match ms / 1000 {
        seconds @ 0..120 => format!("{seconds} s ago"),
        seconds @ 120..7200 => format!("{} min ago", seconds / 60),
        seconds => format!("{} h ago", seconds / 3600),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn broker(node: u32, ratio: f64) -> Value {
        let load = ratio * 1_048_576.0;
        json!({
            "node": node, "weight": 100, "in_service": true, "partitions": 4, "pinned": 0, "mirrored_brokers": 2,
            "ratio": ratio, "vitals": { "disk_latency_ms": 0.42, "stalled_fraction": 0.0 },
            "rates": {
                "load": load, "written_bytes": load, "read_bytes": 0, "store_bytes": 0, "requests": 0, "mirrored_bytes": 0
            },
        })
    }

    fn hot_move() -> Value {
        json!({ "age_ms": 7_500, "topic": "orders", "partition": 3, "from": 1, "to": 2, "load": 2048, "reason": "load", "detail": "hot" })
    }

    #[test]
    fn the_status_has_the_state_then_brokers_then_partitions_and_moves() {
        let mut degraded = broker(3, 0.0);
        degraded["degraded"] = json!("slow-disk");
        degraded["weight"] = json!(50);
        degraded["ratio"] = Value::Null;
        let mirror = json!({ "age_ms": 300_000, "wal_of": 1, "from": 3, "to": 2, "load": 0, "reason": "degraded", "detail": "slow" });
        let shown = json!({
            "state": "moving", "explanation": "Why.", "brokers": [broker(1, 2.5), broker(2, 0.5), degraded],
            "oversized": [{ "topic": "clicks", "partition": 0, "node": 1, "load": 2_097_152 }],
            "recent_moves": [hot_move(), mirror], "history": [],
        });
        let expected = "\
moving: Why.

BROKER          LOAD  RATIO       SHARE|                      IN    OUT  PARTITIONS  MIRRORS    DISK
     1    2.50 MiB/s   2.50  ██████████|█████████▶    2.50 MiB/s  0 B/s           4        2  0.4 ms
     2  512.00 KiB/s   0.50  █████·····|··········  512.00 KiB/s  0 B/s           4        2  0.4 ms
     3         0 B/s      -  ··········|··········         0 B/s  0 B/s           4        2  0.4 ms  DEGRADED (slow disk), weight 50

Partitions that alone exceed a broker's share:
PARTITION  BROKER        LOAD
clicks-0        1  2.00 MiB/s

Recent moves:
     WHEN  MOVED                   FROM  TO        LOAD  REASON
  7 s ago  orders-3                   1   2  2.00 KiB/s  load: hot
5 min ago  WAL mirror of broker 1     3   2       0 B/s  degraded: slow
";
        assert_eq!(status(&from_value(shown).expect("a status")), expected);
    }

    #[test]
    fn an_excluded_broker_is_marked() {
        let mut unstable = broker(1, 0.0);
        unstable["excluded"] = json!("unstable");
        assert_eq!(notes(&from_value(unstable).expect("a broker"), true), "EXCLUDED (unstable)");
    }

    #[test]
    fn a_long_plan_is_shortened() {
        let broker = json!({ "node": 1, "ratio": 1.6, "planned_ratio": 1.0, "partitions": 9, "planned_partitions": 4 });
        let planned = json!({ "explanation": "Why.", "brokers": [broker], "moves": vec![hot_move(); 3_000] });
        let text = plan(&from_value(planned).expect("a plan"));
        assert!(
            text.contains("9 → 4  1.60 → 1.00  ██████████|██████····  ██████████|··········\n"),
            "{text}"
        );
        assert_eq!(text.matches("orders-3").count(), MAX_PLANNED_MOVES);
        assert!(text.contains("\nand 2950 more; "), "{text}");
    }
}
