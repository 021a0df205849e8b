# Alerts for Prometheus. docs/operating/MONITORING.md explains them, and prometheus.yml scrapes their series. Thresholds of lag come from the
# topology, so the rules need no editing. `promtool test rules *.test.yml` checks them.
groups:
  - name: farshore
    interval: 5s
    rules:
      # No console gets an answer from any node of the region.
      - record: farshore:lost_region
        expr: |
          group by (region) (farshore_node_role_info{role="down"})
          unless on (region) farshore_node_role_info{role!~"down|cold-standby"}
      # The lost regions, and those that follow a lost primary. FarshoreRegionLost stands for the alerts that they would raise.
      - record: farshore:cut_off_region
        expr: |
          farshore:lost_region
          or group by (region) (farshore_volume_verdict_info and on (volume) farshore_volume_stale == 1 and on () farshore:lost_region)
      - alert: FarshoreRegionLost
        expr: farshore:lost_region
        for: 20s
        labels: { severity: page }
        annotations:
          summary: "The region {{ $labels.region }} is lost: none of its nodes answers."
          runbook: runbooks/region-lost.md
      - alert: FarshoreReplicationStopped
        expr: |
          time() - farshore_component_heartbeat_timestamp_seconds{component!="leader"} > 15
          unless on (region) farshore:cut_off_region
        for: 10s
        labels: { severity: page }
        annotations:
          summary: "The component {{ $labels.component }} has stopped {{ $labels.region }} {{ $labels.node }}."
          runbook: runbooks/replication-stuck.md
      - alert: FarshoreViewLost
        expr: |
          (
            farshore_observation_age_seconds > 30
            or (farshore_volume_concern_info{concern="unheard"} unless on (volume, region) farshore_observation_age_seconds)
            or absent(farshore_volume_verdict_info)
          )
          unless on (region) farshore:lost_region
        labels: { severity: page }
        annotations:
          summary: "Nothing is known about the region {{ $labels.region }} now."
          runbook: runbooks/region-lost.md
      - alert: FarshoreStreamDown
        expr: |
          farshore_stream_connected == 0
          unless on (region) farshore:cut_off_region
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.region }} does not hear the primary's changelog."
          runbook: runbooks/region-lost.md
      - alert: FarshoreRpoDataBreached
        expr: |
          max by (volume, region) (farshore_replication_lag_seconds{kind="recoverable"})
          > max by (volume, region) (farshore_replication_rpo_target_seconds{kind="data"})
          unless on (volume, region) farshore_replication_state{state="paused"}
          unless on (region) farshore:cut_off_region
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The data of {{ $labels.region }} is {{ $value | humanizeDuration }} behind."
          runbook: runbooks/lag-growing.md
      - alert: FarshoreRpoMetadataBreached
        expr: |
          max by (volume, region) (farshore_replication_lag_seconds{kind="metadata"})
          > max by (volume, region) (farshore_replication_rpo_target_seconds{kind="metadata"})
          unless on (region) farshore:cut_off_region
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The metadata of {{ $labels.region }} is {{ $value | humanizeDuration }} behind."
          runbook: runbooks/lag-growing.md
      - alert: FarshoreRpoWillBreach
        expr: |
          max by (volume, region) (predict_linear(farshore_replication_lag_seconds{kind="recoverable"}[15m], 3600))
          > max by (volume, region) (farshore_replication_rpo_target_seconds{kind="data"})
          and on (volume, region) deriv(farshore_replication_pending_bytes{class="live"}[15m]) > 0
          unless on (volume, region) farshore_replication_state{state="paused"}
          unless on (region) farshore:cut_off_region
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.region }} will miss its objective within an hour."
          runbook: runbooks/lag-growing.md
      - alert: FarshoreWatermarkFrozen
        expr: |
          farshore_recoverable_index == farshore_recoverable_index offset 10m
          and on (volume, region) min_over_time(sum by (volume, region) (farshore_replication_pending_blocks)[10m:30s]) > 0
          and on (volume, region) increase(farshore_replication_copied_bytes_total[5m]) > 0
        labels: { severity: page }
        annotations:
          summary: "Blocks arrive in {{ $labels.region }}, and yet no more becomes recoverable."
          runbook: runbooks/block-failing.md
      - alert: FarshoreBlocksFailing
        expr: |
          (
            sum by (volume, region) (farshore_replication_failing_blocks) > 0
            or sum by (volume, region) (farshore_replication_damaged_blocks) > 0
          )
          unless on (region) farshore:cut_off_region
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Blocks fail to copy to {{ $labels.region }}, or are damaged there."
          runbook: runbooks/block-failing.md
      - alert: FarshoreNoWorkers
        expr: |
          sum by (volume, region) (farshore_replication_pending_blocks{class!="unknown"}) > 0
          unless on (volume, region) farshore_workers{state=~"active|idle"} > 0
          unless on (volume, region) farshore_replication_state{state="paused"}
          unless on (region) farshore:cut_off_region
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Nobody copies what {{ $labels.region }} is owed."
          runbook: runbooks/replication-stuck.md
      - alert: FarshorePaused
        expr: farshore_replication_pause_expires_timestamp_seconds - time() > 3600
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "Copying to {{ $labels.region }} is paused for another {{ $value | humanizeDuration }}."
          runbook: runbooks/replication-stuck.md
      - alert: FarshoreMirrorDiverged
        expr: |
          increase(farshore_mirror_digest_mismatches_total[5m]) > 0
          or farshore_volume_concern_info{concern="diverged"}
        labels: { severity: page }
        annotations:
          summary: "The metadata of {{ $labels.region }} differs from the primary's."
          runbook: docs/operating/MONITORING.md
      - alert: FarshoreDigestNotCompared
        expr: |
          farshore_mirror_digest_compared_index == farshore_mirror_digest_compared_index offset 10m
          and farshore_log_applied_index > farshore_mirror_digest_compared_index
          and farshore_node_leads == 1 and on (region) farshore_stream_connected == 1
          unless on (volume, region) farshore_stream_connected == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.region }} has applied entries for ten minutes without comparing its digest."
          runbook: runbooks/replication-stuck.md
      - alert: FarshoreLogRetentionHigh
        expr: |
          farshore_log_retained_bytes{holder!=""} / ignoring (holder) group_left farshore_log_retention_limit_bytes > 0.6
          or predict_linear(farshore_log_retained_bytes{holder!=""}[1h], 6 * 3600)
          > ignoring (holder) group_left farshore_log_retention_limit_bytes
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.holder }} will need a snapshot unless it catches up."
          runbook: docs/operating/MONITORING.md
      - alert: FarshoreLogRetentionEnds
        expr: |
          predict_linear(farshore_log_retained_bytes{holder!=""}[15m], 3600)
          > ignoring (holder) group_left farshore_log_retention_limit_bytes
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.holder }} will need a snapshot within an hour."
          runbook: docs/operating/MONITORING.md
      - alert: FarshoreFencedOrTwoEpochs
        expr: |
          farshore_volume_concern_info{concern=~"fenced|two_primaries|copied"}
          or min_over_time(farshore_volume_fenced[1m]) == 1 and farshore_volume_fenced offset 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.region }} is fenced or frozen, a second primary, or has a clone."
          runbook: runbooks/two-primaries.md
      - alert: FarshoreNoLeader
        expr: |
          (
            count by (volume, region) (farshore_node_role_info)
            unless on (volume, region) farshore_node_role_info{role=~"leader|mirror-leader|fenced"}
            or count by (volume, region) (farshore_volume_concern_info{concern="no_leader"})
          )
          unless on (region) farshore:lost_region
        for: 20s
        labels: { severity: page }
        annotations:
          summary: "The cluster of {{ $labels.region }} has no leader."
          runbook: runbooks/node-lost.md
      - alert: FarshoreQuorumThin
        expr: |
          count by (volume, region, set) (count by (volume, region, set, node) (farshore_node_role_info{role!~"learner|no-member|down"}))
          <= floor(count by (volume, region, set) (count by (volume, region, set, node) (farshore_node_role_info{role!~"learner|no-member"})) / 2) + 1
          and on (volume, region, set) farshore_node_role_info{role="down"}
          unless on (region) farshore:lost_region
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The cluster of {{ $labels.region }} can lose no further node."
          runbook: runbooks/node-lost.md
      - alert: FarshoreBucketErrors
        expr: |
          (
            sum by (bucket) (rate(farshore_bucket_requests_total{outcome!~"ok|absent|throttled"}[2m]))
            / sum by (bucket) (rate(farshore_bucket_requests_total[2m])) > 0.05
            or label_replace(farshore_bucket_state_info{state="down"}, "bucket", "$1", "region", "(.*)")
          )
          unless on (bucket) label_replace(farshore:lost_region, "bucket", "$1", "region", "(.*)")
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "The bucket of {{ $labels.bucket }} fails."
          runbook: runbooks/bucket-lost.md
      - alert: FarshoreReadersSeeAbsent
        expr: increase(farshore_read_absent_blocks_total[5m]) > 0 or farshore_client_absent_reads > 0
        labels: { severity: page }
        annotations:
          summary: "Reads in {{ $labels.region }} fail because no bucket has a block."
          runbook: runbooks/block-failing.md
      - alert: FarshoreClientLost
        expr: max by (volume, journal, host, mount) (farshore_journal_state_info{state=~"away|ended"})
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.host }} is out of contact, and keeps changes of {{ $labels.mount }} back on its disk."
          runbook: runbooks/client-lost.md
      - alert: FarshoreClientKeepsBack
        expr: farshore_journal_age_seconds > 600 unless on (journal) farshore_journal_state_info{state=~"away|ended"}
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.host }} has kept a change of {{ $labels.mount }} back for {{ $value | humanizeDuration }}."
          runbook: runbooks/client-lost.md
      - alert: FarshoreFullSyncOverdue
        expr: time() - farshore_fullsync_last_success_timestamp_seconds > 1.5 * farshore_fullsync_interval_seconds
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The full sync of {{ $labels.region }} is overdue."
          runbook: runbooks/heal.md
      - alert: FarshoreScrubOverdue
        expr: farshore_scrub_unverified_seconds > 2 * farshore_scrub_interval_seconds
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "No scrub has read the whole bucket of {{ $labels.region }} for {{ $value | humanizeDuration }}."
          runbook: runbooks/heal.md
      - alert: FarshoreFullSyncUnrepairable
        expr: farshore_fullsync_findings_blocks{kind="unrepairable"} > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.region }} lacks blocks that no bucket has."
          runbook: runbooks/block-failing.md
      - alert: FarshoreKeysExpire
        expr: farshore_tls_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The certificate of {{ $labels.node }} expires within a month."
          runbook: runbooks/certificate-expired.md
      - alert: FarshoreKeysExpireToday
        expr: farshore_tls_certificate_expiry_timestamp_seconds - time() < 86400
        labels: { severity: page }
        annotations:
          summary: "The certificate of {{ $labels.node }} expires within a day."
          runbook: runbooks/certificate-expired.md
      - alert: FarshoreDiskLow
        expr: |
          farshore_disk_free_bytes < 0.1 * farshore_disk_size_bytes
          or (predict_linear(farshore_disk_free_bytes[1h], 6 * 3600) < 0 and farshore_disk_free_bytes offset 1h)
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The disk of {{ $labels.node }} is nearly full, or will be in six hours."
          runbook: runbooks/disk-full.md
      - alert: FarshoreQuotaNearlyFull
        expr: |
          farshore_quota_used_bytes / farshore_quota_limit_bytes >= 0.9
          or farshore_quota_used_inodes / farshore_quota_limit_inodes >= 0.9
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "The quota of {{ $labels.kind }} {{ $labels.id }} in {{ $labels.volume }} is {{ $value | humanizePercentage }} full."
          runbook: docs/guides/QUOTAS.md
      - alert: FarshoreClockOffset
        expr: abs(farshore_clock_offset_seconds) > 0.25
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of {{ $labels.peer }} differs from the console's."
          runbook: docs/operating/MONITORING.md
      - alert: FarshoreConsoleFailing
        expr: farshore_console_failing == 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The console's {{ $labels.what }} does not work."
          runbook: docs/operating/MONITORING.md
      - alert: FarshoreBackupIsOld
        expr: |
          time() - max by (volume, zone, region) (farshore_backup_last_success_timestamp_seconds) > 900
          unless on (region) farshore:cut_off_region
        labels: { severity: ticket }
        annotations:
          summary: "The backup in the bucket of {{ $labels.region }} is a quarter of an hour behind."
          runbook: docs/operating/BACKUPS.md
