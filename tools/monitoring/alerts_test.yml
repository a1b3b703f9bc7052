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
