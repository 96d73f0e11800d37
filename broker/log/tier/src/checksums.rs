//! Checks the checksums of a whole object: those of its footer, its index and its blocks.

use aquifer_format::{Block, FOOTER_BYTES, Footer, IndexEntry, ObjectIndex};
use aquifer_objects::{ErrorKind, Store, StoreError};
use aquifer_runtime::{RateLimiter, boxed};
use aquifer_types::{ClusterId, ObjectId};
use bytes::Bytes;

use crate::marker::MARKER;
use crate::object_key;

enum Failure {
    Damaged(String),
    Store(StoreError),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        match error.kind {
            ErrorKind::NotFound => Self::Damaged("it is missing".to_owned()),
            ErrorKind::Truncated => Self::Damaged("it is truncated".to_owned()),
            _ => Self::Store(error),
        }
    }
}

/// Returns what is wrong with the stored object, if two reads find damage or [cannot read it](blame_object). A single read may have been
/// damaged in transit.
///
/// # Errors
/// The store has failed.
#[boxed]
pub async fn check(
    store: &Store,
    cluster: ClusterId,
    object: ObjectId,
    size: u64,
    limiter: &RateLimiter,
) -> Result<Option<String>, StoreError> {
    let mut problem = None;
    for _ in 0..2 {
        match Box::pin(read(store, cluster, object, size, limiter)).await {
            Ok(()) => return Ok(None),
            Err(Failure::Damaged(damage)) => problem = Some(damage),
            Err(Failure::Store(error)) => problem = Some(blame_object(store, error).await?),
        }
    }
    Ok(problem)
}

/// Describes the failure of a request for one object, if the store can still read another. A store with checksums of its own reports a
/// corrupt object with a server error, but so does a store that lacks too many drives.
///
/// # Errors
/// The given error, if it may concern the whole store.
pub async fn blame_object(store: &Store, error: StoreError) -> Result<String, StoreError> {
    let may_concern_object = error.kind == ErrorKind::Unavailable && !store.is_degraded();
    match may_concern_object && store.get_once(MARKER).await.is_ok() {
        true => Ok(format!("the store cannot read it: {}", error.detail)),
        false => Err(error),
    }
}

async fn read(
    store: &Store,
    cluster: ClusterId,
    object: ObjectId,
    size: u64,
    limiter: &RateLimiter,
) -> Result<(), Failure> {
    let key = object_key(object);
    let tail = store.get_range(&key, size.saturating_sub(FOOTER_BYTES as u64)..size).await?;
    let footer = decode_footer(&tail, cluster, object, size).map_err(Failure::Damaged)?;
    let index =
        store.get_range(&key, footer.index_position..footer.index_position + footer.index_bytes).await?;
    let index =
        ObjectIndex::decode(&index, &footer).map_err(|damage| Failure::Damaged(damage.to_string()))?;
    let mut download = store.download(&key, 0..footer.index_position);
    for entry in index.all_blocks() {
        limiter.acquire(entry.size).await;
        check_block(&download.read(entry.size as usize).await?, entry).map_err(Failure::Damaged)?;
    }
    Ok(())
}

/// Decodes the footer from the last bytes of an object of `size` bytes.
///
/// # Errors
/// The footer is damaged, or belongs to another object.
pub fn decode_footer(tail: &[u8], cluster: ClusterId, object: ObjectId, size: u64) -> Result<Footer, String> {
    let footer = Footer::decode(tail, size).map_err(|damage| damage.to_string())?;
    match (footer.object, footer.cluster) == (object.get(), *cluster.get().as_bytes()) {
        true => Ok(footer),
        false => Err("it has the content of another object".to_owned()),
    }
}

/// Checks the bytes of the block that an entry of the index describes.
///
/// # Errors
/// The block is damaged.
pub fn check_block(bytes: &Bytes, entry: &IndexEntry) -> Result<(), String> {
    let at_position = |damage| format!("the block at byte {} is damaged: {damage}", entry.position);
    let block = Block::decode(bytes).map_err(|damage| at_position(damage.to_string()))?;
    match (block.stream, block.first(), block.end()) == (entry.stream, entry.first, entry.end) {
        true => Ok(()),
        false => Err(at_position("it does not match the index".to_owned())),
    }
}
