# Prometheus alert rules for Quorate; see docs/operators/monitoring.md. The labels `job` and `namespace` identify a cluster.
# Alerts are about nodes, so the rules combine the series of a node's workers.
groups:
  - name: quorate-availability
    rules:
      - alert: QuorateNodeDown
        expr: max by (job, namespace, peer) (quorate_peer_up) == 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "No node receives heartbeats from {{ $labels.peer }}."
          runbook_url: docs/runbooks/alerts.md#quoratenodedown
      - alert: QuorateWorkerDown
        # A worker that keeps crashing is up in between.
        expr: min without (worker) (avg_over_time(quorate_worker_up[5m])) < 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A worker of {{ $labels.node }} keeps crashing, or does not respond."
          runbook_url: docs/runbooks/alerts.md#quorateworkerdown
      - alert: QuorateLinkDown
        expr: quorate_peer_up == 0 and on (job, namespace, peer) quorate_peer_up == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} receives no heartbeats from {{ $labels.peer }}, but other nodes do."
          runbook_url: docs/runbooks/alerts.md#quoratelinkdown
      - alert: QuorateScrapeFailing
        expr: up{job=~".*quorate.*"} == 0 or max without (worker) (quorate_metrics_unreadable) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}, or only in part."
          runbook_url: docs/runbooks/alerts.md#quoratescrapefailing
      - alert: QuorateClusterDown
        expr: max by (job, namespace) (up{job=~".*quorate.*", job!="quorate-mirror"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot scrape any node of {{ $labels.job }}."
          runbook_url: docs/runbooks/alerts.md#quorateclusterdown
      - alert: QuorateNoLeader
        expr: max by (job, namespace, group) (quorate_raft_has_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Group {{ $labels.group }} has no leader."
          runbook_url: docs/runbooks/alerts.md#quoratenoleader
      - alert: QuorateMajorityLost
        # All nodes must agree, because a node that is cut off sees every other node as down.
        expr: min by (job, namespace, code) (quorate_finding{code=~"majority_lost|controller_majority_lost"}) == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "A group cannot regain its majority without an operator."
          runbook_url: docs/runbooks/alerts.md#quoratemajoritylost
      - alert: QuorateTokensRunningOut
        expr: max by (job, namespace) (quorate_finding{code=~"tokens_expiring|tokens_expired"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Nodes cannot reach the controller, and reject applications once their cached tokens run out."
          runbook_url: docs/runbooks/alerts.md#quoratetokensrunningout
      - alert: QuorateNoFailureTolerated
        expr: max by (job, namespace) (quorate_tolerated_failures{domain="nodes"}) == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The failure of one more node may stop a shard or the controller."
          runbook_url: docs/runbooks/alerts.md#quoratenofailuretolerated
      - alert: QuorateNodeNotReady
        expr: min without (worker) (quorate_ready) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is running but not ready."
          runbook_url: docs/runbooks/alerts.md#quoratenodenotready
      - alert: QuorateNodeDegraded
        # A node exits soon after its disk stalls, so one sample must be enough.
        expr: |-
          max without (worker) (max_over_time(quorate_degraded{cause="disk_stalled"}[5m])) == 1
            or max without (worker) (avg_over_time(quorate_degraded{cause!="replica_failed"}[2m])) > 0.5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} does not keep up: {{ $labels.cause }}."
          runbook_url: docs/runbooks/alerts.md#quoratenodedegraded
      - alert: QuorateRequestErrors
        expr: |-
          sum by (job, namespace) (rate(quorate_http_requests_total{operation!~"admin|probe", status=~"429|5.."}[5m]))
            / sum by (job, namespace) (rate(quorate_http_requests_total{operation!~"admin|probe"}[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests fail."
          runbook_url: docs/runbooks/alerts.md#quoraterequesterrors
      - alert: QuorateSlowRequests
        expr: |-
          histogram_quantile(0.99, sum by (job, namespace, node, le) (
            rate(quorate_http_request_duration_seconds_bucket{operation=~"get|head|put|update|delete|redisRead|redisWrite"}[5m])
          )) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1% of single-key requests to {{ $labels.node }} take more than 500 ms."
          runbook_url: docs/runbooks/alerts.md#quorateslowrequests
  - name: quorate-replication
    rules:
      - alert: QuorateFrequentLeaderChanges
        expr: max by (job, namespace, group) (increase(quorate_raft_leader_changes_total[15m])) > 8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.group }} keeps changing."
          runbook_url: docs/runbooks/alerts.md#quoratefrequentleaderchanges
      - alert: QuorateReplicationLag
        expr: |-
          max by (job, namespace, group, peer) (quorate_raft_replication_lag_entries) > 10000
            and on (job, namespace, peer) quorate_peer_up == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The replica of {{ $labels.group }} on {{ $labels.peer }} is not catching up."
          runbook_url: docs/runbooks/alerts.md#quoratereplicationlag
      - alert: QuorateProposalsFailing
        expr: sum by (job, namespace, node, reason) (rate(quorate_raft_proposals_failed_total[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Proposals keep failing on {{ $labels.node }} with reason {{ $labels.reason }}."
          runbook_url: docs/runbooks/alerts.md#quorateproposalsfailing
      - alert: QuorateReplicaStopped
        expr: quorate_raft_damaged + quorate_raft_unsupported > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The replica of {{ $labels.group }} on {{ $labels.node }} has stopped."
          runbook_url: docs/runbooks/alerts.md#quoratereplicastopped
      - alert: QuorateReplicaDiverged
        expr: quorate_raft_diverged > 0
        labels: { severity: critical }
        annotations:
          summary: "The replica of {{ $labels.group }} on {{ $labels.node }} may hold writes that its group has lost."
          runbook_url: docs/runbooks/alerts.md#quoratereplicadiverged
      - alert: QuoratePoorSpread
        expr: max by (job, namespace) (quorate_finding{code="poor_spread"}) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A majority depends on one host or zone, although the nodes allow a better spread."
          runbook_url: docs/runbooks/alerts.md#quoratepoorspread
      - alert: QuorateNodesDisagree
        expr: max by (job, namespace, code) (quorate_finding{code=~"auth_missing|auth_incomplete|duplicate_node|settings_differ"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The configurations of the nodes contradict each other ({{ $labels.code }})."
          runbook_url: docs/runbooks/alerts.md#quoratenodesdisagree
      - alert: QuorateAutomationBlocked
        expr: max by (job, namespace) (quorate_finding{code="automation_blocked"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A plan, rebuild, drain, replica move or split cannot proceed."
          runbook_url: docs/runbooks/alerts.md#quorateautomationblocked
      - alert: QuoratePlanStalled
        expr: quorate_plan_state{state="running"} == 1 and ignoring (state) changes(quorate_map_epoch[15m]) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The resharding plan has made no progress for at least 15 minutes."
          runbook_url: docs/runbooks/alerts.md#quorateplanstalled
      - alert: QuoratePlanFailed
        expr: max by (job, namespace) (quorate_plan_state{state="failed"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The latest resharding plan has failed."
          runbook_url: docs/runbooks/alerts.md#quorateplanfailed
  - name: quorate-resources
    rules:
      - alert: QuorateDiskFilling
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanizePercentage }} of its disk left."
          runbook_url: docs/runbooks/alerts.md#quoratediskfilling
      - alert: QuorateNoSpareCapacity
        expr: max by (job, namespace) (quorate_finding{code="no_spare_capacity"}) == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The cluster could not rebuild the replicas of a lost node."
          runbook_url: docs/runbooks/alerts.md#quoratenosparecapacity
      - alert: QuorateDiskFull
        expr: max without (worker) (quorate_disk_low) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node }} has too little disk space for new data."
          runbook_url: docs/runbooks/alerts.md#quoratediskfull
      - alert: QuorateQuotaLow
        expr: max by (job, namespace, prefix) (quorate_quota_used_bytes / quorate_quota_limit_bytes) >= 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The prefix '{{ $labels.prefix }}' uses {{ $value | humanizePercentage }} of its quota."
          runbook_url: docs/runbooks/alerts.md#quoratequotalow
      - alert: QuorateReplicaAwaitsSpace
        expr: sum without (worker) (quorate_replicas_awaiting_space) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node }} has given up {{ $value }} replicas that do not fit on its disk."
          runbook_url: docs/runbooks/alerts.md#quoratereplicaawaitsspace
      - alert: QuorateSlowDisk
        expr: |-
          histogram_quantile(0.99, sum by (job, namespace, node, le) (
            rate(quorate_log_fsync_duration_seconds_bucket[5m])
          )) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1% of fsyncs on {{ $labels.node }} take more than 250 ms."
          runbook_url: docs/runbooks/alerts.md#quorateslowdisk
      - alert: QuorateEventLoopSaturated
        expr: max without (worker) (rate(quorate_event_loop_busy_seconds_total[5m])) > 0.9
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "An event loop of {{ $labels.node }} is over 90% busy."
          runbook_url: docs/runbooks/alerts.md#quorateeventloopsaturated
      - alert: QuorateConnectionsNearLimit
        expr: max without (worker) (quorate_budget_used{resource="connections"} / quorate_budget_limit) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} uses {{ $value | humanizePercentage }} of its client connections."
          runbook_url: docs/runbooks/alerts.md#quorateconnectionsnearlimit
  - name: quorate-protection
    rules:
      - alert: QuorateClockOffset
        expr: abs(quorate_clock_offset_seconds) > 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.node }} is {{ $value | humanizeDuration }} away from the cluster's time."
          runbook_url: docs/runbooks/alerts.md#quorateclockoffset
      - alert: QuorateClusterClocksWrong
        expr: abs(quorate_cluster_timestamp_seconds - timestamp(quorate_cluster_timestamp_seconds)) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Most clocks in the cluster of {{ $labels.node }} are {{ $value | humanizeDuration }} away from that of Prometheus."
          runbook_url: docs/runbooks/alerts.md#quorateclusterclockswrong
      - alert: QuorateCertificateExpiring
        expr: quorate_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.node }} expires within 14 days."
          runbook_url: docs/runbooks/alerts.md#quoratecertificateexpiring
      - alert: QuorateCertificateReloadFailed
        expr: max without (worker) (increase(quorate_tls_reload_failures_total[1h])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} could not load its changed TLS files."
          runbook_url: docs/runbooks/alerts.md#quoratecertificatereloadfailed
      - alert: QuorateAccessDenials
        expr: sum by (job, namespace, reason) (rate(quorate_auth_denials_total[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Requests keep being denied with reason {{ $labels.reason }}."
          runbook_url: docs/runbooks/alerts.md#quorateaccessdenials
      - alert: QuorateLevelDbUnpatched
        expr: max by (job, namespace) (quorate_finding{code="leveldb_unpatched"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A node runs the published LevelDB binding, which does not verify block checksums."
          runbook_url: docs/runbooks/alerts.md#quorateleveldbunpatched
      - alert: QuorateBackupOverdue
        expr: time() - max by (job, namespace) (quorate_backup_last_success_timestamp_seconds) > 25 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "No backup has completed for over a day."
          runbook_url: docs/runbooks/alerts.md#quoratebackupoverdue
      - alert: QuorateRestorePointOverdue
        expr: min by (job, namespace) (quorate_restore_point_age_seconds - 3 * quorate_restore_point_interval_seconds) > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The continuous backup has stopped writing restore points."
          runbook_url: docs/runbooks/alerts.md#quoraterestorepointoverdue
      - alert: QuorateBackupCorrupt
        expr: >-
          max by (job, namespace) (quorate_finding{code="backup_corrupt"}) == 1
          or time() - max by (job, namespace) (quorate_backup_corruption_timestamp_seconds != 0) < 6 * 3600
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The continuous backup has found a corrupt or missing file."
          runbook_url: docs/runbooks/alerts.md#quoratebackupcorrupt
      - alert: QuorateVerificationDifferences
        expr: max by (job, namespace) (quorate_verification_shards{result="differences"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Verification has found corrupt or different replicas in {{ $value }} of the shards."
          runbook_url: docs/runbooks/alerts.md#quorateverificationdifferences
      - alert: QuorateVerificationOverdue
        expr: time() - max by (job, namespace) (quorate_verification_oldest_timestamp_seconds and quorate_verification_overdue == 1)
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A shard has not been verified for {{ $value | humanizeDuration }}."
          runbook_url: docs/runbooks/alerts.md#quorateverificationoverdue
      - alert: QuorateCollectionNearLimit
        expr: sum by (job, namespace) (increase(quorate_redis_collection_near_limit_total[1h])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A Redis collection has reached 80% of the value limit."
          runbook_url: docs/runbooks/alerts.md#quoratecollectionnearlimit
      - alert: QuorateMirrorLagging
        expr: quorate_mirror_lag_seconds > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The mirror is {{ $value | humanizeDuration }} behind."
          runbook_url: docs/runbooks/alerts.md#quoratemirrorlagging
      - alert: QuorateRestoreUnfinished
        expr: max by (job, namespace) (quorate_restore_in_progress) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A restore has kept the cluster closed for an hour."
          runbook_url: docs/runbooks/alerts.md#quoraterestoreunfinished
