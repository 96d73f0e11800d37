//! [`Links`] runs a [`Worker`] for each link in the image.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use aquifer_peer::{Declined, Listener, Peers};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::LogIndex;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::broker::{Broker, LinkConfig, LinkParts};
use crate::failover::survey::{self, SURVEY};
use crate::metrics::LinkMetrics;
use crate::progress::{self, PROGRESS, PROGRESS_LIMIT};
use crate::switch::promotion::LAST_POSITIONS;
use crate::worker::Worker;
use crate::{Result, other};

/// The links of a broker. Cheap to clone.
#[derive(Clone)]
pub struct Links {
    pub(crate) broker: Arc<Broker>,
    workers: Arc<Mutex<BTreeMap<Arc<str>, Arc<Worker>>>>,
}

impl Links {
    /// Works on the links in the image until `tasks` stops. `port` connects to the other brokers, if there are any.
    pub fn start(
        config: LinkConfig,
        parts: LinkParts,
        port: Option<(&Peers, &Listener)>,
        tasks: &TaskGroup,
    ) -> Self {
        let mut images = parts.metadata.changes();
        let broker =
            Broker { parts, config, peers: port.map(|(peers, _)| peers.clone()), tasks: tasks.clone() };
        let links = Self { broker: Arc::new(broker), workers: Arc::default() };
        if let Some((_, listener)) = port {
            links.serve(listener);
        }
        let (following, stopping) = (links.clone(), tasks.stopping().clone());
        tasks.spawn("links", OnEnd::Continue, async move {
            let follow = async {
                loop {
                    images.mark_unchanged();
                    drop(following.workers());
                    if images.changed().await.is_err() {
                        return;
                    }
                }
            };
            stopping.run_until_cancelled(follow).await;
            Result::Ok(())
        });
        links
    }

    /// Answers the requests of the other brokers.
    fn serve(&self, listener: &Listener) {
        PROGRESS.serve(listener, self.clone(), |links, _, query: progress::Query| async move {
            Ok(links.worker_after(&query.link, query.after).await?.reporter.progress(query.topics.as_ref()))
        });
        SURVEY.serve(
            listener,
            self.clone(),
            |links, _, request: (String, LogIndex, survey::Query)| async move {
                let (link, after, query) = request;
                let worker = links.worker_after(&link, after).await?;
                worker.failovers.survey_here(&query).await.map_err(|error| Declined(error.message))
            },
        );
        LAST_POSITIONS.serve(
            listener,
            self.clone(),
            |links, _, (link, after): (String, LogIndex)| async move {
                let worker = links.worker_after(&link, after).await?;
                worker.groups.copy_last_positions().await.map_err(|error| Declined(error.message))
            },
        );
    }

    /// The worker for a request of another broker, which has applied the entry `after`.
    async fn worker_after(&self, link: &str, after: LogIndex) -> std::result::Result<Arc<Worker>, Declined> {
        let mut images = self.broker.parts.metadata.changes();
        let applied = timeout(PROGRESS_LIMIT, images.wait_for(|image| image.applied() >= after)).await;
        if !applied.is_ok_and(|applied| applied.is_ok()) {
            return Err(Declined("the broker's metadata is behind".to_owned()));
        }
        self.worker(link).map_err(|error| Declined(error.message))
    }

    /// The workers of the links in the current image. Starts and stops workers as necessary.
    pub(crate) fn workers(&self) -> Vec<Arc<Worker>> {
        let mut workers = self.workers.lock();
        let image = self.broker.image();
        workers.retain(|name, worker| {
            let exists = image.link(name).is_some_and(|link| worker.context.belongs_to(link));
            if !exists {
                worker.context.stopping.cancel();
            }
            exists
        });
        for link in image.links() {
            let worker = workers
                .entry(link.name.clone())
                .or_insert_with(|| Arc::new(Worker::start(self.broker.clone(), link)));
            if !link.copies() {
                worker.context.following.cancel();
            }
        }
        workers.values().cloned().collect()
    }

    /// The workers of the links that copy from their sources.
    pub(crate) fn following(&self) -> Vec<Arc<Worker>> {
        self.workers().into_iter().filter(|worker| !worker.context.following.is_cancelled()).collect()
    }

    pub(crate) fn worker(&self, name: &str) -> Result<Arc<Worker>> {
        let found = self.workers().into_iter().find(|worker| *worker.context.name == *name);
        found.ok_or_else(|| {
            other(format!("link '{name}' does not exist; `aquifer link status` lists the links"))
        })
    }

    /// The figures of each link on this broker.
    pub fn metrics(&self) -> Vec<LinkMetrics> {
        self.workers().iter().map(|worker| worker.metrics()).collect()
    }
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links").field("node", &self.broker.parts.node).finish_non_exhaustive()
    }
}
