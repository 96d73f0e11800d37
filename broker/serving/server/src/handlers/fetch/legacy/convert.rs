//! Converts the batches of one response to messages, within the limits of the request.

use aquifer_record::legacy::{MessageWriter, cut_off_message, whole_messages};
use aquifer_record::{BatchError, BatchHeader, Compression};
use bytes::Bytes;

use crate::conversions::{Conversions, FetchPosition, Remainder};

/// When a response ends inside a batch, up to this much more of that batch is converted and kept for the next fetches. A batch is thus
/// decompressed once for every so many bytes of its messages, however small the fetch size is.
const CONVERT_AHEAD_BYTES: usize = 2 << 20;

/// A response that has messages ends after this many bytes of records were read. Skipped records and headers count too.
const MAX_SCANNED_BYTES: usize = 64 << 20;

/// A cut-off message has at least this size if the client's limit permits, so that it includes all fields up to the value.
const MIN_CUT_OFF_BYTES: usize = 64;

/// The batches of one partition.
pub(super) struct Source {
    pub(super) position: FetchPosition,
    pub(super) batches: Vec<Bytes>,
    /// The client's limit for the partition.
    pub(super) max_bytes: usize,
    pub(super) decompress_limit: usize,
}

impl Source {
    pub(super) fn is_compressed(&self) -> bool {
        let codec =
            |batch: &Bytes| BatchHeader::parse(batch).ok().and_then(|header| header.compression().ok());
        self.batches.iter().any(|batch| codec(batch) != Some(Compression::None))
    }
}

/// The result for one partition.
pub(super) enum Output {
    Messages {
        messages: Bytes,
        count: u64,
        /// No message of the batches was omitted.
        is_complete: bool,
    },
    /// The first message of the response has this size. It must be sent although it exceeds the limits of the conversion.
    Oversized(usize),
    Unreadable(BatchError),
}

impl Output {
    fn incomplete(messages: Bytes, count: u64) -> Self {
        Self::Messages { messages, count, is_complete: false }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Messages { messages, .. } => messages.len(),
            Self::Oversized(_) | Self::Unreadable(_) => 0,
        }
    }
}

/// The work for one response.
pub(super) struct Conversion {
    pub(super) sources: Vec<Source>,
    /// The limit on the messages of all partitions.
    pub(super) max_bytes: usize,
    /// Whether a message that exceeds the client's limit is cut off.
    pub(super) cuts_off: bool,
}

impl Conversion {
    /// Returns one output for each source, or ends with the first [`Output::Oversized`].
    pub(super) fn run(self, conversions: &Conversions) -> Vec<Output> {
        let mut outputs = Vec::with_capacity(self.sources.len());
        let (mut bytes, mut scanned) = (0, 0);
        for source in &self.sources {
            let left = self.max_bytes.saturating_sub(bytes);
            if bytes > 0 && (left == 0 || scanned >= MAX_SCANNED_BYTES) {
                outputs.push(Output::incomplete(Bytes::new(), 0));
                continue;
            }
            let output = match convert(conversions, source, left.min(source.max_bytes), &mut scanned) {
                Ok(output) => output,
                Err(DoesNotFit { offset, size }) if self.cuts_off && size > source.max_bytes => {
                    let length = source.max_bytes.min(left.max(MIN_CUT_OFF_BYTES));
                    Output::incomplete(cut_off_message(source.position.magic, offset, size, length).into(), 0)
                }
                Err(DoesNotFit { size, .. }) if bytes == 0 => {
                    outputs.push(Output::Oversized(size));
                    break;
                }
                Err(DoesNotFit { .. }) => Output::incomplete(Bytes::new(), 0),
            };
            bytes += output.bytes();
            outputs.push(output);
        }
        outputs
    }
}

/// The first message of a partition exceeds the available space.
struct DoesNotFit {
    offset: i64,
    size: usize,
}

/// Converts as many messages of one partition as fit into `room`.
fn convert(
    conversions: &Conversions,
    source: &Source,
    room: usize,
    scanned: &mut usize,
) -> Result<Output, DoesNotFit> {
    let (mut out, mut from_offset) = (Vec::new(), source.position.offset);
    if let Some(remainder) = conversions.remainders.take(source.position) {
        if remainder.messages.len() > room {
            return split(conversions, source.position, remainder, room);
        }
        from_offset = whole_messages(&remainder.messages, room).end_offset.unwrap_or(from_offset);
        out.extend_from_slice(&remainder.messages);
    }
    let writer = MessageWriter {
        magic: source.position.magic,
        from_offset,
        max_bytes: room.saturating_add(CONVERT_AHEAD_BYTES),
        decompress_limit: source.decompress_limit,
        decompressors: &conversions.decompressors,
    };
    let mut is_complete = true;
    for batch in &source.batches {
        if !is_complete || (!out.is_empty() && (out.len() >= room || *scanned >= MAX_SCANNED_BYTES)) {
            is_complete = false;
            break;
        }
        match writer.append(batch, &mut out) {
            Ok(converted) => {
                *scanned += converted.scanned_bytes;
                match converted.next {
                    Some((offset, size)) if out.is_empty() => return Err(DoesNotFit { offset, size }),
                    next => is_complete = next.is_none(),
                }
            }
            Err(error) if out.is_empty() => return Ok(Output::Unreadable(error)),
            // The client receives the error when it fetches the offset of the unreadable record.
            Err(_) => is_complete = false,
        }
    }
    out.shrink_to_fit();
    if out.len() > room {
        let remainder = Remainder { allocated_bytes: out.capacity(), messages: out.into() };
        return split(conversions, source.position, remainder, room);
    }
    let count = whole_messages(&out, room).count;
    Ok(Output::Messages { messages: out.into(), count, is_complete })
}

/// Returns the messages that fit into `room`, and keeps the others for the next fetch.
fn split(
    conversions: &Conversions,
    position: FetchPosition,
    mut all: Remainder,
    room: usize,
) -> Result<Output, DoesNotFit> {
    let whole = whole_messages(&all.messages, room);
    // A copy, so that the response does not keep the whole allocation alive.
    let messages = Bytes::copy_from_slice(&all.messages.split_to(whole.bytes));
    let offset = whole.end_offset.unwrap_or(position.offset);
    conversions.remainders.put(FetchPosition { offset, ..position }, all);
    match whole.next {
        Some((offset, size)) if whole.count == 0 => Err(DoesNotFit { offset, size }),
        _ => Ok(Output::incomplete(messages, whole.count)),
    }
}
