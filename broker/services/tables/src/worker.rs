//! The turns of one table, and the time between them.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, Table, TablePhase, TableStep, TableVersion, Topic};
use aquifer_runtime::Backoff;
use aquifer_schemas::SchemaId;
use aquifer_types::TopicId;
use futures::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use crate::error::{Result, TableError};
use crate::folder::{self, Folder};
use crate::settings::Settings;
use crate::status::Report;
use crate::turn::{Turn, Version};
use crate::{Broker, append, maintenance, owners};

const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(30);
/// The sweeps within `table.history.ms`.
const SWEEPS_PER_HISTORY: u64 = 12;

/// What an owner remembers between two turns. A new owner does without it.
struct Worker {
    broker: Arc<Broker>,
    /// The first id of the topic.
    topic: TopicId,
    /// The version that readers without the catalog are known to find.
    published: Option<TableVersion>,
    /// The partition with which the next append begins.
    first_partition: i32,
    /// The schemas that have stopped the last append.
    unusable_schemas: BTreeSet<SchemaId>,
    last_sweep: Option<Instant>,
    deletion: maintenance::Deletion,
    report: Report,
}

/// When the next turn begins, unless an error delays it.
enum Next {
    Immediately,
    AfterInterval,
}

pub(crate) fn is_ours(broker: &Broker, image: &Image, topic: TopicId) -> bool {
    owners::is_wanted(image, topic) && owners::owner(image, topic) == Some(broker.parts.node)
}

/// Returns when the table is gone, or has another owner.
pub(crate) async fn run(broker: Arc<Broker>, topic: TopicId, wake: Arc<Notify>) {
    let mut worker = Worker::new(Arc::clone(&broker), topic);
    let mut backoff = Backoff::new(FIRST_RETRY, LONGEST_RETRY);
    loop {
        let permit = broker.turns.acquire().await;
        if !is_ours(&broker, &broker.image(), topic) {
            broker.reports.lock().remove(&topic);
            return;
        }
        let began = Instant::now();
        let outcome = AssertUnwindSafe(worker.take_turn().boxed()).catch_unwind().await;
        drop(permit);
        let outcome = outcome.unwrap_or_else(|_| {
            Err("the conversion has panicked; see the owner's log, and report this bug".to_owned().into())
        });
        let settings = Settings::of(&broker.parts, &broker.image(), topic);
        let next_turn = match &outcome {
            Ok(Next::Immediately) => began,
            Ok(Next::AfterInterval) => began + settings.interval,
            Err(_) => Instant::now() + backoff.next_delay(),
        };
        if outcome.is_ok() {
            backoff.reset();
        }
        worker.record(&settings, outcome.err());
        _ = timeout_at(next_turn, wake.notified()).await;
    }
}

impl Worker {
    fn new(broker: Arc<Broker>, topic: TopicId) -> Self {
        let (unusable_schemas, deletion, report) = Default::default();
        Self {
            broker,
            topic,
            published: None,
            first_partition: 0,
            unusable_schemas,
            last_sweep: None,
            deletion,
            report,
        }
    }

    async fn take_turn(&mut self) -> Result<Next> {
        let broker = Arc::clone(&self.broker);
        let image = broker.current_image().await?;
        let settings = Settings::of(&broker.parts, &image, self.topic);
        let Some(table) = image.table(self.topic).cloned() else {
            let Some(topic) = settings.feeding_topic() else { return Ok(Next::AfterInterval) };
            return self.create(topic, &settings).await.map(|()| Next::Immediately);
        };
        if self.report.table != Some(table.id) {
            *self = Self::new(Arc::clone(&broker), self.topic);
            self.report = Report::of(table.id);
        }
        self.report.seen_at = table.confirmed_at;
        if image.is_table_paused(&table) {
            return Err(paused_after_recovery(&table));
        }
        // An image keeps all ranges of its time in memory.
        drop(image);
        let folder = Folder::new(broker.warehouse(&table.warehouse).await?, &table);
        let turn = Turn { broker: &broker, topic: self.topic, table, folder, settings };
        match turn.table.phase {
            TablePhase::Active => self.advance(&turn).boxed().await,
            TablePhase::Resuming => {
                // The status must not show the ended pause once the commit is visible.
                broker.reports.lock().remove(&self.topic);
                maintenance::resume(&turn, &self.unusable_schemas).boxed().await?;
                self.report = Report::of(turn.table.id);
                Ok(Next::Immediately)
            }
            TablePhase::Dropping => self.deletion.proceed(&turn).boxed().await.map(|()| Next::Immediately),
        }
    }

