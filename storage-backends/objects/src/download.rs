use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::error::StoreError;
use crate::store::Store;

/// The size of one ranged read.
const WINDOW_BYTES: u64 = 1 << 20;

/// A sequential read of a long range of an object, in bounded memory.
#[derive(Debug)]
pub struct Download {
    store: Store,
    key: String,
    /// The bytes that have not been requested yet.
    remaining: Range<u64>,
    buffered: Bytes,
}

impl Store {
    /// Prepares a sequential read of `range`. The store is not contacted before the first read.
    pub fn download(&self, key: &str, range: Range<u64>) -> Download {
        Download { store: self.clone(), key: key.to_owned(), remaining: range, buffered: Bytes::new() }
    }
}

impl Download {
    /// Reads exactly the next `bytes` bytes, which must lie within the range.
    ///
    /// # Errors
    /// As for [`Store::get_range`].
    pub async fn read(&mut self, bytes: usize) -> Result<Bytes, StoreError> {
        if self.buffered.len() < bytes {
            let Range { start, end } = self.remaining;
            let next = end.min(start + WINDOW_BYTES.max((bytes - self.buffered.len()) as u64));
            let more = self.store.get_range(&self.key, start..next).await?;
            self.remaining.start = next;
            let mut joined = BytesMut::from(&self.buffered[..]);
            joined.extend_from_slice(&more);
            self.buffered = joined.freeze();
        }
        Ok(self.buffered.split_to(bytes))
    }
}
