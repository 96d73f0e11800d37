//! Aborted transactions whose records are still in the log. A fetch lists them, so that read_committed consumers skip their records.
//!
//! The newest ones are in memory and in every checkpoint. Older ones form immutable *chunks*, which are stored as attachments in the meta
//! stream and read on demand. A checkpoint lists only the location of each chunk. This module is pure; [`load`] reads the chunks.
//!
//! A stream can only be trimmed at its start, so the oldest chunk keeps all outdated checkpoints after it alive. When these outweigh the
//! chunks, each new checkpoint writes some of the oldest chunks again.

mod load;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::varint::{Malformed, Reader, Writer};

/// The number of outdated checkpoints that a meta stream may keep, however small its chunks are.
const SPARE_CHECKPOINTS: u64 = 8;
/// An outdated checkpoint counts as at least this many bytes, because it also takes a range in the metadata.
const MIN_CHECKPOINT_COST: u64 = 64 << 10;

/// An aborted transaction, as Fetch shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The transaction's producer.
    pub producer_id: i64,
    /// Offset of its first record.
    pub first_offset: i64,
    /// Offset of its marker.
    pub last_offset: i64,
}

impl AbortedTransaction {
    /// Whether it has a record or a marker at `from` or later, and a record before `end`.
    fn overlaps(&self, from: i64, end: i64) -> bool {
        self.last_offset >= from && self.first_offset < end
    }
}

/// Transactions that were aborted one after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Chunk {
    /// The lowest offset of any of their records.
    first_offset: i64,
    first_marker: i64,
    last_marker: i64,
    /// The size of the payload.
    bytes: u32,
    /// Its entry in the meta stream, which may not be committed yet. `None` if the next checkpoint has to write it.
    entry: Option<u64>,
    /// The encoded transactions. They stay in memory at least until the entry is committed.
    payload: Option<Bytes>,
    /// Whether the payload was loaded to be written again.
    is_rewrite: bool,
}

impl Chunk {
    fn new(transactions: &[AbortedTransaction]) -> Self {
        let payload = encode_chunk(transactions);
        Self {
            first_offset: transactions.iter().map(|it| it.first_offset).min().expect("a chunk is not empty"),
            first_marker: transactions[0].last_offset,
            last_marker: transactions[transactions.len() - 1].last_offset,
            bytes: u32::try_from(payload.len()).unwrap_or(u32::MAX),
            entry: None,
            payload: Some(payload),
            is_rewrite: false,
        }
    }
}

/// The aborted transactions of a partition, in the order in which they ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(i64, i64, i64)>", into = "Vec<(i64, i64, i64)>")]
pub(crate) struct Aborted {
    chunks: VecDeque<Chunk>,
    /// The transactions after the last chunk.
    recent: Vec<AbortedTransaction>,
}

/// The part of [`Aborted`] that overlaps some offsets.
#[derive(Debug)]
pub(crate) struct Selection {
    from: i64,
    end: i64,
    chunks: Vec<Chunk>,
    recent: Vec<AbortedTransaction>,
}

impl Selection {
    /// The transactions that overlap the offsets. `None` if a chunk has to be read.
    pub(crate) fn in_memory(self) -> Option<Vec<AbortedTransaction>> {
        let mut found = Vec::new();
        for chunk in &self.chunks {
            let transactions = decode_chunk(chunk.payload.as_ref()?).ok()?;
            found.extend(transactions.into_iter().filter(|it| it.overlaps(self.from, self.end)));
        }
        found.extend(self.recent);
        Some(found)
    }
}

/// The chunks that a checkpoint writes.
#[derive(Debug, Default)]
pub(crate) struct Attachments {
    pub(crate) payloads: Vec<Bytes>,
    /// The bytes of those that were written before.
    pub(crate) rewritten_bytes: u64,
    /// The lowest entry of any chunk.
    pub(crate) oldest_entry: Option<u64>,
}

impl Aborted {
    /// Adds a transaction that ends after all others.
    pub(crate) fn push(&mut self, transaction: AbortedTransaction) {
        self.recent.push(transaction);
    }

