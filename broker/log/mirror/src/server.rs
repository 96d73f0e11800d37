use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{Image, Segment, SegmentState};
use aquifer_peer::{Caller, Declined, Listener, Serve, StreamSender};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{BrokerEpoch, LogIndex, NodeId, SegmentId};
use aquifer_wal::{Completeness, MirrorCopy, MirrorError, MirrorStore, SealedTail};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::timeout;
use tracing::{debug, info};

use crate::LogDamage;
use crate::channels::{
    Copy, MirrorReply, READ_BYTES, Read, Seal, Sealed, WAL_MIRROR, WAL_READ, WAL_SEAL, join_frames,
};
use crate::stripes::{Frames, StripeServer};

/// How long a mirror waits for the metadata entry that opened a segment. The segment's owner may have it earlier.
const KNOWN_LIMIT: Duration = Duration::from_secs(1);

/// Serves copies of other brokers' WAL segments from this broker's disk.
#[derive(Clone, Debug)]
pub struct MirrorServer {
    node: NodeId,
    /// The registration of this process. No earlier process can have received a segment that was opened after it.
    registered: Arc<OnceLock<BrokerEpoch>>,
    store: MirrorStore,
    damage: LogDamage,
    metadata: MetadataClient,
    stripes: StripeServer,
}

impl MirrorServer {
    /// The store of the copies.
    pub fn store(&self) -> &MirrorStore {
        &self.store
    }

    /// Serves the channels of this crate from now on, and deletes copies of segments that the metadata has released.
    pub fn serve(
        node: NodeId,
        store: MirrorStore,
        damage: LogDamage,
        metadata: MetadataClient,
        listener: &Listener,
        tasks: &TaskGroup,
    ) -> Self {
        let server = Self {
            node,
            registered: Arc::default(),
            store,
            damage,
            metadata,
            stripes: StripeServer::serve(listener),
        };
        WAL_MIRROR.serve_streams(listener, server.clone(), Self::begin);
        WAL_SEAL.serve(listener, server.clone(), |server, _, request| server.seal(request));
        WAL_READ.serve(listener, server.clone(), |server, _, request| server.read(request));
        let (released, stopping) = (server.clone(), tasks.stopping().clone());
        tasks.spawn("mirror-release", OnEnd::Continue, async move {
            tokio::select! {
                () = stopping.cancelled() => {}
                () = released.forget_released() => {}
            }
            Ok::<_, Infallible>(())
        });
        server
    }

    /// Notes the epoch with which this process has registered.
    pub fn registered(&self, epoch: BrokerEpoch) {
        self.registered.get_or_init(|| epoch);
    }

