//! The transfer of a snapshot in parts: the reassembly on any node, and both ends of a transfer between members.

use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::features::{AQUIFER_VERSION, Level};
use aquifer_types::LogIndex;
use bytes::Bytes;
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::network::{CallError, Network, Peer, Request, Response};
use crate::port::MAX_WHOLE_IMAGE_BYTES;
use crate::quorum::{Quorum, refused};
use crate::raft::{Snapshot, SnapshotMeta, TypeConfig, Vote};
use crate::retention::Holds;
use crate::snapshot::{EncodedImage, StoredSnapshot};

/// The pause before a snapshot is retried that cannot succeed without an operator.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// The time limit of a request, before the time for its bytes is added.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// A transfer is abandoned after this many consecutive failures. Raft then starts again with the newest
/// snapshot.
const PART_ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// How long a node may take to decode and store an image: a fixed time, and one second for every 4 MB.
pub(crate) fn load_limit(bytes: u64) -> Duration {
    Duration::from_secs(30) + Duration::from_micros(bytes / 4)
}

/// The time limit of a request that carries `bytes`: one more second for each megabyte.
fn request_limit(bytes: u64) -> Duration {
    REQUEST_LIMIT + Duration::from_micros(bytes)
}

/// A position in the encoded image of a particular snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// The last entry that the image covers.
    pub(crate) index: LogIndex,
    /// The size of the whole image.
    pub(crate) bytes: u64,
    /// The CRC32C of the whole image.
    pub(crate) crc: u32,
    pub(crate) offset: u64,
}

impl SnapshotPart {
    pub(crate) fn of(snapshot: &StoredSnapshot, offset: u64) -> Self {
        Self { index: snapshot.index(), bytes: snapshot.image.bytes, crc: snapshot.image.crc, offset }
    }

    pub(crate) fn is_of(self, snapshot: &StoredSnapshot) -> bool {
        self == Self::of(snapshot, self.offset)
    }
}

/// The parts of an image that have arrived.
#[derive(Default)]
pub(crate) struct Assembly {
    next: Option<SnapshotPart>,
    image: Vec<u8>,
    crc: u32,
}

impl Assembly {
    /// The part that continues the image, if an image is incomplete.
    pub(crate) fn next(&self) -> Option<SnapshotPart> {
        self.next
    }

    /// Adds a part, and returns the image if it is now complete. A part of another image discards the earlier parts, and a part
    /// that does not continue the image is ignored.
    pub(crate) fn add(&mut self, part: SnapshotPart, data: &[u8]) -> Result<Option<Bytes>, String> {
        if self.next.is_none_or(|next| SnapshotPart { offset: part.offset, ..next } != part) {
            *self = Self::default();
            let size = usize::try_from(part.bytes).unwrap_or(usize::MAX);
            self.image.try_reserve_exact(size).map_err(|error| {
                format!("could not allocate memory for a metadata snapshot of {} bytes: {error}", part.bytes)
            })?;
            self.next = Some(SnapshotPart { offset: 0, ..part });
        }
        if self.next != Some(part) {
            return Ok(None);
        }
        self.image.extend_from_slice(data);
        self.crc = crc32c::crc32c_append(self.crc, data);
        let received = self.image.len() as u64;
        if received < part.bytes && !data.is_empty() {
            self.next = Some(SnapshotPart { offset: received, ..part });
            return Ok(None);
        }
        let Self { image, crc, .. } = std::mem::take(self);
        if (received, crc) != (part.bytes, part.crc) {
            return Err(format!(
                "the metadata snapshot of entry {} is damaged: received {received} bytes with CRC32C {crc:08x}, expected {} bytes with {:08x}",
                part.index, part.bytes, part.crc
            ));
        }
        Ok(Some(image.into()))
    }
}

/// Sends the leader's snapshot to other members.
#[derive(Clone)]
pub(crate) struct SnapshotSender {
    holds: Holds,
    part_bytes: usize,
}

impl SnapshotSender {
    pub(crate) fn new(holds: Holds, part_bytes: usize) -> Self {
        Self { holds, part_bytes }
    }

