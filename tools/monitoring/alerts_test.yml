# Run with: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  - interval: 5m
    input_series:
      - { series: 'raftkv_node_info{job="raftkv-never", instance="one"}', values: 1x600 }
      - { series: 'raftkv_node_info{job="raftkv-once", instance="one"}', values: 1x600 }
      # The node with the only backup goes down after ten hours.
      - { series: 'raftkv_backup_timestamp_seconds{job="raftkv-once", instance="two"}', values: 1x120 }
      - { series: 'raftkv_node_info{job="raftkv-often", instance="one"}', values: 1x600 }
      - { series: 'raftkv_backup_timestamp_seconds{job="raftkv-often", instance="one"}', values: 1+300x600 }
    alert_rule_test:
      - alertname: RaftkvBackupOld
        eval_time: 24h
        exp_alerts:
          - &never
            exp_labels: { severity: warning, job: raftkv-never }
            exp_annotations:
              summary: raftkv-never has no backup from the last two days
              description: See raftkv manual backups.
      - alertname: RaftkvBackupOld
        eval_time: 49h
        exp_alerts:
          - *never
          - exp_labels: { severity: warning, job: raftkv-once }
            exp_annotations:
              summary: raftkv-once has no backup from the last two days
              description: See raftkv manual backups.
  - interval: 5m
    input_series:
      # This backup has moved from one node to another.
      - { series: 'raftkv_backup_lag_seconds{job="raftkv-moved", instance="one"}', values: 0+300x24 }
      - { series: 'raftkv_backup_lag_seconds{job="raftkv-moved", instance="two"}', values: 0.2x24 }
      - { series: 'raftkv_backup_lag_seconds{job="raftkv-stopped", instance="one"}', values: 0+300x24 }
      # This backup has stopped, and its node has restarted.
      - { series: 'raftkv_backup_lag_seconds{job="raftkv-forgotten", instance="one"}', values: 0.2x3 }
      # A signal has stopped this backup. A node of 0.3.3 then reports no lag.
      - { series: 'raftkv_backup_lag_seconds{job="raftkv-ended", instance="one"}', values: 0.2x3 stale }
      - { series: 'raftkv_backup_stop_timestamp_seconds{job="raftkv-ended", instance="one"}', values: _x4 910x20 }
    alert_rule_test:
      - alertname: RaftkvBackupLags
        eval_time: 1h
        exp_alerts:
          - exp_labels: { severity: warning, job: raftkv-stopped }
            exp_annotations:
              summary: the continuous backup of raftkv-stopped lags, or has stopped
              description: Read the log of raftkv backup --follow.
          - exp_labels: { severity: warning, job: raftkv-ended }
            exp_annotations:
              summary: the continuous backup of raftkv-ended lags, or has stopped
              description: Read the log of raftkv backup --follow.
          - exp_labels: { severity: warning, job: raftkv-forgotten }
            exp_annotations:
              summary: the continuous backup of raftkv-forgotten lags, or has stopped
              description: Read the log of raftkv backup --follow.
  - interval: 5m
    input_series:
      # Two nodes and both bounds give one alert.
      - { series: 'raftkv_quota_used_ratio{job="raftkv", instance="one", prefix="shop/", bound="keys"}', values: 0.9x6 }
      - { series: 'raftkv_quota_used_ratio{job="raftkv", instance="two", prefix="shop/", bound="bytes"}', values: 1x6 }
      - { series: 'raftkv_quota_used_ratio{job="raftkv", instance="one", prefix="mail/", bound="keys"}', values: 0.89x6 }
      - { series: 'raftkv_quotas_nearly_full{job="raftkv", instance="one"}', values: 1x6 }
      - { series: 'raftkv_quotas_nearly_full{job="raftkv-as-etcd", instance="one"}', values: 2x6 }
      - { series: 'raftkv_quotas_nearly_full{job="raftkv-roomy", instance="one"}', values: 0x6 }
    alert_rule_test:
      - alertname: RaftkvQuotaNearlyFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: raftkv, prefix: shop/ }
            exp_annotations:
              summary: raftkv has a nearly full quota for shop/
              description: Delete keys, or run raftkv quota change. raftkv status names the prefix and the bound.
          - exp_labels: { severity: warning, job: raftkv-as-etcd }
            exp_annotations:
              summary: raftkv-as-etcd has a nearly full quota
              description: Delete keys, or run raftkv quota change. raftkv status names the prefix and the bound.
  - interval: 5m
    input_series:
      - { series: 'up{job="raftkv", instance="one"}', values: 1x2 stale }
    alert_rule_test:
      - { alertname: RaftkvClusterGone, eval_time: 10m }
      - alertname: RaftkvClusterGone
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: Prometheus finds no node of raftkv
              description: Check whether the pods can be scheduled and started. See raftkv manual helm.
  - interval: 5m
    input_series:
      # Both certificates last one more day. Only the second node has missed its renewal.
      - { series: 'raftkv_certificate_expiry_timestamp_seconds{job="raftkv", instance="one"}', values: 86400x6 }
      - { series: 'raftkv_problems{job="raftkv", instance="one"}', values: 1x6 }
      - { series: 'raftkv_problems_by_code{job="raftkv", instance="one", code="lagging", severity="warning"}', values: 1x6 }
      - { series: 'raftkv_certificate_expiry_timestamp_seconds{job="raftkv", instance="two"}', values: 86400x6 }
      - { series: 'raftkv_problems{job="raftkv", instance="two"}', values: 1x6 }
      - { series: 'raftkv_problems_by_code{job="raftkv", instance="two", code="certificate_expires", severity="warning"}', values: 1x6 }
    alert_rule_test:
      - alertname: RaftkvCertificateExpires
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: critical, job: raftkv, instance: two }
            exp_annotations:
              summary: two has a certificate for less than 7 days
              description: Run raftkv certs renew, and copy the folders. See raftkv manual on-call.
