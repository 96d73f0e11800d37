//! A broker's handle to the spool. It replicates objects and excerpts to several brokers, and reads them from
//! any replica.

use std::convert::Infallible;
use std::fmt;
use std::future::ready;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{CommitObject, Image, Level, MarkStored, ObjectState, ParkObject, Rejection};
use aquifer_peer::Peers;
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{BrokerEpoch, Counted, LogIndex, NodeId, ObjectId};
use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use crate::content::{Content, Key, head_of_whole};
use crate::placement::{self, COPIES};
use crate::remote::{self, PIECE_BYTES, Put};
use crate::{DiskCache, Excerpt, Quota, SpoolFiles, SpoolStatus, upkeep};

/// Once enough copies are durable, the write waits for the others for the same time again, and at least this
/// long. The upkeep task makes any copies that are still missing.
const LATE_COPIES: Duration = Duration::from_millis(500);
/// How long an upload waits for the copies of its excerpt. A broker that has missed one fetches it later.
const EXCERPT_LIMIT: Duration = Duration::from_millis(500);
/// The transfer rate, in bytes per second, by which the wait is extended for a large excerpt.
const EXCERPT_BYTES_PER_SECOND: f64 = 50e6;
/// The number of pieces that one read fetches concurrently. Each is in memory twice until it has been appended to the result.
const PIECES_IN_FLIGHT: usize = 2;

/// The dependencies of a spool.
#[derive(Debug)]
pub struct SpoolParts {
    /// This broker's directory. `None` on a broker without a durable disk, which only reads from others.
    pub files: Option<SpoolFiles>,
    /// This broker's disk cache.
    pub cache: Option<DiskCache>,
    /// The internal port to the other brokers, if this is a cluster.
    pub peers: Option<Peers>,
    /// The metadata, with this broker registered.
    pub metadata: MetadataClient,
    /// This node.
    pub node: NodeId,
    /// The epoch of this broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// The minimum number of copies of a spooled object (`wal.min.copies`).
    pub min_copies: usize,
    /// Start although objects are missing that no other broker has (`wal.accept.blank`).
    pub accept_missing: bool,
    /// Runs the tasks.
    pub tasks: TaskGroup,
}

/// The spool directory is missing objects that have no other copy.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} is missing {} with acknowledged records that are neither in the object store nor on another \
     broker; check that the disk is mounted, and that its mount hides no files. To accept the loss of these \
     records, start once with wal.accept.blank=true",
    path.display(), Counted(*objects, "object")
)]
pub struct MissingCopies {
    path: PathBuf,
    objects: usize,
}

/// Why an object could not be spooled.
#[derive(Debug, thiserror::Error)]
pub enum ParkError {
    /// See [`Spool::is_on`].
    #[error("spooling is disabled on this broker: it requires wal.spool.size greater than 0 and aquifer.version {}", Level::SPOOL.0)]
    Off,
    /// The metadata of spooled objects would use too much memory.
    #[error("the spooled objects have reached the maximum number of partition ranges (wal.spool.max.ranges)")]
    TooManyRanges,
    /// Too few brokers accepted a copy.
    #[error("{reasons}; spool replicas required: {need} (wal.min.copies)")]
    TooFew {
        /// `wal.min.copies`.
        need: usize,
        /// The errors from the other brokers.
        reasons: String,
    },
    /// The metadata quorum rejected the proposal.
    #[error(transparent)]
    Refused(#[from] Rejection),
}

/// The spool of a cluster, as one broker uses it. Cheap to clone.
#[derive(Clone)]
pub struct Spool {
    pub(crate) parts: Arc<SpoolParts>,
    status: watch::Receiver<SpoolStatus>,
}

impl fmt::Debug for Spool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spool").field("node", &self.parts.node).finish_non_exhaustive()
    }
}

