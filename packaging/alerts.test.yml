# Each alert stays quiet before its fault has lasted long enough, and then fires. alerts.quick.test.yml has those that count seconds.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 30s
    input_series:
      - { series: 'farshore_replication_rpo_target_seconds{volume="v",region="r",kind="data"}', values: 60x200 }
      - { series: 'farshore_replication_lag_seconds{volume="v",region="r",kind="recoverable"}', values: 0+30x20 }
      # A second volume that is well hides nothing of the first.
      - { series: 'farshore_replication_rpo_target_seconds{volume="w",region="r",kind="data"}', values: 9999x200 }
      - { series: 'farshore_replication_lag_seconds{volume="w",region="r",kind="recoverable"}', values: 0x20 }
      - { series: 'farshore_replication_state{volume="w",region="r",state="paused"}', values: 1x20 }
    promql_expr_test:
      - { eval_time: 3m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreRpoDataBreached"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreRpoDataBreached"}', value: 1 }] }
  - interval: 30s
    input_series:
      - { series: 'farshore_replication_rpo_target_seconds{volume="v",region="r",kind="metadata"}', values: 5x20 }
      - { series: 'farshore_replication_lag_seconds{volume="v",region="r",kind="metadata"}', values: 0x4 30+30x9 }
    promql_expr_test:
      - { eval_time: 3m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreRpoMetadataBreached"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreRpoMetadataBreached"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_replication_rpo_target_seconds{volume="v",region="r",kind="data"}', values: 60x200 }
      - { series: 'farshore_replication_lag_seconds{volume="v",region="r",kind="recoverable"}', values: 1x15 2+1x40 }
      - { series: 'farshore_replication_pending_bytes{volume="v",region="r",class="live"}', values: 9x15 10+9x40 }
    promql_expr_test:
      - { eval_time: 20m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreRpoWillBreach"})', exp_samples: [] }
      - { eval_time: 45m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreRpoWillBreach"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_recoverable_index{volume="v",region="r"}', values: 0+1x5 5x20 }
      - { series: 'farshore_replication_pending_blocks{volume="v",region="r"}', values: 3x30 }
      - { series: 'farshore_replication_copied_bytes_total{volume="v",region="r"}', values: 0+9x30 }
    promql_expr_test:
      - { eval_time: 14m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreWatermarkFrozen"})', exp_samples: [] }
      - { eval_time: 16m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreWatermarkFrozen"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_replication_failing_blocks{volume="v",region="r"}', values: 0x5 2x20 }
    promql_expr_test:
      - { eval_time: 15m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreBlocksFailing"})', exp_samples: [] }
      - { eval_time: 17m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreBlocksFailing"}', value: 1 }] }
  - interval: 30s
    input_series:
      - { series: 'farshore_replication_pending_blocks{volume="v",region="r"}', values: 3x20 }
      - { series: 'farshore_workers{volume="v",region="r",state="active"}', values: 1x4 0x20 }
    promql_expr_test:
      - { eval_time: 3m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreNoWorkers"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreNoWorkers"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_replication_pause_expires_timestamp_seconds{volume="v",region="r"}', values: 86400x70 }
    promql_expr_test:
      - { eval_time: 59m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshorePaused"})', exp_samples: [] }
      - { eval_time: 61m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshorePaused"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_mirror_digest_mismatches_total{volume="v",region="r"}', values: 0x3 1x3 }
    promql_expr_test:
      - { eval_time: 3m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreMirrorDiverged"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreMirrorDiverged"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_log_retention_limit_bytes{volume="v",region="r"}', values: 100x20 }
      - { series: 'farshore_log_retained_bytes{volume="v",region="r",holder="m"}', values: 1x5 61x20 }
    promql_expr_test:
      - { eval_time: 5m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreLogRetentionHigh"})', exp_samples: [] }
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreLogRetentionHigh"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_log_retention_limit_bytes{volume="v",region="r"}', values: 100x40 }
      - { series: 'farshore_log_retained_bytes{volume="v",region="r",holder="m"}', values: 1x10 2+2x30 }
    promql_expr_test:
      - { eval_time: 12m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreLogRetentionEnds"})', exp_samples: [] }
      - { eval_time: 30m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreLogRetentionEnds"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_node_role_info{volume="v",region="r",node="a",role="leader"}', values: 1x20 }
      - { series: 'farshore_node_role_info{volume="v",region="r",node="b",role="follower"}', values: 1x20 }
      - { series: 'farshore_node_role_info{volume="v",region="r",node="c",role="follower"}', values: 1x5 stale }
      - { series: 'farshore_node_role_info{volume="v",region="r",node="c",role="down"}', values: _x6 1x14 }
      # The nodes of another set are no reserve.
      - { series: 'farshore_node_role_info{volume="v",region="r",set="more",node="x",role="follower"}', values: 1x20 }
      - { series: 'farshore_node_role_info{volume="v",region="r",set="more",node="y",role="follower"}', values: 1x20 }
      - { series: 'farshore_node_role_info{volume="v",region="r",set="more",node="z",role="follower"}', values: 1x20 }
    promql_expr_test:
      - { eval_time: 10m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreQuorumThin"})', exp_samples: [] }
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreQuorumThin"}', value: 1 }] }
  - interval: 30s
    input_series:
      - { series: 'farshore_bucket_requests_total{bucket="r",outcome="ok"}', values: 0+50x30 }
      - { series: 'farshore_bucket_requests_total{bucket="r",outcome="throttled"}', values: 0+50x30 }
      - { series: 'farshore_bucket_requests_total{bucket="r",outcome="denied"}', values: 0x10 20+20x20 }
    promql_expr_test:
      - { eval_time: 6m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreBucketErrors"})', exp_samples: [] }
      - { eval_time: 10m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreBucketErrors"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_read_absent_blocks_total{volume="v",region="r"}', values: 0x3 1x3 }
    promql_expr_test:
      - { eval_time: 3m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreReadersSeeAbsent"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreReadersSeeAbsent"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_fullsync_last_success_timestamp_seconds{volume="v",region="r"}', values: 0x99 }
      - { series: 'farshore_fullsync_interval_seconds{volume="v",region="r"}', values: 600x99 }
    promql_expr_test:
      - { eval_time: 74m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreFullSyncOverdue"})', exp_samples: [] }
      - { eval_time: 77m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreFullSyncOverdue"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_scrub_unverified_seconds{volume="v",region="r"}', values: 0+60x99 }
      - { series: 'farshore_scrub_interval_seconds{volume="v",region="r"}', values: 600x99 }
    promql_expr_test:
      - { eval_time: 79m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreScrubOverdue"})', exp_samples: [] }
      - { eval_time: 82m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreScrubOverdue"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_fullsync_findings_blocks{volume="v",region="r",kind="unrepairable"}', values: 0x3 1x3 }
    promql_expr_test:
      - { eval_time: 3m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreFullSyncUnrepairable"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreFullSyncUnrepairable"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_tls_certificate_expiry_timestamp_seconds{volume="v",region="r"}', values: 2592600x80 }
    promql_expr_test:
      - { eval_time: 69m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreKeysExpire"})', exp_samples: [] }
      - { eval_time: 71m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreKeysExpire"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_tls_certificate_expiry_timestamp_seconds{volume="v",region="r"}', values: 87000x20 }
    promql_expr_test:
      - { eval_time: 9m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreKeysExpireToday"})', exp_samples: [] }
      - { eval_time: 11m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreKeysExpireToday"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_disk_size_bytes{volume="v",region="r"}', values: 100x20 }
      - { series: 'farshore_disk_free_bytes{volume="v",region="r"}', values: 50x5 9x20 }
    promql_expr_test:
      - { eval_time: 10m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreDiskLow"})', exp_samples: [] }
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreDiskLow"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_clock_offset_seconds{volume="v",region="r"}', values: 0.1x5 -0.3x20 }
    promql_expr_test:
      - { eval_time: 10m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreClockOffset"})', exp_samples: [] }
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreClockOffset"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_console_failing{volume="v",region="r"}', values: 0x5 1x20 }
    promql_expr_test:
      - { eval_time: 10m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreConsoleFailing"})', exp_samples: [] }
      - { eval_time: 12m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreConsoleFailing"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_backup_last_success_timestamp_seconds{volume="v",region="r"}', values: 0+60x5 300x25 }
    promql_expr_test:
      - { eval_time: 19m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreBackupIsOld"})', exp_samples: [] }
      - { eval_time: 21m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreBackupIsOld"}', value: 1 }] }
  - interval: 1m
    input_series:
      # A recent backup of zone 0 does not hide an old one of zone 1.
      - { series: 'farshore_backup_last_success_timestamp_seconds{volume="v",region="r"}', values: 0+60x30 }
      - { series: 'farshore_backup_last_success_timestamp_seconds{volume="v",region="r",zone="1"}', values: 0+60x5 300x25 }
    promql_expr_test:
      - { eval_time: 19m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreBackupIsOld"})', exp_samples: [] }
      - { eval_time: 21m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreBackupIsOld"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_mirror_digest_compared_index{region="r"}', values: 0+1x5 5x20 }
      - { series: 'farshore_log_applied_index{region="r"}', values: 0+1x30 }
      - { series: 'farshore_node_leads{region="r"}', values: 1x30 }
      - { series: 'farshore_stream_connected{volume="v",region="r"}', values: 1x30 }
    promql_expr_test:
      - { eval_time: 16m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreDigestNotCompared"})', exp_samples: [] }
      - { eval_time: 18m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreDigestNotCompared"}', value: 1 }] }
  # None fires for a region that is idle with a lag of 0, one that is paused with an end, or one that is getting its history.
  - interval: 1m
    input_series:
      - { series: 'farshore_volume_verdict_info{volume="v",region="idle"}', values: 1x40 }
      - { series: 'farshore_observation_age_seconds{volume="v",region="idle"}', values: 1x40 }
      - { series: 'farshore_stream_connected{volume="v",region="idle"}', values: 1x40 }
      - { series: 'farshore_replication_rpo_target_seconds{volume="v",region="idle",kind="data"}', values: 60x40 }
      - { series: 'farshore_volume_verdict_info{volume="v",region="paused"}', values: 1x40 }
      - { series: 'farshore_observation_age_seconds{volume="v",region="paused"}', values: 1x40 }
      - { series: 'farshore_stream_connected{volume="v",region="paused"}', values: 1x40 }
      - { series: 'farshore_replication_rpo_target_seconds{volume="v",region="paused",kind="data"}', values: 60x40 }
      - { series: 'farshore_volume_verdict_info{volume="v",region="new"}', values: 1x40 }
      - { series: 'farshore_observation_age_seconds{volume="v",region="new"}', values: 1x40 }
      - { series: 'farshore_stream_connected{volume="v",region="new"}', values: 1x40 }
      - { series: 'farshore_replication_rpo_target_seconds{volume="v",region="new",kind="data"}', values: 60x40 }
      - { series: 'farshore_replication_lag_seconds{volume="v",region="idle",kind="recoverable"}', values: 0x40 }
      - { series: 'farshore_replication_pending_blocks{volume="v",region="idle"}', values: 0x40 }
      - { series: 'farshore_recoverable_index{volume="v",region="idle"}', values: 7x40 }
      - { series: 'farshore_replication_copied_bytes_total{volume="v",region="idle"}', values: 9x40 }
      - { series: 'farshore_component_heartbeat_timestamp_seconds{volume="v",region="idle",component="tailer"}', values: 0+60x40 }
      - { series: 'farshore_node_role_info{volume="v",region="idle",node="a",role="mirror-leader"}', values: 1x40 }
      - { series: 'farshore_replication_state{volume="v",region="paused",state="paused"}', values: 1x40 }
      - { series: 'farshore_replication_pause_expires_timestamp_seconds{volume="v",region="paused"}', values: 3600x40 }
      - { series: 'farshore_replication_lag_seconds{volume="v",region="paused",kind="recoverable"}', values: 0+60x40 }
      - { series: 'farshore_replication_pending_blocks{volume="v",region="paused"}', values: 1+1x40 }
      - { series: 'farshore_replication_pending_bytes{volume="v",region="paused",class="live"}', values: 1+9x40 }
      - { series: 'farshore_recoverable_index{volume="v",region="paused"}', values: 7x40 }
      - { series: 'farshore_replication_copied_bytes_total{volume="v",region="paused"}', values: 9x40 }
      - { series: 'farshore_replication_lag_seconds{volume="v",region="new",kind="data"}', values: 86400x40 }
      - { series: 'farshore_replication_pending_blocks{volume="v",region="new",class="history"}', values: 9000-1x40 }
      - { series: 'farshore_replication_copied_bytes_total{volume="v",region="new"}', values: 0+9x40 }
      - { series: 'farshore_workers{volume="v",region="new",state="active"}', values: 1x40 }
    promql_expr_test:
      - { eval_time: 40m, expr: 'count_over_time(ALERTS{alertstate="firing"}[40m])', exp_samples: [] }
  # The other causes of alerts that have several.
  - interval: 1m
    input_series:
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="paused"}', values: 1x8 }
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="fenced"}', values: _x3 1x5 }
    promql_expr_test:
      - { eval_time: 2m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreFencedOrTwoEpochs"})', exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreFencedOrTwoEpochs"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="paused"}', values: 1x8 }
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="two_primaries"}', values: _x3 1x5 }
    promql_expr_test:
      - { eval_time: 2m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreFencedOrTwoEpochs"})', exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreFencedOrTwoEpochs"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="paused"}', values: 1x8 }
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="diverged"}', values: _x3 1x5 }
    promql_expr_test:
      - { eval_time: 2m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreMirrorDiverged"})', exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreMirrorDiverged"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_volume_verdict_info{volume="v",region="r"}', values: 1x8 }
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="paused"}', values: 1x8 }
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="unheard"}', values: _x3 1x5 }
    promql_expr_test:
      - { eval_time: 2m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreViewLost"})', exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreViewLost"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_replication_damaged_blocks{volume="v",region="r"}', values: 0x5 2x20 }
    promql_expr_test:
      - { eval_time: 15m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreBlocksFailing"})', exp_samples: [] }
      - { eval_time: 17m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreBlocksFailing"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_bucket_state_info{volume="v",region="r",state="ok"}', values: 1x2 stale }
      - { series: 'farshore_bucket_state_info{volume="v",region="r",state="down"}', values: _x3 1x5 }
    promql_expr_test:
      - { eval_time: 4m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreBucketErrors"})', exp_samples: [] }
      - { eval_time: 5m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreBucketErrors"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_client_absent_reads{volume="v",region="r"}', values: 0x2 1x5 }
    promql_expr_test:
      - { eval_time: 2m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreReadersSeeAbsent"})', exp_samples: [] }
      - { eval_time: 3m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreReadersSeeAbsent"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_disk_size_bytes{node="a"}', values: 1000x140 }
      - { series: 'farshore_disk_free_bytes{node="a"}', values: 900x70 897-3x70 }
    promql_expr_test:
      - { eval_time: 70m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreDiskLow"})', exp_samples: [] }
      - { eval_time: 135m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreDiskLow"}', value: 1 }] }
  # The end of the client's session does not restart the wait.
  - interval: 1m
    input_series:
      - { series: 'farshore_journal_state_info{volume="v",journal="j",host="h",mount="/m",state="active"}', values: 1x2 stale }
      - { series: 'farshore_journal_state_info{volume="v",journal="j",host="h",mount="/m",state="away"}', values: _x3 1 stale }
      - { series: 'farshore_journal_state_info{volume="v",journal="j",host="h",mount="/m",state="ended"}', values: _x4 1x5 }
    promql_expr_test:
      - { eval_time: 4m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreClientLost"})', exp_samples: [] }
      - { eval_time: 5m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreClientLost"}', value: 1 }] }
  - interval: 1m
    input_series:
      - { series: 'farshore_journal_age_seconds{volume="v",journal="j",host="h",mount="/m"}', values: 0+60x20 }
      - { series: 'farshore_journal_state_info{volume="v",journal="j",host="h",mount="/m",state="away"}', values: _x15 1x5 }
    promql_expr_test:
      - { eval_time: 10m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreClientKeepsBack"})', exp_samples: [] }
      - { eval_time: 11m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreClientKeepsBack"}', value: 1 }] }
      - { eval_time: 16m, expr: *firing, exp_samples: [] }
  # Either limit counts, a quota that is short of both has one alert, and one without a limit has none.
  - interval: 1m
    input_series:
      - { series: 'farshore_quota_limit_bytes{volume="v",kind="user",id="1"}', values: 100x7 1000x2 }
      - { series: 'farshore_quota_used_bytes{volume="v",kind="user",id="1"}', values: 89x2 90x7 }
      - { series: 'farshore_quota_limit_inodes{volume="v",kind="user",id="1"}', values: 10x7 100x2 }
      - { series: 'farshore_quota_used_inodes{volume="v",kind="user",id="1"}', values: 1x4 10x5 }
      - { series: 'farshore_quota_used_bytes{volume="w",kind="user",id="1"}', values: 1000x10 }
      - { series: 'farshore_quota_limit_inodes{volume="w",kind="user",id="1"}', values: 10x10 }
      - { series: 'farshore_quota_used_inodes{volume="w",kind="user",id="1"}', values: 8x4 9x2 1x2 }
    promql_expr_test:
      - { eval_time: 3m, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreQuotaNearlyFull"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreQuotaNearlyFull"}', value: 1 }] }
      - { eval_time: 7m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreQuotaNearlyFull"}', value: 2 }] }
      - { eval_time: 9m, expr: *firing, exp_samples: [] }
