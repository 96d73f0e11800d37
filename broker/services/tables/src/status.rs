//! The status of tables. Only its owner knows the state of a table, so a broker that is asked for the status asks the owners.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_image::{Image, TablePhase};
use aquifer_peer::codec::PackedMap;
use aquifer_peer::{Declined, Listener, Rpc, channels};
use aquifer_runtime::boxed;
use aquifer_types::tables::{TableContent, TableState, TableStatus};
use aquifer_types::{LogIndex, NodeId, TopicId, time_text};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::error::Result;
use crate::progress::Incidents;
use crate::settings::Settings;
use crate::turn::Version;
use crate::{Broker, Tables, catalog, owners};

const STATUS: Rpc<PackedMap<Query>, PackedMap<Vec<TableStatus>>> = Rpc::on(&channels::TABLE_STATUS);
const QUERY_LIMIT: Duration = Duration::from_secs(5);
/// A table is behind if its lag exceeds its interval by a quarter of the topic's retention, within these bounds.
const TOLERATED_LAG_MS: (i64, i64) = (60_000, 600_000);
/// For how long skipped or reused offsets are a warning. Their count stays.
const INCIDENT_WARNING_MS: i64 = 3_600_000;

#[derive(Serialize, Deserialize)]
struct Query {
    topics: Vec<TopicId>,
    with_columns: bool,
}

/// What a worker has found in its turns.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// The table that the other fields describe.
    pub(crate) table: Option<Uuid>,
    /// The table's `confirmed_at` at the start of the last turn.
    pub(crate) seen_at: LogIndex,
    pub(crate) error: Option<String>,
    /// The failure of a partition in a pass that has succeeded for the others, and is continued immediately.
    pub(crate) failure_during_catch_up: Option<String>,
    pub(crate) maintenance_failure: Option<String>,
    pub(crate) is_catching_up: bool,
    pub(crate) pending_offsets: u64,
    /// The table has all records that were committed before this time.
    pub(crate) complete_ms: Option<i64>,
    content: Option<TableContent>,
    columns: Arc<[(String, String)]>,
    skipped: Incidents,
    reused: Incidents,
    tolerated_lag_ms: i64,
}

impl Report {
    pub(crate) fn of(table: Uuid) -> Self {
        Self { table: Some(table), ..Self::default() }
    }

    pub(crate) fn describe(&mut self, version: &Version) {
        let Version { metadata, progress, .. } = version;
        let totals = metadata.totals();
        self.content = Some(TableContent {
            version: version.number(),
            committed_ms: metadata.last_updated_ms,
            rows: totals.rows,
            files: totals.files,
            bytes: totals.bytes,
            undecodable_rows: progress.undecodable_rows,
            skipped_offsets: progress.skipped.offsets,
            ..TableContent::default()
        });
        self.columns =
            metadata.columns().iter().map(|column| (column.name.clone(), column.kind.to_string())).collect();
        self.complete_ms = self.complete_ms.max(Some(progress.complete_ms));
        (self.skipped, self.reused) = (progress.skipped, progress.reused);
    }

    pub(crate) fn apply(&mut self, settings: &Settings) {
        let (least_ms, most_ms) = TOLERATED_LAG_MS;
        let margin_ms = settings.topic_retention_ms.map_or(most_ms, |ms| ms / 4).clamp(least_ms, most_ms);
        self.tolerated_lag_ms = settings.interval.as_millis() as i64 + margin_ms;
    }

    fn fill(&self, status: &mut TableStatus, now_ms: i64, with_columns: bool) {
        let lag_ms = if status.is_enabled {
            self.complete_ms.map(|complete_ms| (now_ms - complete_ms).max(0))
        } else {
            None
        };
        status.state = match status.state {
            TableState::Dropping => TableState::Dropping,
            _ if self.error.is_some() => TableState::Paused,
            TableState::Resuming => TableState::Resuming,
            _ if !status.is_enabled => TableState::Stopped,
            _ if self.content.is_none() => TableState::Starting,
            _ if self.is_catching_up => TableState::CatchingUp,
            _ => TableState::Current,
        };
        status.error.clone_from(&self.error);
        status.warnings = self.warnings(lag_ms, now_ms);
        let columns = if with_columns { self.columns.to_vec() } else { Vec::new() };
        status.content = self.content.clone().map(|content| TableContent {
            lag_ms,
            pending_offsets: self.pending_offsets,
            columns,
            ..content
        });
    }

    fn warnings(&self, lag_ms: Option<i64>, now_ms: i64) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(lag_ms) = lag_ms.filter(|lag_ms| *lag_ms > self.tolerated_lag_ms) {
            warnings.push(format!(
                "the table has been incomplete for {} s; check for an open transaction, and raise the topic's retention \
                 before it deletes records that the table lacks",
                lag_ms / 1_000
            ));
        }
        let is_recent =
            |incidents: Incidents| incidents.offsets > 0 && now_ms - incidents.last_ms < INCIDENT_WARNING_MS;
        if is_recent(self.skipped) {
            let Incidents { offsets, last_ms } = self.skipped;
            warnings.push(format!(
                "the topic has deleted {offsets} offsets before the table had them, last at {}",
                time_text(last_ms)
            ));
        }
        if is_recent(self.reused) {
            let Incidents { offsets, last_ms } = self.reused;
            warnings.push(format!(
                "the topic has lost {offsets} offsets whose rows stay in the table, last at {}",
                time_text(last_ms)
            ));
        }
        warnings
            .extend(self.maintenance_failure.iter().map(|reason| format!("the maintenance fails: {reason}")));
        warnings
    }
}