    /// Sends `snapshot`, and waits until `peer` has installed or rejected it.
    pub(crate) async fn send(
        &self,
        network: &dyn Network,
        peer: &Peer,
        vote: Vote,
        snapshot: &StoredSnapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, CallError> {
        let is_small = snapshot.image.bytes <= self.part_bytes as u64;
        let response = match !is_small && accepts_parts(network, peer).await? {
            true => self.send_parts(network, peer, vote, snapshot).await?,
            false => self.send_whole(network, peer, vote, snapshot).await?,
        };
        match response {
            Response::Snapshot(response) => {
                self.holds.hold_log(peer.node, snapshot.index());
                Ok(response.into())
            }
            _ => Err(CallError::NoAnswer("unexpected response type for a snapshot".to_owned())),
        }
    }

    async fn send_parts(
        &self,
        network: &dyn Network,
        peer: &Peer,
        vote: Vote,
        snapshot: &StoredSnapshot,
    ) -> Result<Response, CallError> {
        let (mut offset, mut failures) = (0, 0);
        loop {
            self.holds.hold_snapshot(peer.node, snapshot);
            let data = match snapshot.image.read_part(offset, self.part_bytes).await {
                Ok(data) => data,
                Err(error) => return Err(cannot_send(peer, &error.to_string()).await),
            };
            let mut limit = request_limit(data.len() as u64);
            if offset + data.len() as u64 >= snapshot.image.bytes {
                limit += load_limit(snapshot.image.bytes);
            }
            let part = SnapshotPart::of(snapshot, offset);
            let request =
                Request::SnapshotPart { vote: vote.into(), meta: (&snapshot.meta).into(), part, data };
            match network.call(peer, request, limit).await {
                Ok(Response::SnapshotPart(next)) => (offset, failures) = (next.min(snapshot.image.bytes), 0),
                Ok(response) => return Ok(response),
                Err(error) => {
                    failures += 1;
                    // A member that refuses the snapshot may have discarded its parts, and must not receive them in a loop.
                    if failures == PART_ATTEMPTS || matches!(error, CallError::NotDelivered(_)) {
                        return Err(error);
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn send_whole(
        &self,
        network: &dyn Network,
        peer: &Peer,
        vote: Vote,
        snapshot: &StoredSnapshot,
    ) -> Result<Response, CallError> {
        let bytes = snapshot.image.bytes;
        if bytes > MAX_WHOLE_IMAGE_BYTES {
            let reason = format!(
                "the snapshot has {bytes} bytes, but the controller's release accepts at most {MAX_WHOLE_IMAGE_BYTES}; upgrade that controller"
            );
            return Err(cannot_send(peer, &reason).await);
        }
        let image = match snapshot.image.read_all().await {
            Ok(image) => image,
            Err(error) => return Err(cannot_send(peer, &error.to_string()).await),
        };
        // A small snapshot is also sent to a member that is down, which must not keep the log from being purged.
        if bytes > self.part_bytes as u64 {
            self.holds.hold_snapshot(peer.node, snapshot);
        }
        let request = Request::Snapshot { vote: vote.into(), meta: (&snapshot.meta).into(), image };
        network.call(peer, request, request_limit(bytes) + load_limit(bytes)).await
    }
}

/// Whether the release of `peer` understands [`Request::SnapshotPart`].
async fn accepts_parts(network: &dyn Network, peer: &Peer) -> Result<bool, CallError> {
    match network.call(peer, Request::Supported, REQUEST_LIMIT).await {
        Ok(Response::Supported(supported)) => Ok(*supported.levels(AQUIFER_VERSION).end() >= Level::SCALE.0),
        Ok(_) => Ok(false),
        // The first release declines that request. A request that every release knows distinguishes it from a member that is down.
        Err(CallError::NotDelivered(_)) => {
            network.call(peer, Request::ReadIndex, REQUEST_LIMIT).await.map(|_| false)
        }
        Err(error) => Err(error),
    }
}

async fn cannot_send(peer: &Peer, reason: &str) -> CallError {
    tracing::warn!(controller = %peer.node, reason, "cannot send the metadata snapshot to a controller");
    sleep(REFUSED_PAUSE).await;
    CallError::NotDelivered(reason.to_owned())
}

impl Quorum {
    /// Installs a snapshot that arrived in one message.
    pub(crate) async fn receive_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        image: Bytes,
    ) -> Result<Response, CallError> {
        self.reserve_space(image.len() as u64).await?;
        let crc = aquifer_runtime::in_place(|| crc32c::crc32c(&image));
        self.install(vote, meta, EncodedImage::in_memory(image, crc)).await
    }

    /// Accepts one part of a snapshot, and installs the snapshot after its last part.
    pub(crate) async fn receive_part(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        part: SnapshotPart,
        data: Bytes,
    ) -> Result<Response, CallError> {
        let mut incoming = self.inner().incoming.lock().await;
        if meta.last_log_id <= self.inner().machine.last_applied() {
            // The response to the last part was lost. Raft checks the vote, and ignores the image of a snapshot that is not newer.
            *incoming = Assembly::default();
            return self.install(vote, meta, EncodedImage::in_memory(Bytes::new(), 0)).await;
        }
        self.reserve_space(part.bytes).await?;
        match incoming.add(part, &data) {
            Ok(None) => Ok(Response::SnapshotPart(incoming.next().map_or(0, |next| next.offset))),
            Ok(Some(image)) => self.install(vote, meta, EncodedImage::in_memory(image, part.crc)).await,
            Err(reason) => {
                tracing::warn!(reason, "rejected a metadata snapshot from the quorum leader");
                sleep(REFUSED_PAUSE).await;
                Err(CallError::NotDelivered(reason))
            }
        }
    }

    /// Releases the memory and the disk space that an incomplete transfer has reserved.
    pub(crate) fn abandon_snapshot(&self) {
        self.inner().snapshot_bytes.store(0, Ordering::Relaxed);
        if let Ok(mut incoming) = self.inner().incoming.try_lock() {
            *incoming = Assembly::default();
        }
    }

    /// Refuses a snapshot that does not fit on the disk. The refusal is delayed, because the leader retries immediately.
    async fn reserve_space(&self, bytes: u64) -> Result<(), CallError> {
        self.inner().snapshot_bytes.store(bytes, Ordering::Relaxed);
        let Err(full) = self.check_space() else { return Ok(()) };
        self.warn_of_full_disk(&full);
        sleep(REFUSED_PAUSE).await;
        Err(CallError::NotDelivered(full.to_string()))
    }

    async fn install(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        image: EncodedImage,
    ) -> Result<Response, CallError> {
        self.check_history(&vote, meta.last_log_id)?;
        let snapshot = Snapshot { meta, snapshot: image };
        let answer = self.inner().raft.install_full_snapshot(vote, snapshot).await.map_err(refused)?;
        self.inner().snapshot_bytes.store(0, Ordering::Relaxed);
        self.heard();
        Ok(Response::Snapshot(answer.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(image: &[u8], offset: u64) -> SnapshotPart {
        SnapshotPart { index: LogIndex(9), bytes: image.len() as u64, crc: crc32c::crc32c(image), offset }
    }

    #[test]
    fn repeated_and_early_parts_are_ignored() {
        let (image, mut assembly) = (b"abcdef", Assembly::default());
        for (offset, data, next) in
            [(2, b"cd", 0), (0, b"ab", 2), (0, b"ab", 2), (4, b"ef", 2), (2, b"cd", 4)]
        {
            assert_eq!(assembly.add(part(image, offset), data), Ok(None));
            assert_eq!(assembly.next(), Some(part(image, next)));
        }
        assert_eq!(assembly.add(part(image, 4), b"ef"), Ok(Some(Bytes::from_static(image))));
        assert_eq!(assembly.next(), None);
    }

    #[test]
    fn parts_of_different_images_are_never_mixed() {
        let mut assembly = Assembly::default();
        assert_eq!(assembly.add(part(b"abcd", 0), b"ab"), Ok(None));
        assert_eq!(assembly.add(part(b"wxyz", 2), b"yz"), Ok(None));
        assert_eq!(assembly.next(), Some(part(b"wxyz", 0)));
    }

    #[test]
    fn a_damaged_image_is_rejected() {
        for data in [&b"abcX"[..], b"abcde", b""] {
            let mut assembly = Assembly::default();
            assert!(assembly.add(part(b"abcd", 0), data).unwrap_err().contains("damaged"));
            assert_eq!(assembly.next(), None);
        }
    }
}
