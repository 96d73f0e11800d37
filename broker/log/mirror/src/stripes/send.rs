//! The owner's end of the stripes.

use std::collections::VecDeque;
use std::convert::Infallible;

use aquifer_peer::{Peers, StreamError, StreamSender};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{NodeId, SegmentId};
use aquifer_wal::WalConfig;
use bytes::Bytes;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tracing::debug;

use super::{STRIPED_BYTES, STRIPES, Stripe, WAL_STRIPE};
use crate::channels::OPEN_LIMIT;

/// Sends the frames of one segment to one mirror.
#[derive(Clone, Debug)]
pub(crate) struct StripedSender {
    pub(crate) peers: Peers,
    pub(crate) tasks: TaskGroup,
    pub(crate) mirror: NodeId,
    pub(crate) segment: SegmentId,
}

/// An event that the task of a stripe reports.
enum Event {
    Opened(OpenStripe),
    Broken(StreamError),
}

struct OpenStripe {
    index: u8,
    /// The WAL's writer bounds this queue, because it sends no more than the mirror has granted.
    frames: UnboundedSender<Bytes>,
}

impl StripedSender {
    /// Sends the frames of `queue` until it is closed.
    ///
    /// # Errors
    /// The main connection or a stripe has broken. The mirror then has a prefix of the frames.
    pub(crate) async fn send_all(
        &self,
        mut main: StreamSender,
        mut queue: UnboundedReceiver<Bytes>,
    ) -> Result<(), StreamError> {
        let (report, mut events) = mpsc::unbounded_channel();
        let (mut unopened, mut stripes) = (0..STRIPES, VecDeque::new());
        let mut frames = Vec::new();
        loop {
            let count = tokio::select! {
                biased;
                Some(event) = events.recv() => {
                    match event {
                        Event::Opened(stripe) => stripes.push_back(stripe),
                        Event::Broken(error) => return Err(error),
                    }
                    continue;
                }
                count = queue.recv_many(&mut frames, WalConfig::MAX_IN_FLIGHT) => count,
            };
            if count == 0 {
                break;
            }
            for frame in frames.iter_mut().filter(|frame| frame.len() >= STRIPED_BYTES) {
                unopened.by_ref().for_each(|index| self.spawn_stripe(index, report.clone()));
                if let Some(stripe) = stripes.pop_front() {
                    let striped = std::mem::replace(frame, Bytes::copy_from_slice(&[stripe.index]));
                    // A stripe that has ended has reported its error.
                    let _ = stripe.frames.send(striped);
                    stripes.push_back(stripe);
                }
            }
            // With one write, the mirror is woken once, and syncs the frames together.
            main.send_checked(frames.drain(..)).await?;
        }
        // The segment has ended, so it does not matter whether the mirror is notified.
        let _ = main.end().await;
        Ok(())
    }

    fn spawn_stripe(&self, index: u8, report: UnboundedSender<Event>) {
        let sender = self.clone();
        self.tasks.spawn("wal-stripe", OnEnd::Continue, async move {
            let ended = sender.tasks.stopping().run_until_cancelled(sender.run_stripe(index, &report)).await;
            if let Some(Err(error)) = ended {
                let _ = report.send(Event::Broken(error));
            }
            Ok::<_, Infallible>(())
        });
    }

    /// A stripe that cannot be opened is not an error, because no frame depends on it yet.
    async fn run_stripe(&self, index: u8, report: &UnboundedSender<Event>) -> Result<(), StreamError> {
        let Self { mirror, segment, .. } = *self;
        let opening = Stripe { segment, index };
        let (mut stream, _replies) = match WAL_STRIPE.open(&self.peers, mirror, &opening, OPEN_LIMIT).await {
            Ok(opened) => opened,
            Err(error) => {
                debug!(%mirror, %segment, %error, "could not open an additional connection to a WAL mirror");
                return Ok(());
            }
        };
        let (frames, mut queue) = mpsc::unbounded_channel();
        // If the main connection has ended meanwhile, this closes the queue.
        let _ = report.send(Event::Opened(OpenStripe { index, frames }));
        while let Some(frame) = queue.recv().await {
            stream.send_checked([frame]).await?;
        }
        let _ = stream.end().await;
        Ok(())
    }
}
