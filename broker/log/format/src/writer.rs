//! Writes an object as a sequence of byte parts, holding one open block and the index.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_checksum::{Checksum, SummedBytes};
use bytes::{Bytes, BytesMut};

use crate::Batch;
use crate::block::OpenBlock;
use crate::headers::HeaderWriter;
use crate::index::{Footer, IndexEntry, ObjectIndex};
use crate::{BLOCK_TARGET_BYTES, FOOTER_BYTES, StreamKind};

/// Smaller payloads are copied into a shared buffer, so that a request does not consist of thousands of tiny
/// parts. Larger payloads are passed by reference.
const COPY_BELOW_BYTES: usize = 8 * 1024;
/// The buffers for copied payloads double up to this size. A buffer is never enlarged, which would copy its bytes again.
const COPIED_PART_BYTES: usize = 256 * 1024;

/// The batches that no checkpoint covers: for each data stream, the offset at which they begin.
pub type Replayed = BTreeMap<u64, u64>;

/// The identity of an object and of its writer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Origin {
    /// The object's number.
    pub object: u64,
    /// The cluster's id.
    pub cluster: [u8; 16],
    /// The broker.
    pub node: u64,
    /// The broker's epoch.
    pub broker_epoch: u64,
    /// When the upload began, milliseconds since the Unix epoch.
    pub created_ms: i64,
}

/// The range of one stream in an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenRange {
    /// The stream.
    pub stream: u64,
    /// Records or checkpoints.
    pub kind: StreamKind,
    /// First offset.
    pub first: u64,
    /// Offset after the last one.
    pub end: u64,
    /// Records.
    pub records: u64,
    /// The size of the batches, without the format's overhead.
    pub bytes: u64,
    /// Largest timestamp.
    pub max_timestamp_ms: i64,
}

/// The end of a written object.
#[derive(Debug)]
pub struct Finished {
    /// The parts that were not taken yet, with index and footer.
    pub parts: Vec<SummedBytes>,
    /// Bytes of the whole object.
    pub object_bytes: u64,
    /// One range per stream, in the order written.
    pub ranges: Vec<WrittenRange>,
    /// The size of the index and the footer.
    pub index_bytes: u64,
    /// The index entries of the ranges.
    pub blocks: Vec<IndexEntry>,
    /// The parts of the [excerpt](ObjectWriter::with_excerpt) with their positions, in order. Empty if no block belongs to it.
    pub excerpt: Vec<(u64, Bytes)>,
}

/// Encodes an object. It keeps only the open block's references, the parts not yet taken, the header blocks, and 64 bytes of
/// index per block in memory.
#[derive(Debug)]
pub struct ObjectWriter {
    origin: Origin,
    position: u64,
    open: Option<OpenBlock>,
    entries: Vec<IndexEntry>,
    ranges: Vec<WrittenRange>,
    parts: Parts,
    /// The data streams to include in the excerpt, if one is built.
    excerpted: Option<BTreeSet<u64>>,
    excerpt: Vec<(u64, Bytes)>,
    replayed: Replayed,
    headers: HeaderWriter,
    are_headers_excerpted: bool,
}

impl ObjectWriter {
    /// An empty object.
    pub fn new(origin: Origin) -> Self {
        ObjectWriter {
            origin,
            position: 0,
            open: None,
            entries: Vec::new(),
            ranges: Vec::new(),
            parts: Parts::default(),
            excerpted: None,
            excerpt: Vec::new(),
            replayed: Replayed::new(),
            headers: HeaderWriter::default(),
            are_headers_excerpted: false,
        }
    }

    /// Also builds an excerpt: the blocks of checkpoints and of these data streams, the index and the footer.
    pub fn with_excerpt(self, streams: BTreeSet<u64>) -> Self {
        Self { excerpted: Some(streams), ..self }
    }

    /// Also writes the headers of these batches, and adds them to the excerpt if `are_excerpted`. Earlier releases cannot read an object
    /// with header blocks.
    pub fn with_headers(self, replayed: Replayed, are_excerpted: bool) -> Self {
        Self { replayed, are_headers_excerpted: are_excerpted, ..self }
    }

    /// Extends the batches of [`with_headers`](Self::with_headers), before they are added.
    pub fn extend_replayed(&mut self, replayed: Replayed) {
        self.replayed.extend(replayed);
    }

