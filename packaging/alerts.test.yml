rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      # It ends 30 days and 10 minutes after the start. The backup works for 5 minutes.
      - { series: 'farshore_tls_certificate_expiry_timestamp_seconds{node="a"}', values: 2592600x30 }
      - { series: 'farshore_backup_last_success_timestamp_seconds{region="r"}', values: 0+60x5 300x25 }
    alert_rule_test:
      - { eval_time: 9m, alertname: FarshoreCertificateEnds, exp_alerts: [] }
      - eval_time: 11m
        alertname: FarshoreCertificateEnds
        exp_alerts:
          - exp_labels: { node: a }
            exp_annotations: { summary: The certificate of a ends within a month. SECURITY.md says how to renew it. }
      - { eval_time: 19m, alertname: FarshoreBackupIsOld, exp_alerts: [] }
      - eval_time: 21m
        alertname: FarshoreBackupIsOld
        exp_alerts:
          - exp_labels: { region: r }
            exp_annotations: { summary: The backup in the bucket of r is a quarter of an hour behind. `farshore status` says why. }
