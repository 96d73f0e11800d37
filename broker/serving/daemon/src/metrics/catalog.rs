//! The definition of every metric: its type, name, labels and help text. `docs/reference/metrics.md` is generated from these.
//!
//! The Kafka server defines its own counters, in `aquifer_server::Metrics::samples`.

use prometheus_client::metrics::MetricType;

use super::encoder::Metric;

/// A section of `docs/reference/metrics.md`.
#[cfg(test)]
pub(super) struct Section {
    pub(super) title: &'static str,
    pub(super) introduction: &'static str,
    pub(super) metrics: &'static [Metric],
}

/// Defines a constant for each metric. A metric that nothing encodes is therefore reported as dead code.
macro_rules! catalog {
    ($($title:literal, $introduction:literal {
        $($constant:ident: $kind:ident $name:literal $([$($label:ident),+])? $help:literal;)+
    })+) => {
        $($(pub(super) const $constant: Metric = Metric {
            name: $name,
            kind: MetricType::$kind,
            labels: &[$($(stringify!($label)),+)?],
            help: $help,
        };)+)+

        #[cfg(test)]
        pub(super) const SECTIONS: &[Section] =
            &[$(Section { title: $title, introduction: $introduction, metrics: &[$($constant),+] }),+];
    };
}

catalog! {
    "Node and process", "Every node exports these metrics. `aquifer_ready`, `aquifer_condition`, `aquifer_build_info` and the `process_*` metrics are \
                         available as soon as the HTTP port opens. All other metrics on this page appear when the node has started." {
        READY: Gauge "aquifer_ready"
            "1 if `/readyz` returns 200, and 0 while the node is starting, shutting down or unable to serve clients.";
        CONDITION: Gauge "aquifer_condition" [condition, severity]
            "1 while this node observes a health condition, on itself or elsewhere in the cluster, and otherwise 0.";
        CLOCK_SKEW: Gauge "aquifer_clock_skew_seconds"
            "How far this host's clock is ahead of the other nodes, or on a single node, of its time before a jump. Negative if it is behind.";
        BUILD_INFO: Gauge "aquifer_build_info" [version, commit]
            "Always 1. The labels give the version of the running binary and the commit that it was built from.";
        CERTIFICATE_END: Gauge "aquifer_certificate_end_timestamp_seconds" [listener]
            "Expiry time of a listener's TLS certificate, as a Unix timestamp. Present only for listeners that use TLS.";
        CRL_NEXT_UPDATE: Gauge "aquifer_crl_next_update_timestamp_seconds" [listener]
            "When the first of a listener's revocation lists expires, as a Unix timestamp. Each key of a CA and each part of a list \
             counts separately, and yields 0 if its list is not valid yet. Present only with `ssl.crl.location`.";
        IDENTITY_PROVIDER_AVAILABLE: Gauge "aquifer_identity_provider_available" [listener]
            "1 if the latest attempt to load the JWKS returned a usable key. Present only for listeners with OAUTHBEARER.";
        LOGINS_WITHOUT_GROUPS_CLAIM: Counter "aquifer_oauth_missing_groups_claim_total" [listener]
            "Accepted tokens that lacked the claim in `sasl.oauthbearer.groups.claim.name`. Present only for listeners with OAUTHBEARER.";
        PROCESS_CPU: Counter "process_cpu_seconds_total" "User and system CPU time used by the process.";
        PROCESS_RESIDENT_MEMORY: Gauge "process_resident_memory_bytes" "Resident memory of the process.";
        PROCESS_OPEN_FDS: Gauge "process_open_fds" "Open file descriptors.";
        PROCESS_MAX_FDS: Gauge "process_max_fds" "Limit on open file descriptors. Absent if there is no limit.";
    }

    "Metadata quorum", "Controllers export these metrics." {
        QUORUM_LEADER: Gauge "aquifer_quorum_leader"
            "1 if this node is the leader of the metadata quorum (the active controller), otherwise 0.";
        QUORUM_SILENCE: Gauge "aquifer_quorum_silence_seconds"
            "Time since this controller last had contact with the quorum leader. On the leader, the time since it last had \
             contact with a majority of the voters.";
        QUORUM_VOTERS: Gauge "aquifer_quorum_voters" "Number of voters in the metadata quorum.";
        QUORUM_APPLIED: Gauge "aquifer_quorum_applied_index"
            "Index of the last metadata log entry that this controller has applied.";
        METADATA_SNAPSHOT: Gauge "aquifer_metadata_snapshot_bytes"
            "Size of this controller's latest metadata snapshot, or 0 before the first snapshot. The memory use and the start \
             time of every node grow with it.";
        METADATA_LOG: Gauge "aquifer_metadata_log_bytes" "Size of the entries that this controller keeps in its metadata log.";
        METADATA_APPENDED: Counter "aquifer_metadata_log_appended_bytes_total"
            "Bytes appended to this controller's metadata log, including the entries that the log contained at startup.";
        METADATA_FREE: Gauge "aquifer_metadata_free_bytes"
            "Free space on the file system of `metadata.dir`. Absent if it cannot be determined.";
    }

    "Connections and requests", "Brokers export these metrics." {
        MAX_CONNECTIONS: Gauge "aquifer_server_max_connections" "The limit `max.connections` of the broker.";
        REQUEST_MEMORY: Gauge "aquifer_server_request_memory_bytes" "Memory held by requests in progress.";
        REQUEST_SECONDS: Histogram "aquifer_server_request_seconds" [api]
            "Time from reading a request until its response is ready. An API has series after its first request.";
        LEGACY_REQUESTS: Counter "aquifer_server_legacy_requests_total" [api, version]
            "Requests in API versions that Kafka 4 has removed, including rejected ones. A version has a series after its first \
             request.";
        DIRECTORY_AVAILABLE: Gauge "aquifer_directory_available"
            "1 if the broker can read users and groups from the directory. It is tested every 15 s. Absent without `ldap.url`.";
        AUDIT_EVENTS: Counter "aquifer_audit_events_total" "Events submitted to the audit log.";
        AUDIT_FAILING: Gauge "aquifer_audit_failing" "1 while the audit log cannot be written.";
        AUDIT_SEQUENCE: Gauge "aquifer_audit_sequence"
            "The `seq` of the last line in the audit log, for `aquifer audit verify --until`. Absent without `audit.secret`.";
        AUDIT_DROPPED: Counter "aquifer_audit_dropped_events_total"
            "Events missing from the audit log because they could not be written in time.";
    }

    "Availability", "Brokers export these metrics." {
        PARTITIONS_WITHOUT_LEADER: Gauge "aquifer_partitions_without_leader"
            "Partitions in the cluster whose leader is down or still starting. Clients cannot use these partitions.";
        TAKEOVERS_BLOCKED: Gauge "aquifer_takeovers_blocked"
            "Failed brokers whose partitions cannot be taken over yet. The log gives the reason.";
        TRANSACTIONS_HANGING: Gauge "aquifer_transactions_hanging"
            "Transactions that have been open for longer than the maximum transaction timeout. They block `read_committed` \
             consumers.";
    }

    "Balancing", "Brokers export the first two metrics, which describe the whole cluster. The controllers of a cluster export \
                  `aquifer_balance_moves_total`, and only the active controller exports the rest." {
        BALANCE_PAUSED: Gauge "aquifer_balance_paused" "1 while balancing is paused by `aquifer balance pause`, otherwise 0.";
        BROKER_DEGRADED: Gauge "aquifer_broker_degraded" [broker, symptom]
            "1 for each broker that is marked as degraded. `broker` is its node id, and `symptom` is `slow-disk`, `stalls`, `no-network`, `no-store` or `no-commits`.";
        BALANCE_MOVES: Counter "aquifer_balance_moves_total" [reason]
            "Moves of partitions and WAL mirrors that this controller has requested. `reason` is `load`, `count`, `mirroring`, \
             `drain`, `degraded` or `assignment`.";
        BALANCE_STATE: Gauge "aquifer_balance_state" [state]
            "1 for the current state of the balancer, and 0 for the other states: `balanced`, `moving`, `waiting`, `constrained`, \
             `paused` and `disabled`.";
        BALANCE_LOAD: Gauge "aquifer_balance_load_bytes_per_second" [broker]
            "Load of the partitions that the broker leads, in written bytes or their equivalent, averaged over 10 s. Absent if \
             the broker has not reported recently.";
        BALANCE_RATIO: Gauge "aquifer_balance_load_ratio" [broker]
            "Load of the broker divided by its share of the cluster's load. Absent if the broker has no share, or if the \
             cluster has no traffic.";
    }

    "Write-ahead log", "Brokers export these metrics." {
        WAL_UNOFFLOADED: Gauge "aquifer_wal_unoffloaded_bytes"
            "Upload backlog: record data that is held only in the WAL and in memory.";
        WAL_UNOFFLOADED_LIMIT: Gauge "aquifer_wal_unoffloaded_limit_bytes"
            "Limit of the upload backlog. Producers are throttled from 70 % of the limit, and blocked at 90 %.";
        WAL_UPLOAD_TARGET: Gauge "aquifer_wal_upload_target_bytes"
            "Current size of a full upload. It follows the load unless store.offload.bytes is set.";
        WAL_COPIES: Gauge "aquifer_wal_copies"
            "Copies of the current WAL segment, including this broker's own. 0 while there are too few copies to accept writes.";
        WAL_REDUCED_COPIES: Counter "aquifer_wal_reduced_copies_seconds_total"
            "Time during which the WAL had fewer copies than `wal.mode` provides. Its rate is the share of such time.";
        WAL_ROLLS: Counter "aquifer_wal_rolls_total" "WAL segments started because a WAL mirror was added or removed.";
        WAL_IO_ENGINE: Gauge "aquifer_wal_io_engine" [engine, fallback]
            "Always 1. `engine` is `io_uring` or `threads`. `fallback` is `true` if `wal.io.engine=auto` could not use io_uring.";
        WAL_STALLED: Gauge "aquifer_wal_stalled_seconds"
            "How long this broker has been unable to commit writes. 0 while it acknowledges writes.";
        WAL_WRITE_SECONDS: Histogram "aquifer_wal_write_seconds" [durable]
            "Time until a WAL write is durable on the local disk (`durable=\"disk\"`) and on all required copies \
             (`durable=\"copies\"`).";
    }

    "Objects and caches", "Brokers export these metrics." {
        OBJECTS_COMMITTED: Counter "aquifer_objects_committed_total" "Objects that this broker committed to the metadata.";
        OBJECTS_COMMITTED_BYTES: Counter "aquifer_objects_committed_bytes_total"
            "Total size of the objects that this broker committed to the metadata.";
        OBJECTS_DELETED: Counter "aquifer_objects_deleted_total" "Objects deleted because they are no longer referenced.";
        OBJECTS_MISSING: Gauge "aquifer_objects_missing"
            "Needed objects that this broker's hourly listings or a verification found missing from the store, or with a wrong size. At most 1 000 are counted.";
        OBJECTS_HEALED: Counter "aquifer_objects_healed_total"
            "Objects that the store had lost or damaged, and that this broker uploaded again from its disk cache.";
        OBJECTS_DAMAGED: Counter "aquifer_objects_damaged_total"
            "Blocks, indexes and footers of objects that were found corrupt when they were read.";
        RANGES_MERGED: Counter "aquifer_ranges_merged_total"
            "Small offset ranges of partitions that were merged into larger ranges in the object store.";
        UPLOAD_FAILURES: Counter "aquifer_upload_failures_total" "Failed attempts to upload or commit an object.";
        COLD_FETCHES: Counter "aquifer_cold_fetches_total" "Range reads from the object store.";
        COLD_FETCHED_BYTES: Counter "aquifer_cold_fetched_bytes_total" "Bytes returned by range reads from the object store.";
        CACHE_LOG: Gauge "aquifer_cache_log_bytes" "Memory used by the log caches, which hold the newest records.";
        CACHE_BLOCK: Gauge "aquifer_cache_block_bytes" "Memory used by the block cache.";
        CACHE_INDEX: Gauge "aquifer_cache_index_bytes" "Memory used by the caches of object indexes and manifests.";
        CACHE_BLOCK_HITS: Counter "aquifer_cache_block_hits_total" "Block reads served from the block cache.";
        CACHE_BLOCK_MISSES: Counter "aquifer_cache_block_misses_total"
            "Block reads that missed the block cache and had to fetch the block.";
    }

    "Merging and metadata size", "Brokers export these metrics. The `aquifer_metadata_*` metrics describe the whole cluster, so \
                                  all brokers report about the same values." {
        MERGED_BYTES: Counter "aquifer_merge_written_bytes_total" "Total size of the objects that this broker's merges wrote.";
        MERGE_FAILURES: Counter "aquifer_merge_failures_total" "Failed rounds of merging or sealing. The log gives the reason.";
        MERGE_BACKLOG: Gauge "aquifer_merge_backlog_seconds"
            "How long this broker has continuously had small ranges that are due for a merge. 0 while merging has caught up \
             with the uploads.";
        MERGE_BACKLOG_RANGES: Gauge "aquifer_merge_backlog_ranges"
            "The number of ranges by which this broker's merging has fallen behind its uploads since it last caught up.";
        MERGE_THROTTLING: Gauge "aquifer_merge_throttling"
            "1 while this broker throttles or blocks producers because its merge backlog exceeds `store.merge.max.backlog.ranges`.";
        RANGES_SEALED: Counter "aquifer_ranges_sealed_total"
            "Offset ranges that this broker moved from the metadata to manifests in the object store.";
        METADATA_RANGES: Gauge "aquifer_metadata_ranges"
            "Offset ranges that are listed in the metadata. Ranges that are sealed in manifests are not counted.";
        METADATA_MANIFESTS: Gauge "aquifer_metadata_manifests" "Manifests that the metadata refers to.";
        METADATA_OBJECTS: Gauge "aquifer_metadata_objects"
            "Objects in the metadata, including those that are reserved for uploads or waiting for deletion.";
        METADATA_MARKED_OBJECTS: Gauge "aquifer_metadata_unreferenced_objects"
            "Objects that are no longer referenced. They are deleted after `store.delete.delay.ms`.";
    }

    "Object store requests", "Brokers export these metrics. The label `operation` is `put`, `upload_part`, `upload`, `get`, \
                              `head`, `delete`, `list` or `sweep`." {
        STORE_ATTEMPTS: Counter "aquifer_store_attempts_total" [operation] "Requests to the object store, including retries.";
        STORE_FAILURES: Counter "aquifer_store_failures_total" [operation, kind]
            "Failed requests to the object store. `kind` is `not_found`, `already_exists`, `throttled`, `timeout`, \
             `unavailable`, `denied`, `untrusted`, `full`, `truncated`, `invalid`, `under_replicated` or `unprotected`. A series \
             appears with its first failure.";
        STORE_BYTES: Counter "aquifer_store_bytes_total" [operation] "Payload bytes of successful requests to the object store.";
        STORE_REQUEST_SECONDS: Histogram "aquifer_store_request_seconds" [operation]
            "Duration of requests to the object store. An operation has series after its first request.";
        STORE_RETRIES: Counter "aquifer_store_retries_total" "Retries of requests to the object store.";
        STORE_REDUCED_WRITES: Counter "aquifer_store_reduced_writes_total"
            "Objects written to HDFS with fewer replicas than configured because DataNodes failed.";
        STORE_CORRUPT_REPLICA_READS: Counter "aquifer_store_corrupt_replica_reads_total"
            "Reads of an HDFS file that found a corrupt replica. The log names the file.";
        STORE_SWEPT_ORPHANS: Counter "aquifer_store_swept_orphans_total" "Leftovers of interrupted uploads that were removed.";
        STORE_TICKET_END: Gauge "aquifer_store_ticket_end_timestamp_seconds"
            "Expiry time of the Kerberos ticket in `store.hdfs.ticket.cache`, as a Unix timestamp. Present only if a ticket \
             cache is used.";
        STORE_SERVER_AVOIDED: Gauge "aquifer_store_server_avoided" [server]
            "1 if the broker avoids this server of an S3 store that has several, and 0 if it uses the server.";
        STORE_UPLOAD_IN_FLIGHT: Gauge "aquifer_store_upload_in_flight_bytes" "Bytes of uploads in progress.";
        STORE_DOWNLOAD_IN_FLIGHT: Gauge "aquifer_store_download_in_flight_bytes" "Bytes of downloads in progress.";
    }

    "Links", "Brokers export these metrics for each link. They describe the broker's own partitions and groups." {
        LINK_COPY_LAG: Gauge "aquifer_link_copy_lag_offsets" [link] "Offsets that the source has, and that are not copied yet.";
        LINK_COPY_DELAY: Gauge "aquifer_link_copy_lag_seconds" [link]
            "Time since the copies on this broker last had all records of the source. It also grows while the source is unreachable.";
        LINK_RETURN_LAG: Gauge "aquifer_link_return_lag_offsets" [link]
            "Offsets of promoted topics that the source lacks, while the link keeps it current.";
        LINK_RETURN_DELAY: Gauge "aquifer_link_return_lag_seconds" [link]
            "For how long the source has lacked a committed record, while the link keeps it current.";
        LINK_STOPPED: Gauge "aquifer_link_stopped_partitions" [link]
            "Partitions that the link has stopped working on, for example because their offsets have diverged.";
        LINK_FAILURES: Gauge "aquifer_link_failures" [link]
            "Partitions, groups and tasks whose last attempt has failed, and is retried.";
        LINK_GROUPS_ON_BOTH: Gauge "aquifer_link_groups_on_both_clusters" [link] "Moved groups that have members on the source.";
        LINK_COPIED: Counter "aquifer_link_copied_bytes_total" [link] "Bytes fetched from the source.";
        LINK_FORWARDED: Counter "aquifer_link_forwarded_bytes_total" [link] "Bytes of producers that were forwarded to the source.";
        LINK_RETURNED: Counter "aquifer_link_returned_bytes_total" [link] "Bytes appended to the source to keep it current.";
    }

    "Tables", "The broker that owns a [table](../operate/tables.md) exports its metrics. The counters belong to the table, and \
               continue when its owner changes." {
        TABLE_PAUSED: Gauge "aquifer_table_paused" [table] "1 while an error stops the table or some of its partitions, otherwise 0.";
        TABLE_LAG: Gauge "aquifer_table_lag_seconds" [table]
            "Time since the table last had all committed records. It normally stays near or below `table.commit.interval.ms`.";
        TABLE_ROWS: Gauge "aquifer_table_rows" [table] "Rows in the current snapshot.";
        TABLE_FILES: Gauge "aquifer_table_data_files" [table] "Data files in the current snapshot.";
        TABLE_BYTES: Gauge "aquifer_table_data_bytes" [table] "Size of these files.";
        TABLE_UNDECODABLE: Counter "aquifer_table_undecodable_rows_total" [table] "Records that have become rows with `_kafka.error`.";
        TABLE_SKIPPED: Counter "aquifer_table_skipped_offsets_total" [table] "Offsets that the topic had deleted before the table had them.";
    }

    "Restore points and deleted topics", "Brokers export these metrics. They describe the whole cluster, so do not add them up." {
        RESTORE_POINT_AGE: Gauge "aquifer_restore_point_age_seconds"
            "Age of the newest restore point: a restore would lose the writes of this period. Before the first restore point, the time \
             since the broker started. Absent if `store.journal.enable` is `false` or `aquifer.version` is below 10.";
        RESTORE_POINT_INTERVAL: Gauge "aquifer_restore_point_interval_seconds"
            "The configured interval between two restore points. Present together with their age.";
        KEPT_POINTS: Gauge "aquifer_kept_points" "Older restore points that are kept, so that topics can be restored from them.";
        KEPT_POINT_BYTES: Gauge "aquifer_kept_point_bytes" "Bytes in the object store that only kept restore points need.";
        KEPT_POINTS_INCOMPLETE: Gauge "aquifer_kept_points_incomplete"
            "Kept restore points that may need objects which an erasure has deleted.";
        KEPT_POINTS_GIVEN_UP: Counter "aquifer_kept_points_given_up_total"
            "Kept restore points that the cluster has given up because the object store was full.";
        TOPIC_RESTORES: Gauge "aquifer_topic_restores" "Restores of topics that are running.";
        DELETED_TOPICS: Gauge "aquifer_deleted_topics" "Deleted topics in their grace period, which can be undeleted.";
        DELETED_TOPIC_BYTES: Gauge "aquifer_deleted_topic_bytes" "Bytes that the records of those topics occupy in the object store.";
        ERASURES_PENDING: Gauge "aquifer_erasures_pending" "Erasures of removed records that are not complete, in the whole cluster.";
        ERASURE_DEADLINE: Gauge "aquifer_erasure_deadline_timestamp_seconds"
            "The nearest deadline of a pending erasure, as a Unix time. Absent if no erasure is pending.";
        ERASURE_DELAY_USED: Gauge "aquifer_erasure_delay_used_ratio"
            "The largest share of its `erase.max.delay.ms` that a pending erasure has taken so far. Above 1, a deadline has passed.";
    }

    "Spool", "Brokers that have a spool export these metrics. The spool holds objects on the brokers' disks during an \
              [object store outage](../operate/stores.md#object-store-outages)." {
        STORE_AWAY: Gauge "aquifer_store_away_seconds"
            "How long this broker has been spooling objects because the object store is unavailable. 0 while the store \
             accepts uploads.";
        SPOOL_USED: Gauge "aquifer_spool_used_bytes" "Size of the files in this broker's spool.";
        SPOOL_ROOM: Gauge "aquifer_spool_room_bytes" "Free space in this broker's spool. 0 if the spool is full.";
        SPOOL_FULL_IN: Gauge "aquifer_spool_full_in_seconds"
            "Estimated time until this broker's spool is full. 0 while the spool is not growing.";
        SPOOL_WAITING_OBJECTS: Gauge "aquifer_spool_waiting_objects"
            "Spooled objects in the whole cluster that are not in the object store yet.";
        SPOOL_WAITING_BYTES: Gauge "aquifer_spool_waiting_bytes"
            "Total size of the spooled objects in the whole cluster, counting each object once.";
        SPOOL_STORED_IN: Gauge "aquifer_spool_stored_in_seconds"
            "Estimated time until all spooled objects are in the object store. 0 while the backlog is not shrinking.";
        SPOOL_SINGLE_COPY: Gauge "aquifer_spool_single_copy_objects" "Spooled objects that only one live broker holds.";
        SPOOL_UNREADABLE: Gauge "aquifer_spool_unreadable_objects"
            "Spooled objects that no live broker holds. Consumers that need these objects are blocked.";
        SPOOL_UPLOADED: Counter "aquifer_spool_uploaded_bytes_total"
            "Bytes that this broker uploaded from its spool to the object store.";
    }

    "Disk cache", "Brokers export these metrics. The [disk cache](../operate/stores.md#the-disk-cache) keeps the objects that a broker \
                   has written." {
        DISK_CACHE_BYTES: Gauge "aquifer_disk_cache_bytes" "Size of the files in the disk cache.";
        DISK_CACHE_LIMIT: Gauge "aquifer_disk_cache_limit_bytes"
            "The size that `cache.disk.bytes`, the spool and the free space currently allow. 0 if the cache is disabled.";
        DISK_CACHE_QUEUED: Gauge "aquifer_disk_cache_queued_bytes" "Bytes in memory that wait for the drive or for their merge.";
        DISK_CACHE_HITS: Counter "aquifer_disk_cache_hit_bytes_total"
            "Bytes that consumers, merges and compaction read from the disk cache.";
        DISK_CACHE_MISSES: Counter "aquifer_disk_cache_miss_bytes_total"
            "Bytes that consumers, merges and compaction read from the object store.";
        DISK_CACHE_WRITTEN: Counter "aquifer_disk_cache_written_bytes_total" "Bytes that the disk cache wrote to the drive.";
        DISK_CACHE_SKIPPED: Counter "aquifer_disk_cache_skipped_objects_total"
            "Objects that were not cached, because they exceed the limit, the drive was too slow or a write failed.";
        DISK_CACHE_DAMAGED: Counter "aquifer_disk_cache_damaged_objects_total"
            "Cached objects that were dropped, because their file was damaged or unreadable.";
    }

    "Log compaction", "Brokers export these metrics." {
        COMPACTION_PARTITIONS: Counter "aquifer_compaction_partitions_total" "Completed compactions of a partition.";
        COMPACTION_REMOVED: Counter "aquifer_compaction_removed_records_total" "Records removed by compaction.";
        COMPACTION_READ: Counter "aquifer_compaction_read_bytes_total" "Bytes that compaction read from the object store.";
        COMPACTION_WRITTEN: Counter "aquifer_compaction_written_bytes_total" "Bytes that compaction wrote to the object store.";
        COMPACTION_FAILURES: Counter "aquifer_compaction_failures_total" "Failed compactions of a partition.";
        COMPACTION_DIRTY_RATIO: Gauge "aquifer_compaction_max_dirty_ratio"
            "Highest dirty ratio among this broker's partitions: the fraction of a partition that is not compacted yet.";
        COMPACTION_LAST_ROUND: Gauge "aquifer_compaction_last_round_timestamp_seconds"
            "Time of the last completed compaction round, as a Unix timestamp. 0 before the first round.";
        COMPACTION_FAILING: Gauge "aquifer_compaction_failing" [topic, partition]
            "1 for each partition whose last compaction failed. The log gives the reason.";
    }

    "Topics and consumer groups", "Each broker reports only the partitions that it leads and the groups that it coordinates, so \
                                   sum these metrics over all brokers. A metric has at most `metrics.max.series` series." {
        TOPIC_WRITTEN_RECORDS: Counter "aquifer_topic_written_records_total" [topic]
            "Records produced to the topic through this broker.";
        TOPIC_WRITTEN_BYTES: Counter "aquifer_topic_written_bytes_total" [topic]
            "Bytes produced to the topic through this broker.";
        TOPIC_READ_RECORDS: Counter "aquifer_topic_read_records_total" [topic]
            "Records of the topic that this broker sent to consumers.";
        TOPIC_READ_BYTES: Counter "aquifer_topic_read_bytes_total" [topic]
            "Bytes of the topic that this broker sent to consumers.";
        TOPIC_LOG_BYTES: Gauge "aquifer_topic_log_bytes" [topic]
            "Bytes of the topic that are in this broker's WAL and not in the object store yet.";
        TOPIC_STORE_BYTES: Gauge "aquifer_topic_store_bytes" [topic]
            "Bytes in the object store of the topic's partitions that this broker leads.";
        GROUPS: Gauge "aquifer_groups" [kind, state]
            "Groups by kind (`classic`, `consumer`, `share` or `streams`) and state. Updated every 10 s.";
        GROUP_LAG: Gauge "aquifer_group_lag_records" [group, topic]
            "Consumer lag: records between the group's committed offsets and the high watermarks. For a share group, the \
             unfinished records from its start offsets on. Updated every 10 s. Absent while the leader of one of the partitions \
             or the share coordinator does not respond.";
        GROUP_UNCOMMITTED: Gauge "aquifer_group_uncommitted_partitions" [group, topic]
            "Partitions that the lag excludes because the group has no committed offset or start offset for them. Absent if \
             there are none.";
        GROUP_MEMBERS: Gauge "aquifer_group_members" [group] "Members of the group.";
        LEFT_OUT: Gauge "aquifer_metrics_left_out" [of]
            "Topics, partitions or groups whose series are omitted because of `metrics.max.series`. The label is `topics`, \
             `groups` or, if `metrics.exporter.names` is set, `partitions`.";
    }

    "Share groups", "Each broker reports the records of the partitions that it leads, so sum these metrics over all brokers." {
        SHARE_SESSIONS: Gauge "aquifer_share_sessions" "Open share sessions. The limit is `group.share.max.share.sessions`.";
        SHARE_PARTITIONS: Gauge "aquifer_share_partitions" "Pairs of a share group and a partition whose state is in memory.";
        SHARE_LOCKED: Gauge "aquifer_share_locked_records" "Records that members have acquired and not acknowledged yet.";
        SHARE_DELIVERED: Counter "aquifer_share_delivered_records_total" "Records that were delivered for the first time.";
        SHARE_REDELIVERED: Counter "aquifer_share_redelivered_records_total" "Second and later deliveries of records.";
        SHARE_ACKNOWLEDGED: Counter "aquifer_share_acknowledged_records_total" [kind]
            "Acknowledged records. The label is `accept`, `release`, `reject`, `renew` or `gap`.";
        SHARE_EXPIRED: Counter "aquifer_share_expired_locks_total" "Records whose lock expired before they were acknowledged.";
        SHARE_DEAD_LETTERS: Counter "aquifer_share_dead_letters_total" "Records that were written to a dead-letter topic.";
        SHARE_DEAD_LETTERS_DROPPED: Counter "aquifer_share_dead_letters_dropped_total"
            "Records that were archived without a dead letter, because the dead-letter topic is misconfigured. The log gives the \
             reason.";
        SHARE_COORDINATOR_RETRIES: Counter "aquifer_share_coordinator_retries_total"
            "Requests to the share coordinator that timed out and were repeated.";
    }

    "Names of kafka_exporter", "Brokers serve these metrics at `/metrics/kafka_exporter`, and also at `/metrics` if \
                                `metrics.exporter.names` includes `kafka_exporter`. The names and labels are those of \
                                danielqsj/kafka_exporter." {
        KAFKA_BROKER_INFO: Gauge "kafka_broker_info" [address, id]
            "Always 1. Each live broker reports its node id, and the advertised address of its first client listener.";
        KAFKA_BROKERS: Gauge "kafka_brokers" "Live brokers in the cluster.";
        KAFKA_TOPIC_PARTITIONS: Gauge "kafka_topic_partitions" [topic]
            "Partitions of the topic. Reported by the leader of partition 0.";
        KAFKA_CURRENT_OFFSET: Gauge "kafka_topic_partition_current_offset" [partition, topic]
            "High watermark of the partition.";
        KAFKA_OLDEST_OFFSET: Gauge "kafka_topic_partition_oldest_offset" [partition, topic]
            "Log start offset of the partition.";
        KAFKA_LEADER: Gauge "kafka_topic_partition_leader" [partition, topic] "Node id of the partition's leader.";
        KAFKA_LEADER_IS_PREFERRED: Gauge "kafka_topic_partition_leader_is_preferred" [partition, topic]
            "1 if the partition's first replica is its leader, otherwise 0.";
        KAFKA_REPLICAS: Gauge "kafka_topic_partition_replicas" [partition, topic]
            "Replicas of the partition, as reported to clients.";
        KAFKA_IN_SYNC_REPLICAS: Gauge "kafka_topic_partition_in_sync_replica" [partition, topic]
            "In-sync replicas of the partition, as reported to clients.";
        KAFKA_UNDER_REPLICATED: Gauge "kafka_topic_partition_under_replicated_partition" [partition, topic]
            "1 if the partition has fewer in-sync replicas than replicas, otherwise 0.";
        KAFKA_GROUP_OFFSET: Gauge "kafka_consumergroup_current_offset" [consumergroup, partition, topic]
            "Committed offset of the group for the partition, or the start offset of a share group.";
        KAFKA_GROUP_OFFSET_SUM: Gauge "kafka_consumergroup_current_offset_sum" [consumergroup, topic]
            "Sum of the group's committed offsets over the partitions of the topic.";
        KAFKA_GROUP_LAG: Gauge "kafka_consumergroup_lag" [consumergroup, partition, topic]
            "Lag of the group on the partition, in records.";
        KAFKA_GROUP_LAG_SUM: Gauge "kafka_consumergroup_lag_sum" [consumergroup, topic]
            "Sum of the group's lag over the partitions of the topic.";
        KAFKA_GROUP_MEMBERS: Gauge "kafka_consumergroup_members" [consumergroup] "Members of the consumer group.";
    }

    "Names of the JMX exporter", "Brokers export these metrics if `metrics.exporter.names` includes `jmx_exporter`. The names and \
                                  labels are those of the Prometheus JMX exporter with its example configuration for Kafka. A dedicated \
                                  controller exports the metrics of the controller, the quorum and the disks. Within \
                                  `metrics.max.series`, the partitions that lack replicas or copies come first." {
        JMX_MESSAGES_IN: Counter "kafka_server_brokertopicmetrics_messagesin_total" [topic]
            "Records produced through this broker. The series without a label covers all topics.";
        JMX_BYTES_IN: Counter "kafka_server_brokertopicmetrics_bytesin_total" [topic]
            "Bytes produced through this broker. The series without a label covers all topics.";
        JMX_BYTES_OUT: Counter "kafka_server_brokertopicmetrics_bytesout_total" [topic]
            "Bytes that consumers read from this leader, also through other replicas. The series without a label covers all topics.";
        JMX_PRODUCES: Counter "kafka_server_brokertopicmetrics_totalproducerequests_total" [topic]
            "Attempts to append a batch to a partition that this broker leads. The series without a label covers all topics.";
        JMX_FAILED_PRODUCES: Counter "kafka_server_brokertopicmetrics_failedproducerequests_total" [topic]
            "Rejected attempts, except for leader changes and oversized or corrupt batches. Unlike in Kafka, storage errors count. The series without a label covers all topics.";
        JMX_FETCHES: Counter "kafka_server_brokertopicmetrics_totalfetchrequests_total" [topic]
            "Reads of a partition for a Fetch response. A fetch session does not read idle partitions. The series without a label \
             covers all topics.";
        JMX_FAILED_FETCHES: Counter "kafka_server_brokertopicmetrics_failedfetchrequests_total" [topic]
            "Reads that failed because of damaged records or, unlike in Kafka, a storage error. The series without a label covers all topics.";
        JMX_LOG_START: Gauge "kafka_log_log_logstartoffset" [partition, topic] "Log start offset of the partition.";
        JMX_LOG_END: Gauge "kafka_log_log_logendoffset" [partition, topic] "Log end offset of the partition.";
        JMX_LOG_SIZE: Gauge "kafka_log_log_size" [partition, topic]
            "Size of the partition in bytes, in the WAL and the object store together.";
        JMX_REQUESTS: Counter "kafka_network_requestmetrics_requests_total" [request]
            "Completed requests of each API, except for Produce requests with `acks=0`.";
        JMX_ERRORS: Counter "kafka_network_requestmetrics_errors_total" [error, request]
            "Partitions in Produce and Fetch responses, by error. A success has the error `NONE`. Other APIs are not counted.";
        JMX_CONNECTIONS: Gauge "kafka_server_socket_server_metrics_connection_count" [listener]
            "Open client connections. Absent until the listener's first connection.";
        JMX_BROKER_STATE: Gauge "kafka_server_kafkaserver_brokerstate"
            "3 (running) if the metadata lists this broker as serving clients, otherwise 1 (starting).";
        JMX_DISK_READ: Gauge "kafka_server_kafkaserver_linux_disk_read_bytes" "Bytes that the process has read from disks.";
        JMX_DISK_WRITTEN: Gauge "kafka_server_kafkaserver_linux_disk_write_bytes" "Bytes that the process has written to disks.";
        JMX_REPLICAS: Gauge "kafka_cluster_partition_replicascount" [partition, topic]
            "Replicas of the partition, as reported to clients.";
        JMX_IN_SYNC_REPLICAS: Gauge "kafka_cluster_partition_insyncreplicascount" [partition, topic]
            "In-sync replicas of the partition, as reported to clients.";
        JMX_IS_UNDER_REPLICATED: Gauge "kafka_cluster_partition_underreplicated" [partition, topic]
            "1 if the partition has fewer in-sync replicas than replicas, otherwise 0.";
        JMX_IS_UNDER_MIN_ISR: Gauge "kafka_cluster_partition_underminisr" [partition, topic]
            "1 if writes with `acks=all` are rejected because the WAL has fewer copies than `min.insync.replicas` or \
             `wal.min.copies` requires, otherwise 0.";
        JMX_IS_AT_MIN_ISR: Gauge "kafka_cluster_partition_atminisr" [partition, topic]
            "1 if writes with `acks=all` are accepted, but would be rejected with one copy of the WAL less, otherwise 0.";
        JMX_UNDER_MIN_ISR: Gauge "kafka_server_replicamanager_underminisrpartitioncount"
            "Partitions led by this broker for which `kafka_cluster_partition_underminisr` is 1.";
        JMX_AT_MIN_ISR: Gauge "kafka_server_replicamanager_atminisrpartitioncount"
            "Partitions led by this broker for which `kafka_cluster_partition_atminisr` is 1.";
        JMX_LEADERS: Gauge "kafka_server_replicamanager_leadercount" "Partitions that this broker leads.";
        JMX_PARTITIONS: Gauge "kafka_server_replicamanager_partitioncount"
            "Partitions on this broker. Always equal to the number of partitions that it leads.";
        JMX_UNDER_REPLICATED: Gauge "kafka_server_replicamanager_underreplicatedpartitions"
            "Partitions led by this broker that have fewer in-sync replicas than replicas.";
        JMX_ACTIVE_CONTROLLER: Gauge "kafka_controller_kafkacontroller_activecontrollercount"
            "1 if this node is the active controller, otherwise 0.";
        JMX_OFFLINE_PARTITIONS: Gauge "kafka_controller_kafkacontroller_offlinepartitionscount"
            "Partitions in the cluster that have no leader.";
        JMX_ACTIVE_BROKERS: Gauge "kafka_controller_kafkacontroller_activebrokercount" "Live brokers in the cluster.";
        JMX_FENCED_BROKERS: Gauge "kafka_controller_kafkacontroller_fencedbrokercount"
            "Registered brokers that are not serving clients.";
        JMX_GLOBAL_TOPICS: Gauge "kafka_controller_kafkacontroller_globaltopiccount" "Topics in the cluster.";
        JMX_GLOBAL_PARTITIONS: Gauge "kafka_controller_kafkacontroller_globalpartitioncount" "Partitions in the cluster.";
        JMX_QUORUM_LEADER: Gauge "kafka_server_raftmetrics_current_leader"
            "Node id of the leader of the metadata quorum, or -1 if it is unknown. Only controllers export the `raftmetrics`.";
        JMX_QUORUM_EPOCH: Gauge "kafka_server_raftmetrics_current_epoch" "Current term of the metadata quorum.";
        JMX_QUORUM_HIGH_WATERMARK: Gauge "kafka_server_raftmetrics_high_watermark"
            "Index after the last committed entry that this controller has applied.";
        JMX_QUORUM_LOG_END: Gauge "kafka_server_raftmetrics_log_end_offset"
            "Index after the last entry in this controller's metadata log.";
        JMX_GROUPS: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroups"
            "Groups of the classic protocol that this broker coordinates. Updated every 10 s.";
        JMX_GROUPS_EMPTY: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsempty"
            "Classic groups in the state `Empty`.";
        JMX_GROUPS_PREPARING: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance"
            "Classic groups in the state `PreparingRebalance`.";
        JMX_GROUPS_COMPLETING: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance"
            "Classic groups in the state `CompletingRebalance`.";
        JMX_GROUPS_STABLE: Gauge "kafka_coordinator_group_groupmetadatamanager_numgroupsstable"
            "Classic groups in the state `Stable`.";
    }
}
