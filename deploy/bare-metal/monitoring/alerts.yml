# Alerts for Prometheus: `rule_files: [alerts.yml]`. docs/operate.md ("What to watch") says what to do about each of them.
groups:
  - name: aquifer
    rules:
      - alert: AquiferNodeDown
        expr: up{job="aquifer"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          action: "Read its log: journalctl -u aquifer. Its partitions are led by others meanwhile."

      - alert: AquiferNodeNotReady
        expr: aquifer_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but is not ready."
          action: "Its /readyz and its log give the reason."

      - alert: AquiferNoNodeReady
        expr: absent(aquifer_ready{job="aquifer"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node is ready: all are down, still starting or unable to serve."
          action: "Read the nodes' logs: a start that takes long reports what it waits for."

      - alert: AquiferPartitionsWithoutLeader
        expr: max by (job) (aquifer_partitions_without_leader) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader: their clients wait."
          action: "Start the node that is down. `aquifer node status ID` says how many wait for it."

      - alert: AquiferTakeoverBlocked
        expr: aquifer_takeovers_blocked > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions of a dead node wait for copies of its log."
          action: "Start the nodes that the log of {{ $labels.instance }} names. If one is lost for good: `aquifer recover ID`."

      - alert: AquiferUploadsBehind
        expr: aquifer_wal_unoffloaded_bytes / aquifer_wal_unoffloaded_limit_bytes > 0.6
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value | humanizePercentage }} of what may wait for the store. At 100 % producers wait."
          action: "The store is slow, or it is away and the spool is full: `aquifer store probe`."

      - alert: AquiferStoreAway
        expr: aquifer_store_away_seconds > 60
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been without the object store for {{ $value | humanizeDuration }}. Records wait in the spool."
          action: "Bring the store back: `aquifer store probe`. `aquifer node status ID` on that node says how long the spool lasts."

      - alert: AquiferSpoolRunsFull
        expr: aquifer_store_away_seconds > 0 and (aquifer_spool_room_bytes == 0 or (aquifer_spool_full_in_seconds > 0 and aquifer_spool_full_in_seconds < 900))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The spool of {{ $labels.instance }} is full, or will be within 15 minutes. Then producers wait."
          action: "Bring the store back, or give the node room. `aquifer node status ID` on it says what is short; docs/outages.md says how."

      - alert: AquiferParkedObjectsUnreadable
        expr: max by (job) (aquifer_spool_unreadable_objects) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Neither the store nor a live node has {{ $value }} objects: consumers wait for their records."
          action: "Start the nodes that are down. If their disks are lost for good: `aquifer recover ID`."

      - alert: AquiferSpoolSingleCopy
        expr: max by (job) (aquifer_spool_single_copy_objects) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} objects that are not in the store yet have only one live copy."
          action: "Bring the store back, or start the nodes that are down. Replace no disk meanwhile."

      - alert: AquiferStoreFails
        expr: sum by (job, instance) (rate(aquifer_store_failures_total[5m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The object store refuses requests of {{ $labels.instance }}, or does not answer."
          action: "The node's log names the reason."

      - alert: AquiferObjectDamaged
        expr: increase(aquifer_objects_damaged_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} read an object that is not what was written."
          action: "Restore the object that its log names."

      - alert: AquiferCopiesMissing
        expr: aquifer_wal_copies == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has too few copies of its log to accept records."
          action: "Start the nodes that are down, or look at the network between them."

      - alert: AquiferWritesStalled
        expr: aquifer_wal_stalled_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has acknowledged no write for {{ $value | humanizeDuration }}."
          action: "Its /readyz and its log name the cause: a WAL mirror, its own disk, or the object store."

      - alert: AquiferHangingTransaction
        expr: aquifer_transactions_hanging > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Nobody ends {{ $value }} transactions in partitions of {{ $labels.instance }}: consumers of committed records wait."
          action: "`kafka-transactions.sh find-hanging` names them, `abort` ends them."

      - alert: AquiferCompactionFails
        expr: aquifer_compaction_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Compaction of {{ $labels.topic }}-{{ $labels.partition }} fails, so the partition grows."
          action: "The log of {{ $labels.instance }} gives the reason."

      - alert: AquiferQuorumMajorityLost
        expr: aquifer_quorum_leader == 1 and aquifer_quorum_silence_seconds > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} leads the metadata quorum but cannot reach a majority."
          action: "Start enough controllers for a majority, or repair the network between them."

      - alert: AquiferQuorumWithoutLeader
        expr: sum by (job) (aquifer_quorum_leader) == 0 or absent(aquifer_quorum_leader{job="aquifer"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No controller leads: topics, groups and leaders can't change."
          action: "Start enough controllers for a majority."

      - alert: AquiferMetadataDiskFull
        expr: aquifer_metadata_free_bytes < 1e9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B are free for the metadata of {{ $labels.instance }}."
          action: "Free space there. Below 16 MiB topics, groups and leaders can't change."

      - alert: AquiferCertificateEnds
        expr: aquifer_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the listener {{ $labels.listener }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}."
          action: "Replace its keystore. The node reloads it without a restart."

      - alert: AquiferTicketEnds
        expr: aquifer_store_ticket_end_timestamp_seconds - time() < 3600
        labels: {severity: warning}
        annotations:
          summary: "The Kerberos ticket with which {{ $labels.instance }} reaches HDFS ends in {{ $value | humanizeDuration }}."
          action: "Renew it (kinit), or give the node a keytab: store.hdfs.keytab."

      - alert: AquiferGroupFallsBehind
        expr: >-
          max by (job, group, topic) (aquifer_group_lag_records) > 10000
          and min by (job, group, topic) (deriv(aquifer_group_lag_records[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} reads {{ $labels.topic }} slower than it is written: {{ $value }} records are left."
          action: "`aquifer group describe {{ $labels.group }}` says who reads. Start more consumers, or find out what holds them up."

      - alert: AquiferFilesRunOut
        expr: process_open_fds{job="aquifer"} / process_max_fds{job="aquifer"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the files it may open."
          action: "Raise LimitNOFILE= of its unit, or `max.connections.per.ip` keeps clients from opening too many."

      - alert: AquiferAuditEventsDropped
        expr: increase(aquifer_audit_dropped_events_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Events are missing from the audit log of {{ $labels.instance }}."
          action: "Check the free space and the speed of the disk that holds the audit log."

      - alert: AquiferOldClients
        expr: increase(aquifer_server_unsupported_requests_total[1h]) > 0
        labels: {severity: info}
        annotations:
          summary: "A client asks {{ $labels.instance }} for a version that is not served."
          action: "The node's log names the client: update it."

      - alert: AquiferBug
        expr: increase(aquifer_server_connection_panics_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A bug ended a connection of {{ $labels.instance }}."
          action: "Report it with the lines of the log around `panicked`."
