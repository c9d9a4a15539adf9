# Unit tests of alerts.yaml, for `promtool test rules`. Each series is healthy for ten minutes
# and faulty from then on.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'hawser_cluster_ranges_unavailable{job="hawser", instance="n1"}', values: 0+0x10 2+0x60}
    alert_rule_test:
      - {alertname: HawserRangesUnavailable, eval_time: 11m, exp_alerts: []}
      - alertname: HawserRangesUnavailable
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: critical}
            exp_annotations:
              summary: Some ranges lack a majority of working voters, so their keys cannot be written.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#failures
  - interval: 1m
    input_series:
      - {series: 'hawser_outage_range{job="hawser", instance="n1", range="7", reason="replica-behind"}', values: _x11 1+0x60}
      - {series: 'hawser_outage_range{job="hawser-b", instance="n1", range="7", reason="fence"}', values: _x11 1+0x60}
      - {series: 'hawser_outage_range{job="hawser-b", instance="n2", range="7", reason="fence"}', values: _x11 1+0x60}
    alert_rule_test:
      - {alertname: HawserRangeQuorumLost, eval_time: 11m, exp_alerts: []}
      - {alertname: HawserSequencerWaiting, eval_time: 11m, exp_alerts: []}
      - alertname: HawserRangeQuorumLost
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, range: "7", reason: replica-behind, severity: warning}
            exp_annotations:
              summary: Range 7 has no quorum (replica-behind). Run `hawser cluster status`, which names the nodes to start or to wait for.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/monitoring.md#outages
      - alertname: HawserSequencerWaiting
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser-b, range: "7", severity: critical}
            exp_annotations:
              summary: Nothing is served, because a new sequencer waits for range 7. Start the previous sequencer's node, which `hawser cluster status` names.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/monitoring.md#outages
  # In the job hawser-b, one server is cut off from a majority that works.
  - interval: 1m
    input_series:
      - {series: 'hawser_outage{job="hawser", instance="n1", reason="no-quorum"}', values: 0+0x10 1+0x60}
      - {series: 'hawser_outage{job="hawser-b", instance="n1", reason="no-quorum"}', values: 0+0x10 1+0x60}
      - {series: 'hawser_outage{job="hawser-b", instance="n2", reason="no-quorum"}', values: 0+0x70}
    alert_rule_test:
      - {alertname: HawserQuorumLost, eval_time: 11m, exp_alerts: []}
      - alertname: HawserQuorumLost
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, severity: critical}
            exp_annotations:
              summary: No server finds a majority of the members, so nothing is served. Start the nodes that are down, or repair the network.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/monitoring.md#outages
  - interval: 1m
    input_series:
      - {series: 'hawser_ranges_damaged{job="hawser", instance="n1"}', values: 0+0x10 1+0x60}
    alert_rule_test:
      - {alertname: HawserReplicaCorrupt, eval_time: 11m, exp_alerts: []}
      - alertname: HawserReplicaCorrupt
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: critical}
            exp_annotations:
              summary: A corrupt replica on this node has not been replaced.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#corrupt-data
  - interval: 1m
    input_series:
      - {series: 'hawser_derived_mismatches_total{job="hawser", instance="n1", kind="counts"}', values: 0+0x80 1+0x80}
      - {series: 'hawser_derived_mismatches_total{job="hawser", instance="n2", kind="counts"}', values: 1+0x161}
    alert_rule_test:
      - {alertname: HawserDerivedStateDiffers, eval_time: 150m, exp_alerts: []}
      - alertname: HawserDerivedStateDiffers
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n2, kind: counts, severity: warning}
            exp_annotations:
              summary: This node has rebuilt derived state (counts) that differed from its data. Check its memory and disk, and report the log line.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/corruption.md#derived-state
      - alertname: HawserDerivedStateDiffers
        eval_time: 90m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, kind: counts, severity: warning}
            exp_annotations:
              summary: This node has rebuilt derived state (counts) that differed from its data. Check its memory and disk, and report the log line.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/corruption.md#derived-state
  - interval: 1m
    input_series:
      - {series: 'up{job="hawser", instance="n1"}', values: 1+0x10 0+0x60}
    alert_rule_test:
      - {alertname: HawserNodeDown, eval_time: 11m, exp_alerts: []}
      - alertname: HawserNodeDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: Prometheus cannot reach this server.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#failures
  - interval: 1m
    input_series:
      - {series: 'etcd_network_known_peers{job="hawser", instance="n1"}', values: 1+0x10 stale}
      - {series: 'up{job="hawser/proxy", instance="p1"}', values: 1+0x70}
    alert_rule_test:
      - {alertname: HawserNoMembers, eval_time: 11m, exp_alerts: []}
      - alertname: HawserNoMembers
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No member reports metrics. None is running, or Prometheus has no target for them.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#failures
  - interval: 1m
    input_series:
      - {series: 'hawser_cluster_nodes{job="hawser", instance="n1", state="down"}', values: 0+0x10 1+0x60}
    alert_rule_test:
      - {alertname: HawserMemberSilent, eval_time: 11m, exp_alerts: []}
      - alertname: HawserMemberSilent
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning, state: down}
            exp_annotations:
              summary: A member does not answer the sequencer's node.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#replace-a-node
  - interval: 1m
    input_series:
      - {series: 'hawser_cluster_ranges_under_replicated{job="hawser", instance="n1"}', values: 0+0x10 7+0x60}
    alert_rule_test:
      - {alertname: HawserRangesUnderReplicated, eval_time: 11m, exp_alerts: []}
      - alertname: HawserRangesUnderReplicated
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: Some ranges have fewer working voters than the target.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#repair
  - interval: 1m
    input_series:
      # The sequencer moves after 50 minutes. The cluster of one member is never alerted on.
      - {series: 'hawser_cluster_failures_survived{job="hawser", instance="n1"}', values: 1+0x10 0+0x39 stale}
      - {series: 'hawser_cluster_failures_wanted{job="hawser", instance="n1"}', values: 1+0x50 stale}
      - {series: 'hawser_cluster_failures_survived{job="hawser", instance="n2"}', values: _x51 0+0x20}
      - {series: 'hawser_cluster_failures_wanted{job="hawser", instance="n2"}', values: _x51 1+0x20}
      - {series: 'hawser_cluster_failures_survived{job="hawser-one", instance="n3"}', values: 0+0x70}
      - {series: 'hawser_cluster_failures_wanted{job="hawser-one", instance="n3"}', values: 0+0x70}
    alert_rule_test:
      - {alertname: HawserFailureToleranceLow, eval_time: 11m, exp_alerts: []}
      - alertname: HawserFailureToleranceLow
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, severity: warning}
            exp_annotations:
              summary: The cluster survives fewer node failures than its settings ask for. Run `hawser cluster status`, which names the node to start, promote or add.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#failures-survived
  - interval: 1m
    input_series:
      - {series: 'hawser_peer_relayed{job="hawser", instance="n1"}', values: 0+0x10 1+0x60}
    alert_rule_test:
      - {alertname: HawserPeerRelayed, eval_time: 11m, exp_alerts: []}
      - alertname: HawserPeerRelayed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: Traffic to a peer is relayed through a third node.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#a-link-between-two-nodes-fails
  - interval: 1m
    input_series:
      - {series: 'hawser_clock_skew_seconds{job="hawser", instance="n1"}', values: 0+0x10 -360+0x60}
      - {series: 'hawser_clock_skew_seconds{job="hawser", instance="n2"}', values: 0.5+0x70}
    alert_rule_test:
      - {alertname: HawserClockSkew, eval_time: 11m, exp_alerts: []}
      - alertname: HawserClockSkew
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: The server's clock differs from the cluster's by more than a second.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/operations.md#clocks
  - interval: 1m
    input_series:
      - {series: 'hawser_cluster_jobs_blocked{job="hawser", instance="n1"}', values: 0+0x10 1+0x60}
    alert_rule_test:
      - {alertname: HawserJobBlocked, eval_time: 11m, exp_alerts: []}
      - alertname: HawserJobBlocked
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: A move, merge, drain or repair cannot make progress.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/cli.md#list-and-cancel-jobs
  - interval: 1m
    input_series:
      - {series: 'hawser_cluster_rule_broken{job="hawser", instance="n1", rule="events"}', values: 0+0x10 1+0x60}
    alert_rule_test:
      - {alertname: HawserRuleBroken, eval_time: 11m, exp_alerts: []}
      - alertname: HawserRuleBroken
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, rule: events, severity: warning}
            exp_annotations:
              summary: The planner cannot meet a placement rule.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/rules.md#a-broken-rule
  - interval: 1m
    input_series:
      - {series: 'hawser_cluster_planner_enabled{job="hawser", instance="n1"}', values: 1+0x10 0+0x60}
    alert_rule_test:
      - {alertname: HawserPlannerOff, eval_time: 11m, exp_alerts: []}
      - alertname: HawserPlannerOff
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: The planner is off, so nothing is repaired or split.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#settings
  - interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="hawser", instance="n1"}', values: 1+0x10 0+0x60}
    alert_rule_test:
      - {alertname: HawserNoSequencer, eval_time: 11m, exp_alerts: []}
      - alertname: HawserNoSequencer
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: critical}
            exp_annotations:
              summary: This server has no sequencer, so writes and linearizable reads fail.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#no-quorum
  - interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="hawser", instance="n1"}', values: 1+0x10 2+1x60}
    alert_rule_test:
      - {alertname: HawserSequencerUnstable, eval_time: 11m, exp_alerts: []}
      - alertname: HawserSequencerUnstable
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: The sequencer has moved more than four times in 15 minutes.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#slow-requests-and-shutdown
  - interval: 1m
    input_series:
      - {series: 'etcd_server_read_indexes_failed_total{job="hawser", instance="n1"}', values: 0+0x10 9+9x60}
    alert_rule_test:
      - {alertname: HawserReadQueriesFailing, eval_time: 11m, exp_alerts: []}
      - alertname: HawserReadQueriesFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: The sequencer keeps failing to answer read queries.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#errors-that-clients-see
  - interval: 1m
    input_series:
      - {series: 'etcd_debugging_server_alarms{job="hawser", instance="n1", alarm_type="NOSPACE"}', values: 0+0x10 1+0x60}
    alert_rule_test:
      - {alertname: HawserNoSpaceAlarm, eval_time: 11m, exp_alerts: []}
      - alertname: HawserNoSpaceAlarm
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: critical, alarm_type: NOSPACE}
            exp_annotations:
              summary: The NOSPACE alarm is on, so puts are rejected.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#the-quota-is-exceeded
  - interval: 1m
    input_series:
      - {series: 'hawser_disk_free_bytes{job="hawser", instance="n1"}', values: 50+0x10 5+0x60}
      - {series: 'hawser_disk_total_bytes{job="hawser", instance="n1"}', values: 100+0x10 100+0x60}
    alert_rule_test:
      - {alertname: HawserDiskNearlyFull, eval_time: 11m, exp_alerts: []}
      - alertname: HawserDiskNearlyFull
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: Less than 10% of the data disk is free.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#the-disk-is-nearly-full
  - interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_use_in_bytes{job="hawser", instance="n1"}', values: 50+0x10 90+0x60}
      - {series: 'etcd_server_quota_backend_bytes{job="hawser", instance="n1"}', values: 100+0x10 100+0x60}
    alert_rule_test:
      - {alertname: HawserQuotaNearlyUsed, eval_time: 11m, exp_alerts: []}
      - alertname: HawserQuotaNearlyUsed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: The store uses more than 85% of its quota.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#the-quota-is-exceeded
  - interval: 1m
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="hawser", instance="n1", le="0.008"}', values: 0+100x10 1000+0x60}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="hawser", instance="n1", le="1.024"}', values: 0+100x10 1100+100x60}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="hawser", instance="n1", le="+Inf"}', values: 0+100x10 1100+100x60}
    alert_rule_test:
      - {alertname: HawserSlowFsync, eval_time: 11m, exp_alerts: []}
      - alertname: HawserSlowFsync
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: More than 1% of WAL syncs take over 250 ms.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#a-disk-stalls
  - interval: 1m
    input_series:
      - {series: 'hawser_engine_write_pressure{job="hawser", instance="n1"}', values: 0+0x10 3+0x60}
    alert_rule_test:
      - {alertname: HawserEngineBehind, eval_time: 11m, exp_alerts: []}
      - alertname: HawserEngineBehind
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: Flushes and LSM compactions are behind, so writes are throttled.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/sizing.md#memory
  - interval: 1m
    input_series:
      - {series: 'hawser_admission_rejected_total{job="hawser", instance="n1", lane="write"}', values: 0+0x10 10+10x60}
    alert_rule_test:
      - {alertname: HawserRejectsRequests, eval_time: 11m, exp_alerts: []}
      - alertname: HawserRejectsRequests
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: Clients send more than the node can serve, and some are rejected.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/overload.md#find-the-cause
  - interval: 1m
    input_series:
      - {series: 'hawser_engine_write_stall_seconds_total{job="hawser", instance="n1"}', values: 0+0x10 10+10x60}
    alert_rule_test:
      - {alertname: HawserWriteStalls, eval_time: 11m, exp_alerts: []}
      - alertname: HawserWriteStalls
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: The engine blocks all writers more than 5% of the time.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/sizing.md#memory
  - interval: 1m
    input_series:
      - {series: 'hawser_audit_blocked_seconds{job="hawser", instance="n1"}', values: 0+0x10 60+60x60}
    alert_rule_test:
      - {alertname: HawserAuditLogBlocked, eval_time: 10m, exp_alerts: []}
      - alertname: HawserAuditLogBlocked
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: warning}
            exp_annotations:
              summary: The audit log cannot be written, so its records wait in memory.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/audit.md#a-full-or-stalled-disk
  - interval: 1m
    input_series:
      - {series: 'hawser_audit_dropped_records_total{job="hawser", instance="n1"}', values: 0+0x10 5+5x60}
    alert_rule_test:
      - {alertname: HawserAuditRecordsDropped, eval_time: 10m, exp_alerts: []}
      - alertname: HawserAuditRecordsDropped
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, severity: critical}
            exp_annotations:
              summary: Calls were served without an audit record.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/audit.md#a-full-or-stalled-disk
  - interval: 1m
    input_series:
      - {series: 'hawser_prefix_quota_used{job="hawser", instance="n1", prefix="quota-1", resource="keys"}', values: 50+0x10 90+0x60}
      - {series: 'hawser_prefix_quota_limit{job="hawser", instance="n1", prefix="quota-1", resource="keys"}', values: 100+0x71}
      - {series: 'hawser_prefix_quota_used{job="hawser", instance="n1", prefix="quota-1", resource="bytes"}', values: 9000+0x71}
      - {series: 'hawser_prefix_quota_used{job="hawser", instance="n1", prefix="quota-2", resource="keys"}', values: 80+0x71}
      - {series: 'hawser_prefix_quota_limit{job="hawser", instance="n1", prefix="quota-2", resource="keys"}', values: 100+0x71}
    alert_rule_test:
      - {alertname: HawserPrefixQuotaNearlyFull, eval_time: 11m, exp_alerts: []}
      - alertname: HawserPrefixQuotaNearlyFull
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, prefix: quota-1, resource: keys, severity: warning}
            exp_annotations:
              summary: A prefix uses more than 85% of its quota.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/quotas.md#monitoring
  - interval: 1m
    input_series:
      - {series: 'hawser_backup_age_seconds{job="hawser", instance="n1"}', values: 0+0x10 60+60x60}
      - {series: 'hawser_backup_interval_seconds{job="hawser", instance="n1"}', values: 300+0x71}
    alert_rule_test:
      - {alertname: HawserBackupStale, eval_time: 35m, exp_alerts: []}
      - alertname: HawserBackupStale
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, severity: warning}
            exp_annotations:
              summary: No scheduled backup has finished for three intervals and ten minutes.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scheduled-backups.md#monitor-backups
  - interval: 1m
    input_series:
      - {series: 'hawser_backup_failing{job="hawser", instance="n1"}', values: 0+0x10 1+0x60}
    alert_rule_test:
      - {alertname: HawserBackupFailing, eval_time: 35m, exp_alerts: []}
      - alertname: HawserBackupFailing
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: hawser, severity: warning}
            exp_annotations:
              summary: Scheduled backups, or the removal of expired ones, keep failing.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scheduled-backups.md#monitor-backups
  # n2 is cut off from the start, which says nothing about its cluster.
  - interval: 1m
    input_series:
      # Each crosses a threshold after ten minutes. The first is renewed after thirty.
      - {series: 'hawser_certificate_expiration_timestamp_seconds{job="hawser", instance="n1", flag="cert-file"}', values: 173400+0x30 9000000+0x30}
      - {series: 'hawser_certificate_expiration_timestamp_seconds{job="hawser", instance="n1", flag="trusted-ca-file"}', values: 2592600+0x61}
    alert_rule_test:
      - {alertname: HawserCertificateExpiring, eval_time: 5m, exp_alerts: []}
      - {alertname: HawserCertificateExpiring, eval_time: 40m, exp_alerts: []}
      - alertname: HawserCertificateExpiresSoon
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, flag: trusted-ca-file, severity: warning}
            exp_annotations:
              summary: A certificate expires within 30 days.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/security.md#renew-certificates
      - alertname: HawserCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: hawser, instance: n1, flag: cert-file, severity: critical}
            exp_annotations:
              summary: A certificate expires within two days, or has expired.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/security.md#renew-certificates
  - interval: 1m
    input_series:
      - {series: 'hawser_tenant_move_lag_seconds{job="hawser", instance="n1", tenant="1"}', values: 0+0x10 60+60x60}
      - {series: 'hawser_tenant_move_lag_seconds{job="hawser", instance="n1", tenant="2"}', values: 0+0x71}
      - {series: 'hawser_tenant_move_failing{job="hawser", instance="n1", tenant="1"}', values: 0+0x10 1+0x60}
      - {series: 'hawser_tenant_move_failing{job="hawser", instance="n1", tenant="2"}', values: 0+0x71}
    alert_rule_test:
      - {alertname: HawserMoveBehind, eval_time: 15m, exp_alerts: []}
      - {alertname: HawserMoveFailing, eval_time: 15m, exp_alerts: []}
      - alertname: HawserMoveBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: hawser, tenant: "1", severity: warning}
            exp_annotations:
              summary: The move into the tenant with ID 1 is more than a minute behind its source.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/moving.md#if-a-move-goes-wrong
      - alertname: HawserMoveFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: hawser, tenant: "1", severity: warning}
            exp_annotations:
              summary: The move into the tenant with ID 1 keeps failing, or has halted.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/moving.md#if-a-move-goes-wrong
  - interval: 1m
    input_series:
      - {series: 'hawser_follow_lag_seconds{job="hawser", instance="n1"}', values: 0+0x10 60+60x60}
      - {series: 'hawser_follow_lag_seconds{job="hawser", instance="n2"}', values: 0+60x71}
      - {series: 'hawser_follow_failing{job="hawser", instance="n1"}', values: 0+0x10 1+0x60}
      - {series: 'hawser_follow_failing{job="hawser", instance="n2"}', values: 1+0x71}
    alert_rule_test:
      - {alertname: HawserFollowerBehind, eval_time: 15m, exp_alerts: []}
      - {alertname: HawserFollowerFailing, eval_time: 15m, exp_alerts: []}
      - alertname: HawserFollowerBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: hawser, severity: warning}
            exp_annotations:
              summary: The follower is more than a minute behind its source, and a forced promotion would lose those writes.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/standby.md#monitor-a-follower
      - alertname: HawserFollowerFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: hawser, severity: warning}
            exp_annotations:
              summary: Following the source keeps failing, or has halted.
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/standby.md#monitor-a-follower
  - interval: 1m
    input_series:
      - {series: 'hawser_cluster_node_unfit{job="hawser", instance="n1", node="a3", name="n3", reason="snapshots-fail"}', values: 1 1 1 stale 1+0x10}
    alert_rule_test:
      - {alertname: HawserNodeUnfit, eval_time: 2m, exp_alerts: []}
      - alertname: HawserNodeUnfit
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: hawser, node: a3, name: n3, reason: snapshots-fail, severity: warning}
            exp_annotations:
              summary: 'Member a3 answers but makes no progress: snapshots-fail.'
              runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#unfit-nodes
