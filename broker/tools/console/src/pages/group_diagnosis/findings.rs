//! The causes of a group's lag that follow from the evidence.

use std::collections::BTreeSet;

use aquifer_kafka_client::{GroupKind, Member};

use super::evidence::{Evidence, Row, Totals};
use super::text::{counted, listed, partitions, percent, rate};
use crate::format::{Unit, count, span};
use crate::host::consumers::{Throttled, Unread};

/// Rebalances are frequent if this many began within the window.
const FREQUENT_REBALANCES: usize = 4;
const REBALANCE_WINDOW_MS: i64 = 5 * 60_000;
/// Shorter pauses do not explain a lag.
const MIN_PAUSED_SHARE: f64 = 0.1;
/// A partition or a member is an outlier if it differs from the mean of the others by this factor.
const SKEW_FACTOR: f64 = 3.0;
const BYTE_QUOTA: &str = "consumer_byte_rate";

/// One cause.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) title: &'static str,
    /// The measurements behind the finding.
    pub(super) facts: String,
    /// What to do.
    pub(super) advice: &'static str,
}

/// The most likely cause is first. A cause that stops a group precedes one that slows it, and a cause precedes its symptoms.
pub(super) fn findings(evidence: &Evidence<'_>) -> Vec<Finding> {
    let rules: [fn(&Evidence<'_>) -> Option<Finding>; 15] = [
        no_members,
        unavailable,
        unreadable,
        open_transaction,
        long_rebalance,
        frequent_rebalances,
        throttled,
        unassigned,
        stuck,
        deleted,
        hot_partition,
        slow_member,
        store_reads,
        too_slow,
        waiting,
    ];
    rules.into_iter().filter_map(|rule| rule(evidence)).collect()
}

fn finding(title: &'static str, facts: String, advice: &'static str) -> Option<Finding> {
    Some(Finding { title, facts, advice })
}

fn non_empty<T>(items: Vec<T>) -> Option<Vec<T>> {
    Some(items).filter(|items| !items.is_empty())
}

fn advances(evidence: &Evidence<'_>, row: &Row<'_>) -> bool {
    row.progress.is_some_and(|it| it.consumed > 0.0) && !evidence.is_stalled(row)
}

/// Consumers that assign partitions to themselves commit offsets without being members.
fn is_inactive(evidence: &Evidence<'_>) -> bool {
    evidence.group.members.is_empty() && !evidence.partitions.iter().any(|row| advances(evidence, row))
}

fn no_members(evidence: &Evidence<'_>) -> Option<Finding> {
    let waiting = non_empty(evidence.rows(Row::has_unread)).filter(|_| is_inactive(evidence))?;
    finding(
        "The group has no members",
        format!("No consumer is in the group, and records are waiting in {}.", partitions(&waiting)),
        "Start the application. If it is running, check its log for connection and authorization errors, and check its group.id. \
         Consumers that use assign() are never listed as members.",
    )
}

fn unavailable(evidence: &Evidence<'_>) -> Option<Finding> {
    let rows = non_empty(evidence.rows(|row| row.state.end.is_none()))?;
    finding(
        "Partitions are unavailable",
        format!(
            "No leader reported the end offset of {}, so consumers probably cannot fetch there either.",
            partitions(&rows)
        ),
        "Open the overview, which lists unavailable nodes and offline partitions.",
    )
}

fn unreadable(evidence: &Evidence<'_>) -> Option<Finding> {
    let rows = evidence.rows(|row| matches!(row.unread, Some(Unread::Failed(_))));
    let Some(Unread::Failed(reason)) = &rows.first()?.unread else { return None };
    finding(
        "The brokers could not read the next records",
        format!("Reading the oldest unread record failed in {}: {reason}.", partitions(&rows)),
        "If this persists, check the object store's latency and errors on the Performance page, and the leader's log.",
    )
}

fn is_unstable(row: &Row<'_>) -> bool {
    matches!(row.unread, Some(Unread::Record { is_unstable: true, .. }))
}

fn open_transaction(evidence: &Evidence<'_>) -> Option<Finding> {
    let rows = non_empty(evidence.rows(|row| is_unstable(row) && evidence.is_behind(row) == Some(true)))?;
    finding(
        "An open transaction blocks the group",
        format!(
            "In {}, the group has reached a transaction that is still open. Consumers with isolation.level=read_committed wait until it ends.",
            partitions(&rows)
        ),
        "Find the producer in the list of transactions, and let it commit or abort. The coordinator aborts a transaction after its \
         transaction.timeout.ms.",
    )
}

fn long_rebalance(evidence: &Evidence<'_>) -> Option<Finding> {
    let last = evidence.activity.as_ref().ok()?.rebalances.last().filter(|last| last.ended_ms.is_none())?;
    let elapsed_ms = Some(evidence.now_ms - last.began_ms).filter(|ms| *ms >= evidence.tolerance_ms())?;
    let advice = match evidence.group.state.as_str() {
        "NotReady" => "The topology's topics are missing or misconfigured. The application's log names them.",
        _ => {
            "A rebalance waits up to max.poll.interval.ms for each member that is still processing records. Find the member that has not \
             called poll(), and restart it or lower its max.poll.records."
        }
    };
    let facts = format!(
        "The current rebalance began {} ago, and the group's state is {}. Reason: {}.",
        span(elapsed_ms),
        evidence.group.state,
        last.reason.trim_end_matches('.')
    );
    finding("A rebalance does not finish", facts, advice)
}

fn frequent_rebalances(evidence: &Evidence<'_>) -> Option<Finding> {
    let all = &evidence.activity.as_ref().ok()?.rebalances;
    let recent: Vec<_> =
        all.iter().filter(|it| evidence.now_ms - it.began_ms <= REBALANCE_WINDOW_MS).collect();
    let last = recent.last().filter(|_| recent.len() >= FREQUENT_REBALANCES)?;
    let total_ms: i64 = recent.iter().map(|it| it.ended_ms.unwrap_or(evidence.now_ms) - it.began_ms).sum();
    finding(
        "The group rebalances frequently",
        format!(
            "{} rebalances began in the last {}, and took {} together. The reason for the last one: {}.",
            recent.len(),
            span(evidence.now_ms - recent[0].began_ms),
            span(total_ms),
            last.reason.trim_end_matches('.')
        ),
        "This is expected during a deployment. Otherwise, read the reasons below. If members leave and rejoin, they crash or exceed \
         max.poll.interval.ms: check their logs, and lower max.poll.records. If sessions expire, check their network and garbage collection.",
    )
}

/// The quota's name, and its value if the user may see it.
pub(super) fn quota(client: &Throttled, may_see_value: bool) -> String {
    match (may_see_value, client.quota.as_str()) {
        (false, name) => name.to_owned(),
        (true, BYTE_QUOTA) => format!("{BYTE_QUOTA} of {}", Unit::BytesPerSecond.text(client.limit)),
        (true, name) => format!("{name} of {}", client.limit),
    }
}

fn throttled(evidence: &Evidence<'_>) -> Option<Finding> {
    let mut clients = evidence.throttled();
    clients.retain(|(_, client)| client.paused_share >= MIN_PAUSED_SHARE);
    let (node, worst) = clients.first()?;
    let ids: BTreeSet<_> = clients.iter().map(|(_, client)| client.client_id.clone()).collect();
    let facts = format!(
        "Brokers have throttled requests with the client id {} in the last minute. Broker {node} paused the client id {} for {} of the time because of the quota {}.",
        listed(ids.into_iter()),
        worst.client_id,
        percent(worst.paused_share),
        quota(worst, evidence.may_see_quotas)
    );
    finding(
        "A quota throttles the consumers",
        facts,
        "Raise or remove the quota on the Quotas page, or with the command aquifer quota alter. A quota applies on each broker, and all clients that match it share it.",
    )
}

fn unassigned(evidence: &Evidence<'_>) -> Option<Finding> {
    let mut rows = evidence.behind();
    rows.retain(|row| row.state.members.is_empty());
    let rows = non_empty(rows).filter(|_| evidence.group.state == "Stable")?;
    finding(
        "Partitions have no consumer",
        format!("No member is assigned {}, where records are waiting.", partitions(&rows)),
        "Check the members' subscriptions. If the group no longer reads the topic, delete the group's offsets for it.",
    )
}

fn client(member: &Member) -> String {
    format!("{} at {}", member.client_id, member.host.trim_start_matches('/'))
}

/// The stalled partitions that no other finding explains: those whose member is busy, and those that are stuck.
///
/// A consumer processes the fetched records of one partition after another, so a member that works through a backlog leaves its other
/// partitions waiting. A member that is current in its other partitions has no such reason.
fn stalled<'e, 'a>(evidence: &'e Evidence<'a>) -> (Vec<&'e Row<'a>>, Vec<&'e Row<'a>>) {
    let backlogs = evidence
        .behind()
        .into_iter()
        .filter(|row| evidence.group.kind != GroupKind::Share && advances(evidence, row));
    let busy: BTreeSet<_> = backlogs.flat_map(|row| &row.state.members).map(|member| &member.id).collect();
    let is_explained = |row: &Row<'_>| {
        is_unstable(row) || (row.state.members.is_empty() && evidence.group.state == "Stable")
    };
    let rows = evidence.rows(|row| evidence.is_stalled(row) && !is_explained(row));
    rows.into_iter().partition(|row| row.state.members.iter().any(|member| busy.contains(&member.id)))
}

