//! An in-process connection from a writer to a mirror, which can be delayed, stalled or cut.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aquifer_runtime::{CancellationToken, OnEnd, TaskGroup};
use aquifer_wal::{CopyOf, Mirror, MirrorAcks, MirrorCopy, MirrorStore};
use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::time::sleep;

/// The network conditions between two nodes. They outlive individual connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wire {
    latency_ms: Arc<AtomicU64>,
    stuck: Arc<AtomicBool>,
    cut: CancellationToken,
}

impl Wire {
    pub(crate) fn new(latency_ms: u64) -> Self {
        let wire = Self::default();
        wire.set_latency_ms(latency_ms);
        wire
    }

    /// Sets the time that each frame and each acknowledgement takes. They do not overlap, as on a saturated link.
    pub(crate) fn set_latency_ms(&self, latency_ms: u64) {
        self.latency_ms.store(latency_ms, Ordering::Relaxed);
    }

    /// Stops all delivery without reporting an error.
    pub(crate) fn stick(&self) {
        self.stuck.store(true, Ordering::Relaxed);
    }

    /// The connection ends.
    pub(crate) fn cut(&self) {
        self.cut.cancel();
    }

    async fn pass(&self) {
        sleep(Duration::from_millis(self.latency_ms.load(Ordering::Relaxed))).await;
        if self.stuck.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Connection(mpsc::UnboundedSender<Bytes>);

impl Mirror for Connection {
    fn send(&mut self, frame: Bytes) {
        // Sending fails once the wire is cut, which has already been reported through the acks.
        let _ = self.0.send(frame);
    }
}

impl Connection {
    pub(crate) fn connect(
        store: Option<MirrorStore>,
        of: CopyOf,
        wire: Wire,
        acks: MirrorAcks,
        tasks: &TaskGroup,
    ) -> Box<dyn Mirror> {
        let (sender, frames) = mpsc::unbounded_channel();
        tasks.spawn("connection", OnEnd::Continue, async move {
            let result = match store {
                None => Err("nobody is there".to_owned()),
                Some(store) => tokio::select! {
                    result = serve(&store, of, &wire, frames, &acks) => result,
                    () = wire.cut.cancelled() => Err("its connection ended".to_owned()),
                },
            };
            if let Err(reason) = result {
                acks.lost(reason);
            }
            Ok::<_, String>(())
        });
        Box::new(Self(sender))
    }
}

async fn serve(
    store: &MirrorStore,
    of: CopyOf,
    wire: &Wire,
    mut frames: mpsc::UnboundedReceiver<Bytes>,
    acks: &MirrorAcks,
) -> Result<(), String> {
    wire.pass().await;
    let copy: MirrorCopy = store.begin(of).map_err(|refusal| refusal.to_string())?;
    let mut progress = copy.progress();
    let forward = async {
        loop {
            let told = *progress.borrow_and_update();
            wire.pass().await;
            acks.durable(told.frames);
            acks.granted(told.granted_bytes);
            if progress.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    };
    let receive = async {
        while let Some(frame) = frames.recv().await {
            wire.pass().await;
            copy.append(frame).map_err(|refusal| refusal.to_string())?;
        }
        Ok(())
    };
    tokio::select! {
        result = receive => result,
        () = forward => unreachable!("it goes on for ever"),
    }
}
