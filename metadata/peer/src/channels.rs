//! The table of all channels. The crate that uses a channel defines its message types with an [`Rpc`](crate::Rpc).
//!
//! A released row never changes, because nodes of different releases must work together. A release without a channel declines an
//! empty request on it, but closes the connection if the request has content. A caller on a new channel therefore checks the feature
//! level, or sends an empty request first.

use crate::codec::Encoding;
use crate::{Channel, Class, MAX_PAYLOAD_BYTES};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

macro_rules! channels {
    ($(
        $(#[$doc:meta])*
        $id:literal $constant:ident $name:literal: $class:ident, $request:ident => $response:ident,
        $max_bytes:expr, $in_flight_bytes:expr, $in_flight_calls:expr;
    )*) => {
        $(
            $(#[$doc])*
            pub const $constant: Channel = Channel {
                id: $id,
                name: $name,
                class: Class::$class,
                request: Encoding::$request,
                response: Encoding::$response,
                max_bytes: $max_bytes,
                in_flight_bytes: $in_flight_bytes,
                in_flight_calls: $in_flight_calls,
            };
        )*

        /// All channels of this release, in the order of their ids.
        pub const ALL: &[Channel] = &[$($constant),*];
    };
}

// id, constant, name: class, request => response, largest message, bytes in flight, calls in flight
channels! {
    /// Small requests between the members of the metadata quorum.
    1 RAFT "raft": Control, Framed => Framed, 512 * KIB, 8 * MIB, 1_024;
    /// Large requests between the members of the metadata quorum.
    2 RAFT_BULK "raft-bulk": Bulk, Framed => Framed, MAX_PAYLOAD_BYTES, MAX_PAYLOAD_BYTES, 16;
    /// Whether a controller belongs to a cluster, and the members of its quorum.
    3 FORMATION "formation": Control, Empty => Framed, 64 * KIB, 64 * KIB, 4;
    /// Log entries and snapshots for brokers that are not members of the quorum.
    4 METADATA_FEED "metadata-feed": Bulk, Framed => Framed, MAX_PAYLOAD_BYTES, 64 * KIB, 2;
    /// A metadata command from such a broker.
    5 PROPOSE "propose": Control, Raw => Framed, 4 * MIB + 64 * KIB, 16 * MIB, 1_024;
    /// The last committed entry of the metadata log.
    6 READ_INDEX "read-index": Control, Empty => Framed, 4 * KIB, 64 * KIB, 64;
    /// The members of the quorum and their positions.
    7 DESCRIBE_QUORUM "describe-quorum": Control, Empty => Framed, 64 * KIB, 64 * KIB, 4;
    /// A broker's heartbeat to the active controller.
    16 HEARTBEAT "heartbeat": Control, Json => Json, 4 * KIB, 64 * KIB, 16;
    /// The time of a node's host.
    17 CLOCK "clock": Control, Empty => Json, KIB, 64 * KIB, 16;
    /// The failure of a node's disk, to a controller that records it.
    18 DISK_FAILURE "disk-failure": Control, Json => Empty, 64 * KIB, 256 * KIB, 4;
    /// A message of several packets and its copy, which test the network between two nodes.
    19 ECHO "echo": Control, Json => Json, 64 * KIB, 512 * KIB, 16;
    /// A stream of WAL frames to a mirror, and of its acknowledgements.
    20 WAL_MIRROR "wal-mirror": Wal, Json => Raw, 2 * MIB, 8 * MIB, 64;
    /// Seals a mirror's copy of a WAL segment.
    21 WAL_SEAL "wal-seal": Wal, Json => Json, 4 * KIB, 256 * KIB, 256;
    /// Reads a sealed copy.
    22 WAL_READ "wal-read": Wal, Json => Raw, 16 * MIB, 64 * MIB, 16;
    /// A stream with a share of the large frames of a [`WAL_MIRROR`] stream.
    23 WAL_STRIPE "wal-stripe": Wal, Json => Raw, 2 * MIB, 8 * MIB, 64;
    /// Admin requests about nodes, to the active controller.
    24 ADMIN "admin": Control, Json => Json, MIB, 4 * MIB, 16;
    /// A node's whole performance history.
    25 CONSOLE_HISTORY "console-history": Bulk, Empty => Json, 4 * MIB, 16 * MIB, 16;
    /// The history of a group's lag.
    26 CONSOLE_LAGS "console-lags": Bulk, Raw => Json, 4 * MIB, 16 * MIB, 16;
    /// Transaction markers, from a coordinator to the leaders of partitions.
    28 TRANSACTION_MARKERS "transaction-markers": Control, Json => Json, 4 * MIB, 16 * MIB, 1_024;
    /// Whether partitions belong to a transaction.
    29 TRANSACTION_PARTITIONS "transaction-partitions": Control, Json => Json, 4 * MIB, 16 * MIB, 1_024;
    /// A LeaveGroup request, forwarded to the group's coordinator.
    30 GROUP_LEAVING "group-leaving": Control, Json => Json, 4 * MIB, 16 * MIB, 1_024;
    /// A stream with a replica of a spooled object or of an excerpt.
    32 SPOOL_PUT "spool-put": Wal, Json => Raw, MIB, 8 * MIB, 16;
    /// Reads a range of an object from a spool.
    33 SPOOL_READ "spool-read": Wal, Json => Raw, MIB, 8 * MIB, 16;
    /// The free space of a spool.
    34 SPOOL_ROOM "spool-room": Wal, Empty => Json, MIB, 8 * MIB, 16;
    /// Lists the objects of which a spool has excerpts.
    35 SPOOL_EXCERPTS "spool-excerpts": Wal, JsonOrEmpty => Json, MIB, 8 * MIB, 16;
    /// Names objects that the store may have lost, and returns those that a disk cache has.
    36 CACHE_KEEP "cache-keep": Bulk, Json => Json, MIB, 8 * MIB, 16;
    /// The end offsets of all partitions that a broker leads.
    40 PARTITION_ENDS "partition-ends": Bulk, Empty => Json, 16 * MIB, 32 * MIB, 16;
    /// Sends a broker the digest of the cluster's load, and returns the broker's report.
    41 LOAD "load": Bulk, PackedArray => PackedArray, 64 * MIB, 64 * MIB, 4;
    /// Requests that a broker replaces one of its mirrors.
    42 SWAP_MIRROR "swap-mirror": Bulk, PackedArray => Empty, KIB, 64 * MIB, 4;
    /// A node's part of a support bundle.
    43 BUNDLE "bundle": Bulk, Empty => Json, 16 * MIB, 16 * MIB, 4;
    /// Produced batches from a former leader. Each client connection has at most one call in flight to each leader.
    44 PRODUCE_FORWARDING "produce-forwarding": Bulk, Raw => Raw, 128 * MIB, 32 * MIB, 4_096;
    /// The measurements behind the console's charts and diagnoses. The query determines the type of the response.
    45 CONSOLE_MEASUREMENTS "console-measurements": Bulk, JsonOrEmpty => Raw, 32 * MIB, 64 * MIB, 16;
    /// Reads the newest batches of a partition from its former leader.
    47 MOVED_TAIL "moved-tail": Wal, Raw => Raw, 8 * MIB, 64 * KIB, 32;
    /// Admin requests about balancing, to the active controller.
    49 BALANCE_ADMIN "balance-admin": Bulk, JsonOrEmpty => JsonOrEmpty, 16 * MIB, 16 * MIB, 16;
    /// The producers of a partition.
    57 PARTITION_PRODUCERS "partition-producers": Bulk, Json => Json, 24 * MIB, 48 * MIB, 64;
    /// Requests to a share coordinator.
    60 SHARE_STATE "share-state": Control, PackedMap => PackedMap, 8 * MIB, 32 * MIB, 1_024;
    /// The high watermarks of some partitions.
    61 SHARE_END_OFFSETS "share-end-offsets": Control, PackedMap => PackedMap, MIB, 8 * MIB, 256;
    /// A leave heartbeat, forwarded to the group's coordinator.
    64 GROUP_LEAVE_HEARTBEATS "group-leave-heartbeats": Control, Json => Json, 4 * MIB, 16 * MIB, 1_024;
    /// Dead letters, to the leader of their partition.
    65 DEAD_LETTERS "dead-letters": Bulk, Raw => Raw, 16 * MIB + 20, 48 * MIB, 256;
    /// The clients that use legacy protocol versions on a broker.
    67 LEGACY_CLIENTS "legacy-clients": Bulk, Empty => Json, 4 * MIB, 16 * MIB, 16;
    /// How long each copy of a broker's WAL has held up its commits.
    68 COPY_DELAYS "copy-delays": Bulk, Empty => PackedMap, 64 * KIB, 64 * KIB, 4;
    /// The progress of a link on a broker.
    69 LINK_PROGRESS "link-progress": Bulk, PackedMap => PackedMap, 64 * MIB, 128 * MIB, 16;
    /// The conditions that a node observes.
    72 HEALTH "health": Control, Empty => Json, MIB, 4 * MIB, 16;
    /// What compaction has yet to remove from a broker's partitions.
    73 ERASURE "erasure": Bulk, Empty => PackedMap, 64 * MIB, 64 * MIB, 16;
    /// The groups and transactions of a broker that the failover of a link affects.
    74 LINK_FAILOVER "link-failover": Bulk, PackedMap => PackedMap, 64 * MIB, 128 * MIB, 16;
    /// Makes a broker copy the positions of its groups for the last time, in a planned switch.
    75 LINK_SWITCH "link-switch": Bulk, PackedMap => PackedMap, 64 * KIB, MIB, 16;
    /// Reads records from their leader, for a consumer that fetches them from another replica.
    76 FETCH_RELAY "fetch-relay": Bulk, Raw => Raw, 128 * MIB, 32 * MIB, 1_024;
    /// Reads committed records from their leader, for the owner of a table.
    77 TABLE_READ "table-read": Bulk, PackedMap => Raw, 128 * MIB, 32 * MIB, 256;
    /// The state of the tables that a broker owns.
    78 TABLE_STATUS "table-status": Bulk, PackedMap => PackedMap, 64 * MIB, 64 * MIB, 16;
}

const _: () = {
    let mut row = 1;
    while row < ALL.len() {
        assert!(ALL[row - 1].id < ALL[row].id, "channel ids must be unique and in ascending order");
        row += 1;
    }
};

#[cfg(test)]
mod tests {
    use super::*;

    /// Add a line for a new channel. Never change or remove a line.
    const PINNED: &[&str] = &[
        "1 raft Control Framed Framed 524288 8388608 1024",
        "2 raft-bulk Bulk Framed Framed 1073741824 1073741824 16",
        "3 formation Control Empty Framed 65536 65536 4",
        "4 metadata-feed Bulk Framed Framed 1073741824 65536 2",
        "5 propose Control Raw Framed 4259840 16777216 1024",
        "6 read-index Control Empty Framed 4096 65536 64",
        "7 describe-quorum Control Empty Framed 65536 65536 4",
        "16 heartbeat Control Json Json 4096 65536 16",
        "17 clock Control Empty Json 1024 65536 16",
        "18 disk-failure Control Json Empty 65536 262144 4",
        "19 echo Control Json Json 65536 524288 16",
        "20 wal-mirror Wal Json Raw 2097152 8388608 64",
        "21 wal-seal Wal Json Json 4096 262144 256",
        "22 wal-read Wal Json Raw 16777216 67108864 16",
        "23 wal-stripe Wal Json Raw 2097152 8388608 64",
        "24 admin Control Json Json 1048576 4194304 16",
        "25 console-history Bulk Empty Json 4194304 16777216 16",
        "26 console-lags Bulk Raw Json 4194304 16777216 16",
        "28 transaction-markers Control Json Json 4194304 16777216 1024",
        "29 transaction-partitions Control Json Json 4194304 16777216 1024",
        "30 group-leaving Control Json Json 4194304 16777216 1024",
        "32 spool-put Wal Json Raw 1048576 8388608 16",
        "33 spool-read Wal Json Raw 1048576 8388608 16",
        "34 spool-room Wal Empty Json 1048576 8388608 16",
        "35 spool-excerpts Wal JsonOrEmpty Json 1048576 8388608 16",
        "36 cache-keep Bulk Json Json 1048576 8388608 16",
        "40 partition-ends Bulk Empty Json 16777216 33554432 16",
        "41 load Bulk PackedArray PackedArray 67108864 67108864 4",
        "42 swap-mirror Bulk PackedArray Empty 1024 67108864 4",
        "43 bundle Bulk Empty Json 16777216 16777216 4",
        "44 produce-forwarding Bulk Raw Raw 134217728 33554432 4096",
        "45 console-measurements Bulk JsonOrEmpty Raw 33554432 67108864 16",
        "47 moved-tail Wal Raw Raw 8388608 65536 32",
        "49 balance-admin Bulk JsonOrEmpty JsonOrEmpty 16777216 16777216 16",
        "57 partition-producers Bulk Json Json 25165824 50331648 64",
        "60 share-state Control PackedMap PackedMap 8388608 33554432 1024",
        "61 share-end-offsets Control PackedMap PackedMap 1048576 8388608 256",
        "64 group-leave-heartbeats Control Json Json 4194304 16777216 1024",
        "65 dead-letters Bulk Raw Raw 16777236 50331648 256",
        "67 legacy-clients Bulk Empty Json 4194304 16777216 16",
        "68 copy-delays Bulk Empty PackedMap 65536 65536 4",
        "69 link-progress Bulk PackedMap PackedMap 67108864 134217728 16",
        "72 health Control Empty Json 1048576 4194304 16",
        "73 erasure Bulk Empty PackedMap 67108864 67108864 16",
        "74 link-failover Bulk PackedMap PackedMap 67108864 134217728 16",
        "75 link-switch Bulk PackedMap PackedMap 65536 1048576 16",
        "76 fetch-relay Bulk Raw Raw 134217728 33554432 1024",
        "77 table-read Bulk PackedMap Raw 134217728 33554432 256",
        "78 table-status Bulk PackedMap PackedMap 67108864 67108864 16",
    ];

    #[test]
    fn ids_encodings_and_limits_match_the_released_versions() {
        for (channel, pinned) in ALL.iter().zip(PINNED) {
            let Channel { id, name, class, request, response, max_bytes, in_flight_bytes, in_flight_calls } =
                channel;
            let limits = format!("{max_bytes} {in_flight_bytes} {in_flight_calls}");
            assert_eq!(format!("{id} {name} {class:?} {request:?} {response:?} {limits}"), *pinned);
        }
        assert_eq!(ALL.len(), PINNED.len());
    }
}
