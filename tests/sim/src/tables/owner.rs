//! Runs the tables of a process, and stops their owner at a chosen step of a commit.
//!
//! The product has no hooks for this. Before each poll of the owner, the step is derived from what has changed in the warehouse and in
//! the metadata since the previous poll.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_heartbeat::Port;
use aquifer_image::TableVersion;
use aquifer_lifecycle::{Broker, BrokerDeps};
use aquifer_objects::StoreOptions;
use aquifer_runtime::OnEnd;
use aquifer_tables::{TableOptions, Tables, TablesParts};
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::FutureExt as _;
use tokio::sync::oneshot;

use super::{WAREHOUSE_URL, Warehouse};
use crate::process::Body;

/// What an owner has just done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    DataFile,
    Manifest,
    ManifestList,
    MetadataFile,
    /// The quorum has made the metadata file the current one.
    Decision,
    /// The copy of that file for readers without the catalog.
    Copy,
    Hint,
    /// A sweep has deleted a file.
    Deletion,
}

impl Step {
    pub(super) const ALL: [Self; 8] = [
        Self::DataFile,
        Self::Manifest,
        Self::ManifestList,
        Self::MetadataFile,
        Self::Decision,
        Self::Copy,
        Self::Hint,
        Self::Deletion,
    ];
}

#[derive(Debug)]
pub(super) struct Trap {
    pub(super) step: Step,
    pub(super) report: oneshot::Sender<Caught>,
}

#[derive(Debug)]
pub(super) struct Caught {
    pub(super) node: NodeId,
    /// The owner continues when this is dropped.
    pub(super) release: oneshot::Sender<()>,
}

/// The warehouse and the table's version, as of the previous poll.
struct Observer {
    warehouse: Arc<Warehouse>,
    metadata: MetadataClient,
    objects: BTreeMap<String, u64>,
    version: Option<TableVersion>,
    hint: Option<Bytes>,
}

/// Starts the tables of a process.
pub(crate) fn start_owner(
    warehouse: &Arc<Warehouse>,
    deps: &BrokerDeps,
    broker: &Broker,
    port: &Port,
    body: &Body,
) {
    let options = StoreOptions { time_limit: Duration::from_secs(3), ..StoreOptions::default() };
    let (store, store_process) = warehouse.store.attach(&options, deps.clock.clone(), deps.random.clone());
    let parts = TablesParts {
        node: broker.node,
        options: TableOptions { store_url: Some(WAREHOUSE_URL.to_owned()), ..TableOptions::default() },
        topic_defaults: BTreeMap::new(),
        open_warehouse: Box::new(move |_| ready(Ok(store.clone())).boxed()),
        registry: None,
        metadata: broker.metadata.clone(),
        partitions: broker.partitions.clone(),
        clock: deps.clock.clone(),
        random: deps.random.clone(),
    };
    let tables = Tables::new(parts, Some((&port.peers, &port.listener)));
    let (warehouse, metadata) = (Arc::clone(warehouse), broker.metadata.clone());
    let (simulated, stopping, dead) =
        (warehouse.store.clone(), body.tasks.serving.stopping().clone(), body.dead.clone());
    let observer = Observer { warehouse, metadata, objects: BTreeMap::new(), version: None, hint: None };
    let work = run_with_traps(tables, broker.node, observer);
    body.tasks.serving.spawn("tables", OnEnd::Continue, async move {
        tokio::select! {
            biased;
            () = dead.cancelled() => simulated.kill(store_process),
            () = stopping.cancelled() => {}
            () = work => {}
        }
        Ok::<_, Infallible>(())
    });
}

async fn run_with_traps(tables: Tables, node: NodeId, mut observer: Observer) {
    let mut work = tables.run();
    loop {
        let next_trap = poll_fn(|context| {
            let is_owner = !tables.owned().is_empty();
            match is_owner.then(|| observer.sprung_trap()).flatten() {
                Some(trap) => Poll::Ready(Some(trap)),
                None => work.poll_unpin(context).map(|()| None),
            }
        });
        let Some(trap) = next_trap.await else { return };
        let (release, released) = oneshot::channel();
        _ = trap.report.send(Caught { node, release });
        _ = released.await;
    }
}

impl Observer {
    /// Several steps at once are those of other owners, or happened before this process became the owner.
    fn sprung_trap(&mut self) -> Option<Trap> {
        let steps = self.new_steps();
        self.warehouse.trap.lock().take_if(|trap| steps == [trap.step].into())
    }

    fn new_steps(&mut self) -> BTreeSet<Step> {
        let (store, image) = (&self.warehouse.store, self.metadata.image());
        let Some((_, table)) = image.tables().next() else { return BTreeSet::new() };
        let (objects, hint) = (store.objects(), store.content(&super::reader::hint_key(table)));
        let is_manifest_list =
            |key| store.content(key).is_some_and(|file| aquifer_iceberg::decode_manifest_list(&file).is_ok());
        let written = objects.keys().filter(|key| !self.objects.contains_key(*key)).map(|key| {
            match key.rsplit('.').next() {
                Some("parquet") => Step::DataFile,
                Some("avro") if is_manifest_list(key) => Step::ManifestList,
                Some("avro") => Step::Manifest,
                Some("json") if key.contains("/commits/") => Step::MetadataFile,
                Some("json") => Step::Copy,
                _ => Step::Hint,
            }
        });
        let mut steps: BTreeSet<_> = written.collect();
        steps.extend((table.current != self.version).then_some(Step::Decision));
        steps.extend((hint != self.hint).then_some(Step::Hint));
        steps.extend(self.objects.keys().any(|key| !objects.contains_key(key)).then_some(Step::Deletion));
        (self.objects, self.version, self.hint) = (objects, table.current, hint);
        steps
    }
}
