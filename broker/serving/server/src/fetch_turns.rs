//! The order in which a connection's fetches serve partitions that do not all fit into one response. Pure.
//!
//! Partitions are served in rounds: a partition that has received records comes last until no other partition is waiting. This does
//! not depend on a fetch session, on the client's order, or on whether each request lists the same partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_types::StreamId;
use tokio::time::Instant;

/// How long partitions keep their turn while the store is late, so that their blocks are not fetched in vain.
const LATE_TURN: Duration = Duration::from_secs(5);
/// A round is abandoned at this size, because the partitions that a client stops requesting remain in it.
const MAX_SERVED: usize = 1 << 17;

/// Where the next records of a partition are. Partitions compete only with those of the same source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    #[default]
    LogCache,
    /// The spool, or an available store.
    Objects,
    /// A store that is in an outage, but may still serve reads.
    UnavailableStore,
}

impl Source {
    pub(crate) const ALL: [Self; 3] = [Self::LogCache, Self::Objects, Self::UnavailableStore];
}

/// What a response has done for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It has received records or an error, or has no records to receive.
    Served,
    /// Its records did not fit.
    Waiting,
    /// The store has not returned all of its records in time.
    Late,
}

/// The current round of the partitions of one source.
#[derive(Debug, Default)]
pub(crate) struct Round {
    served: BTreeSet<StreamId>,
    origin: Option<StreamId>,
    late_since: Option<Instant>,
}

impl Round {
    pub(crate) fn has_served(&self, stream: StreamId) -> bool {
        self.served.contains(&stream)
    }

    /// A sort key that keeps neighbours in objects together. The order begins at the first stream that is passed, and stays the
    /// same until one response serves all partitions.
    pub(crate) fn rank(&mut self, stream: StreamId) -> (bool, u64) {
        (self.has_served(stream), stream.get().wrapping_sub(self.origin.get_or_insert(stream).get()))
    }

    /// Records a response.
    pub(crate) fn record(&mut self, turns: impl Iterator<Item = (StreamId, Turn)> + Clone, now: Instant) {
        let is_late = turns.clone().any(|(_, turn)| turn == Turn::Late);
        self.late_since =
            Some(self.late_since.unwrap_or(now)).filter(|since| is_late && now < *since + LATE_TURN);
        let keeps_turn = self.late_since.is_some();
        let waits = |turn| turn == Turn::Waiting || (turn == Turn::Late && keeps_turn);
        let is_crowded = turns.clone().any(|(_, turn)| waits(turn));
        let continues =
            is_crowded && turns.clone().any(|(stream, turn)| waits(turn) && !self.has_served(stream));
        for (stream, turn) in turns {
            // The response that ends a round may also begin the next one.
            if is_crowded && !waits(turn) && (continues || self.has_served(stream)) {
                self.served.insert(stream);
            } else if !continues {
                self.served.remove(&stream);
            }
        }
        if !is_crowded {
            self.origin = None;
        }
        if self.served.len() > MAX_SERVED {
            self.served.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives `turn` to the two streams that come first, and returns them.
    fn fetch(round: &mut Round, streams: &[u64], turn: Turn, now: Instant) -> [u64; 2] {
        let mut streams: Vec<_> = streams.iter().copied().map(StreamId).collect();
        streams.sort_by_cached_key(|stream| round.rank(*stream));
        let turns = [turn; 2].into_iter().chain(std::iter::repeat(Turn::Waiting));
        round.record(streams.iter().copied().zip(turns), now);
        [streams[0].get(), streams[1].get()]
    }

    #[test]
    fn rounds_follow_the_stream_ids_from_the_first_requested_partition() {
        let (mut round, now) = (Round::default(), Instant::now());
        let served = [(); 6].map(|()| fetch(&mut round, &[3, 1, 5, 2, 4], Turn::Served, now));
        assert_eq!(served, [[3, 4], [5, 1], [2, 3], [4, 5], [1, 2], [3, 4]]);
    }

    #[test]
    fn requests_for_other_partitions_do_not_restart_a_round() {
        let (mut round, now) = (Round::default(), Instant::now());
        let (low, high) = ([1, 2, 3, 4], [5, 6, 7, 8]);
        let served = [low, high, low, high].map(|streams| fetch(&mut round, &streams, Turn::Served, now));
        assert_eq!(served, [[1, 2], [5, 6], [3, 4], [7, 8]]);
    }

    #[test]
    fn late_partitions_keep_their_turn_for_a_limited_time() {
        let (mut round, now) = (Round::default(), Instant::now());
        let times = [now, now, now + LATE_TURN, now + LATE_TURN];
        let served = times.map(|now| fetch(&mut round, &[1, 2, 3, 4], Turn::Late, now));
        assert_eq!(served, [[1, 2], [1, 2], [1, 2], [3, 4]]);
    }
}