    /// Stops mirroring when this node shuts down. First waits up to `limit` for all owners to roll to
    /// segments without this mirror.
    pub fn leave(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mirrored_here = |segment: &Segment| {
                segment.state == SegmentState::Open
                    && segment.members.iter().any(|member| member.node == self.node)
            };
            let mut changes = self.metadata.changes();
            let left = changes.wait_for(|image| !image.segments().any(mirrored_here));
            if timeout(limit, left).await.is_err() {
                info!(
                    "other brokers still use this broker as a WAL mirror; they will switch to other mirrors when this process exits"
                );
            }
            // An error loses nothing: frames that were not written were not acknowledged.
            let _ = self.store.close().await;
        })
    }

    async fn begin(self, caller: Caller, copy: Copy) -> Result<Serve, Declined> {
        if copy.owner != caller.node {
            return Err(Declined(format!(
                "node {} requested a WAL segment that belongs to node {}",
                caller.node, copy.owner
            )));
        }
        self.may_write(copy).await?;
        let kept = self.store.begin(copy.into()).map_err(|refusal| Declined(refusal.to_string()))?;
        Ok(Box::new(move |acks, main| {
            let frames = self.stripes.frames(copy.segment, main);
            Box::pin(async move {
                store_frames(copy.segment, &kept, acks, frames).await;
                if let Some(damage) = kept.damage() {
                    self.damage.report(&damage.to_string());
                }
            })
        }))
    }

    /// Checks in the metadata that the segment is open and mirrored on this disk. This prevents a released
    /// segment from being started again, even if the disk has lost all record of it.
    async fn may_write(&self, copy: Copy) -> Result<(), Declined> {
        if self.registered.get().is_none() {
            return Err(Declined("this broker is starting, so its metadata may be outdated".to_owned()));
        }
        let mut changes = self.metadata.changes();
        let opened_at = LogIndex(copy.segment.get());
        // The guard from `wait_for` holds a read lock on the image, so drop it here. A second read would
        // queue behind a waiting update, and deadlock the node.
        let known = async {
            let known = changes.wait_for(|image| image.applied() >= opened_at).await;
            known.ok().map(|image| Arc::clone(&image))
        };
        let Ok(Some(image)) = timeout(KNOWN_LIMIT, known).await else {
            return Err(Declined(format!(
                "WAL segment {} is not in this broker's metadata yet",
                copy.segment
            )));
        };
        let Some(segment) = image.segment(copy.segment).filter(|segment| segment.owner == copy.owner) else {
            return Err(Declined(format!("WAL segment {} has been released", copy.segment)));
        };
        let listed = segment.members.iter().any(|member| member.disk == copy.disk);
        match segment.state {
            SegmentState::Open if listed => Ok(()),
            SegmentState::Open => {
                Err(Declined(format!("disk {} is not a mirror of WAL segment {}", copy.disk, segment.id)))
            }
            state => Err(Declined(format!("WAL segment {} is in state {state:?}", segment.id))),
        }
    }

    async fn seal(self, Seal { copy, epoch, is_short }: Seal) -> Result<Sealed, Declined> {
        let segment = copy.segment.get();
        if copy.owner == self.node {
            return Ok(Sealed::Abstains("the owner is running, and only it can read its WAL".to_owned()));
        }
        // The copy of a released segment was deleted on purpose.
        if is_short && may_be_needed(&self.metadata.image(), segment) {
            self.damage.report_short(segment);
        }
        let sealed = match self.store.seal(copy.into(), epoch).await {
            Ok(tail) if self.registered.get().is_some_and(|at| at.get() < segment) => {
                SealedTail { completeness: Completeness::Certain, ..tail }.into()
            }
            Ok(tail) => tail.into(),
            Err(MirrorError::OtherDisk { .. }) => self.damage.tail(segment).into(),
            Err(MirrorError::Abstains { .. }) => SealedTail::LOST.into(),
            Err(refusal) => Sealed::Abstains(refusal.to_string()),
        };
        debug!(segment, owner = %copy.owner, epoch, ?sealed, "sealed a mirrored WAL segment");
        Ok(sealed)
    }

    async fn read(self, Read { copy, from }: Read) -> Result<Bytes, Declined> {
        let frames = match self.store.read(copy.into(), from, READ_BYTES).await {
            Err(MirrorError::OtherDisk { .. }) => self.damage.frames(copy.segment.get(), from, READ_BYTES),
            Err(damage @ MirrorError::Abstains { .. }) => {
                self.damage.report(&damage.to_string());
                Err(damage.to_string())
            }
            read => read.map_err(|refusal| refusal.to_string()),
        };
        frames.map(|frames| join_frames(&frames)).map_err(Declined)
    }

    async fn forget_released(&self) {
        let mut changes = self.metadata.changes();
        loop {
            let image = changes.borrow_and_update().clone();
            self.store.retain(|segment| may_be_needed(&image, segment));
            self.damage.retain(|segment| may_be_needed(&image, segment));
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Whether the segment is listed, or younger than this image.
fn may_be_needed(image: &Image, segment: u64) -> bool {
    segment > image.applied().get() || image.segment(SegmentId(segment)).is_some()
}

/// Stores an owner's frames and acknowledges them, until either side ends the connection.
async fn store_frames(segment: SegmentId, copy: &MirrorCopy, mut acks: StreamSender, mut frames: Frames) {
    let owner = frames.owner();
    let mut progress = copy.progress();
    let refused = loop {
        tokio::select! {
            biased;
            changed = progress.changed() => {
                if changed.is_err() {
                    break match copy.damage() {
                        Some(damage) => damage.to_string(),
                        None => "the mirror's copy of the WAL segment was released".to_owned(),
                    };
                }
                let now = *progress.borrow_and_update();
                if acks.send(&[MirrorReply::Progress(now).encode()]).await.is_err() {
                    return;
                }
            }
            frame = frames.receive() => match frame {
                Ok(Some(frame)) => if let Err(refusal) = copy.append(frame) {
                    break refusal.to_string();
                },
                // The owner has rolled to another segment.
                Ok(None) => return,
                Err(error) => {
                    return info!(%segment, %owner, %error, "lost the connection to the owner of a mirrored WAL segment");
                }
            },
        }
    };
    info!(%segment, %owner, reason = refused, "this WAL mirror stopped accepting frames for a segment");
    let _ = acks.send(&[MirrorReply::Refused(refused).encode()]).await;
}
