# Prometheus alert rules for Hawser. They select scrape jobs whose names start with "hawser".
# Use one job for each cluster. See docs/monitoring.md.
groups:
  - name: hawser-ranges
    rules:
      - alert: HawserRangesUnavailable
        expr: hawser_cluster_ranges_unavailable{job=~"hawser.*"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some ranges lack a majority of working voters, so their keys cannot be written.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#failures
      - alert: HawserRangeQuorumLost
        expr: max by (job, range, reason) (hawser_outage_range{job=~"hawser.*", reason!="fence"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Range {{ $labels.range }} has no quorum ({{ $labels.reason }}). Run `hawser cluster status`, which names the nodes to start or to wait for.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/monitoring.md#outages
      - alert: HawserReplicaCorrupt
        expr: hawser_ranges_damaged{job=~"hawser.*"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A corrupt replica on this node has not been replaced.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#corrupt-data
      - alert: HawserDerivedStateDiffers
        # The second half finds a mismatch before the first scrape.
        expr: increase(hawser_derived_mismatches_total{job=~"hawser.*"}[1h]) > 0 or (hawser_derived_mismatches_total{job=~"hawser.*"} > 0 unless hawser_derived_mismatches_total{job=~"hawser.*"} offset 1h)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: This node has rebuilt derived state ({{ $labels.kind }}) that differed from its data. Check its memory and disk, and report the log line.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/corruption.md#derived-state
  - name: hawser-replication
    rules:
      - alert: HawserNodeDown
        expr: up{job=~"hawser.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot reach this server.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#failures
      - alert: HawserNoMembers
        # Pods that are pending or deleted are no targets, so they are not down either. Proxies lack this metric.
        expr: absent(etcd_network_known_peers{job=~"hawser.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No member reports metrics. None is running, or Prometheus has no target for them.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#failures
      - alert: HawserMemberSilent
        expr: hawser_cluster_nodes{job=~"hawser.*", state="down"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member does not answer the sequencer's node.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#replace-a-node
      - alert: HawserRangesUnderReplicated
        expr: hawser_cluster_ranges_under_replicated{job=~"hawser.*"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Some ranges have fewer working voters than the target.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#repair
      - alert: HawserFailureToleranceLow
        # The series move with the sequencer, which must not restart the wait.
        expr: max by (job) (hawser_cluster_failures_wanted{job=~"hawser.*"} - hawser_cluster_failures_survived) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster survives fewer node failures than its settings ask for. Run `hawser cluster status`, which names the node to start, promote or add.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#failures-survived
      - alert: HawserPeerRelayed
        expr: hawser_peer_relayed{job=~"hawser.*"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Traffic to a peer is relayed through a third node.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#a-link-between-two-nodes-fails
  - name: hawser-jobs
    rules:
      - alert: HawserNodeUnfit
        # The finding lapses for a moment whenever the planner tries the member again.
        expr: max by (job, node, name, reason) (max_over_time(hawser_cluster_node_unfit{job=~"hawser.*"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Member {{ $labels.node }} answers but makes no progress: {{ $labels.reason }}.'
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#unfit-nodes
      - alert: HawserClockSkew
        expr: abs(hawser_clock_skew_seconds{job=~"hawser.*"}) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The server's clock differs from the cluster's by more than a second.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/operations.md#clocks
      - alert: HawserJobBlocked
        expr: hawser_cluster_jobs_blocked{job=~"hawser.*"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A move, merge, drain or repair cannot make progress.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/cli.md#list-and-cancel-jobs
      - alert: HawserRuleBroken
        expr: hawser_cluster_rule_broken{job=~"hawser.*"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The planner cannot meet a placement rule.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/rules.md#a-broken-rule
      - alert: HawserPlannerOff
        expr: hawser_cluster_planner_enabled{job=~"hawser.*"} == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The planner is off, so nothing is repaired or split.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scaling.md#settings
  - name: hawser-sequencer
    rules:
      - alert: HawserNoSequencer
        expr: etcd_server_has_leader{job=~"hawser.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: This server has no sequencer, so writes and linearizable reads fail.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#no-quorum
      - alert: HawserQuorumLost
        expr: min by (job) (hawser_outage{job=~"hawser.*", reason="no-quorum"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No server finds a majority of the members, so nothing is served. Start the nodes that are down, or repair the network.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/monitoring.md#outages
      - alert: HawserSequencerWaiting
        expr: max by (job, range) (hawser_outage_range{job=~"hawser.*", reason="fence"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Nothing is served, because a new sequencer waits for range {{ $labels.range }}. Start the previous sequencer's node, which `hawser cluster status` names.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/monitoring.md#outages
      - alert: HawserSequencerUnstable
        expr: increase(etcd_server_leader_changes_seen_total{job=~"hawser.*"}[15m]) > 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The sequencer has moved more than four times in 15 minutes.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#slow-requests-and-shutdown
      - alert: HawserReadQueriesFailing
        expr: rate(etcd_server_read_indexes_failed_total{job=~"hawser.*"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The sequencer keeps failing to answer read queries.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#errors-that-clients-see
  - name: hawser-engine
    rules:
      - alert: HawserNoSpaceAlarm
        expr: etcd_debugging_server_alarms{job=~"hawser.*", alarm_type="NOSPACE"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The NOSPACE alarm is on, so puts are rejected.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#the-quota-is-exceeded
      - alert: HawserDiskNearlyFull
        expr: hawser_disk_free_bytes{job=~"hawser.*"} / hawser_disk_total_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Less than 10% of the data disk is free.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#the-disk-is-nearly-full
      - alert: HawserQuotaNearlyUsed
        expr: etcd_mvcc_db_total_size_in_use_in_bytes{job=~"hawser.*"} / (etcd_server_quota_backend_bytes > 0) > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store uses more than 85% of its quota.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/troubleshooting.md#the-quota-is-exceeded
      - alert: HawserPrefixQuotaNearlyFull
        expr: max by (job, prefix, resource) (hawser_prefix_quota_used{job=~"hawser.*"} / hawser_prefix_quota_limit{job=~"hawser.*"}) > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A prefix uses more than 85% of its quota.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/quotas.md#monitoring
      - alert: HawserSlowFsync
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"hawser.*"}[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than 1% of WAL syncs take over 250 ms.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/operations.md#a-disk-stalls
      - alert: HawserEngineBehind
        expr: hawser_engine_write_pressure{job=~"hawser.*"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Flushes and LSM compactions are behind, so writes are throttled.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/sizing.md#memory
      - alert: HawserRejectsRequests
        expr: sum without (lane) (rate(hawser_admission_rejected_total{job=~"hawser.*"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Clients send more than the node can serve, and some are rejected.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/overload.md#find-the-cause
      - alert: HawserWriteStalls
        expr: rate(hawser_engine_write_stall_seconds_total{job=~"hawser.*"}[5m]) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The engine blocks all writers more than 5% of the time.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/sizing.md#memory
  - name: hawser-audit
    rules:
      - alert: HawserAuditLogBlocked
        expr: hawser_audit_blocked_seconds{job=~"hawser.*"} > 30
        labels: {severity: warning}
        annotations:
          summary: The audit log cannot be written, so its records wait in memory.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/audit.md#a-full-or-stalled-disk
      - alert: HawserAuditRecordsDropped
        expr: increase(hawser_audit_dropped_records_total{job=~"hawser.*"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Calls were served without an audit record.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/audit.md#a-full-or-stalled-disk
  - name: hawser-certificates
    rules:
      - alert: HawserCertificateExpiresSoon
        expr: hawser_certificate_expiration_timestamp_seconds{job=~"hawser.*"} - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A certificate expires within 30 days.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/security.md#renew-certificates
      - alert: HawserCertificateExpiring
        expr: hawser_certificate_expiration_timestamp_seconds{job=~"hawser.*"} - time() < 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: A certificate expires within two days, or has expired.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/security.md#renew-certificates
  - name: hawser-backups
    rules:
      - alert: HawserBackupStale
        expr: min by (job) (hawser_backup_age_seconds{job=~"hawser.*"} - 3 * hawser_backup_interval_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No scheduled backup has finished for three intervals and ten minutes.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scheduled-backups.md#monitor-backups
      - alert: HawserBackupFailing
        expr: max by (job) (hawser_backup_failing{job=~"hawser.*"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Scheduled backups, or the removal of expired ones, keep failing.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/reference/scheduled-backups.md#monitor-backups
  - name: hawser-follower
    rules:
      - alert: HawserFollowerBehind
        expr: min by (job) (hawser_follow_lag_seconds{job=~"hawser.*"}) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The follower is more than a minute behind its source, and a forced promotion would lose those writes.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/standby.md#monitor-a-follower
      - alert: HawserFollowerFailing
        expr: min by (job) (hawser_follow_failing{job=~"hawser.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Following the source keeps failing, or has halted.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/standby.md#monitor-a-follower
      - alert: HawserMoveBehind
        expr: max by (job, tenant) (hawser_tenant_move_lag_seconds{job=~"hawser.*"}) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The move into the tenant with ID {{ $labels.tenant }} is more than a minute behind its source.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/moving.md#if-a-move-goes-wrong
      - alert: HawserMoveFailing
        expr: max by (job, tenant) (hawser_tenant_move_failing{job=~"hawser.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The move into the tenant with ID {{ $labels.tenant }} keeps failing, or has halted.
          runbook_url: https://github.com/hawser-kv/hawser/blob/main/docs/moving.md#if-a-move-goes-wrong
