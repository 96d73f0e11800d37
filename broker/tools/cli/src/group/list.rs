//! `aquifer group list`

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_kafka_client::{At, Client, ClientError, GroupKind, GroupOffsets, ListedGroup, TotalLag};
use aquifer_types::Counted;
use serde::Serialize;

use crate::Outcome;
use crate::connect::ConnectionArgs;
use crate::table::{Table, cell};

/// The time limit of one scan. The next scan continues with the remaining groups.
const SCAN_LIMIT: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize)]
struct Listed<'a> {
    group: &'a str,
    protocol: &'a str,
    state: Option<&'a str>,
    kind: Option<&'static str>,
    #[serde(flatten)]
    lag: Option<Lag>,
}

/// The fields have the same meaning as in `aquifer group describe`.
#[derive(Clone, Copy, Debug, Serialize)]
struct Lag {
    lag: Option<i64>,
    partitions_without_lag: usize,
}

impl From<TotalLag> for Lag {
    fn from(total: TotalLag) -> Self {
        Self { lag: total.records, partitions_without_lag: total.without_commit + total.without_end }
    }
}

pub(super) async fn show(
    client: &Client,
    connect: &ConnectionArgs,
    kinds: &[GroupKind],
    with_lag: bool,
) -> Outcome {
    let mut groups = client.groups().await?;
    groups.retain(|group| kinds.is_empty() || group.kind.is_some_and(|kind| kinds.contains(&kind)));
    let lags = if with_lag { lags(client, &groups).await? } else { BTreeMap::new() };
    let rows = groups.iter().map(|group| Listed {
        group: &group.id,
        protocol: &group.protocol_type,
        state: group.state.as_deref(),
        kind: group.kind.map(GroupKind::name),
        lag: lags.get(&group.id).copied(),
    });
    let rows: Vec<_> = rows.collect();
    connect.print_result(&rows, text(&rows, with_lag));
    match rows.iter().find(|row| with_lag && row.lag.is_none()) {
        Some(Listed { group, .. }) => {
            let unread = Counted(rows.len() - lags.len(), "group");
            Err(format!(
                "could not read the offsets of {unread}; for the reason, run `aquifer group describe {group}`"
            )
            .into())
        }
        None => Ok(()),
    }
}

/// The lag of each group whose offsets can be read.
async fn lags(client: &Client, groups: &[ListedGroup]) -> Result<BTreeMap<String, Lag>, ClientError> {
    let topics = client.metadata(None).await?.topics;
    let (mut lags, mut unread) = (BTreeMap::new(), Vec::from_iter(groups));
    while !unread.is_empty() {
        let offsets = client.scan_offsets(&unread, None, SCAN_LIMIT).await;
        if offsets.is_empty() {
            break;
        }
        unread.retain(|group| !offsets.contains_key(&group.id));
        let partitions: BTreeSet<_> = offsets.values().flat_map(GroupOffsets::partitions).collect();
        let ends = client.known_offsets(&topics, &Vec::from_iter(partitions), At::End).await;
        lags.extend(offsets.into_iter().map(|(id, offsets)| (id, offsets.total_lag(&topics, &ends).into())));
    }
    Ok(lags)
}

fn text(rows: &[Listed<'_>], with_lag: bool) -> String {
    let [lag, omitted] = if with_lag { ["LAG", "PARTITIONS NOT COUNTED"] } else { [""; 2] };
    let mut table = Table::new(["GROUP", "PROTOCOL", "STATE", "KIND", lag, omitted]);
    for row in rows {
        let [lag, omitted] = match with_lag {
            true => [cell(row.lag.and_then(|it| it.lag)), cell(row.lag.map(|it| it.partitions_without_lag))],
            false => Default::default(),
        };
        let protocol = Some(row.protocol).filter(|protocol| !protocol.is_empty());
        table.row([row.group.to_owned(), cell(protocol), cell(row.state), cell(row.kind), lag, omitted]);
    }
    if table.is_empty() { "no groups found".to_owned() } else { table.to_string() }
}