pub(crate) fn serve(listener: &Listener, broker: &Arc<Broker>) {
    // The listener belongs to the peers, which the broker keeps.
    STATUS.serve(listener, Arc::downgrade(broker), |broker: Weak<Broker>, _, query| async move {
        let broker = broker.upgrade().ok_or_else(|| Declined("the broker is stopping".to_owned()))?;
        // The asking broker may have just resumed or dropped a table.
        broker.current_image().await.map_err(|error| Declined(error.to_string()))?;
        Ok(respond(&broker, &query))
    });
}

/// One status for each topic of the query, in its order.
fn respond(broker: &Broker, query: &Query) -> Vec<TableStatus> {
    let (image, now_ms) = (broker.image(), broker.parts.clock.wall_ms());
    let reports = broker.reports.lock();
    let status = |topic: &TopicId| {
        let mut status = recorded(&image, *topic);
        let table = image.table(*topic);
        // The report may still describe a table that was dropped.
        let is_current =
            |report: &&Report| report.table == table.map(|table| table.id) || report.table.is_none();
        let awaits_resume = |report: &&Report| {
            table.is_some_and(|table| {
                table.phase == TablePhase::Resuming && report.seen_at < table.confirmed_at
            })
        };
        if let Some(report) = reports.get(topic).filter(|report| is_current(report) && !awaits_resume(report))
        {
            report.fill(&mut status, now_ms, query.with_columns);
        }
        status
    };
    query.topics.iter().map(status).collect()
}

/// What the metadata has about a table.
fn recorded(image: &Image, topic: TopicId) -> TableStatus {
    let (table, live) = (image.table(topic), image.topic(image.present_topic_id(topic)));
    let name = live
        .map(|live| &live.name)
        .or(table.map(|table| &table.topic_name))
        .map(ToString::to_string)
        .unwrap_or_default();
    TableStatus {
        table: name.clone(),
        topic: name,
        state: match table.map(|table| table.phase) {
            None | Some(TablePhase::Active) => TableState::Starting,
            Some(TablePhase::Resuming) => TableState::Resuming,
            Some(TablePhase::Dropping) => TableState::Dropping,
        },
        location: table.map(|table| format!("{}/{}", table.warehouse, table.folder)),
        is_enabled: live.is_some_and(aquifer_image::Topic::feeds_table),
        ..TableStatus::default()
    }
}

impl Tables {
    /// The status of all tables, or of the one with this name, with its columns.
    ///
    /// # Errors
    /// The quorum is unavailable.
    #[boxed]
    pub async fn status(&self, name: Option<&str>) -> Result<Vec<TableStatus>> {
        let image = self.0.current_image().await?;
        let tables =
            catalog::all_names(&image).into_iter().filter(|(table, _)| name.is_none_or(|name| name == table));
        let mut by_owner: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, topic) in tables {
            by_owner.entry(owners::owner(&image, topic)).or_default().push((name, topic));
        }
        let queries =
            by_owner.into_iter().map(|(owner, tables)| self.ask(&image, owner, tables, name.is_some()));
        let mut all = join_all(queries).await.concat();
        all.sort_by(|one, other| one.table.cmp(&other.table));
        Ok(all)
    }

    /// The status of the tables that this broker owns, without their columns. The tables of deleted topics have the names of their
    /// folders. It reads only memory.
    pub fn owned(&self) -> Vec<TableStatus> {
        let topics: Vec<_> = self.0.reports.lock().keys().copied().collect();
        let (image, statuses) =
            (self.0.image(), respond(&self.0, &Query { topics: topics.clone(), with_columns: false }));
        let named = topics.into_iter().zip(statuses).filter_map(|(topic, status)| {
            match image.topic(image.present_topic_id(topic)) {
                Some(_) => Some(status),
                None => Some(TableStatus { table: image.table(topic)?.folder.to_string(), ..status }),
            }
        });
        named.collect()
    }

    async fn ask(
        &self,
        image: &Image,
        owner: Option<NodeId>,
        tables: Vec<(String, TopicId)>,
        with_columns: bool,
    ) -> Vec<TableStatus> {
        let query = Query { topics: tables.iter().map(|(_, topic)| *topic).collect(), with_columns };
        let response = match (owner, &self.0.peers) {
            (None, _) => Err("no broker is serving".to_owned()),
            (Some(owner), Some(peers)) if owner != self.0.parts.node => {
                let response = STATUS.call(peers, owner, &query, QUERY_LIMIT).await;
                response.map_err(|error| format!("its owner, broker {owner}, does not respond: {error}"))
            }
            _ => Ok(respond(&self.0, &query)),
        };
        let unknown = |topic, reason: &String| TableStatus {
            state: TableState::Unknown,
            error: Some(reason.clone()),
            ..recorded(image, topic)
        };
        let statuses = response
            .unwrap_or_else(|reason| query.topics.iter().map(|topic| unknown(*topic, &reason)).collect());
        let complete = |((table, topic), status)| {
            let settings = Settings::of(&self.0.parts, image, topic);
            TableStatus {
                table,
                owner: owner.map(NodeId::get),
                format: settings.topic.map(|_| settings.format),
                ..status
            }
        };
        tables.into_iter().zip(statuses).map(complete).collect()
    }
}
