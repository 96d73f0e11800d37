//! Finds the ranges of an object in its index. A search of the image would visit the streams of the whole cluster.

use aquifer_tier::cold::ColdReader;
use aquifer_tier::{RangeLocation, ReadError};
use aquifer_types::{ObjectId, StreamId};

/// The stream and first offset of each range that was written to an object. There are none if the object has been deleted.
pub(crate) async fn ranges_in(
    cold: &ColdReader,
    object: ObjectId,
) -> Result<Vec<(StreamId, u64)>, ReadError> {
    let Some(place) = RangeLocation::of_object(&cold.context.metadata.image(), object) else {
        return Ok(Vec::new());
    };
    let index = cold.read_checked_index(&place).await?;
    let streams = index.entries.chunk_by(|before, next| before.stream == next.stream);
    Ok(streams.map(|blocks| (StreamId(blocks[0].stream), blocks[0].first)).collect())
}
