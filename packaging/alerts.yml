# Rules for Prometheus about what expires or ages unseen. The nodes serve these series on their `metrics` addresses.
# `promtool test rules alerts.test.yml` checks them.
groups:
  - name: farshore
    rules:
      - alert: FarshoreCertificateEnds
        expr: farshore_tls_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        annotations:
          summary: The certificate of {{ $labels.node }} ends within a month. SECURITY.md says how to renew it.
      - alert: FarshoreBackupIsOld
        # Only the primary's leader moves it on.
        expr: time() - max by (region) (farshore_backup_last_success_timestamp_seconds) > 900
        annotations:
          summary: The backup in the bucket of {{ $labels.region }} is a quarter of an hour behind. `farshore status` says why.