    async fn create(&mut self, topic: &Topic, settings: &Settings) -> Result<()> {
        *self = Self::new(Arc::clone(&self.broker), self.topic);
        check_erasure(settings)?;
        let (id, warehouse) = (self.broker.parts.random.uuid(), self.broker.warehouse_url()?.to_owned());
        let folder = folder::name_for(&topic.name, id);
        self.broker.propose(self.topic, id, TableStep::Create { warehouse, folder: folder.clone() }).await?;
        info!(topic = &*topic.name, folder, "created a table");
        Ok(())
    }

    async fn advance(&mut self, turn: &Turn<'_>) -> Result<Next> {
        let mut version = turn.load().await?;
        if version.id.is_none() {
            turn.draft(&version).commit(None, &mut version).await?;
        } else if self.published != version.id {
            turn.publish(&version).await?;
        }
        self.published = version.id;
        self.report.describe(&version);
        turn.check_for_foreign_version(&version).await?;

        let appended = self.append(turn, &mut version).await;
        // A partition or a schema that stops the append is no reason to neglect the files.
        let can_maintain = matches!(appended, Ok(_) | Err(TableError::Other(_)));
        if can_maintain {
            let maintained = self.maintain(turn, &mut version).await;
            self.record_maintenance(turn, maintained);
        }
        self.report.describe(&version);
        appended
    }

    async fn append(&mut self, turn: &Turn<'_>, version: &mut Version) -> Result<Next> {
        let Some(topic) = turn.settings.feeding_topic() else { return Ok(Next::AfterInterval) };
        check_erasure(&turn.settings)?;
        let pass = append::run(turn, version, topic, self.first_partition).await?;
        self.published = version.id;
        self.first_partition = pass.next_partition;
        self.unusable_schemas = pass.unusable_schemas;
        self.report.pending_offsets = pass.pending_offsets;
        self.report.is_catching_up = pass.complete_ms.is_none();
        self.report.complete_ms = self.report.complete_ms.max(pass.complete_ms);
        self.report.failure_during_catch_up = None;
        match pass.failure {
            // The other partitions must not wait for the retry of a failed one.
            Some(failure) if pass.was_cut_short => self.report.failure_during_catch_up = Some(failure),
            Some(failure) => return Err(failure.into()),
            None => {}
        }
        Ok(if pass.was_cut_short { Next::Immediately } else { Next::AfterInterval })
    }

    async fn maintain(&mut self, turn: &Turn<'_>, version: &mut Version) -> Result<()> {
        let period = Duration::from_millis(turn.settings.history_ms.unsigned_abs() / SWEEPS_PER_HISTORY);
        // A failure is retried in every turn, so that its warning stays true.
        let is_sweep_due = self.last_sweep.is_none_or(|last| last.elapsed() >= period)
            || self.report.maintenance_failure.is_some();
        maintenance::run(turn, version, is_sweep_due).await?;
        self.published = version.id;
        if is_sweep_due {
            self.last_sweep = Some(Instant::now());
        }
        Ok(())
    }

    fn record_maintenance(&mut self, turn: &Turn<'_>, outcome: Result<()>) {
        if matches!(outcome, Err(TableError::Superseded)) {
            return;
        }
        let failure = outcome.err().map(|error| error.to_string());
        if let (None, Some(reason)) = (&self.report.maintenance_failure, &failure) {
            warn!(topic = &*turn.table.topic_name, reason, "could not maintain a table; retrying");
        }
        self.report.maintenance_failure = failure;
    }

    fn record(&mut self, settings: &Settings, error: Option<TableError>) {
        if matches!(error, Some(TableError::Superseded)) {
            return;
        }
        let error = error.map(|error| error.to_string()).or(self.report.failure_during_catch_up.take());
        let topic = settings.topic.as_ref().map_or("(deleted)", |topic| &topic.name);
        match (&self.report.error, &error) {
            (None, Some(reason)) => warn!(topic, reason, "a table is paused; retrying"),
            (Some(_), None) => info!(topic, "a table is no longer paused"),
            _ => {}
        }
        self.report.error = error;
        self.report.apply(settings);
        self.broker.reports.lock().insert(self.topic, self.report.clone());
    }
}

/// The configs of a topic cannot combine both, but a default of the brokers can.
fn check_erasure(settings: &Settings) -> Result<()> {
    if settings.has_erasure_deadline {
        let reason = "the topic has an erasure deadline, which a table cannot meet; remove the deadline, or disable and drop the table";
        return Err(reason.to_owned().into());
    }
    Ok(())
}

fn paused_after_recovery(table: &Table) -> TableError {
    format!(
        "the cluster was restored or given a new quorum, so {}/{} may have rows that the topic has lost; if this cluster replaces the \
         original, run `aquifer table resume`; if it is a copy, run `aquifer table drop --keep-files`, which builds a table in a new folder",
        table.warehouse, table.folder
    )
    .into()
}