fn waiting(evidence: &Evidence<'_>) -> Option<Finding> {
    let rows = non_empty(stalled(evidence).0)?;
    finding(
        "Partitions wait for a slow consumer",
        format!(
            "The group's offset is not advancing in {}, while the assigned members work through a backlog in other partitions.",
            partitions(&rows)
        ),
        "Add members, or make the processing faster. With a lower max.partition.fetch.bytes, a consumer switches partitions more often. \
         If one partition never advances, check whether the consumer has paused it.",
    )
}

fn stuck(evidence: &Evidence<'_>) -> Option<Finding> {
    let (_, rows) = stalled(evidence);
    let shortest_ms = rows.iter().map(|row| row.stalled_ms()).min().filter(|_| !is_inactive(evidence))?;
    let readers: BTreeSet<_> =
        rows.iter().flat_map(|row| &row.state.members).map(|member| client(member)).collect();
    let mut facts = format!(
        "The group's offset has not advanced for at least {} in {}, although records are waiting.",
        span(shortest_ms),
        partitions(&rows)
    );
    if !readers.is_empty() {
        facts += &format!(" Assigned to: {}.", listed(readers.into_iter()));
    }
    let advice = match evidence.group.kind {
        GroupKind::Share => {
            "Check whether the consumers acknowledge their records. The start offset waits for the oldest record that is not finished."
        }
        _ => {
            "Check the consumer's log and take a thread dump: it may be retrying one record, be blocked, have paused the partition, or \
             commit rarely. The table of partitions has the offset of the waiting record."
        }
    };
    finding("Partitions are stuck", facts, advice)
}

