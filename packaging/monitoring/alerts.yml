# Alert rules for Prometheus. Each cluster is one `job`. See docs/operating/monitoring.md.
groups:
  - name: meridian
    rules:
      - alert: MeridianProcessDown
        expr: up{job="meridian"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot reach {{ $labels.instance }}."
      - alert: MeridianNodeDown
        expr: min by (job, node, role) (meridian_node_up and on (job, instance) meridian_has_quorum == 1) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.role }} node {{ $labels.node }} counts as down."
      - alert: MeridianNodeSlow
        expr: max by (job, node) (meridian_node_slow and on (job, instance) meridian_has_quorum == 1) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The data node {{ $labels.node }} is slow; the log of the meta leader names its link or its disk."
      - alert: MeridianNoQuorum
        expr: max by (job) (meridian_has_quorum) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node reaches a quorum of the meta group, so no statement runs."
      - alert: MeridianNodeNotReady
        expr: meridian_is_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} runs but cannot serve; its /health/ready says why."
      - alert: MeridianChunksUnavailable
        expr: max by (job) (meridian_chunks_unavailable) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Chunks have no live primary; see meridian_information.placement."
      - alert: MeridianChunksReadOnly
        expr: max by (job) (meridian_chunks_read_only) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Chunks are below their min_in_sync_replicas, and reject writes."
      - alert: MeridianChunksLackCopies
        expr: max by (job) (meridian_chunks_under_replicated) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Chunks lack replicas; see meridian_information.moves."
      - alert: MeridianCopiesDamaged
        expr: max by (job) (meridian_copies_damaged) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Damaged replicas cannot be replaced; see meridian_information.damage."
      - alert: MeridianDiskLow
        expr: meridian_disk_free_bytes / meridian_disk_size_bytes < 0.15
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Less than 15 % of the disk of {{ $labels.instance }} is free."
      - alert: MeridianDiskAlmostFull
        expr: meridian_disk_free_bytes / meridian_disk_size_bytes < 0.05
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Less than 5 % of the disk of {{ $labels.instance }} is free."
      - alert: MeridianSlowSyncs
        expr: >-
          rate(meridian_wal_sync_duration_seconds_sum[5m]) /
          rate(meridian_wal_sync_duration_seconds_count[5m]) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} takes more than 250 ms for a sync."
      - alert: MeridianReplicationLag
        expr: meridian_replication_lag_records > 1000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A replica lags behind its primary on {{ $labels.instance }}."
      - alert: MeridianInternalErrors
        expr: sum by (job) (increase(meridian_sql_errors_total{class=~"58|XX"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Clients get internal errors or errors of the system; see the log."
      - alert: MeridianOverloaded
        expr: sum by (job) (rate(meridian_sql_errors_total{class="53"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Statements fail for want of memory, disk or connections."
      - alert: MeridianIngestRefused
        expr: sum by (job, result) (rate(meridian_ingest_requests_total{result!="accepted"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Requests with points end as {{ $labels.result }}."
      - alert: MeridianJobFailing
        expr: max by (job, job_id) (meridian_job_consecutive_failures) >= 3
        labels: { severity: warning }
        annotations:
          summary: "Job {{ $labels.job_id }} keeps failing; see timescaledb_information.job_errors."
      - alert: MeridianBackupOverdue
        expr: max by (job) (meridian_backup_period_seconds) > 0
          unless min by (job) (meridian_backup_age_seconds) < 2 * max by (job) (meridian_backup_period_seconds)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The backup policy has no backup from its last two periods."
      - alert: MeridianTierDamaged
        expr: max by (job) (meridian_tiered_chunks_damaged) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Objects of the tier are missing or damaged; see meridian_information.damage."
      - alert: MeridianStoreFailing
        expr: increase(meridian_store_failures_total[1h]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Requests of {{ $labels.instance }} to the {{ $labels.store }} store have failed; see its log."
      - alert: MeridianBackupOld
        expr: min by (job) (meridian_backup_age_seconds) > 2 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The last backup is older than two days."
      - alert: MeridianArchiveBehind
        expr: min by (job) (meridian_archive_age_seconds) > 120 + 2 * (max by (job) (meridian_archive_period_seconds) > 0)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Commits are not being archived; see meridian_information.archive."
      - alert: MeridianArchiveLacksBackup
        expr: max by (job) (meridian_archive_restorable) == 0 and max by (job) (meridian_archive_period_seconds) > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "The archive's first backup has not ended, so no step can be restored."
      - alert: MeridianArchiveHasHole
        expr: max by (job) (meridian_archive_has_hole) == 1
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "Some times of the archive cannot be restored; run meridian backup verify."
      - alert: MeridianStandbyBehind
        expr: min by (job) (meridian_standby_lag_seconds) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby is over five minutes behind; see meridian_information.archive."
      - alert: MeridianCertificateExpires
        expr: meridian_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} ends within 30 days."
