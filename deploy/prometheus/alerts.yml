# Alerts for Regnal clusters. Those on `patroni_` metrics observe single servers, so they also work
# for Patroni, and without the DCS. The others follow the cluster's verdict.
#
#   rule_files: [alerts.yml]
#   scrape_configs:
#     - job_name: regnal
#       static_configs: [{targets: ["10.0.0.1:8008", "10.0.0.2:8008", "10.0.0.3:8008"]}]
#
# Each description says what to do. Severities: `critical` (page the on-call administrator),
# `warning` (handle today), `info` (handle when convenient).
groups:
  - name: postgresql-cluster
    rules:
      - alert: ClusterHasNoPrimary
        expr: >-
          max by (scope, citus_group) (regnal_cluster_verdict) == 2
          or max by (scope, citus_group) (patroni_primary + patroni_standby_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} accepts no writes"
          description: >-
            There is no leader, or it refuses writes. `regnalctl list` shows why, and `regnalctl explain`
            reports what happened.

      - alert: ClusterIsAtRisk
        # The omitted findings have rules of their own.
        expr: >-
          max by (scope, citus_group, code, subject) (regnal_cluster_finding{level!="note",
          code!~"NO_LEADER|NO_WRITES|DCS_UNREACHABLE|PRIMARY_WITHOUT_DCS|PAUSED|NO_EARLY_TAKEOVER|TOO_FEW_SYNCHRONOUS_STANDBYS|CITUS_PROBLEM"})
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is at risk: {{ $labels.code }} ({{ $labels.subject }})"
          description: >-
            `regnalctl list` describes the finding and its remedy.

      - alert: ClusterHasTwoPrimaries
        expr: sum by (scope, citus_group) (patroni_primary) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} members of {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} report that they are the primary"
          description: >-
            Route clients only to the leader shown by `regnalctl list`, and stop PostgreSQL on the
            other primary. Keep its data directory: it may contain rows that no other member has.

      - alert: MemberDoesNotAnswer
        expr: up{job="regnal"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The daemon at {{ $labels.instance }} is not responding"
          description: >-
            PostgreSQL on this host is unmanaged, and the member cannot take over. Check that the
            host is up, and read the end of the service log.

      - alert: PostgresIsDown
        expr: patroni_postgres_running == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is not running"
          description: >-
            `regnalctl list` shows the state and the error, and the PostgreSQL log has the cause. In
            a paused cluster, start it with `regnalctl restart`. Replace an unusable data directory
            with `regnalctl reinit`.

      - alert: PostgresRestartsAgainAndAgain
        expr: changes(patroni_postmaster_start_time[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} started {{ $value }} times in 15 minutes"
          description: >-
            Check the PostgreSQL log and the kernel log (out of memory, disk errors). `regnalctl
            incidents` lists the recorded incidents.

      - alert: StoreDoesNotAnswer
        expr: time() - (patroni_dcs_last_seen > 0) > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has not reached the DCS for {{ $value | humanizeDuration }}"
          description: >-
            There is no failover without the DCS. Writes continue if FailsafeModeIsActive fires too,
            and have stopped if ClusterHasNoPrimary does. Check that the DCS has a quorum and is
            reachable from this host.

      - alert: FailsafeModeIsActive
        expr: max by (scope, citus_group) (patroni_failsafe_mode_is_active) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is running without its DCS"
          description: >-
            Writes continue, but only while every member responds to the primary, and there is no
            failover. Restore the DCS first, and do not restart any member until then.

  - name: postgresql-replication
    rules:
      - alert: ReplicaDoesNotStream
        expr: patroni_replica == 1 and patroni_postgres_streaming == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is not streaming"
          description: >-
            The replica is falling behind or restoring from the archive. `regnalctl list` shows the
            error, and its PostgreSQL log has the cause. If the WAL that it needs was removed, run
            `regnalctl reinit`.

      - alert: ReplicaIsFarBehind
        expr: >-
          (max by (scope, citus_group) (patroni_xlog_location > 0 or patroni_xlog_received_location)
          - on (scope, citus_group) group_right () (patroni_xlog_replayed_location and patroni_replica == 1)) > 1e9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is {{ $value | humanize1024 }}B behind"
          description: >-
            A replica that exceeds `maximum_lag_on_failover` cannot take over. Check for a long
            query that blocks replay, a slow disk, or a slow network.

      - alert: ReplayIsPaused
        expr: patroni_xlog_paused == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has paused WAL replay"
          description: >-
            The replica serves stale data. Resume replay with `SELECT pg_wal_replay_resume()`.

      - alert: NoSynchronousStandby
        expr: >-
          max by (scope, citus_group) (regnal_cluster_finding{code="TOO_FEW_SYNCHRONOUS_STANDBYS"})
          or (sum by (scope, citus_group) (patroni_sync_standby + patroni_quorum_standby) == 0
          and max_over_time(sum by (scope, citus_group) (patroni_sync_standby + patroni_quorum_standby)[6h:1m]) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has too few synchronous standbys"
          description: >-
            Commits have fewer copies than configured, and in strict mode they block.
            Restore a replica; `regnalctl list` shows the state of each.

  - name: postgresql-backups
    rules:
      - alert: ArchivingFails
        expr: regnal_archiving_fails == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} of {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} cannot archive its WAL"
          description: >-
            New changes cannot be restored from backups, and unarchived WAL fills the disk. The
            PostgreSQL log on that host has the output of `archive_command`.

      - alert: BackupsAreNotInOrder
        expr: regnal_backups_in_order == 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "The backups of {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} need attention"
          description: >-
            {{ $labels.why }}. `regnalctl backup` on a member's host lists the backups.

  - name: postgresql-citus
    rules:
      - alert: CitusMetadataNeedsAttention
        expr: regnal_citus_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.scope }}/{{ $labels.citus_group }} reports Citus problems"
          description: >-
            Distributed queries, DDL or shard moves may fail. `regnalctl list` shows each problem,
            such as a group without a primary or a stale row in `pg_dist_node`.

  - name: postgresql-left-behind
    rules:
      - alert: AutomaticFailoverIsOff
        expr: max by (scope, citus_group) (patroni_is_paused) == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is paused"
          description: >-
            Automatic failover is disabled. Run `regnalctl resume` when the maintenance is finished.

      - alert: StandbysWaitForTheLease
        expr: regnal_takeover_possible == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Standbys of {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} cannot take over early"
          description: >-
            If {{ $labels.name }} were lost, writes would be unavailable until its lease expires, despite
            `takeover_after`: {{ $labels.why }}.

      - alert: RestartIsPending
        expr: patroni_pending_restart == 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} needs a restart to apply changed parameters"
          description: >-
            `regnalctl list --extended` lists them, and `regnalctl restart --pending` applies them.

      - alert: NobodyTakesWhatIsPublished
        expr: regnal_outbox_up == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} of {{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is not being delivered"
          description: >-
            The daemon's log has the error. Undelivered records stay in the journal until retention
            removes them.

      - alert: PublishedRecordsWereLost
        expr: increase(regnal_outbox_lost_records_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} of {{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has lost {{ $value | humanize }} records"
          description: >-
            The records were removed from the journal before they were delivered. Increase
            `journal.max_size`.