    /// Adds a batch. Streams come in the order of (kind, stream); batches of a stream follow
    /// one another without a gap.
    ///
    /// # Panics
    /// If the batch is out of order, because the object would be unreadable.
    pub fn add(&mut self, kind: StreamKind, stream: u64, batch: Batch) {
        assert!(batch.first < batch.end, "a batch holds at least one offset");
        match self.ranges.last_mut() {
            Some(range) if range.stream == stream => {
                assert!(range.kind == kind && range.end == batch.first, "batches are contiguous");
                range.end = batch.end;
                range.records += u64::from(batch.records);
                range.bytes += batch.payload.len() as u64;
                range.max_timestamp_ms = range.max_timestamp_ms.max(batch.max_timestamp_ms);
            }
            before => {
                let ordered = before.is_none_or(|r| (r.kind, r.stream) < (kind, stream));
                assert!(ordered, "streams are written in order");
                self.close_block();
                self.ranges.push(WrittenRange {
                    stream,
                    kind,
                    first: batch.first,
                    end: batch.end,
                    records: u64::from(batch.records),
                    bytes: batch.payload.len() as u64,
                    max_timestamp_ms: batch.max_timestamp_ms,
                });
            }
        }
        if kind == StreamKind::Data && self.replayed.get(&stream).is_some_and(|from| *from < batch.end) {
            self.headers.add(stream, &batch);
        }
        let open = self.open.get_or_insert_with(|| OpenBlock::new(stream, kind));
        open.push(batch);
        if open.payload_bytes >= BLOCK_TARGET_BYTES as u64 {
            self.close_block();
        }
    }

    /// The number of encoded bytes that have not been taken yet.
    pub fn ready_bytes(&self) -> usize {
        self.parts.bytes
    }

    /// Takes the parts encoded so far, in order.
    pub fn take_parts(&mut self) -> Vec<SummedBytes> {
        self.parts.take()
    }

    /// Ends the object with its index and footer.
    pub fn finish(mut self) -> Finished {
        self.close_block();
        for block in std::mem::take(&mut self.headers).finish() {
            self.open = Some(block);
            self.close_block();
        }
        let index = ObjectIndex::new(self.origin, std::mem::take(&mut self.entries));
        let encoded = index.encode();
        let index_bytes = encoded.len() as u64;
        let object_bytes = self.position + index_bytes + FOOTER_BYTES as u64;
        let footer = Footer {
            object: self.origin.object,
            cluster: self.origin.cluster,
            index_position: self.position,
            index_bytes,
            object_bytes,
        };
        let is_excerpted = !self.excerpt.is_empty();
        self.lay_out(encoded.into(), is_excerpted);
        self.lay_out(footer.encode().into(), is_excerpted);
        Finished {
            parts: self.parts.take(),
            object_bytes,
            ranges: self.ranges,
            index_bytes: index_bytes + FOOTER_BYTES as u64,
            blocks: index.entries,
            excerpt: self.excerpt,
        }
    }

    fn lay_out(&mut self, part: SummedBytes, is_excerpted: bool) {
        if is_excerpted {
            self.excerpt.push((self.position, part.clone().into()));
        }
        self.position += part.len() as u64;
        self.parts.push(part);
    }

    fn close_block(&mut self) {
        let Some(open) = self.open.take() else { return };
        let (stream, kind) = (open.stream, open.kind);
        let sealed = open.seal();
        self.entries.push(IndexEntry {
            stream,
            kind,
            first: sealed.first,
            end: sealed.end,
            records: sealed.records,
            position: self.position,
            size: sealed.size,
            max_timestamp_ms: sealed.max_timestamp_ms,
        });
        let is_excerpted = self.excerpted.as_ref().is_some_and(|streams| match kind {
            StreamKind::Meta => true,
            StreamKind::Headers => self.are_headers_excerpted,
            StreamKind::Data | StreamKind::Manifest => streams.contains(&stream),
        });
        self.lay_out(sealed.head.into(), is_excerpted);
        for batch in sealed.batches {
            self.lay_out(batch.payload, is_excerpted);
        }
    }
}

/// Finished bytes: large payloads by reference, small ones copied together.
#[derive(Debug, Default)]
struct Parts {
    done: Vec<SummedBytes>,
    copied: BytesMut,
    /// The checksum of `copied`.
    checksum: Checksum,
    /// The size of the buffer of which `copied` is the rest.
    buffer_bytes: usize,
    bytes: usize,
}

impl Parts {
    fn push(&mut self, mut part: SummedBytes) {
        self.bytes += part.len();
        if part.len() >= COPY_BELOW_BYTES {
            self.close_copied();
            self.done.push(part);
            return;
        }
        if self.copied.len() + part.len() > self.copied.capacity() {
            self.close_copied();
            self.buffer_bytes = (2 * self.buffer_bytes).clamp(COPY_BELOW_BYTES, COPIED_PART_BYTES);
            self.copied = BytesMut::with_capacity(self.buffer_bytes);
        }
        self.copied.extend_from_slice(&part);
        self.checksum = self.checksum.concat(part.sum());
    }

    fn close_copied(&mut self) {
        if !self.copied.is_empty() {
            let checksum = std::mem::take(&mut self.checksum);
            self.done.push(SummedBytes::new(self.copied.split().freeze(), checksum));
        }
    }

    fn take(&mut self) -> Vec<SummedBytes> {
        self.close_copied();
        self.bytes = 0;
        std::mem::take(&mut self.done)
    }
}
