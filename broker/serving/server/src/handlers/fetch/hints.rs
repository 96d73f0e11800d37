//! Which consumers get the current leader with an error (KIP-951).

use crate::sessions::RequestedPartition;

/// From this version on, a response has the addresses of the leaders that it names.
pub(super) const HINTS_FROM: i16 = 16;

/// Whether the client gets a leader hint for the partition. A client without the hint finds the leader in the metadata.
pub(super) fn takes_hints(version: i16, wanted: &RequestedPartition) -> bool {
    // `@platformatic/kafka` 1.x cannot parse the partitions that follow a hint. Other consumers send no last fetched epoch.
    let misreads_hints =
        wanted.last_fetched_epoch >= 0 && wanted.last_fetched_epoch == wanted.current_leader_epoch;
    version >= HINTS_FROM && !misreads_hints
}
