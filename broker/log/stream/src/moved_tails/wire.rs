//! The messages between the next leader and the former leader. All integers are little-endian.

use aquifer_format::{Block, encode_block};
use aquifer_types::StreamId;
use bytes::Bytes;

use crate::Batch;

/// The maximum payload size that a request asks for. Responses share their connection with the reads that open partitions.
pub(super) const MAX_READ_BYTES: usize = 1 << 20;
/// A batch that is larger than half of this size is read from the store. The other half leaves space for the block's directory.
pub(super) const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// Asks for the batches from the one that contains `offset` on. It is encoded as three 64-bit integers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TailRequest {
    pub(super) stream: StreamId,
    pub(super) offset: u64,
    /// The first batch is returned even if it is larger.
    pub(super) max_bytes: usize,
}

impl TailRequest {
    pub(super) fn encode(&self) -> Bytes {
        [self.stream.get(), self.offset, self.max_bytes as u64].map(u64::to_le_bytes).concat().into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        // Later releases may append fields.
        let ([stream, offset, max_bytes, ..], _) = bytes.as_chunks::<8>() else {
            return Err(format!("a tail request has at least 24 bytes, but this one has {}", bytes.len()));
        };
        Ok(Self {
            stream: StreamId(u64::from_le_bytes(*stream)),
            offset: u64::from_le_bytes(*offset),
            max_bytes: u64::from_le_bytes(*max_bytes).min(MAX_READ_BYTES as u64) as usize,
        })
    }
}

/// The former leader's response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TailResponse {
    /// At least one batch. They are encoded as a block of the object format, which has a checksum.
    Batches(Vec<Batch>),
    /// Requests for offsets below this one are futile. It is encoded as one 64-bit integer.
    NotBefore(u64),
}

impl TailResponse {
    /// The response for the batches in memory that end after the requested offset.
    pub(super) fn new(request: &TailRequest, batches: Vec<Batch>) -> Self {
        match batches.first() {
            None => Self::NotBefore(u64::MAX),
            Some(oldest) if oldest.first > request.offset => Self::NotBefore(oldest.first),
            Some(oldest) if oldest.payload.len() > MAX_RESPONSE_BYTES / 2 => Self::NotBefore(oldest.end),
            Some(_) => Self::Batches(batches),
        }
    }

    pub(super) fn encode(self, stream: StreamId) -> Bytes {
        match self {
            Self::Batches(batches) => encode_block(stream.get(), batches),
            Self::NotBefore(offset) => Bytes::copy_from_slice(&offset.to_le_bytes()),
        }
    }

    /// Decodes a response, and checks that it answers `request`.
    pub(super) fn decode(bytes: &Bytes, request: &TailRequest) -> Result<Self, String> {
        if let Ok(offset) = <[u8; 8]>::try_from(&bytes[..]) {
            return Ok(Self::NotBefore(u64::from_le_bytes(offset)));
        }
        let Block { stream, batches, .. } = Block::decode(bytes).map_err(|damage| damage.to_string())?;
        let has_offset =
            batches.first().is_some_and(|batch| (batch.first..batch.end).contains(&request.offset));
        match stream == request.stream.get() && has_offset {
            true => Ok(Self::Batches(batches)),
            false => Err("the response does not contain the requested offset".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: TailRequest = TailRequest { stream: StreamId(7), offset: 11, max_bytes: 100 };

    fn batch(first: u64, size: usize) -> Batch {
        let payload = Bytes::from(vec![1; size]).into();
        Batch { first, end: first + 2, records: 2, max_timestamp_ms: 5, payload }
    }

    fn exchange(batches: Vec<Batch>) -> Result<TailResponse, String> {
        TailResponse::decode(&TailResponse::new(&REQUEST, batches).encode(REQUEST.stream), &REQUEST)
    }

    #[test]
    fn a_response_has_the_requested_offset_or_says_where_to_ask_again() {
        let batches = vec![batch(10, 30), batch(12, 40)];
        assert_eq!(exchange(batches.clone()), Ok(TailResponse::Batches(batches)));
        assert_eq!(exchange(vec![batch(12, 40)]), Ok(TailResponse::NotBefore(12)));
        assert_eq!(exchange(vec![batch(10, MAX_RESPONSE_BYTES)]), Ok(TailResponse::NotBefore(12)));
        assert_eq!(exchange(Vec::new()), Ok(TailResponse::NotBefore(u64::MAX)));
    }

    #[test]
    fn malformed_messages_are_rejected() {
        assert_eq!(TailRequest::decode(&REQUEST.encode()), Ok(REQUEST));
        assert!(TailRequest::decode(&REQUEST.encode()[..23]).is_err());
        assert!(exchange(vec![batch(8, 30)]).is_err());
        let of_other_stream = TailResponse::Batches(vec![batch(10, 30)]).encode(StreamId(8));
        assert!(TailResponse::decode(&of_other_stream, &REQUEST).is_err());
        assert!(TailResponse::decode(&Bytes::new(), &REQUEST).is_err());
    }
}
