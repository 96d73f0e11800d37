//! The client and the server for writing and reading copies on other brokers over the internal port.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use aquifer_peer::codec::{Empty, Json, JsonOrEmpty, Raw};
use aquifer_peer::{Declined, Listener, Peers, Rpc, Serve, StreamReceiver, StreamSender, channels};
use aquifer_types::{NodeId, ObjectId};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::cache::Suspect;
use crate::content::Key;
use crate::files::{FileError, NewFile};
use crate::{DiskCache, Quota, SpoolFiles};

/// The maximum size of one frame or one read.
pub(crate) const PIECE_BYTES: usize = channels::SPOOL_PUT.max_bytes;
/// The maximum number of object ids in a response. Each takes at most 21 bytes.
const MAX_IDS_PER_RESPONSE: usize = PIECE_BYTES / 32;
/// The maximum number of parts in a frame.
const FRAME_PARTS: usize = 256;
/// The timeout for opening a transfer, and for a read.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// The timeout for each step of a transfer.
const STEP_LIMIT: Duration = Duration::from_secs(10);

/// The receiver of a copy responds with one frame: an empty one once the copy is durable, or else the reason for the failure.
const PUT: Rpc<Json<Put>, Raw> = Rpc::on(&channels::SPOOL_PUT);
const READ: Rpc<Json<Read>, Raw> = Rpc::on(&channels::SPOOL_READ);
const ROOM: Rpc<Empty, Json<u64>> = Rpc::on(&channels::SPOOL_ROOM);
/// The request has the last id of the previous page. The first request is empty, so that an older release declines it.
const EXCERPTS: Rpc<JsonOrEmpty<ObjectId>, Json<Vec<ObjectId>>> = Rpc::on(&channels::SPOOL_EXCERPTS);
/// An older release declines it.
const KEEP: Rpc<Json<Vec<Suspect>>, Json<Vec<ObjectId>>> = Rpc::on(&channels::CACHE_KEEP);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Put {
    pub(crate) key: Key,
    pub(crate) length: u64,
    /// Older releases neither send nor read it.
    #[serde(default)]
    pub(crate) quota: Quota,
}

#[derive(Debug, Serialize, Deserialize)]
struct Read {
    object: ObjectId,
    range: Range<u64>,
    /// Selects the disk cache, and has the hash of the object's commit. Older releases neither send nor read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cached: Option<u64>,
}

/// Starts to serve other brokers' requests to store and read copies.
pub fn serve(files: &SpoolFiles, listener: &Listener) {
    PUT.serve_streams(listener, files.clone(), |files, _, Put { key, length, quota }| async move {
        let file =
            files.reserve(key, length.max(1), quota).await.map_err(|error| Declined(error.to_string()))?;
        let serve: Serve = Box::new(move |answers, parts| Box::pin(receive(file, answers, parts)));
        Ok(serve)
    });
    ROOM.serve(listener, files.clone(), |files, _, ()| async move {
        files.room_bytes().await.map_err(|error| Declined(error.to_string()))
    });
    EXCERPTS.serve(listener, files.clone(), |files, _, after| async move {
        Ok(files.excerpts(after.unwrap_or(ObjectId(0)), MAX_IDS_PER_RESPONSE))
    });
    READ.serve(listener, files.clone(), |files, _, Read { object, range, cached }| async move {
        if range.end.saturating_sub(range.start) > PIECE_BYTES as u64 {
            return Err(Declined(format!("a read request must not exceed {PIECE_BYTES} bytes")));
        }
        if let Some((tag, cache)) = cached.zip(files.cache()).filter(|_| !range.is_empty()) {
            let bytes = cache.serve(object, tag, range).await;
            return bytes
                .ok_or_else(|| Declined("the object is not cached, or the cache is busy".to_owned()));
        }
        read_here(&files, object, &range).await.map_err(|error| Declined(error.to_string()))
    });
}

/// Starts to serve other brokers' requests to keep cached copies. A broker without a cache responds too, because an operator can accept
/// the loss of an object only after every broker has responded.
pub fn serve_cache(cache: Option<DiskCache>, listener: &Listener) {
    KEEP.serve(listener, cache, |cache, _, suspects| async move {
        Ok(cache.map(|cache| cache.keep_suspects(&suspects)).unwrap_or_default())
    });
}

/// Reads a range from whichever copy has it.
pub(crate) async fn read_here(
    files: &SpoolFiles,
    object: ObjectId,
    range: &Range<u64>,
) -> Result<Bytes, FileError> {
    match files.read(Key::Excerpt(object), range).await {
        Ok(bytes) => Ok(bytes),
        Err(_) => files.read(Key::Whole(object), range).await,
    }
}

async fn receive(file: NewFile, mut answers: StreamSender, parts: StreamReceiver) {
    let content = futures::stream::unfold(parts, async |mut parts| {
        let part = step(parts.receive()).await.transpose()?;
        Some((part, parts))
    });
    let answer = file.write(content).await.map_or_else(|error| error.to_string().into(), |()| Bytes::new());
    // The sender may have stopped waiting for this copy.
    if step(answers.send(&[answer])).await.is_ok() {
        let _ = step(answers.end()).await;
    }
}

