//! Reads the headers of batches for a replay.

use aquifer_format::Header;
use aquifer_tier::cold::read_headers;
use aquifer_tier::{RangeLocation, state};
use futures::future::BoxFuture;

use crate::{ReadError, ReadRequest, Stream};

/// The size of a read of batches that a checkpoint covers.
const READ_BYTES: usize = 4 << 20;

impl Stream {
    /// The headers of the first batches between two offsets, and the offset at which the next read continues. Batches that follow the
    /// newest checkpoint are read without the store.
    ///
    /// # Errors
    /// As for a read.
    pub fn read_headers(&self, from: u64, end: u64) -> BoxFuture<'_, Result<(Vec<Header>, u64), ReadError>> {
        Box::pin(async move {
            while let Some(place) = self.replayed_at(from) {
                let object = place.object;
                match read_headers(&self.0.shared.tier.cold, place, from).await {
                    Ok((mut headers, next)) => {
                        headers.retain(|header| header.first < end);
                        return Ok((headers, next));
                    }
                    // A merge has moved the range meanwhile.
                    Err(_) if self.replayed_at(from).is_none_or(|now| now.object != object) => {}
                    Err(error) => return Err(error),
                }
            }
            let batches =
                self.read(&ReadRequest { limit: end, ..ReadRequest::new(from, READ_BYTES) }).await?;
            Ok((batches.iter().map(Header::of).collect(), batches.last().map_or(end, |last| last.end)))
        })
    }

    /// The range that contains an offset, unless a checkpoint covers it.
    fn replayed_at(&self, offset: u64) -> Option<RangeLocation> {
        let image = self.0.shared.context.metadata.image();
        let range = image.range_at(self.id(), offset).filter(|range| state::is_replayed(&image, range))?;
        RangeLocation::of(&image, range)
    }
}
