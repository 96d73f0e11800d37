//! The metadata feed for brokers that are not quorum members.

use std::time::Duration;

use aquifer_image::{Rejection, Supported};
use aquifer_peer::channels::METADATA_FEED;
use aquifer_peer::codec::{decode_framed, encode_framed};
use aquifer_peer::{Caller, Declined, Listener};
use aquifer_types::{LogIndex, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::sleep;

use super::MAX_WHOLE_IMAGE_BYTES;
use super::network::upgrade;
use crate::feed::Batch;
use crate::history::Checksums;
use crate::quorum::{Quorum, WeakQuorum};
use crate::raft::Proposal;
use crate::snapshot::StoredSnapshot;
use crate::transfer::SnapshotPart;

/// How long a feed request waits for new entries.
pub(super) const HOLD: Duration = Duration::from_secs(5);
/// The number of entries by whose checksums a controller recognizes the history that a reader has followed.
const COMPARED_ENTRIES: u64 = 16;

/// Earlier releases ignore the fields that they do not know, in requests and in replies.
#[derive(Serialize, Deserialize)]
pub(super) struct FeedRequest {
    pub(super) after: LogIndex,
    /// What the reader's release supports.
    #[serde(default)]
    pub(super) supported: Supported,
    /// Whether the reader understands [`FeedReply::SnapshotPart`].
    #[serde(default)]
    pub(super) accepts_parts: bool,
    /// The next part of the snapshot that the reader is downloading.
    #[serde(default)]
    pub(super) resume: Option<SnapshotPart>,
    /// The checksums from the last reply that the reader has applied.
    #[serde(default)]
    pub(super) checksums: Option<Checksums>,
}

/// `applied` is the controller's own position, which earlier releases do not report.
#[derive(Serialize, Deserialize)]
pub(super) enum FeedReply<C = Proposal> {
    /// There are no new entries. The reader polls again.
    Nothing,
    /// The encoded image after this header covers everything up to `index`.
    Snapshot { index: LogIndex },
    /// The commands after the reader's position.
    Entries {
        entries: Vec<(LogIndex, C)>,
        through: LogIndex,
        #[serde(default)]
        applied: Option<LogIndex>,
        #[serde(default)]
        checksums: Option<Checksums>,
    },
    /// The reader's release could not follow the cluster, or its metadata differs.
    Refused(Rejection),
    /// A part of an encoded image follows this head.
    SnapshotPart { part: SnapshotPart, applied: LogIndex },
}

/// A command as it is stored in the log. It is serialized like a [`Proposal`].
struct EncodedCommand(Bytes);

impl Serialize for EncodedCommand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

fn reply(head: &FeedReply<EncodedCommand>, body: &Bytes) -> Bytes {
    encode_framed(head, body)
}

pub(super) fn serve(quorum: &Quorum, listener: &Listener) {
    let quorum = quorum.downgrade();
    listener.serve(&METADATA_FEED, move |caller: Caller, request: Bytes| {
        answer(quorum.clone(), caller.node, request)
    });
}

async fn answer(quorum: WeakQuorum, reader: NodeId, request: Bytes) -> Result<Bytes, Declined> {
    let quorum = upgrade(&quorum)?;
    let (FeedRequest { after, supported, accepts_parts, resume, checksums }, _) =
        decode_framed(request).map_err(Declined)?;
    quorum.inner().observers.record_fetch(reader, after);
    let is_ahead = quorum.inner().log.last().is_some_and(|last| last.index < after.get());
    if is_ahead && quorum.read_index().await.is_ok_and(|committed| committed < after) {
        return Ok(differs(reader, after.get()));
    }
    let next_image = async {
        let machine = &quorum.inner().machine;
        if machine.is_near(after) {
            machine.pacing().wait(reader, after).await;
        }
        quorum.image_after(after).await
    };
    let (applied, is_supported) = match tokio::time::timeout(HOLD, next_image).await {
        // This member may be isolated, and another controller may have newer entries.
        Err(_) if quorum.silence() >= HOLD => {
            return Err(Declined("this controller has no contact with a quorum leader".to_owned()));
        }
        // With a full disk, this member receives heartbeats but accepts no entries.
        Err(_) if let Err(full) = quorum.check_space() => return Err(Declined(full.to_string())),
        Err(_) => return Ok(reply(&FeedReply::Nothing, &Bytes::new())),
        Ok(Err(ended)) => return Err(Declined(ended.to_string())),
        Ok(Ok(image)) => (image.applied(), image.check_release(reader, &supported)),
    };
    // Reject a reader whose release would misread the entries.
    if let Err(too_old) = is_supported {
        if supported != Supported::default() {
            return Ok(reply(&FeedReply::Refused(too_old), &Bytes::new()));
        }
        // A release without features cannot decode that response. It logs the reason of a declined request,
        // and retries immediately.
        sleep(HOLD).await;
        return Err(Declined(too_old.to_string()));
    }
    if let Some(Err(index)) = checksums.map(|checksums| quorum.compare(&checksums)) {
        // Without a quorum, this controller may be the one that differs.
        quorum.read_index().await.map_err(|error| Declined(error.to_string()))?;
        return Ok(differs(reader, index));
    }
    let snapshot = quorum.inner().machine.snapshots().current().filter(|stored| stored.index() > after);
    // A reader that has an image continues from the log if possible, because loading a second image doubles its memory.
    let may_read_log = after > LogIndex(0) || snapshot.is_none();
    if let Some(Batch { entries, through }) = commands(&quorum, reader, after, may_read_log).await {
        let entries = entries.into_iter().map(|(index, command)| (index, EncodedCommand(command))).collect();
        let end = through.get() + 1;
        let checksums = Some(
            quorum.inner().machine.with_checksums(|all| all.range(end.saturating_sub(COMPARED_ENTRIES), end)),
        );
        return Ok(reply(
            &FeedReply::Entries { entries, through, applied: Some(applied), checksums },
            &Bytes::new(),
        ));
    }
    let Some(snapshot) = snapshot else {
        return Err(Declined(format!("this controller could not read the metadata log after entry {after}")));
    };
    match accepts_parts {
        true => snapshot_part(&quorum, reader, snapshot, resume, applied).await,
        false => whole_snapshot(&quorum, reader, snapshot).await,
    }
}

/// Stops a reader that has applied an entry that the quorum does not have.
fn differs(reader: NodeId, index: u64) -> Bytes {
    let reason = format!(
        "the metadata of node {reader} differs from the quorum's: the controllers no longer have the committed entry {index}; unless \
         you have restored or forced the quorum, a metadata.dir is an older copy; see docs/operate/recovery.md#metadata-that-differs"
    );
    tracing::error!("{reason}");
    reply(&FeedReply::Refused(Rejection::Precondition { reason }), &Bytes::new())
}

/// The next commands after entry `after`, from memory or else from the log. `None` if the reader needs a snapshot.
async fn commands(quorum: &Quorum, reader: NodeId, after: LogIndex, may_read_log: bool) -> Option<Batch> {
    let inner = quorum.inner();
    if let Some(batch) = inner.machine.recent(after) {
        inner.holds.release(reader);
        return Some(batch);
    }
    if !may_read_log {
        return None;
    }
    let applied = inner.machine.applied_from_log(after)?;
    match inner.log.commands(after, applied).await {
        Ok(batch) => batch.inspect(|batch| inner.holds.hold_log(reader, batch.through)),
        Err(error) => {
            tracing::warn!(broker = %reader, %error, "could not read the metadata log for a broker");
            None
        }
    }
}

/// The part that the reader requested or, if that snapshot is no longer available, the first part of `current`.
async fn snapshot_part(
    quorum: &Quorum,
    reader: NodeId,
    current: StoredSnapshot,
    resume: Option<SnapshotPart>,
    applied: LogIndex,
) -> Result<Bytes, Declined> {
    let inner = quorum.inner();
    let held = inner.holds.snapshot_of(reader).filter(|held| {
        // A snapshot is useless without the entries that follow it.
        inner.machine.applied_from_log(held.index()).is_some() && inner.log.continues_after(held.index())
    });
    let requested = |snapshot: &StoredSnapshot| resume.filter(|part| part.is_of(snapshot));
    let snapshot = held.filter(|held| requested(held).is_some()).unwrap_or(current);
    let part = requested(&snapshot).unwrap_or_else(|| SnapshotPart::of(&snapshot, 0));
    inner.holds.hold_snapshot(reader, &snapshot);
    let data = snapshot.image.read_part(part.offset, inner.snapshot_part_bytes).await.map_err(unreadable)?;
    Ok(reply(&FeedReply::SnapshotPart { part, applied }, &data))
}

/// The snapshot in one message, for a broker of an earlier release.
async fn whole_snapshot(
    quorum: &Quorum,
    reader: NodeId,
    snapshot: StoredSnapshot,
) -> Result<Bytes, Declined> {
    let bytes = snapshot.image.bytes;
    if bytes > MAX_WHOLE_IMAGE_BYTES {
        // The reader retries immediately.
        sleep(HOLD).await;
        return Err(Declined(format!(
            "the metadata snapshot has {bytes} bytes, but the release of node {reader} accepts at most {MAX_WHOLE_IMAGE_BYTES}; upgrade that node"
        )));
    }
    quorum.inner().holds.hold_snapshot(reader, &snapshot);
    let image = snapshot.image.read_all().await.map_err(unreadable)?;
    Ok(aquifer_runtime::in_place(|| reply(&FeedReply::Snapshot { index: snapshot.index() }, &image)))
}

fn unreadable(error: std::io::Error) -> Declined {
    Declined(format!("this controller could not read its metadata snapshot: {error}"))
}

#[cfg(test)]
mod tests;
