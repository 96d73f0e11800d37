//! Reads the wanted blocks of one source object from front to back, with as few requests as possible.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use aquifer_format::{Block, IndexEntry, ObjectIndex};
use aquifer_image::CommittedRange;
use aquifer_objects::{Download, Store};
use aquifer_tier::cold::{ColdReader, check_range, decode_block, read_run};
use aquifer_tier::{RangeLocation, ReadError, object_key};
use aquifer_types::StreamId;
use bytes::Bytes;

/// Unwanted bytes between two blocks are read and discarded up to this size, because that is cheaper than another request.
const LARGEST_GAP: u64 = 2 << 20;
/// The size of a read from the spool or the disk cache, and of a read of bytes that are discarded.
const WINDOW_BYTES: u64 = 512 << 10;
/// Smaller blocks are copied. Otherwise an object that fills slowly would keep many large receive buffers in memory.
const COPY_BELOW_BYTES: usize = 256 << 10;

/// A source object of a pass.
pub(super) struct Source {
    place: RangeLocation,
    is_spooled: bool,
    is_cached: bool,
    /// The wanted blocks that have not been read yet.
    blocks: VecDeque<IndexEntry>,
    /// The bytes that `reader` has not returned yet.
    unread: Range<u64>,
    reader: Reader,
}

enum Reader {
    Store(Download),
    /// Bytes that have been read from the spool or the disk cache.
    Window(Bytes),
}

impl Source {
    /// Reads the object's index, and verifies that it has these ranges, which are in the order of the format.
    pub(super) async fn open(
        cold: &ColdReader,
        place: RangeLocation,
        ranges: Vec<CommittedRange>,
    ) -> Result<Self, ReadError> {
        // Excerpts do not have the records of other streams. Uploads from before the index size was recorded need a generous guess.
        let index_bytes =
            if place.index_bytes > 0 { place.index_bytes } else { (place.object_bytes / 64).max(64 << 10) };
        let place = RangeLocation { is_state: false, index_bytes, ..place };
        let index = cold.read_checked_index(&place).await?;
        let mut blocks = VecDeque::new();
        for CommittedRange { stream, first, end, .. } in ranges {
            check_range(&RangeLocation { stream, first, end, ..place.clone() }, &index)?;
            blocks.extend(&index.entries[index.blocks_of(stream.get())]);
        }
        let is_spooled = cold.context.metadata.image().parked(place.object).is_some();
        let is_cached = cold.is_cached(place.object);
        Ok(Self { place, is_spooled, is_cached, blocks, unread: 0..0, reader: Reader::Window(Bytes::new()) })
    }

    /// Moves the first blocks, as far as they belong to these streams, to a source with its own requests.
    pub(super) fn split_off_front(&mut self, streams: &BTreeSet<StreamId>) -> Self {
        let count = self.blocks.partition_point(|entry| streams.contains(&StreamId(entry.stream)));
        let (place, blocks) = (self.place.clone(), self.blocks.drain(..count).collect());
        Self {
            place,
            is_spooled: self.is_spooled,
            is_cached: self.is_cached,
            blocks,
            unread: 0..0,
            reader: Reader::Window(Bytes::new()),
        }
    }

    /// The next block, unless it belongs to another stream.
    pub(super) async fn next_block(
        &mut self,
        cold: &ColdReader,
        stream: StreamId,
    ) -> Result<Option<Block>, ReadError> {
        let Some(&entry) = self.blocks.front().filter(|entry| entry.stream == stream.get()) else {
            return Ok(None);
        };
        let read = self.read(cold, &entry).await;
        self.blocks.pop_front();
        if self.blocks.is_empty() || read.is_none() {
            (self.unread, self.reader) = (0..0, Reader::Window(Bytes::new()));
        }
        if let Some(block) = read.and_then(|bytes| decode_block(&bytes, &entry).ok()) {
            return Ok(Some(block));
        }
        self.is_cached = false;
        // An ordinary read either succeeds or explains the failure.
        let place = RangeLocation { stream, first: entry.first, end: entry.end, ..self.place.clone() };
        read_run(cold, &place, &ObjectIndex::partial(vec![entry]), 0..1).await?.block(0).cloned().map(Some)
    }

    async fn read(&mut self, cold: &ColdReader, entry: &IndexEntry) -> Option<Bytes> {
        if entry.position + entry.size > self.unread.end {
            self.unread = self.next_request();
            self.reader = self.open_reader(cold).await?;
        }
        while self.unread.start < entry.position {
            self.take((entry.position - self.unread.start).min(WINDOW_BYTES)).await?;
        }
        let bytes = self.take(entry.size).await?;
        // The cache's buffers have up to twice the size of a block, and its pool would keep all those of the parts in flight.
        let is_copied = self.is_cached || bytes.len() < COPY_BELOW_BYTES;
        Some(if is_copied { Bytes::copy_from_slice(&bytes) } else { bytes })
    }

    async fn open_reader(&self, cold: &ColdReader) -> Option<Reader> {
        let (object, range) = (self.place.object, self.unread.clone());
        if self.is_cached {
            return cold.read_cached_in_background(object, range).await.map(Reader::Window);
        }
        if self.is_spooled {
            return cold.get(&self.place, range).await.ok().map(Reader::Window);
        }
        if let Some(cache) = cold.disk_cache() {
            cache.note_miss(range.end - range.start);
        }
        let key = object_key(object);
        Some(Reader::Store(store_with(cold, &key).await?.download(&key, range)))
    }

    async fn take(&mut self, bytes: u64) -> Option<Bytes> {
        self.unread.start += bytes;
        match &mut self.reader {
            Reader::Store(download) => download.read(bytes as usize).await.ok(),
            Reader::Window(window) => Some(window.split_to(bytes as usize)),
        }
    }

    /// The bytes from the next block up to the first large gap.
    fn next_request(&self) -> Range<u64> {
        let (start, mut end) = (self.blocks[0].position, self.blocks[0].position + self.blocks[0].size);
        for block in self.blocks.iter().skip(1) {
            let is_too_far =
                (self.is_spooled || self.is_cached) && block.position + block.size > start + WINDOW_BYTES;
            if is_too_far || block.position > end + LARGEST_GAP {
                break;
            }
            end = block.position + block.size;
        }
        start..end
    }
}

/// The store to read an object from.
async fn store_with<'a>(cold: &'a ColdReader, key: &str) -> Option<&'a Store> {
    let image = cold.context.metadata.image();
    if image.store_copy().is_none() {
        return Some(cold.stores.current(&image));
    }
    Box::pin(cold.stores.read(&image, |store| async move { store.head(key).await.map(|_| store) })).await.ok()
}
