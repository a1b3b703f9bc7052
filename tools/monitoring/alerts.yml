# Alert rules for Prometheus. They expect one job for each cluster, with a name that begins with raftkv.
groups:
  - name: raftkv
    rules:
      - alert: RaftkvNodeDown
        expr: up{job=~"raftkv.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Start the node, or replace it. See raftkv manual on-call.
      - alert: RaftkvClusterGone
        # Service discovery drops a pod without an address, so RaftkvNodeDown has no target then.
        expr: absent(up{job=~"raftkv.*"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Prometheus finds no node of raftkv
          description: Check whether the pods can be scheduled and started. See raftkv manual helm.
      - alert: RaftkvNoLeader
        expr: raftkv_has_leader == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: Run raftkv status, and start the missing nodes. See raftkv manual on-call.
      - alert: RaftkvPeerDown
        expr: raftkv_peer_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no link to node {{ $labels.peer }}"
          description: raftkv status names the cause.
      - alert: RaftkvProblem
        expr: raftkv_problems > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports a problem"
          description: raftkv status names the problem and its solution.
      - alert: RaftkvFrequentElections
        expr: delta(raftkv_term[15m]) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen many elections"
          description: Check the disks and the network. See raftkv manual monitoring#tuning.
      - alert: RaftkvFollowerLags
        expr: raftkv_peer_lag_entries > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} leads, and node {{ $labels.peer }} lags"
          description: Check the disk and the network of that follower.
      - alert: RaftkvSlowDisk
        expr: histogram_quantile(0.99, rate(raftkv_stage_duration_seconds_bucket{stage="fsync"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs over 100 ms for some fsyncs"
          description: Give the node a disk of its own.
      - alert: RaftkvRequestsFail
        expr: rate(raftkv_request_errors_total{code=~"busy|timeout|outcome_unknown|no_space"}[2m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} answers {{ $labels.code }}"
          description: See raftkv manual messages#troubleshooting.
      - alert: RaftkvDiskFills
        expr: raftkv_disk_free_bytes / raftkv_disk_size_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 10 % of its disk free"
          description: Make room. A full disk refuses puts.
      - alert: RaftkvDataNearLimit
        expr: raftkv_data_bytes / raftkv_data_limit_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses over 80 % of the memory for data"
          description: Delete keys, or raise --data-mib on all nodes.
      - alert: RaftkvQuotaNearlyFull
        # All nodes report the same quotas. A node that runs as etcd names no prefix, and only counts these quotas.
        expr: >-
          max by (job, prefix) (raftkv_quota_used_ratio) >= 0.9
          or (max by (job) (raftkv_quotas_nearly_full) > 0 unless on (job) raftkv_quota_used_ratio)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has a nearly full quota{{ with $labels.prefix }} for {{ . }}{{ end }}"
          description: Delete keys, or run raftkv quota change. raftkv status names the prefix and the bound.
      - alert: RaftkvDiskDamaged
        expr: raftkv_damage_found_total > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damage on its disk since its start"
          description: The node repairs it from its peers. Check the disk.
      - alert: RaftkvCertificateExpires
        # A certificate may last only a few days. The node then reports a problem in the last tenth of that time.
        expr: >-
          raftkv_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          and ignoring (code, severity) raftkv_problems_by_code{code="certificate_expires"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a certificate for less than 7 days"
          description: Run raftkv certs renew, and copy the folders. See raftkv manual on-call.
      - alert: RaftkvBackupOld
        # Only the node that gave a backup knows its date, and that node may be down. No node has a date before the first backup.
        expr: >-
          time() - max by (job) (max_over_time(raftkv_backup_timestamp_seconds[2d])) > 2 * 86400
          or (count by (job) (raftkv_node_info) unless max by (job) (max_over_time(raftkv_backup_timestamp_seconds[2d])))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has no backup from the last two days"
          description: See raftkv manual backups.
      - alert: RaftkvBackupLags
        # Only the node that the backup reads from knows its present lag. A restart makes a node forget the backup.
        # A clean stop excuses nothing: a reboot sends the same signal, and the service may fail to start afterwards.
        expr: >-
          min by (job) (raftkv_backup_lag_seconds) > 60
          or (max by (job) (max_over_time(raftkv_backup_lag_seconds[1d]))
          unless max by (job) (raftkv_backup_lag_seconds))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the continuous backup of {{ $labels.job }} lags, or has stopped"
          description: Read the log of raftkv backup --follow.
