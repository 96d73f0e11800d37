//! Reads a whole object, and checks the checksums of its footer, its index and its blocks.

use aquifer_format::{Block, FOOTER_BYTES, Footer, ObjectIndex};
use aquifer_objects::{ErrorKind, Store, StoreError};
use aquifer_runtime::RateLimiter;
use aquifer_tier::object_key;
use aquifer_types::{ClusterId, ObjectId};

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

fn damaged(damage: impl ToString) -> Failure {
    Failure::Damaged(damage.to_string())
}

/// Returns what is wrong with the object, if two reads find damage. A single read may have been damaged in transit.
pub(super) async fn check(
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
            Err(Failure::Store(error)) => return Err(error),
        }
    }
    Ok(problem)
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
    let footer = Footer::decode(&tail, size).map_err(damaged)?;
    if (footer.object, footer.cluster) != (object.get(), *cluster.get().as_bytes()) {
        return Err(damaged("it has the content of another object"));
    }
    let index =
        store.get_range(&key, footer.index_position..footer.index_position + footer.index_bytes).await?;
    let index = ObjectIndex::decode(&index, &footer).map_err(damaged)?;
    let mut download = store.download(&key, 0..footer.index_position);
    for entry in index.all_blocks() {
        limiter.acquire(entry.size).await;
        let bytes = download.read(entry.size as usize).await?;
        let at_position =
            |damage| damaged(format!("the block at byte {} is damaged: {damage}", entry.position));
        let block = Block::decode(&bytes).map_err(|damage| at_position(damage.to_string()))?;
        if (block.stream, block.first(), block.end()) != (entry.stream, entry.first, entry.end) {
            return Err(at_position("it does not match the index".to_owned()));
        }
    }
    Ok(())
}
