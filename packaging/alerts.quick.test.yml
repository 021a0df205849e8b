# The same as alerts.test.yml, for the alerts that count seconds.
rule_files: [alerts.yml]
evaluation_interval: 5s
tests:
  - interval: 5s
    input_series:
      - { series: 'farshore_component_heartbeat_timestamp_seconds{volume="v",region="r",component="tailer"}', values: 0+5x12 60x20 }
    promql_expr_test:
      - { eval_time: 75s, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreReplicationStopped"})', exp_samples: [] }
      - { eval_time: 90s, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreReplicationStopped"}', value: 1 }] }
  - interval: 5s
    input_series:
      - { series: 'farshore_volume_verdict_info{volume="v",region="r"}', values: 1x30 }
      - { series: 'farshore_observation_age_seconds{volume="v",region="r"}', values: 0x12 5+5x12 }
    promql_expr_test:
      - { eval_time: 90s, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreViewLost"})', exp_samples: [] }
      - { eval_time: 95s, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreViewLost"}', value: 1 }] }
  - interval: 5s
    input_series:
      - { series: 'farshore_volume_verdict_info{volume="v",region="r"}', values: 1x12 stale }
    promql_expr_test:
      - { eval_time: 60s, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreViewLost"})', exp_samples: [] }
      - { eval_time: 70s, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreViewLost"}', value: 1 }] }
  - interval: 5s
    input_series:
      - { series: 'farshore_stream_connected{volume="v",region="r"}', values: 1x12 0x12 }
    promql_expr_test:
      - { eval_time: 90s, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreStreamDown"})', exp_samples: [] }
      - { eval_time: 100s, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreStreamDown"}', value: 1 }] }
  - interval: 5s
    input_series:
      - { series: 'farshore_volume_fenced{volume="v",region="r"}', values: 0x12 1x2 0x12 1x20 }
    promql_expr_test:
      - { eval_time: 2m, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreFencedOrTwoEpochs"})', exp_samples: [] }
      - { eval_time: 4m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreFencedOrTwoEpochs"}', value: 1 }] }
  - interval: 5s
    input_series:
      - { series: 'farshore_node_role_info{volume="v",region="r",node="a",role="follower"}', values: 1x30 }
      - { series: 'farshore_node_role_info{volume="v",region="r",node="b",role="leader"}', values: 1x12 stale }
    promql_expr_test:
      - { eval_time: 80s, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreNoLeader"})', exp_samples: [] }
      - { eval_time: 90s, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreNoLeader"}', value: 1 }] }
  # A leader that has lost its majority keeps its role.
  - interval: 5s
    input_series:
      - { series: 'farshore_node_role_info{volume="v",region="r",node="a",role="leader"}', values: 1x30 }
      - { series: 'farshore_volume_concern_info{volume="v",region="r",concern="no_leader"}', values: _x13 1x16 }
    promql_expr_test:
      - { eval_time: 80s, expr: &firing 'group by (alertname) (ALERTS{alertstate="firing", alertname="FarshoreNoLeader"})', exp_samples: [] }
      - { eval_time: 90s, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreNoLeader"}', value: 1 }] }
  # A lost primary fires one alert, however many volumes it has.
  - interval: 5s
    input_series:
      - { series: 'farshore_node_role_info{volume="v",region="r",node="a",role="down"}', values: _x12 1x100 }
      - { series: 'farshore_node_role_info{volume="w",region="r",node="a",role="down"}', values: _x12 1x100 }
      - { series: 'farshore_node_role_info{volume="v",region="m",node="b",role="mirror-leader"}', values: 1x112 }
      - { series: 'farshore_volume_verdict_info{volume="v",region="m"}', values: 1x112 }
      - { series: 'farshore_volume_stale{volume="v"}', values: 0x11 1x100 }
      - { series: 'farshore_observation_age_seconds{volume="v",region="r"}', values: 0x11 5+5x100 }
      - { series: 'farshore_stream_connected{volume="v",region="m"}', values: 1x11 0x100 }
      - { series: 'farshore_component_heartbeat_timestamp_seconds{volume="v",region="m",component="tailer"}', values: 0+5x12 60x100 }
      - { series: 'farshore_replication_lag_seconds{volume="v",region="m",kind="metadata"}', values: 0x11 5+5x100 }
      - { series: 'farshore_replication_rpo_target_seconds{volume="v",region="m",kind="metadata"}', values: 5x112 }
      - { series: 'farshore_bucket_state_info{volume="v",region="r",state="down"}', values: _x12 1x100 }
    promql_expr_test:
      - { eval_time: 70s, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [] }
      - { eval_time: 8m, expr: *firing, exp_samples: [{ labels: '{alertname="FarshoreRegionLost"}', value: 1 }] }