impl Spool {
    /// Starts the spool, and the tasks that maintain this broker's copies.
    ///
    /// # Errors
    /// See [`MissingCopies`].
    pub fn start(parts: SpoolParts) -> BoxFuture<'static, Result<Self, MissingCopies>> {
        Box::pin(async move {
            let image = parts.metadata.image();
            if let Some(files) = &parts.files {
                let only_here = image.backlog().filter(|(_, parked)| parked.holders == [parts.node]);
                let objects =
                    only_here.filter(|(object, _)| files.entry(Key::Whole(*object)).is_none()).count();
                if objects > 0 && !parts.accept_missing {
                    return Err(MissingCopies { path: files.path(), objects });
                }
                // Metadata that was restored from a backup will assign these ids again.
                files.retain_excerpts(|object| object < image.next_object()).await;
            }
            if let Some(cache) = &parts.cache {
                cache.start(&parts);
            }
            let (tell, status) = watch::channel(SpoolStatus::default());
            let spool = Self { parts: Arc::new(parts), status };
            upkeep::start(&spool, tell);
            Ok(spool)
        })
    }

    /// Whether this broker spools objects: its spool has a non-zero size, and all brokers support spooled
    /// objects.
    pub fn is_on(&self) -> bool {
        self.is_known() && self.parts.files.as_ref().is_some_and(|files| files.limit_bytes() > 0)
    }

    /// Whether the cluster's feature level guarantees that all brokers support the spool.
    pub fn is_known(&self) -> bool {
        self.image().level() >= Level::SPOOL
    }

    /// This broker's disk cache.
    pub fn cache(&self) -> Option<&DiskCache> {
        self.parts.cache.as_ref()
    }

    /// The spool's status, which is at most a second old.
    pub fn status(&self) -> SpoolStatus {
        *self.status.borrow()
    }

    /// Writes a prepared object to several brokers' disks, and records its holders in the metadata. The
    /// object can then be committed. Safe to repeat with the same bytes.
    ///
    /// # Errors
    /// The object was not spooled, and must not be committed unless the store has it.
    pub fn park(
        &self,
        object: ObjectId,
        parts: Vec<Bytes>,
        quota: Quota,
    ) -> BoxFuture<'_, Result<(), ParkError>> {
        Box::pin(async move {
            if !self.is_on() {
                return Err(ParkError::Off);
            }
            if quota == Quota::Ordinary && self.status().is_out_of_ranges {
                return Err(ParkError::TooManyRanges);
            }
            let candidates = placement::candidates(&self.image(), self.parts.node, object);
            self.copy_to(object, parts, candidates, quota).await
        })
    }

    /// Gives up an object that this process has spooled but will not commit, so that all brokers delete their replicas. Has no effect on
    /// a committed object. If the request fails, the replicas remain until the object's time limit.
    pub async fn abandon(&self, object: ObjectId, now_ms: i64) {
        let SpoolParts { node, broker_epoch, ref metadata, .. } = *self.parts;
        let Some(size_bytes) = self.image().parked(object).map(|parked| parked.size_bytes) else { return };
        // An object without ranges is unreferenced as soon as it is committed. The metadata rejects a second, different commit.
        let ranges = Vec::new();
        let commit = CommitObject {
            node,
            broker_epoch,
            object,
            size_bytes,
            now_ms,
            ranges,
            index_bytes: 0,
            is_final: false,
        };
        if let Err(error) = metadata.propose(commit).await {
            debug!(%object, %error, "could not abandon a spooled object");
        }
    }

    /// Whether enough brokers report free space for this many bytes.
    pub fn could_park(&self, bytes: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let status = self.status();
            let room = async |node| match &self.parts.peers {
                Some(peers) if node != self.parts.node => remote::room_bytes(peers, node).await,
                _ => status.room_bytes,
            };
            let image = self.image();
            let candidates = placement::candidates(&image, self.parts.node, image.next_object());
            let rooms = join_all(candidates.into_iter().map(room)).await;
            let able = rooms.into_iter().filter(|room| *room >= bytes).count();
            self.is_on() && !status.is_out_of_ranges && able >= self.parts.min_copies
        })
    }

    /// Copies an object to the first [`COPIES`] candidates that accept it, and records them as its holders.
    async fn copy_to(
        &self,
        object: ObjectId,
        parts: Vec<Bytes>,
        candidates: Vec<NodeId>,
        quota: Quota,
    ) -> Result<(), ParkError> {
        let need = self.parts.min_copies;
        if candidates.len() < need {
            return Err(ParkError::TooFew { need, reasons: "too few brokers are in service".to_owned() });
        }
        let (seen, whole) = (self.image().applied(), Excerpt::whole(parts));
        let (size_bytes, content) = (whole.bytes(), &whole.into_content());
        // Write nothing until enough brokers have reserved space, because requests to a full spool are
        // retried repeatedly.
        let accepting = &watch::Sender::new(0);
        let enough = async || {
            accepting.send_modify(|count| *count += 1);
            drop(accepting.subscribe().wait_for(|count| *count >= need).await);
        };
        let send = async |to: NodeId| (to, self.send(to, Key::Whole(object), content, quota, enough()).await);
        let mut next = candidates.iter().copied();
        let mut sending: FuturesUnordered<_> = next.by_ref().take(COPIES).map(&send).collect();
        let (began, mut deadline) = (Instant::now(), None);
        let (mut holders, mut refusals) = (Vec::new(), Vec::new());
        while let Some((to, sent)) = match deadline {
            None => sending.next().await,
            Some(at) => timeout_at(at, sending.next()).await.unwrap_or(None),
        } {
            match sent {
                Ok(()) => holders.push(to),
                Err(reason) => {
                    refusals.push(format!("broker {to}: {reason}"));
                    sending.extend(next.next().map(&send));
                }
            }
            if candidates.len() - refusals.len() < need {
                break;
            }
            if holders.len() >= need {
                deadline.get_or_insert_with(|| Instant::now() + began.elapsed().max(LATE_COPIES));
            }
        }
        drop(sending);
        if holders.len() < need {
            return Err(ParkError::TooFew { need, reasons: refusals.join("; ") });
        }
        holders.sort_by_key(|holder| candidates.iter().position(|candidate| candidate == holder));
        debug!(%object, size_bytes, ?holders, ?refusals, "wrote the spool replicas of an object");
        Ok(self.add_holders(object, size_bytes, holders, seen).await?)
    }

    /// Streams this broker's replica from its disk to the first other broker that accepts it, and records
    /// that broker as a holder.
    pub(crate) async fn replicate(
        &self,
        object: ObjectId,
        size_bytes: u64,
        targets: Vec<NodeId>,
    ) -> Result<(), String> {
        let (seen, mut refusals) = (self.image().applied(), Vec::new());
        for to in targets {
            let (length, head) = head_of_whole(size_bytes);
            let put = Put { key: Key::Whole(object), length, quota: Quota::Ordinary };
            let frames =
                stream::iter([Ok(head)]).chain(self.parts(object, size_bytes).map_ok(|part| vec![part]));
            match self.send_to_peer(to, put, frames, ready(())).await {
                Ok(()) => {
                    let added = self.add_holders(object, size_bytes, vec![to], seen).await;
                    return added.map_err(|error| error.to_string());
                }
                // The local replica is damaged or deleted, so the other targets would fail too.
                Err(reason) if !self.holds(object) => return Err(reason),
                Err(reason) => refusals.push(format!("broker {to}: {reason}")),
            }
        }
        Err(refusals.join("; "))
    }

    /// Records the holders in the metadata, unless they have changed since the entry `seen`.
    pub(crate) async fn add_holders(
        &self,
        object: ObjectId,
        size_bytes: u64,
        holders: Vec<NodeId>,
        seen: LogIndex,
    ) -> Result<(), Rejection> {
        let SpoolParts { node, broker_epoch, ref metadata, .. } = *self.parts;
        let command = ParkObject { node, broker_epoch, object, size_bytes, holders, seen };
        metadata.propose_until_known(command, "the registration of a spooled object").await.map(drop)
    }

    /// Writes a copy to a broker's disk after the broker has reserved space and `accepted` has resolved.
    /// Fails if that broker is fenced.
    async fn send(
        &self,
        to: NodeId,
        key: Key,
        content: &Content,
        quota: Quota,
        accepted: impl Future<Output = ()>,
    ) -> Result<(), String> {
        if to == self.parts.node {
            return self.write_here(key, content.clone(), quota, accepted).await;
        }
        let frames = stream::iter(remote::frames(&content.parts)).map(Ok);
        self.send_to_peer(to, Put { key, length: content.length, quota }, frames, accepted).await
    }

    async fn send_to_peer(
        &self,
        to: NodeId,
        put: Put,
        frames: impl Stream<Item = Result<Vec<Bytes>, String>>,
        accepted: impl Future<Output = ()>,
    ) -> Result<(), String> {
        let mut changes = self.parts.metadata.changes();
        let fenced = async { drop(changes.wait_for(|image| !image.is_live(to)).await) };
        tokio::select! {
            biased;
            sent = remote::send(self.peers()?, to, put, frames, accepted) => sent,
            () = fenced => Err("the broker was fenced".to_owned()),
        }
    }

    /// Writes in a separate task, so that cancelling the caller leaves no partial file.
    async fn write_here(
        &self,
        key: Key,
        content: Content,
        quota: Quota,
        accepted: impl Future<Output = ()>,
    ) -> Result<(), String> {
        let file =
            self.files()?.reserve(key, content.length, quota).await.map_err(|error| error.to_string())?;
        accepted.await;
        let (done, written) = oneshot::channel();
        self.parts.tasks.spawn("spool-write", OnEnd::Continue, async move {
            let _ = done.send(file.write(stream::iter(content.parts).map(Ok)).await);
            Ok::<_, Infallible>(())
        });
        written.await.map_err(|_| "the node is shutting down".to_owned())?.map_err(|error| error.to_string())
    }

    /// Reads a range of an object from any broker whose copy or excerpt has it.
    ///
    /// # Errors
    /// No broker could serve the range. The message contains each broker's error.
    pub fn read(&self, object: ObjectId, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let mut refusals = Vec::new();
            for source in placement::sources(&self.image(), self.parts.node, object) {
                match self.read_from(source, object, range.clone()).await {
                    Ok(bytes) => return Ok(bytes),
                    Err(reason) => refusals.push(format!("broker {source}: {reason}")),
                }
            }
            Err(refusals.join("; "))
        })
    }

    async fn read_from(&self, source: NodeId, object: ObjectId, range: Range<u64>) -> Result<Bytes, String> {
        let length = range.end.saturating_sub(range.start) as usize;
        if (1..=PIECE_BYTES).contains(&length) {
            return self.read_piece(source, object, range).await;
        }
        let reads = stream::iter(pieces(range)).map(|piece| self.read_piece(source, object, piece));
        let (mut reads, mut bytes) = (reads.buffered(PIECES_IN_FLIGHT), BytesMut::new());
        while let Some(piece) = reads.try_next().await? {
            // Allocates once, and only after the source has shown that it has a replica.
            bytes.reserve(length - bytes.len());
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.freeze())
    }

    async fn read_piece(&self, source: NodeId, object: ObjectId, piece: Range<u64>) -> Result<Bytes, String> {
        match source == self.parts.node {
            true => remote::read_here(self.files()?, object, &piece).await.map_err(|error| error.to_string()),
            false => remote::read(self.peers()?, source, object, &piece, None).await,
        }
    }

    /// Reads this broker's whole copy of a spooled object.
    ///
    /// # Errors
    /// The copy is missing or damaged.
    pub async fn load(&self, object: ObjectId, size_bytes: u64) -> Result<Vec<Bytes>, String> {
        let parts = self.parts(object, size_bytes).try_collect().await?;
        self.files()?.found_intact(Key::Whole(object));
        Ok(parts)
    }

    /// Checks all of this broker's replica of a spooled object, without keeping it in memory.
    ///
    /// # Errors
    /// The replica is missing or damaged.
    pub async fn verify(&self, object: ObjectId, size_bytes: u64) -> Result<(), String> {
        let (files, key) = (self.files()?, Key::Whole(object));
        for piece in pieces(0..size_bytes) {
            files.read(key, &piece).await.map_err(|error| error.to_string())?;
        }
        files.found_intact(key);
        Ok(())
    }

    /// Reads this broker's replica of a spooled object, a part at a time.
    pub fn parts(&self, object: ObjectId, size_bytes: u64) -> impl Stream<Item = Result<Bytes, String>> {
        stream::iter(pieces(0..size_bytes)).then(move |piece| async move {
            self.files()?.read(Key::Whole(object), &piece).await.map_err(|error| error.to_string())
        })
    }

    /// Whether this broker has a whole copy of an object, in which no damage was found.
    pub fn holds(&self, object: ObjectId) -> bool {
        self.parts.files.as_ref().is_some_and(|files| files.has(Key::Whole(object)))
    }

    /// The committed objects that this broker holds, oldest first: each with its size, and the holder that is to upload it.
    pub fn held<'a>(&self, image: &'a Image) -> impl Iterator<Item = (ObjectId, u64, NodeId)> + use<'a> {
        let node = self.parts.node;
        let held = image.backlog().filter(move |(_, parked)| parked.holders.contains(&node));
        held.filter_map(|(object, parked)| {
            Some((object, parked.size_bytes, placement::uploader(image, parked)?))
        })
    }

    /// Records in the metadata that a spooled object is now in the store.
    ///
    /// # Errors
    /// This broker is fenced.
    pub async fn mark_stored(&self, object: ObjectId) -> Result<(), Rejection> {
        let SpoolParts { node, broker_epoch, ref metadata, .. } = *self.parts;
        let command = MarkStored { node, broker_epoch, object };
        metadata
            .propose_until_known(command, "the request to mark a spooled object as uploaded")
            .await
            .map(drop)
    }

    /// Sends an object's excerpt to the brokers that should have it, with a short timeout. If none of them confirms it,
    /// this broker keeps it, so that they can fetch it even if the store fails first.
    pub fn keep(&self, object: ObjectId, excerpt: Excerpt) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if excerpt.is_empty() {
                return;
            }
            let content = &excerpt.into_content();
            let limit =
                EXCERPT_LIMIT + Duration::from_secs_f64(content.length as f64 / EXCERPT_BYTES_PER_SECOND);
            let send = |to| async move {
                let sending = self.send(to, Key::Excerpt(object), content, Quota::Ordinary, ready(()));
                let sent = timeout(limit, sending).await;
                if let Ok(Err(reason)) = &sent {
                    debug!(%object, %to, reason, "could not send an object excerpt to a broker");
                }
                matches!(sent, Ok(Ok(())))
            };
            let keepers = self.keepers(&self.image(), object);
            let is_remote = !keepers.is_empty() && !keepers.contains(&self.parts.node);
            let is_kept = join_all(keepers.into_iter().map(send)).await.contains(&true);
            if is_remote && !is_kept {
                send(self.parts.node).await;
            }
        })
    }

    /// Whether any broker should have an object's excerpt.
    pub fn keeps_excerpt(&self, object: ObjectId) -> bool {
        self.is_known() && !self.keepers(&self.image(), object).is_empty()
    }

    /// Whether this broker should have an object's excerpt, and has none.
    pub fn lacks_excerpt(&self, image: &Image, object: ObjectId) -> bool {
        self.parts.files.as_ref().is_some_and(|files| !files.has(Key::Excerpt(object)))
            && self.keepers(image, object).contains(&self.parts.node)
    }

    /// Writes an excerpt to this broker's disk.
    ///
    /// # Errors
    /// The disk is full, or failed.
    pub fn keep_here(&self, object: ObjectId, excerpt: Excerpt) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.write_here(Key::Excerpt(object), excerpt.into_content(), Quota::Ordinary, ready(())).await
        })
    }

    /// Removes this broker's excerpts that are not `needed` by this image, unless their objects may still be committed.
    pub async fn retain_excerpts(&self, image: &Image, needed: impl Fn(ObjectId) -> bool) {
        let Some(files) = &self.parts.files else { return };
        files.retain_excerpts(|object| needed(object) || may_be_committed(image, object)).await;
    }

    /// Removes this broker's replicas and excerpts of all objects that are unreferenced in this image.
    pub async fn discard_unreferenced(&self, image: &Image) {
        let Some(files) = &self.parts.files else { return };
        let is_referenced = |object| {
            matches!(image.object(object), Some(ObjectState::Committed { .. } | ObjectState::Prepared { .. }))
                || object >= image.next_object()
        };
        files.retain_excerpts(is_referenced).await;
        for object in files.replicas().into_iter().filter(|object| !is_referenced(*object)) {
            files.discard(Key::Whole(object)).await;
        }
    }

    fn keepers(&self, image: &Image, object: ObjectId) -> Vec<NodeId> {
        match self.parts.peers {
            Some(_) => placement::keepers(image, object),
            None => self.parts.files.iter().map(|_| self.parts.node).collect(),
        }
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.parts.metadata.image()
    }

    fn files(&self) -> Result<&SpoolFiles, String> {
        self.parts.files.as_ref().ok_or_else(|| "the broker has no spool".to_owned())
    }

    fn peers(&self) -> Result<&Peers, String> {
        self.parts.peers.as_ref().ok_or_else(|| "this node has no internal port".to_owned())
    }
}

/// Whether an object is younger than this image, or prepared by a process that can still commit it.
pub(crate) fn may_be_committed(image: &Image, object: ObjectId) -> bool {
    match image.object(object) {
        Some(&ObjectState::Prepared { node, broker_epoch, .. }) => {
            image.is_live(node) && image.broker_epoch(node) == Some(broker_epoch)
        }
        Some(_) => false,
        None => object >= image.next_object(),
    }
}

/// Splits a range into pieces that each fit into one read.
pub(crate) fn pieces(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(PIECE_BYTES).map(move |start| start..end.min(start + PIECE_BYTES as u64))
}