    /// Moves the recent transactions into chunks of `length`, as far as they fill them.
    pub(crate) fn form_chunks(&mut self, length: usize) {
        let length = length.max(1);
        if self.recent.len() >= length {
            let full = self.recent.chunks_exact(length);
            let rest = full.remainder().to_vec();
            self.chunks.extend(full.map(Chunk::new));
            self.recent = rest;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.recent.is_empty()
    }

    /// Whether some chunk has an entry in the meta stream.
    pub(crate) fn has_attachments(&self) -> bool {
        self.chunks.iter().any(|chunk| chunk.entry.is_some())
    }

    /// Selects the transactions with a record or a marker at `from` or later, and a record before `end`.
    pub(crate) fn select(&self, from: i64, end: i64) -> Selection {
        let chunks = self.chunks.range(self.chunks.partition_point(|chunk| chunk.last_marker < from)..);
        let recent = &self.recent[self.recent.partition_point(|it| it.last_offset < from)..];
        Selection {
            from,
            end,
            chunks: chunks.filter(|chunk| chunk.first_offset < end).cloned().collect(),
            recent: recent.iter().filter(|it| it.overlaps(from, end)).copied().collect(),
        }
    }

    /// The log starts at `log_start` now. Some transactions that ended before it may stay for a while.
    pub(crate) fn trim(&mut self, log_start: i64) {
        while self.chunks.pop_front_if(|chunk| chunk.last_marker < log_start).is_some() {}
        if self.recent.last().is_some_and(|last| last.last_offset < log_start) {
            self.recent = Vec::new();
        }
    }

    /// Assigns entries from `next_entry` on to the chunks that have none, or whose checkpoint was discarded.
    pub(crate) fn attach(&mut self, next_entry: u64) -> Attachments {
        let mut attachments = Attachments::default();
        for chunk in
            self.chunks.iter_mut().filter(|chunk| chunk.entry.is_none_or(|entry| entry >= next_entry))
        {
            chunk.entry = Some(next_entry + attachments.payloads.len() as u64);
            attachments.payloads.push(chunk.payload.clone().expect("an uncommitted chunk is in memory"));
            attachments.rewritten_bytes += if chunk.is_rewrite { u64::from(chunk.bytes) } else { 0 };
        }
        attachments.oldest_entry = self.chunks.iter().filter_map(|chunk| chunk.entry).min();
        attachments
    }

    /// Frees the chunks before `end_entry`, which are committed. Returns the entries of the chunks that should be written again.
    pub(crate) fn committed(&mut self, end_entry: u64, checkpoint_bytes: u64) -> Vec<u64> {
        let (count, mut stored) = (self.chunks.len(), Vec::new());
        for (index, chunk) in self.chunks.iter_mut().enumerate() {
            let Some(entry) = chunk.entry.filter(|entry| *entry < end_entry) else { continue };
            stored.push((entry, u64::from(chunk.bytes)));
            chunk.is_rewrite = false;
            // Consumers at the end of the log need the newest chunk.
            if index + 1 < count {
                chunk.payload = None;
            }
        }
        stored.sort_unstable();
        let Some(&(oldest, _)) = stored.first() else { return Vec::new() };
        let (cost, bytes) =
            (checkpoint_bytes.max(MIN_CHECKPOINT_COST), stored.iter().map(|it| it.1).sum::<u64>());
        let checkpoints = end_entry - oldest - stored.len() as u64;
        if checkpoints <= SPARE_CHECKPOINTS + bytes / cost || self.chunks.iter().any(|chunk| chunk.is_rewrite)
        {
            return Vec::new();
        }
        // At this rate all chunks are rewritten before the number of outdated checkpoints has doubled.
        let mut taken = 0;
        let oldest = stored.into_iter().take_while(|(_, bytes)| {
            taken += bytes;
            taken - bytes < cost
        });
        oldest.map(|(entry, _)| entry).collect()
    }

    /// Makes the next checkpoint write the chunk at the committed `entry` again.
    pub(crate) fn rewrite(&mut self, entry: u64, payload: &[u8]) {
        if let Some(chunk) = self.chunks.iter_mut().find(|chunk| chunk.entry == Some(entry)) {
            // The copy does not keep a buffer of the block cache alive.
            (chunk.entry, chunk.payload, chunk.is_rewrite) =
                (None, Some(Bytes::copy_from_slice(payload)), true);
        }
    }

    /// Writes the compact form. All chunks must have been [attached](Self::attach).
    pub(crate) fn write(&self, out: &mut Writer) {
        out.count(self.chunks.len());
        let (mut entry, mut marker) = (0, 0);
        for chunk in &self.chunks {
            out.delta(&mut entry, chunk.entry.expect("the chunks were attached").cast_signed());
            out.delta(&mut marker, chunk.first_marker);
            out.put(chunk.first_marker.wrapping_sub(chunk.first_offset));
            out.delta(&mut marker, chunk.last_marker);
            out.put(chunk.bytes);
        }
        write_transactions(out, &self.recent);
    }

    /// The inverse of [`write`](Self::write).
    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (mut chunks, mut entry, mut marker) = (VecDeque::new(), 0, 0);
        for _ in 0..input.count()? {
            let entry = Some(input.delta(&mut entry)?.cast_unsigned());
            let first_marker = input.delta(&mut marker)?;
            let first_offset = first_marker.wrapping_sub(input.get()?);
            let (last_marker, bytes) = (input.delta(&mut marker)?, input.get()?);
            let (payload, is_rewrite) = (None, false);
            chunks.push_back(Chunk {
                first_offset,
                first_marker,
                last_marker,
                bytes,
                entry,
                payload,
                is_rewrite,
            });
        }
        Ok(Self { chunks, recent: read_transactions(input)? })
    }
}

