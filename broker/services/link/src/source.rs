//! Keeps the view of a link's source current.

use std::sync::Arc;
use std::time::Duration;

use aquifer_kafka_client::Client;
use futures::future::join;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::broker::Broker;
use crate::failures::{CONNECTION, Failures};
use crate::view::{ROUND_INTERVAL, View, all_topics_request, connect};
use crate::{ErrorKind, Result, other};

/// The shortest time between two requests for the metadata.
const REFRESH_PAUSE: Duration = Duration::from_millis(200);

/// The newest [`View`] of a link's source.
pub(crate) struct Source {
    views: watch::Sender<Option<Arc<View>>>,
    is_stale: Notify,
    failures: Arc<Failures>,
}

impl Source {
    pub(crate) fn new(failures: Arc<Failures>) -> Self {
        Self { views: watch::Sender::default(), is_stale: Notify::new(), failures }
    }

    /// The newest view. It remains available while the source does not respond.
    pub(crate) fn view(&self) -> Result<Arc<View>> {
        let view = self.views.borrow().clone();
        view.ok_or_else(|| {
            self.failures
                .of_connection()
                .unwrap_or_else(|| other("the broker is still connecting to the source"))
        })
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.views.subscribe()
    }

    /// Requests new metadata, because a request has failed.
    pub(crate) fn refresh(&self) {
        self.is_stale.notify_one();
    }

    /// Waits for the first view.
    pub(crate) async fn connected(&self) {
        // The channel cannot close while `self` has its sender.
        let _ = self.changes().wait_for(Option::is_some).await;
    }

    /// Keeps the view current. The client is replaced when its file changes, and after a failure, so that it has the current credentials.
    pub(crate) async fn watch(self: Arc<Self>, broker: Arc<Broker>, link: Arc<str>, cluster: String) {
        let mut connected: Option<(Arc<Client>, Vec<u8>)> = None;
        loop {
            let began = Instant::now();
            let read = async {
                let (config, version) = broker.source_config(&link)?;
                let client = match connected.take().filter(|(_, known)| *known == version) {
                    Some((client, _)) => client,
                    None => Arc::new(connect(config)?),
                };
                let view = View::read(client.clone()).await?.or_newer(self.view().ok().as_deref()).await;
                if view.cluster != cluster {
                    self.views.send_replace(None);
                    return Err(ErrorKind::Configuration.error(format!(
                        "bootstrap.servers leads to cluster {}, but the link's source is cluster {cluster}",
                        view.cluster
                    )));
                }
                connected = Some((client, version));
                self.views.send_replace(Some(Arc::new(view)));
                Ok(())
            };
            let result = read.await;
            let has_failed = result.is_err();
            self.failures.report(CONNECTION, result);
            if has_failed {
                sleep(5 * REFRESH_PAUSE).await;
            } else {
                sleep((2 * began.elapsed()).clamp(REFRESH_PAUSE, ROUND_INTERVAL)).await;
                let _ = timeout(ROUND_INTERVAL, self.is_stale.notified()).await;
            }
        }
    }

    /// Compares the view with each broker's in turn.
    pub(crate) async fn cross_check(self: Arc<Self>) {
        for turn in 0_usize.. {
            join(self.check_one_broker(turn), sleep(ROUND_INTERVAL)).await;
        }
    }

    async fn check_one_broker(&self, turn: usize) {
        let Ok(view) = self.view() else { return };
        if view.brokers.len() < 2 {
            return;
        }
        let address = &view.brokers[turn % view.brokers.len()];
        match view.newer_at(address, &all_topics_request()).await {
            Ok(None) => {}
            Err(_) => self.refresh(),
            Ok(Some(newer)) => {
                self.refresh();
                // The regular request may be waiting for a broker that hangs.
                self.views.send_if_modified(|current| {
                    let is_unchanged = current.as_ref().is_some_and(|current| Arc::ptr_eq(current, &view));
                    if is_unchanged {
                        *current = Some(Arc::new(newer));
                    }
                    is_unchanged
                });
            }
        }
    }
}
