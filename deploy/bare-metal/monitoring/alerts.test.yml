# promtool test rules alerts.test.yml: each alert fires when it should, and a healthy cluster is silent.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster is silent
    interval: 1m
    input_series:
      - {series: 'up{job="aquifer", instance="n1"}', values: 1x120}
      - {series: 'aquifer_ready{job="aquifer", instance="n1"}', values: 1x120}
      - {series: 'aquifer_ready{job="aquifer", instance="n2"}', values: 1x30 0 0 1x88}
      - {series: 'aquifer_quorum_silence_seconds{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_spool_single_copy_objects{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_audit_dropped_events_total{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_share_dead_letters_dropped_total{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_partitions_without_leader{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_takeovers_blocked{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_wal_unoffloaded_bytes{job="aquifer", instance="n1"}', values: 50x120}
      - {series: 'aquifer_wal_unoffloaded_limit_bytes{job="aquifer", instance="n1"}', values: 100x120}
      - {series: 'aquifer_store_failures_total{job="aquifer", instance="n1", kind="timeout"}', values: 3x120}
      - {series: 'aquifer_objects_damaged_total{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_merge_backlog_seconds{job="aquifer", instance="n1"}', values: 600x120}
      - {series: 'aquifer_merge_throttling{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_metadata_ranges{job="aquifer", instance="n1"}', values: 2e6x120}
      - {series: 'aquifer_wal_copies{job="aquifer", instance="n1"}', values: 2x120}
      - {series: 'aquifer_wal_stalled_seconds{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_store_away_seconds{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_spool_room_bytes{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_spool_full_in_seconds{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_spool_unreadable_objects{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_transactions_hanging{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_quorum_leader{job="aquifer", instance="n1"}', values: 1x120}
      - {series: 'aquifer_quorum_leader{job="aquifer", instance="n2"}', values: 0x120}
      - {series: 'aquifer_metadata_free_bytes{job="aquifer", instance="n1"}', values: 5e9x120}
      - {series: 'aquifer_metadata_snapshot_bytes{job="aquifer", instance="n1"}', values: 2.7e8x120}
      - {series: 'aquifer_certificate_end_timestamp_seconds{job="aquifer", instance="n1", listener="SSL"}', values: 9e9x120}
      - {series: 'aquifer_store_ticket_end_timestamp_seconds{job="aquifer", instance="n1"}', values: 9e9x120}
      - {series: 'aquifer_group_lag_records{job="aquifer", instance="n1", group="steady", topic="t"}', values: 50000x120}
      - {series: 'aquifer_group_lag_records{job="aquifer", instance="n1", group="small", topic="t"}', values: 0+10x120}
      - {series: 'aquifer_balance_paused{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_balance_load_ratio{job="aquifer", instance="n1", broker="1"}', values: 2x20 1.1x100}
      - {series: 'aquifer_balance_load_bytes_per_second{job="aquifer", instance="n1", broker="1"}', values: 9e7x120}
      - {series: 'process_open_fds{job="aquifer", instance="n1"}', values: 100x120}
      - {series: 'process_max_fds{job="aquifer", instance="n1"}', values: 1000x120}
      - {series: 'aquifer_server_unsupported_requests_total{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_server_connection_panics_total{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_link_stopped_partitions{job="aquifer", instance="n1", link="old"}', values: 0x120}
      - {series: 'aquifer_link_failures{job="aquifer", instance="n1", link="old"}', values: 0x120}
      - {series: 'aquifer_link_groups_on_both_clusters{job="aquifer", instance="n1", link="old"}', values: 0x120}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 2h, exp_samples: [{labels: '{}', value: 0}]}

  - name: a lasting condition raises one alert with its severity, until it clears
    interval: 1m
    input_series:
      - {series: 'aquifer_condition{job="aquifer", instance="n1", condition="erasure-late", severity="critical"}', values: 1x10 0x9}
      - {series: 'aquifer_condition{job="aquifer", instance="n2", condition="erasure-late", severity="critical"}', values: 1x10 0x9}
      - {series: 'aquifer_condition{job="aquifer", instance="n1", condition="disk-suspect", severity="warning"}', values: 0x20}
      - {series: 'aquifer_condition{job="aquifer", instance="n2", condition="disk-suspect", severity="warning"}', values: 1x10 0x9}
      - {series: 'aquifer_condition{job="aquifer", instance="n1", condition="wal-copies-reduced", severity="warning"}', values: 0x7 1x2 0x9}
    promql_expr_test:
      - expr: 'count by (alertname, condition, severity) (ALERTS{condition!="", alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="AquiferConditionCritical", condition="erasure-late", severity="critical"}', value: 1}
          - {labels: '{alertname="AquiferConditionWarning", condition="disk-suspect", severity="warning"}', value: 1}
      - {expr: 'ALERTS{condition!=""}', eval_time: 12m, exp_samples: []}

  - name: the age of a restore point is judged by the interval of the journal
    interval: 1m
    input_series:
      - {series: 'up{job="aquifer", instance="n1"}', values: 1x30}
      - {series: 'aquifer_restore_point_age_seconds{job="aquifer", instance="n1"}', values: 0+60x30}
      - {series: 'aquifer_restore_point_interval_seconds{job="aquifer", instance="n1"}', values: 30x30}
      - {series: 'aquifer_restore_point_age_seconds{job="aquifer", instance="n2"}', values: 0+60x30}
      - {series: 'aquifer_restore_point_interval_seconds{job="aquifer", instance="n2"}', values: 3600x30}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AquiferRestorePointOld", alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: 'count by (alertname, instance) (ALERTS{alertname="AquiferRestorePointOld", alertstate="firing"})'
        eval_time: 30m
        exp_samples: [{labels: '{alertname="AquiferRestorePointOld", instance="n1"}', value: 1}]

  - name: the loss of kept points is reported once for each cluster, and their expiry is not
    interval: 1m
    input_series:
      - {series: 'aquifer_kept_points_given_up_total{job="full", instance="n1"}', values: 0x9 2x20}
      - {series: 'aquifer_kept_points_given_up_total{job="full", instance="n2"}', values: 0x9 2x20}
      - {series: 'aquifer_kept_points_incomplete{job="erased", instance="n3"}', values: 0x9 1x20}
      - {series: 'aquifer_kept_points_incomplete{job="expired", instance="n4"}', values: 3x9 0x20}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="AquiferKeptPointsLost"}', eval_time: 5m, exp_samples: []}
      - expr: 'count by (job) (ALERTS{alertname="AquiferKeptPointsLost", alertstate="firing"})'
        eval_time: 15m
        exp_samples: [{labels: '{job="full"}', value: 1}, {labels: '{job="erased"}', value: 1}]

  - name: all nodes hang during startup
    interval: 1m
    input_series:
      - {series: 'up{job="aquifer", instance="n1"}', values: 1x20}
      - {series: 'aquifer_ready{job="aquifer", instance="n1"}', values: 0x20}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="AquiferNodeNotReady"}', value: 1}
          - {labels: '{alertname="AquiferNoNodeReady"}', value: 1}
          - {labels: '{alertname="AquiferQuorumWithoutLeader"}', value: 1}

  - name: no node is scraped
    interval: 1m
    input_series:
      - {series: 'up{job="other", instance="n1"}', values: 1x20}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="AquiferNoNodeReady"}', value: 1}
          - {labels: '{alertname="AquiferQuorumWithoutLeader"}', value: 1}

  - name: the last running controller still considers itself the leader
    interval: 1m
    input_series:
      - {series: 'aquifer_ready{job="aquifer", instance="n4"}', values: 1x20}
      - {series: 'aquifer_quorum_leader{job="aquifer", instance="n1"}', values: 1x20}
      - {series: 'aquifer_quorum_silence_seconds{job="aquifer", instance="n1"}', values: 0+60x20}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="AquiferQuorumMajorityLost"}', value: 1}

  - name: a pause is forgotten in a cluster with little, uneven traffic
    interval: 1m
    input_series:
      - {series: 'aquifer_ready{job="aquifer", instance="n1"}', values: 1x300}
      - {series: 'aquifer_quorum_leader{job="aquifer", instance="n1"}', values: 1x300}
      - {series: 'aquifer_balance_paused{job="aquifer", instance="n1"}', values: 1x300}
      - {series: 'aquifer_balance_load_ratio{job="aquifer", instance="n1", broker="1"}', values: 3x300}
      - {series: 'aquifer_balance_load_bytes_per_second{job="aquifer", instance="n1", broker="1"}', values: 5e4x300}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 3h
        exp_samples: []
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5h
        exp_samples:
          - {labels: '{alertname="AquiferBalancingPaused"}', value: 1}

  - name: each alert fires
    interval: 1m
    input_series:
      - {series: 'up{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_ready{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_spool_single_copy_objects{job="aquifer", instance="n1"}', values: 3x120}
      - {series: 'aquifer_compaction_failing{job="aquifer", instance="n1", topic="t", partition="0"}', values: 1x120}
      - {series: 'aquifer_audit_dropped_events_total{job="aquifer", instance="n1"}', values: 0+1x120}
      - {series: 'aquifer_audit_sequence{job="aquifer", instance="n1"}', values: 90x30 20x90}
      - {series: 'aquifer_audit_failing{job="aquifer", instance="n1"}', values: 1x120}
      - {series: 'aquifer_directory_available{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_crl_next_update_timestamp_seconds{job="aquifer", instance="n1", listener="SSL"}', values: 5000x120}
      - {series: 'aquifer_erasure_delay_used_ratio{job="aquifer", instance="n1"}', values: 0.8x120}
      - {series: 'aquifer_share_dead_letters_dropped_total{job="aquifer", instance="n1"}', values: 0+1x120}
      - {series: 'aquifer_partitions_without_leader{job="aquifer", instance="n1"}', values: 4x120}
      - {series: 'aquifer_takeovers_blocked{job="aquifer", instance="n1"}', values: 1x120}
      - {series: 'aquifer_wal_unoffloaded_bytes{job="aquifer", instance="n1"}', values: 70x120}
      - {series: 'aquifer_wal_unoffloaded_limit_bytes{job="aquifer", instance="n1"}', values: 100x120}
      - {series: 'aquifer_store_failures_total{job="aquifer", instance="n1", kind="timeout"}', values: 0+60x120}
      - {series: 'aquifer_objects_damaged_total{job="aquifer", instance="n1"}', values: 0+1x120}
      - {series: 'aquifer_merge_backlog_seconds{job="aquifer", instance="n1"}', values: 0+60x120}
      - {series: 'aquifer_merge_throttling{job="aquifer", instance="n1"}', values: 1x120}
      - {series: 'aquifer_metadata_ranges{job="aquifer", instance="n1"}', values: 9e6x120}
      - {series: 'aquifer_wal_copies{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_wal_stalled_seconds{job="aquifer", instance="n1"}', values: 0+60x120}
      - {series: 'aquifer_store_away_seconds{job="aquifer", instance="n1"}', values: 0+60x120}
      - {series: 'aquifer_spool_room_bytes{job="aquifer", instance="n1"}', values: 5e10x120}
      - {series: 'aquifer_spool_full_in_seconds{job="aquifer", instance="n1"}', values: 500x120}
      - {series: 'aquifer_spool_unreadable_objects{job="aquifer", instance="n1"}', values: 2x120}
      - {series: 'aquifer_transactions_hanging{job="aquifer", instance="n1"}', values: 1x120}
      - {series: 'aquifer_quorum_leader{job="aquifer", instance="n1"}', values: 0x120}
      - {series: 'aquifer_metadata_free_bytes{job="aquifer", instance="n1"}', values: 5e8x120}
      - {series: 'aquifer_metadata_snapshot_bytes{job="aquifer", instance="n1"}', values: 6e8x120}
      - {series: 'aquifer_certificate_end_timestamp_seconds{job="aquifer", instance="n1", listener="SSL"}', values: 86400x120}
      - {series: 'aquifer_store_ticket_end_timestamp_seconds{job="aquifer", instance="n1"}', values: 5000x120}
      - {series: 'aquifer_group_lag_records{job="aquifer", instance="n1", group="slow", topic="t"}', values: 9000+500x120}
      - {series: 'aquifer_broker_degraded{job="aquifer", instance="n1", broker="2", symptom="slow-disk"}', values: 1x120}
      - {series: 'aquifer_balance_load_ratio{job="aquifer", instance="n1", broker="1"}', values: 2x120}
      - {series: 'aquifer_balance_load_bytes_per_second{job="aquifer", instance="n1", broker="1"}', values: 9e7x120}
      - {series: 'process_open_fds{job="aquifer", instance="n1"}', values: 900x120}
      - {series: 'process_max_fds{job="aquifer", instance="n1"}', values: 1000x120}
      - {series: 'aquifer_server_unsupported_requests_total{job="aquifer", instance="n1"}', values: 0+1x120}
      - {series: 'aquifer_server_connection_panics_total{job="aquifer", instance="n1"}', values: 0+1x120}
      - {series: 'aquifer_link_stopped_partitions{job="aquifer", instance="n1", link="old"}', values: 1x120}
      - {series: 'aquifer_link_failures{job="aquifer", instance="n1", link="old"}', values: 1x120}
      - {series: 'aquifer_link_groups_on_both_clusters{job="aquifer", instance="n1", link="old"}', values: 1x120}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="AquiferNodeDown"}', value: 1}
          - {labels: '{alertname="AquiferNodeNotReady"}', value: 1}
          - {labels: '{alertname="AquiferNoNodeReady"}', value: 1}
          - {labels: '{alertname="AquiferSpoolSingleCopy"}', value: 1}
          - {labels: '{alertname="AquiferCompactionFails"}', value: 1}
          - {labels: '{alertname="AquiferAuditEventsDropped"}', value: 1}
          - {labels: '{alertname="AquiferAuditLogFails"}', value: 1}
          - {labels: '{alertname="AquiferAuditLogShortened"}', value: 1}
          - {labels: '{alertname="AquiferDirectoryUnavailable"}', value: 1}
          - {labels: '{alertname="AquiferRevocationListEnds"}', value: 1}
          - {labels: '{alertname="AquiferErasureLate"}', value: 1}
          - {labels: '{alertname="AquiferPartitionsWithoutLeader"}', value: 1}
          - {labels: '{alertname="AquiferTakeoverBlocked"}', value: 1}
          - {labels: '{alertname="AquiferUploadsBehind"}', value: 1}
          - {labels: '{alertname="AquiferStoreAway"}', value: 1}
          - {labels: '{alertname="AquiferSpoolRunsFull"}', value: 1}
          - {labels: '{alertname="AquiferParkedObjectsUnreadable"}', value: 1}
          - {labels: '{alertname="AquiferStoreFails"}', value: 1}
          - {labels: '{alertname="AquiferObjectDamaged"}', value: 1}
          - {labels: '{alertname="AquiferMergesBehind"}', value: 1}
          - {labels: '{alertname="AquiferMergesThrottleProducers"}', value: 1}
          - {labels: '{alertname="AquiferTooManyRanges"}', value: 1}
          - {labels: '{alertname="AquiferCopiesMissing"}', value: 1}
          - {labels: '{alertname="AquiferWritesStalled"}', value: 1}
          - {labels: '{alertname="AquiferHangingTransaction"}', value: 1}
          - {labels: '{alertname="AquiferQuorumWithoutLeader"}', value: 1}
          - {labels: '{alertname="AquiferMetadataDiskFull"}', value: 1}
          - {labels: '{alertname="AquiferMetadataLarge"}', value: 1}
          - {labels: '{alertname="AquiferCertificateEnds"}', value: 1}
          - {labels: '{alertname="AquiferTicketEnds"}', value: 1}
          - {labels: '{alertname="AquiferBrokerDegraded"}', value: 1}
          - {labels: '{alertname="AquiferLoadUneven"}', value: 1}
          - {labels: '{alertname="AquiferGroupFallsBehind"}', value: 1}
          - {labels: '{alertname="AquiferDeadLettersDropped"}', value: 1}
          - {labels: '{alertname="AquiferFilesRunOut"}', value: 1}
          - {labels: '{alertname="AquiferOldClients"}', value: 1}
          - {labels: '{alertname="AquiferBug"}', value: 1}
          - {labels: '{alertname="AquiferLinkStopped"}', value: 1}
          - {labels: '{alertname="AquiferLinkFails"}', value: 1}
          - {labels: '{alertname="AquiferGroupOnBothClusters"}', value: 1}

  - name: a growing lag keeps its alert across a change of the coordinator
    interval: 1m
    input_series:
      - {series: 'aquifer_group_lag_records{job="aquifer", instance="n1", group="slow", topic="t"}', values: 20000+500x9 stale}
      - {series: 'aquifer_group_lag_records{job="aquifer", instance="n2", group="slow", topic="t"}', values: _x11 25500 25400 26500+500x9}
    promql_expr_test:
      - expr: count(ALERTS{alertname="AquiferGroupFallsBehind", alertstate="firing"})
        eval_time: 18m
        exp_samples: [{labels: '{}', value: 1}]