fn deleted(evidence: &Evidence<'_>) -> Option<Finding> {
    let rows =
        non_empty(evidence.rows(|row| matches!(row.unread, Some(Unread::Record { deleted: 1.., .. }))))?;
    finding(
        "Records were deleted before the group read them",
        format!(
            "The group's offset is before the start of the log in {}. The lag includes the deleted records.",
            partitions(&rows)
        ),
        "The consumers continue according to auto.offset.reset. Raise the topic's retention.ms or retention.bytes to prevent further loss.",
    )
}

fn hot_partition(evidence: &Evidence<'_>) -> Option<Finding> {
    let produced = |row: &Row<'_>| row.progress.map_or(0.0, |progress| progress.produced);
    let hot = evidence.behind().into_iter().max_by(|one, other| produced(one).total_cmp(&produced(other)))?;
    let place = &hot.state.partition;
    let others =
        evidence.rows(|row| row.state.partition.topic == place.topic && row.state.partition != *place);
    let measured = non_empty(others.iter().filter_map(|row| row.progress).collect())?;
    let mean = measured.iter().map(|progress| progress.produced).sum::<f64>() / measured.len() as f64;
    if produced(hot) <= mean * SKEW_FACTOR || evidence.group.kind == GroupKind::Share || is_inactive(evidence)
    {
        return None;
    }
    finding(
        "One partition receives most of the records",
        format!(
            "Partition {place} receives {} records/s, and the topic's other partitions {} on average.",
            rate(produced(hot)),
            rate(mean)
        ),
        "More members do not help, because only one member reads a partition. Spread the producers' keys more evenly.",
    )
}