fn write_transactions(out: &mut Writer, transactions: &[AbortedTransaction]) {
    out.count(transactions.len());
    let (mut producer, mut marker) = (0, 0);
    for transaction in transactions {
        out.delta(&mut producer, transaction.producer_id);
        out.delta(&mut marker, transaction.last_offset);
        out.put(transaction.last_offset.wrapping_sub(transaction.first_offset));
    }
}

fn read_transactions(input: &mut Reader<'_>) -> Result<Vec<AbortedTransaction>, Malformed> {
    let count = input.count()?;
    let (mut transactions, mut producer, mut marker) = (Vec::with_capacity(count), 0, 0);
    for _ in 0..count {
        let (producer_id, last_offset) = (input.delta(&mut producer)?, input.delta(&mut marker)?);
        let first_offset = last_offset.wrapping_sub(input.get()?);
        transactions.push(AbortedTransaction { producer_id, first_offset, last_offset });
    }
    Ok(transactions)
}

/// The version of the checkpoint that refers to a chunk also defines the chunk's format.
fn encode_chunk(transactions: &[AbortedTransaction]) -> Bytes {
    let mut out = Writer::default();
    write_transactions(&mut out, transactions);
    out.finish()
}

fn decode_chunk(payload: &[u8]) -> Result<Vec<AbortedTransaction>, Malformed> {
    let mut input = Reader(payload);
    let transactions = read_transactions(&mut input)?;
    input.finish().map(|()| transactions)
}

/// The form in checkpoints of version 2, which have no attachments: the producer of each transaction, the number of offsets that it spans,
/// and the distance to the previous marker.
impl From<Aborted> for Vec<(i64, i64, i64)> {
    fn from(aborted: Aborted) -> Self {
        let all = aborted.select(i64::MIN, i64::MAX).in_memory().expect("only attached chunks leave memory");
        let mut before = 0;
        let packed = all.into_iter().map(|AbortedTransaction { producer_id, first_offset, last_offset }| {
            (
                producer_id,
                last_offset - first_offset,
                last_offset - std::mem::replace(&mut before, last_offset),
            )
        });
        packed.collect()
    }
}

impl From<Vec<(i64, i64, i64)>> for Aborted {
    fn from(packed: Vec<(i64, i64, i64)>) -> Self {
        let mut last_offset = 0_i64;
        let transactions = packed.into_iter().map(|(producer_id, span, distance)| {
            last_offset = last_offset.saturating_add(distance);
            AbortedTransaction { producer_id, first_offset: last_offset.saturating_sub(span), last_offset }
        });
        Self { chunks: VecDeque::new(), recent: transactions.collect() }
    }
}
