# Alerts for Prometheus: `rule_files: [alerts.yml]`. docs/operate/monitoring.md#alerts describes each of them.
groups:
  - name: aquifer
    rules:
      - alert: AquiferConditionCritical
        expr: max by (job, condition) (aquifer_condition{severity="critical"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has the health condition {{ $labels.condition }}."
          action: "Run `aquifer cluster status` for the affected nodes and the remedy. See docs/operate/monitoring.md#conditions."

      - alert: AquiferConditionWarning
        expr: max by (job, condition) (aquifer_condition{severity!="critical"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has the health condition {{ $labels.condition }}."
          action: "Run `aquifer cluster status` for the affected nodes and the remedy. See docs/operate/monitoring.md#conditions."

      - alert: AquiferNodeDown
        expr: up{job="aquifer"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          action: "Run `journalctl -u aquifer` on its host. Unless wal.mode is local, other brokers take over its partitions."

      - alert: AquiferNodeNotReady
        expr: aquifer_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready."
          action: "Read the reason from its /readyz or its log."

      - alert: AquiferNoNodeReady
        expr: absent(aquifer_ready{job="aquifer"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node is ready: all nodes are down, still starting or unable to serve."
          action: "Read the nodes' logs. A slow start logs what it is waiting for."

      - alert: AquiferPartitionsWithoutLeader
        expr: max by (job) (aquifer_partitions_without_leader) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions are offline because they have no leader."
          action: "Start the broker that is down. `aquifer node status ID` shows how many partitions it leads."

      - alert: AquiferTakeoverBlocked
        expr: aquifer_takeovers_blocked > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The partitions of a failed broker are offline until more copies of its WAL are available."
          action: "Start the nodes that `aquifer recover ID` or the log of {{ $labels.instance }} lists. If their disks are permanently lost, see docs/operate/recovery.md#recovering-from-a-blocked-takeover."

      - alert: AquiferUploadsBehind
        expr: aquifer_wal_unoffloaded_bytes / aquifer_wal_unoffloaded_limit_bytes > 0.6
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The upload backlog of {{ $labels.instance }} is at {{ $value | humanizePercentage }} of its limit. Producers are throttled from 70% and blocked from 90%."
          action: "The object store is slow, or it is unavailable and the spool is full. Test it with `aquifer store probe`."

      - alert: AquiferStoreAway
        expr: aquifer_store_away_seconds > 60
        labels: {severity: warning}
        annotations:
          summary: "The object store has been unavailable to {{ $labels.instance }} for {{ $value | humanizeDuration }}. New records are spooled on disk."
          action: "Restore the object store; test it with `aquifer store probe`. `aquifer node status ID` on that node estimates when the spool will be full."

      - alert: AquiferSpoolRunsFull
        expr: aquifer_store_away_seconds > 0 and (aquifer_spool_room_bytes == 0 or (aquifer_spool_full_in_seconds > 0 and aquifer_spool_full_in_seconds < 900))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The spool of {{ $labels.instance }} is full, or will be within 15 minutes. Producers are then blocked."
          action: "Restore the object store, or enlarge the spool as described in docs/operate/stores.md#when-the-spool-is-full. `aquifer node status ID` on that node shows the remaining space."

      - alert: AquiferParkedObjectsUnreadable
        expr: max by (job) (aquifer_spool_unreadable_objects) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Consumers cannot read {{ $value }} spooled objects, because all their copies are on brokers that are down."
          action: "Start the brokers that are down. If their disks are permanently lost, see docs/operate/recovery.md#disk-loss-during-an-outage."

      - alert: AquiferSpoolSingleCopy
        expr: max by (job) (aquifer_spool_single_copy_objects) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} spooled objects have only one live copy."
          action: "Restore the object store, or start the brokers that are down. Do not replace a disk in the meantime."

      - alert: AquiferStoreFails
        expr: sum by (job, instance) (rate(aquifer_store_failures_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Requests from {{ $labels.instance }} to the object store fail or time out."
          action: "Read the reason in the node's log."

      - alert: AquiferRestorePointOld
        expr: aquifer_restore_point_age_seconds > 3 * aquifer_restore_point_interval_seconds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The newest restore point that {{ $labels.instance }} knows is {{ $value | humanizeDuration }} old. A restore would lose all later writes."
          action: "Run `aquifer store status` and `aquifer cluster status`, and read the reason in the brokers' logs. A restore point needs the object store and a leader for every partition."

      - alert: AquiferKeptPointsLost
        expr: >-
          max by (job) (increase(aquifer_kept_points_given_up_total[1h])) > 0
          or max by (job) (delta(aquifer_kept_points_incomplete[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A full object store or an erasure has taken precedence over kept restore points. Some mistakes can no longer be undone."
          action: "Run `aquifer store points`. If the store is full, add space or lower store.journal.keep.ms."

      - alert: AquiferObjectDamaged
        expr: increase(aquifer_objects_damaged_total[1h]) > 0 or increase(aquifer_objects_healed_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found a corrupt or lost object in the store."
          action: "Run `aquifer store verify --checksums`, restore the objects that no disk cache has, and check the store's disks and durability settings."

      - alert: AquiferMergesBehind
        expr: aquifer_merge_backlog_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "Merging on {{ $labels.instance }} has been behind the uploads for {{ $value | humanizeDuration }}, so its producers may soon be throttled."
          action: "Check the node's log for failed merges, and the throughput of the object store. See docs/operate/monitoring.md#merge-backlog-and-metadata-size."

      - alert: AquiferMergesThrottleProducers
        expr: max_over_time(aquifer_merge_throttling[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} throttles its producers, because merging is too far behind the uploads."
          action: "Check the node's log for failed merges, and the throughput of the object store. See docs/operate/monitoring.md#merge-backlog-and-metadata-size."

      - alert: AquiferTooManyRanges
        expr: max by (job) (aquifer_metadata_ranges) > clamp_min(250e3 * count by (job) (aquifer_metadata_ranges), 8e6)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The metadata lists {{ $value | humanize }} offset ranges. Every node needs more memory and starts more slowly."
          action: "Raise aquifer.version to 7 or higher, and check that merging keeps up. See docs/operate/monitoring.md#merge-backlog-and-metadata-size."

      - alert: AquiferCopiesMissing
        expr: aquifer_wal_copies == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has too few WAL mirrors to accept records."
          action: "Start the brokers that are down, or repair the network between the nodes."

      - alert: AquiferWritesStalled
        expr: aquifer_wal_stalled_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not acknowledged a write for {{ $value | humanizeDuration }}."
          action: "Read the cause from its /readyz or its log: a WAL mirror, its own disk, or the object store."

      - alert: AquiferHangingTransaction
        expr: aquifer_transactions_hanging > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hanging transactions on {{ $labels.instance }} block read_committed consumers."
          action: "Find them with `aquifer transaction find-hanging`, and abort them with `aquifer transaction abort`."

      - alert: AquiferCompactionFails
        expr: aquifer_compaction_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Compaction of {{ $labels.topic }}-{{ $labels.partition }} fails, so the partition keeps growing."
          action: "Read the reason in the log of {{ $labels.instance }}."

      - alert: AquiferQuorumMajorityLost
        expr: aquifer_quorum_leader == 1 and aquifer_quorum_silence_seconds > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} leads the metadata quorum but cannot reach a majority of the controllers."
          action: "Start enough controllers for a majority, or repair the network between them."

      - alert: AquiferQuorumWithoutLeader
        expr: sum by (job) (aquifer_quorum_leader) == 0 or absent(aquifer_quorum_leader{job="aquifer"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The metadata quorum has no leader, so topics and partition leaders cannot change."
          action: "Start enough controllers for a majority, or repair the network between them."

      - alert: AquiferMetadataDiskFull
        expr: aquifer_metadata_free_bytes < 1e9 or aquifer_metadata_free_bytes < 3 * aquifer_metadata_snapshot_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of metadata.dir on {{ $labels.instance }} has only {{ $value | humanize1024 }}B free."
          action: "Free space on that disk. Below 16 MiB the controller stops accepting metadata changes."

      - alert: AquiferMetadataLarge
        expr: aquifer_metadata_snapshot_bytes > 512 * 1024 * 1024
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The metadata snapshot on {{ $labels.instance }} has grown to {{ $value | humanize1024 }}B."
          action: "Check that merging keeps up, and that every node has memory for six times the snapshot's size."

      - alert: AquiferCertificateEnds
        expr: aquifer_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          action: "Replace the keystore. The node reloads it without a restart."

      - alert: AquiferTicketEnds
        expr: aquifer_store_ticket_end_timestamp_seconds - time() < 3600
        labels: {severity: warning}
        annotations:
          summary: "The Kerberos ticket that {{ $labels.instance }} uses for HDFS expires in {{ $value | humanizeDuration }}."
          action: "Renew the ticket with kinit, or set store.hdfs.keytab."

      - alert: AquiferBrokerDegraded
        expr: max by (job, broker, symptom) (aquifer_broker_degraded) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.broker }} is marked as degraded ({{ $labels.symptom }})."
          action: "Run `aquifer doctor` on its host. See docs/operate/troubleshooting.md#a-broker-is-degraded."

      - alert: AquiferLoadUneven
        expr: >-
          max by (job, broker) (aquifer_balance_load_ratio) > 1.5
          and max by (job, broker) (aquifer_balance_load_bytes_per_second) > 1e7
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Broker {{ $labels.broker }} carries {{ $value | printf "%.1f" }} times its share of the load.'
          action: "`aquifer balance status` explains why no move corrects the imbalance."

      - alert: AquiferBalancingPaused
        expr: max by (job) (aquifer_balance_paused) > 0
        for: 4h
        labels: {severity: info}
        annotations:
          summary: "Balancing has been paused for more than 4 hours. Uneven load is not corrected, and a degraded broker is not emptied."
          action: "Run `aquifer balance resume` if the pause is no longer needed."

      # The lag is briefly absent while a partition moves, and another node reports it after a change of the coordinator.
      - alert: AquiferGroupFallsBehind
        expr: >-
          max by (job, group, topic) (last_over_time(aquifer_group_lag_records[2m])) > 10000
          and deriv(max by (job, group, topic) (aquifer_group_lag_records)[15m:30s]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of group {{ $labels.group }} on topic {{ $labels.topic }} is {{ $value }} records and growing."
          action: "Check the members with `aquifer group describe {{ $labels.group }} --members`, and see docs/operate/troubleshooting.md#consumer-lag-is-growing."

      - alert: AquiferDeadLettersDropped
        expr: increase(aquifer_share_dead_letters_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A share group on {{ $labels.instance }} has archived records without writing their dead letters."
          action: "Find `without a dead letter` in the node's log, and correct the dead-letter topic: see docs/reference/groups.md#dead-letter-topics."

      - alert: AquiferLinkStopped
        expr: sum by (link) (aquifer_link_stopped_partitions) > 0
        labels: {severity: critical}
        annotations:
          summary: "Link {{ $labels.link }} has stopped {{ $value }} partition(s), because the source's log has lost records or has diverged."
          action: "Run `aquifer link status {{ $labels.link }}` for the cause and the remedy: see docs/start/migration.md#problems."

      - alert: AquiferLinkFails
        expr: sum by (link) (aquifer_link_failures) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} cannot read or write its source."
          action: "Run `aquifer link status {{ $labels.link }}` for the cause."

      - alert: AquiferGroupOnBothClusters
        expr: sum by (link) (aquifer_link_groups_on_both_clusters) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} group(s) of link {{ $labels.link }} have moved, but have members on the source."
          action: "Find the groups with `aquifer link status {{ $labels.link }}`, and stop their members on one cluster."

      - alert: AquiferFilesRunOut
        expr: process_open_fds{job="aquifer"} / process_max_fds{job="aquifer"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptor limit."
          action: "Raise LimitNOFILE= in its systemd unit, or limit clients with `max.connections.per.ip`."

      - alert: AquiferAuditEventsDropped
        expr: increase(aquifer_audit_dropped_events_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Events are missing from the audit log of {{ $labels.instance }}."
          action: "Check the free space and the speed of the disk that holds the audit log."

      - alert: AquiferAuditLogFails
        expr: aquifer_audit_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log."
          action: "Find the cause in the node's log. With audit.on.failure=reject, the audited topics are unavailable meanwhile."

      - alert: AquiferAuditLogShortened
        expr: resets(aquifer_audit_sequence[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "The audit log of {{ $labels.instance }} has lost its end, or has begun a new chain."
          action: "Unless the node's disk was replaced, treat this as tampering, and compare the log with a shipped copy."

      - alert: AquiferDirectoryUnavailable
        expr: aquifer_directory_available == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read the directory, and refuses users after ldap.cache.max.age.ms."
          action: "Run `aquifer cluster status` for the cause."

      - alert: AquiferRevocationListEnds
        expr: aquifer_crl_next_update_timestamp_seconds - time() < 3600
        labels: {severity: warning}
        annotations:
          summary: "A revocation list of listener {{ $labels.listener }} on {{ $labels.instance }} expires within an hour, or has expired."
          action: "Replace the file in ssl.crl.location. The node reloads it without a restart."

      - alert: AquiferErasureLate
        expr: max(aquifer_erasure_delay_used_ratio) > 0.75
        labels: {severity: critical}
        annotations:
          summary: "An erasure has taken {{ $value | humanizePercentage }} of the time until its deadline."
          action: "Run `aquifer erase status`, and remove the obstacles that it lists."

      - alert: AquiferOldClients
        expr: increase(aquifer_server_unsupported_requests_total[1h]) > 0
        labels: {severity: info}
        annotations:
          summary: "A client of {{ $labels.instance }} uses an unsupported API or protocol version."
          action: "Find the client in the node's log, and upgrade it."

      - alert: AquiferBug
        expr: increase(aquifer_server_connection_panics_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "An internal error closed a client connection on {{ $labels.instance }}."
          action: "Report the bug with the log lines around `panicked`."