fn slow_member(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.members();
    let ((slowest, totals), others) = members.split_first()?;
    let (produced, consumed) = totals.rates.filter(|(produced, consumed)| consumed < produced)?;
    let lags = non_empty(others.iter().filter_map(|(_, totals)| totals.lag).collect())?;
    let mean = lags.iter().map(|lag| *lag as f64).sum::<f64>() / lags.len() as f64;
    let is_behind =
        evidence.behind().iter().any(|row| row.state.members.iter().any(|member| member.id == slowest.id));
    let lag = totals.lag.filter(|lag| is_behind && *lag as f64 > mean * SKEW_FACTOR)?;
    finding(
        "One member is far behind the others",
        format!(
            "Member {} has a lag of {} records, and the other members {} on average. It consumes {} records/s from {}, which receive {}.",
            client(slowest),
            count(lag),
            count(mean as i64),
            rate(consumed),
            counted(totals.partitions, "partition"),
            rate(produced)
        ),
        "Compare its host's CPU, garbage collection and network with those of the others, and check whether it has more or busier partitions.",
    )
}

fn store_reads(evidence: &Evidence<'_>) -> Option<Finding> {
    let mut rows = evidence.behind();
    rows.retain(|row| {
        matches!(row.unread, Some(Unread::Record { from_store: true, .. })) && !evidence.is_stalled(row)
    });
    let rows = non_empty(rows).filter(|_| !is_inactive(evidence))?;
    finding(
        "The group reads from the object store",
        format!(
            "In {}, the oldest unread record is no longer in the log cache. This is usually a result of the lag, but it makes each fetch slower.",
            partitions(&rows)
        ),
        "Raise the consumers' max.partition.fetch.bytes and fetch.max.bytes, and check the object store's throughput and errors on the Performance page.",
    )
}

fn too_slow(evidence: &Evidence<'_>) -> Option<Finding> {
    let rows = non_empty(evidence.behind()).filter(|_| !is_inactive(evidence))?;
    let Totals { rates, .. } = evidence.totals(&rows);
    let (produced, consumed) =
        rates.filter(|(produced, consumed)| *consumed > 0.0 && consumed <= produced)?;
    let can_grow =
        evidence.group.kind == GroupKind::Share || evidence.members().iter().any(|(_, it)| it.partitions > 1);
    let advice = match can_grow {
        true => {
            "If no other finding explains this, the application processes records too slowly. Add members, or make the processing faster."
        }
        false => {
            "If no other finding explains this, the application processes records too slowly. No member has more than one partition, so make \
             the processing faster, or add both partitions and members."
        }
    };
    let facts = format!(
        "In {}, the group consumes {} records/s while producers add {}.",
        partitions(&rows),
        rate(consumed),
        rate(produced)
    );
    finding("The consumers do not keep up with the producers", facts, advice)
}