/// Sends a copy, and waits until it is durable on the other broker. `accepted` is awaited after that broker
/// has reserved space, and before any data is sent.
pub(crate) async fn send(
    peers: &Peers,
    to: NodeId,
    put: Put,
    frames: impl Stream<Item = Result<Vec<Bytes>, String>>,
    accepted: impl Future<Output = ()>,
) -> Result<(), String> {
    let opened = PUT.open(peers, to, &put, ANSWER_LIMIT).await;
    let (mut parts, mut answers) = opened.map_err(|error| error.to_string())?;
    accepted.await;
    let mut frames = pin!(frames);
    while let Some(frame) = frames.next().await.transpose()? {
        step(parts.send(&frame)).await?;
    }
    match step(answers.receive()).await? {
        Some(answer) if answer.is_empty() => Ok(()),
        Some(reason) => Err(String::from_utf8_lossy(&reason).into_owned()),
        None => Err("the broker closed the stream without responding".to_owned()),
    }
}

/// Reads at most [`PIECE_BYTES`] from a broker's copy.
pub(crate) async fn read(
    peers: &Peers,
    from: NodeId,
    object: ObjectId,
    range: &Range<u64>,
    cached: Option<u64>,
) -> Result<Bytes, String> {
    let request = Read { object, range: range.clone(), cached };
    let bytes = READ.call(peers, from, &request, ANSWER_LIMIT).await.map_err(|error| error.to_string())?;
    match bytes.len() as u64 == range.end - range.start {
        true => Ok(bytes),
        false => Err(format!("the broker returned {} bytes for range {range:?}", bytes.len())),
    }
}

/// The free space in a broker's spool, or 0 if the broker does not respond.
pub(crate) async fn room_bytes(peers: &Peers, of: NodeId) -> u64 {
    ROOM.call(peers, of, &(), ANSWER_LIMIT).await.unwrap_or(0)
}

/// The objects of which a broker has an excerpt. `None` if it has no spool, or runs a release that cannot list them.
pub(crate) async fn excerpts(peers: &Peers, of: NodeId) -> Result<Option<BTreeSet<ObjectId>>, String> {
    let mut objects = BTreeSet::<ObjectId>::new();
    loop {
        let after = objects.last().copied();
        let page = match EXCERPTS.call(peers, of, &after, ANSWER_LIMIT).await {
            Ok(page) => page,
            Err(error) if error.is_unknown_channel() || error.is_unserved_channel() => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        let before = objects.len();
        objects.extend(page);
        if objects.len() - before < MAX_IDS_PER_RESPONSE {
            return Ok(Some(objects));
        }
    }
}

/// Asks a broker to keep its cached copies of objects, and returns those that it has. `None` if the broker does not respond.
pub(crate) async fn keep_cached(peers: &Peers, on: NodeId, suspects: &[Suspect]) -> Option<Vec<ObjectId>> {
    KEEP.call(peers, on, &suspects.to_vec(), STEP_LIMIT).await.ok()
}

async fn step<T, E: ToString>(step: impl Future<Output = Result<T, E>>) -> Result<T, String> {
    match timeout(STEP_LIMIT, step).await {
        Ok(done) => done.map_err(|error| error.to_string()),
        Err(_) => Err(format!("the transfer made no progress for {STEP_LIMIT:?}")),
    }
}

/// Groups the parts into frames of at most [`PIECE_BYTES`], without a copy.
pub(crate) fn frames(parts: &[Bytes]) -> Vec<Vec<Bytes>> {
    let (mut frames, mut room) = (Vec::<Vec<Bytes>>::new(), 0);
    for mut part in parts.iter().cloned() {
        while !part.is_empty() {
            if room == 0 || frames.last().is_some_and(|frame| frame.len() == FRAME_PARTS) {
                frames.push(Vec::new());
                room = PIECE_BYTES;
            }
            let piece = part.split_to(room.min(part.len()));
            room -= piece.len();
            frames.last_mut().expect("there is room only in a frame").push(piece);
        }
    }
    frames
}

#[cfg(test)]
mod tests {
    use aquifer_peer::codec::Codec as _;

    use super::*;

    #[test]
    fn frames_have_all_bytes_and_fit_the_channel() {
        let sizes = [0, 7, 3 * PIECE_BYTES].into_iter().chain([1; 600]);
        let parts: Vec<Bytes> = sizes.map(|size| vec![size as u8; size].into()).collect();
        let frames = frames(&parts);
        assert!(frames.concat().concat() == parts.concat());
        assert!(frames.iter().all(|frame| frame.len() <= FRAME_PARTS && frame.concat().len() <= PIECE_BYTES));
    }

    #[test]
    fn a_copy_from_an_older_release_has_the_ordinary_quota() {
        let put = Json::<Put>::decode(Bytes::from_static(br#"{"key":{"Whole":7},"length":9}"#)).unwrap();
        assert_eq!((put.key, put.quota), (Key::Whole(ObjectId(7)), Quota::Ordinary));
    }
}
