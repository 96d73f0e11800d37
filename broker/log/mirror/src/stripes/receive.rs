//! The mirror's end of the stripes.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_peer::{Declined, Listener, Serve, StreamError, StreamReceiver};
use aquifer_types::{NodeId, SegmentId};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{STRIPES, Stripe, WAL_STRIPE};

/// A frame of a stripe, or the error that has ended the stripe.
type Received = Result<Bytes, StreamError>;
/// The stripes that their owners may still open.
type Expected = BTreeMap<(NodeId, Stripe), mpsc::Sender<Received>>;

/// Accepts stripes, and passes their frames to the [`Frames`] of their copy.
#[derive(Clone, Debug, Default)]
pub(crate) struct StripeServer {
    expected: Arc<Mutex<Expected>>,
}

impl StripeServer {
    pub(crate) fn serve(listener: &Listener) -> Self {
        let server = Self::default();
        WAL_STRIPE.serve_streams(listener, server.clone(), |server, caller, stripe| {
            std::future::ready(server.accept(caller.node, stripe))
        });
        server
    }

    /// Begins to accept the stripes of the copy that `main` is the main connection of.
    pub(crate) fn frames(&self, segment: SegmentId, main: StreamReceiver) -> Frames {
        let expect = |index| {
            let (sender, receiver) = mpsc::channel(1);
            self.expected.lock().insert((main.node(), Stripe { segment, index }), sender);
            receiver
        };
        let stripes = (0..STRIPES).map(expect).collect();
        Frames { server: self.clone(), segment, main, stripes, referenced: None }
    }

    fn accept(&self, owner: NodeId, stripe: Stripe) -> Result<Serve, Declined> {
        let Some(frames) = self.expected.lock().remove(&(owner, stripe)) else {
            let Stripe { segment, index } = stripe;
            return Err(Declined(format!("stripe {index} of WAL segment {segment} is not expected here")));
        };
        Ok(Box::new(move |replies, stream| {
            Box::pin(async move {
                let _open = replies;
                tokio::select! {
                    biased;
                    () = frames.closed() => {}
                    () = forward_frames(stream, &frames) => {}
                }
            })
        }))
    }
}

async fn forward_frames(mut stream: StreamReceiver, frames: &mpsc::Sender<Received>) {
    // After an error, the stream reports its end.
    while let Some(received) = stream.receive().await.transpose() {
        if frames.send(received).await.is_err() {
            return;
        }
    }
}

/// Why a copy receives no more frames.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error("the owner referred to a frame on stripe {0}, which has ended or does not exist")]
    NoStripe(u8),
}

/// The frames of one copy, in the order in which its owner wrote them.
#[derive(Debug)]
pub(crate) struct Frames {
    server: StripeServer,
    segment: SegmentId,
    main: StreamReceiver,
    stripes: Vec<mpsc::Receiver<Received>>,
    /// The stripe of the next frame, if the reference has arrived and the frame has not.
    referenced: Option<u8>,
}

impl Frames {
    pub(crate) fn owner(&self) -> NodeId {
        self.main.node()
    }

    /// Returns the next frame, or `None` after the owner has ended the copy. Cancel-safe.
    pub(crate) async fn receive(&mut self) -> Result<Option<Bytes>, ReceiveError> {
        let index = match self.referenced {
            Some(index) => index,
            None => match self.main.receive().await? {
                // The header of a frame alone is longer.
                Some(reference) if reference.len() == 1 => *self.referenced.insert(reference[0]),
                frame => return Ok(frame),
            },
        };
        let stripe = self.stripes.get_mut(usize::from(index)).ok_or(ReceiveError::NoStripe(index))?;
        let frame = stripe.recv().await.ok_or(ReceiveError::NoStripe(index))??;
        self.referenced = None;
        Ok(Some(frame))
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        let mut expected = self.server.expected.lock();
        for index in 0..STRIPES {
            expected.remove(&(self.owner(), Stripe { segment: self.segment, index }));
        }
    }
}
