//! Batches the responses of the feed. Without that, each upload in the cluster would wake every broker twice.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_types::{LogIndex, NodeId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

/// How long a request collects [routine](aquifer_image::Command::is_routine) entries.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Above this number, the brokers without a waiting request are forgotten.
const MAX_READERS: usize = 4_096;

/// The entries that brokers must receive without a delay.
#[derive(Default)]
pub(crate) struct Pacing {
    urgent: watch::Sender<LogIndex>,
    awaited: Mutex<BTreeMap<NodeId, watch::Sender<LogIndex>>>,
}

impl Pacing {
    /// Sends the entries through `index` to all brokers immediately.
    pub(crate) fn flush(&self, index: LogIndex) {
        self.urgent.send_replace(index);
    }

    /// Sends the entries through `index` to `reader` as soon as this controller has them.
    pub(crate) fn flush_to(&self, reader: NodeId, index: LogIndex) {
        self.awaited_by(reader).send_modify(|awaited| *awaited = index.max(*awaited));
    }

    /// Waits until a request for the entries after `after` may be answered.
    pub(crate) async fn wait(&self, reader: NodeId, after: LogIndex) {
        let passed = |mut index: watch::Receiver<LogIndex>| async move {
            drop(index.wait_for(|index| *index > after).await);
        };
        tokio::select! {
            biased;
            () = passed(self.urgent.subscribe()) => {}
            () = passed(self.awaited_by(reader).subscribe()) => {}
            () = sleep(BATCH_INTERVAL) => {}
        }
    }

    fn awaited_by(&self, reader: NodeId) -> watch::Sender<LogIndex> {
        let mut awaited = self.awaited.lock();
        if awaited.len() > MAX_READERS {
            awaited.retain(|_, index| !index.is_closed());
        }
        awaited.entry(reader).or_default().clone()
    }
}
