//! The stored data from which a partition rebuilds its state when it opens.

use aquifer_record::{BatchHeader, EndMarker};
use aquifer_stream::{Batch, Header, Stream};
use futures::StreamExt as _;

use crate::checkpoint::Checkpoint;
use crate::error::OpenError;
use crate::partition::kafka_offset;
use crate::shared::Shared;
use crate::state::State;

/// The number of objects that a replay reads concurrently. The batches after a deferred checkpoint may be in many small ranges.
const READS_IN_FLIGHT: usize = 32;
/// The leader epoch of the empty batches that replace the records of a lost object.
pub(crate) const LOST_EPOCH: i32 = -1;

/// Whether a batch replaces the records of a lost object.
pub(crate) fn is_lost(header: &BatchHeader) -> bool {
    header.records_count == 0 && header.partition_leader_epoch == LOST_EPOCH
}

/// The state at the end of a partition's committed objects: the newest checkpoint, updated with the batches after it. There are such
/// batches if the previous leader has died.
#[derive(Debug, Default)]
pub(crate) struct ReplayInput {
    /// `None` if the partition has no objects.
    pub(crate) state: Option<State>,
    /// Whether the objects end after the checkpoint.
    pub(crate) is_behind: bool,
}

/// The parts of a stored batch that a replay needs.
#[derive(Debug)]
pub(crate) struct Replayed {
    pub(crate) header: BatchHeader,
    /// Set if it ends a transaction.
    pub(crate) marker: Option<EndMarker>,
}

impl Replayed {
    pub(crate) fn parse(batch: &Batch) -> Result<Self, OpenError> {
        Self::parse_header(&Header { first: batch.first, bytes: batch.payload.clone().into() })
    }

    fn parse_header(batch: &Header) -> Result<Self, OpenError> {
        let unreadable = |error| OpenError::Replay { offset: batch.first, reason: format!("{error}") };
        let header = BatchHeader::parse(&batch.bytes).map_err(unreadable)?;
        let marker = EndMarker::parse(&header, &batch.bytes).map_err(unreadable)?;
        Ok(Self { header, marker })
    }
}

impl ReplayInput {
    /// Reads the replay input from excerpts or from the store.
    pub(crate) async fn load(stream: &Stream, shared: &Shared) -> Result<Self, OpenError> {
        let checkpoint = match stream.load_checkpoint().await.map_err(failed)? {
            Some(bytes) => Checkpoint::decode(&bytes)?,
            None => Checkpoint::default(),
        };
        let (cut, end) = (checkpoint.cut.unsigned_abs(), stream.offloaded_end());
        let (start, now_ms) = (stream.start(), shared.clock.wall_ms());
        let mut state = State::restore(checkpoint, kafka_offset(start), shared.aborted_per_chunk);
        read_headers(stream, cut.max(start), end, |batch| state.replay(&batch, now_ms)).await?;
        Ok(Self { state: Some(state), is_behind: cut < end })
    }
}

/// Passes the batches from `from` to `end` to `visit`, in order.
pub(crate) async fn read_headers(
    stream: &Stream,
    from: u64,
    end: u64,
    mut visit: impl FnMut(Replayed) -> Result<(), OpenError>,
) -> Result<(), OpenError> {
    let boundaries = stream.boundaries(from, end);
    let firsts = std::iter::once(from).chain(boundaries.clone());
    let parts = futures::stream::iter(firsts.zip(boundaries.into_iter().chain([end])));
    let mut beginnings = parts.map(|(first, end)| read_some(stream, first, end)).buffered(READS_IN_FLIGHT);
    while let Some(beginning) = beginnings.next().await {
        let mut read = beginning?;
        loop {
            let (batches, rest) = read;
            batches.into_iter().try_for_each(&mut visit)?;
            let Some((next, end)) = rest else { break };
            read = read_some(stream, next, end).await?;
        }
    }
    Ok(())
}

/// The first batches from `from` to `end`, and the offsets that remain to be read.
async fn read_some(
    stream: &Stream,
    from: u64,
    end: u64,
) -> Result<(Vec<Replayed>, Option<(u64, u64)>), OpenError> {
    if from >= end {
        return Ok((Vec::new(), None));
    }
    let (headers, next) = stream.read_headers(from, end).await.map_err(failed)?;
    let rest = (next < end).then_some((next, end));
    Ok((headers.iter().map(Replayed::parse_header).collect::<Result<_, _>>()?, rest))
}

fn failed(error: aquifer_stream::ReadError) -> OpenError {
    OpenError::Load(error.to_string())
}

#[cfg(test)]
mod tests {
    use aquifer_record::{BatchBuilder, Compression, NewRecord};

    use super::*;
    use crate::aborted::AbortedTransaction;
    use crate::{filler, lost_filler};

    fn open_transaction_and(gap: &[Batch]) -> State {
        let mut builder = BatchBuilder::new(Compression::None).producer(9, 0, 0).transactional();
        builder.push(NewRecord::default());
        let header = BatchHeader::parse(&builder.build()).unwrap();
        let mut state = State::restore(Checkpoint::default(), 0, 100);
        state.replay(&Replayed { header, marker: None }, 0).unwrap();
        state.replay(&Replayed::parse(&gap[0]).unwrap(), 0).unwrap();
        state
    }

    #[test]
    fn a_transaction_whose_marker_may_be_lost_is_aborted() {
        assert_eq!(open_transaction_and(&filler(1..5)).open_transactions().len(), 1);
        let state = open_transaction_and(&lost_filler(1..5));
        assert_eq!((state.end(), state.open_transactions().len()), (5, 0));
        let aborted = AbortedTransaction { producer_id: 9, first_offset: 0, last_offset: 1 };
        assert_eq!(state.aborted().select(0, 5).in_memory().unwrap(), [aborted]);
    }

    #[test]
    fn a_gap_may_begin_before_the_checkpoint() {
        let mut state = State::restore(Checkpoint { cut: 3, ..Checkpoint::default() }, 0, 100);
        state.replay(&Replayed::parse(&lost_filler(1..5)[0]).unwrap(), 0).unwrap();
        assert_eq!(state.end(), 5);
    }
}
