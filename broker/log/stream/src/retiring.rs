//! Uploads the last records of deleted topics that have a grace period, and then closes their streams.

use std::convert::Infallible;
use std::sync::Arc;

use crate::Streams;
use crate::shared::Shared;
use crate::stream::StreamInner;

impl Shared {
    /// Closes the stream of a deleted topic. It is forgotten when its batches are uploaded, and cannot be opened again before.
    pub(crate) fn retire(&self, stream: &Arc<StreamInner>) {
        if stream.retire() {
            self.retiring.lock().push(Arc::clone(stream));
            self.signals.retired.notify_one();
        }
    }
}

/// Runs until the streams stop.
pub(crate) async fn run(streams: Streams) -> Result<(), Infallible> {
    streams.0.context.stop.run_until_cancelled(drain(&streams)).await;
    Ok(())
}

async fn drain(streams: &Streams) {
    let Streams(shared) = streams;
    loop {
        shared.signals.retired.notified().await;
        let retired = std::mem::take(&mut *shared.retiring.lock());
        // The flush also waits for checkpoints that are being uploaded.
        if streams.flush().await.is_err() {
            return std::future::pending().await;
        }
        for stream in retired {
            stream.remove();
            let mut open = shared.streams.lock();
            if open.get(&stream.data).is_some_and(|known| Arc::ptr_eq(known, &stream)) {
                open.remove(&stream.data);
            }
        }
    }
}
