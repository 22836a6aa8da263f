# promtool test rules alerts_test.yml
# All is well for 30 minutes, and then each alert gets its cause.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - series: 'up{job="meridian",instance="n:5436"}'
        values: 1+0x30 0+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianProcessDown }
      - eval_time: 55m
        alertname: MeridianProcessDown
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, instance: "n:5436" }
            exp_annotations: { summary: "Prometheus cannot reach n:5436." }
  - interval: 1m
    input_series:
      - series: 'meridian_node_up{job="meridian",instance="n:5436",node="dn1",role="data"}'
        values: 1+0x30 0+0x30
      - series: 'meridian_has_quorum{job="meridian",instance="n:5436"}'
        values: 1+0x30 1+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianNodeDown }
      - eval_time: 55m
        alertname: MeridianNodeDown
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, node: "dn1", role: "data" }
            exp_annotations: { summary: "The data node dn1 counts as down." }
  - interval: 1m
    input_series:
      - series: 'meridian_node_slow{job="meridian",instance="n:5436",node="dn1",role="data"}'
        values: 0+0x30 1+0x30
      - series: 'meridian_node_slow{job="meridian",instance="n:5436",node="dn2",role="data"}'
        values: 0+0x30 0+0x30
      - series: 'meridian_has_quorum{job="meridian",instance="n:5436"}'
        values: 1+0x30 1+0x30
      # An access node that is cut off has an old catalog.
      - series: 'meridian_node_slow{job="meridian",instance="m:5436",node="dn2",role="data"}'
        values: 1+0x30 1+0x30
      - series: 'meridian_has_quorum{job="meridian",instance="m:5436"}'
        values: 0+0x30 0+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianNodeSlow }
      - eval_time: 55m
        alertname: MeridianNodeSlow
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, node: "dn1" }
            exp_annotations:
              summary: "The data node dn1 is slow; the log of the meta leader names its link or its disk."
  - interval: 1m
    input_series:
      - series: 'meridian_has_quorum{job="meridian",instance="n:5436"}'
        values: 1+0x30 0+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianNoQuorum }
      - eval_time: 55m
        alertname: MeridianNoQuorum
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "No node reaches a quorum of the meta group, so no statement runs." }
  - interval: 1m
    input_series:
      - series: 'meridian_is_ready{job="meridian",instance="n:5436"}'
        values: 1+0x30 0+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianNodeNotReady }
      - eval_time: 55m
        alertname: MeridianNodeNotReady
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, instance: "n:5436" }
            exp_annotations: { summary: "n:5436 runs but cannot serve; its /health/ready says why." }
  - interval: 1m
    input_series:
      - series: 'meridian_chunks_unavailable{job="meridian",instance="n:5436"}'
        values: 0+0x30 3+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianChunksUnavailable }
      - eval_time: 55m
        alertname: MeridianChunksUnavailable
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "Chunks have no live primary; see meridian_information.placement." }
  - interval: 1m
    input_series:
      - series: 'meridian_chunks_read_only{job="meridian",instance="n:5436"}'
        values: 0+0x30 3+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianChunksReadOnly }
      - eval_time: 55m
        alertname: MeridianChunksReadOnly
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "Chunks are below their min_in_sync_replicas, and reject writes." }
  - interval: 1m
    input_series:
      - series: 'meridian_chunks_under_replicated{job="meridian",instance="n:5436"}'
        values: 0+0x30 3+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianChunksLackCopies }
      - eval_time: 55m
        alertname: MeridianChunksLackCopies
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning }
            exp_annotations: { summary: "Chunks lack replicas; see meridian_information.moves." }
  - interval: 1m
    input_series:
      - series: 'meridian_copies_damaged{job="meridian",instance="n:5436"}'
        values: 0+0x30 1+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianCopiesDamaged }
      - eval_time: 55m
        alertname: MeridianCopiesDamaged
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "Damaged replicas cannot be replaced; see meridian_information.damage." }
  - interval: 1m
    input_series:
      - series: 'meridian_disk_free_bytes{job="meridian",instance="n:5436"}'
        values: 16+0x30 14+0x30
      - series: 'meridian_disk_size_bytes{job="meridian",instance="n:5436"}'
        values: 100+0x30 100+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianDiskLow }
      - eval_time: 55m
        alertname: MeridianDiskLow
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, instance: "n:5436" }
            exp_annotations: { summary: "Less than 15 % of the disk of n:5436 is free." }
  - interval: 1m
    input_series:
      - series: 'meridian_disk_free_bytes{job="meridian",instance="n:5436"}'
        values: 6+0x30 4+0x30
      - series: 'meridian_disk_size_bytes{job="meridian",instance="n:5436"}'
        values: 100+0x30 100+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianDiskAlmostFull }
      - eval_time: 55m
        alertname: MeridianDiskAlmostFull
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical, instance: "n:5436" }
            exp_annotations: { summary: "Less than 5 % of the disk of n:5436 is free." }
  - interval: 1m
    input_series:
      - series: 'meridian_wal_sync_duration_seconds_sum{job="meridian",instance="n:5436"}'
        values: 0+1x30 30+30x30
      - series: 'meridian_wal_sync_duration_seconds_count{job="meridian",instance="n:5436"}'
        values: 0+100x30 3100+100x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianSlowSyncs }
      - eval_time: 55m
        alertname: MeridianSlowSyncs
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, instance: "n:5436" }
            exp_annotations: { summary: "The disk of n:5436 takes more than 250 ms for a sync." }
  - interval: 1m
    input_series:
      - series: 'meridian_replication_lag_records{job="meridian",instance="n:5436"}'
        values: 20+0x30 5000+0x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianReplicationLag }
      - eval_time: 55m
        alertname: MeridianReplicationLag
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, instance: "n:5436" }
            exp_annotations: { summary: "A replica lags behind its primary on n:5436." }
  - interval: 1m
    input_series:
      - series: 'meridian_sql_errors_total{job="meridian",instance="n:5436",class="XX"}'
        values: 0+0x30 1+1x30
    alert_rule_test:
      - { eval_time: 30m, alertname: MeridianInternalErrors }
      - eval_time: 55m
        alertname: MeridianInternalErrors
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning }
            exp_annotations: { summary: "Clients get internal errors or errors of the system; see the log." }
  - interval: 1m
    input_series:
      - series: 'meridian_sql_errors_total{job="meridian",instance="n:5436",class="53"}'
        values: 0+1x30 60+60x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianOverloaded }
      - eval_time: 55m
        alertname: MeridianOverloaded
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning }
            exp_annotations: { summary: "Statements fail for want of memory, disk or connections." }
  - interval: 1m
    input_series:
      - series: 'meridian_ingest_requests_total{job="meridian",instance="n:5436",result="rejected"}'
        values: 0+0x30 1+1x30
    alert_rule_test:
      - { eval_time: 31m, alertname: MeridianIngestRefused }
      - eval_time: 55m
        alertname: MeridianIngestRefused
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, result: "rejected" }
            exp_annotations: { summary: "Requests with points end as rejected." }
  - interval: 1m
    input_series:
      - series: 'meridian_job_consecutive_failures{job="meridian",instance="n:5436",job_id="1000"}'
        values: 2+0x30 3+0x30
    alert_rule_test:
      - { eval_time: 30m, alertname: MeridianJobFailing }
      - eval_time: 55m
        alertname: MeridianJobFailing
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, job_id: "1000" }
            exp_annotations: { summary: "Job 1000 keeps failing; see timescaledb_information.job_errors." }
  - interval: 1m
    input_series:
      - series: 'meridian_backup_period_seconds{job="meridian",instance="n:5436"}'
        values: 0+0x30 300+0x90
    alert_rule_test:
      - { eval_time: 75m, alertname: MeridianBackupOverdue }
      - eval_time: 100m
        alertname: MeridianBackupOverdue
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning }
            exp_annotations: { summary: "The backup policy has no backup from its last two periods." }
  - interval: 1m
    input_series:
      - series: 'meridian_backup_period_seconds{job="meridian",instance="n:5436"}'
        values: 300+0x120
      - series: 'meridian_backup_age_seconds{job="meridian",instance="n:5436"}'
        values: 200+0x30 700+60x90
    alert_rule_test:
      - { eval_time: 75m, alertname: MeridianBackupOverdue }
      - eval_time: 100m
        alertname: MeridianBackupOverdue
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning }
            exp_annotations: { summary: "The backup policy has no backup from its last two periods." }
  - interval: 1m
    input_series:
      - series: 'meridian_tiered_chunks_damaged{job="meridian",instance="n:5436"}'
        values: 0+0x30 1+0x30
    alert_rule_test:
      - { eval_time: 30m, alertname: MeridianTierDamaged }
      - eval_time: 55m
        alertname: MeridianTierDamaged
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "Objects of the tier are missing or damaged; see meridian_information.damage." }
  - interval: 1m
    input_series:
      - series: 'meridian_store_failures_total{job="meridian",instance="n:5436",store="tier"}'
        values: 0+0x30 1+0x30
    alert_rule_test:
      - { eval_time: 30m, alertname: MeridianStoreFailing }
      - eval_time: 55m
        alertname: MeridianStoreFailing
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, instance: "n:5436", store: tier }
            exp_annotations: { summary: "Requests of n:5436 to the tier store have failed; see its log." }
  - interval: 1m
    input_series:
      - series: 'meridian_backup_age_seconds{job="meridian",instance="n:5436"}'
        values: 90000+0x30 180000+0x30
    alert_rule_test:
      - { eval_time: 30m, alertname: MeridianBackupOld }
      - eval_time: 55m
        alertname: MeridianBackupOld
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning }
            exp_annotations: { summary: "The last backup is older than two days." }
  - interval: 1m
    input_series:
      - series: 'meridian_archive_period_seconds{job="meridian",instance="n:5436"}'
        values: 5+0x20 0+0x10
      - series: 'meridian_archive_age_seconds{job="meridian",instance="n:5436"}'
        values: 60+0x10 120+60x20
      - series: 'meridian_archive_restorable{job="meridian",instance="n:5436"}'
        values: 0+0x30
      - series: 'meridian_archive_has_hole{job="meridian",instance="n:5436"}'
        values: 1+0x20 0+0x10
      - series: 'meridian_standby_lag_seconds{job="meridian",instance="n:5436"}'
        values: 60+0x10 120+60x20
    alert_rule_test:
      - { eval_time: 10m, alertname: MeridianArchiveBehind }
      - { eval_time: 10m, alertname: MeridianStandbyBehind }
      - eval_time: 19m
        alertname: MeridianArchiveBehind
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "Commits are not being archived; see meridian_information.archive." }
      - eval_time: 19m
        alertname: MeridianStandbyBehind
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning }
            exp_annotations: { summary: "The standby is over five minutes behind; see meridian_information.archive." }
      - eval_time: 19m
        alertname: MeridianArchiveLacksBackup
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "The archive's first backup has not ended, so no step can be restored." }
      - { eval_time: 10m, alertname: MeridianArchiveHasHole }
      - eval_time: 19m
        alertname: MeridianArchiveHasHole
        exp_alerts:
          - exp_labels: { job: meridian, severity: critical }
            exp_annotations: { summary: "Some times of the archive cannot be restored; run meridian backup verify." }
      - { eval_time: 30m, alertname: MeridianArchiveHasHole }
      - { eval_time: 30m, alertname: MeridianArchiveBehind }
      - { eval_time: 30m, alertname: MeridianArchiveLacksBackup }
  - interval: 1m
    input_series:
      - series: 'meridian_certificate_expiry_timestamp_seconds{job="meridian",instance="n:5436",certificate="node"}'
        values: 3000000+0x30 2000000+0x30
    alert_rule_test:
      - { eval_time: 30m, alertname: MeridianCertificateExpires }
      - eval_time: 55m
        alertname: MeridianCertificateExpires
        exp_alerts:
          - exp_labels: { job: meridian, severity: warning, instance: "n:5436", certificate: "node" }
            exp_annotations: { summary: "The node certificate of n:5436 ends within 30 days." }
