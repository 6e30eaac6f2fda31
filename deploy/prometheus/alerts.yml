# Alerts for Regnal clusters. An outage raises one `critical` alert (page the on-call administrator),
# a risk one `warning` (handle today), and routine work none. While a cluster is down, its risks
# are withheld. Each description says what to do.
#
#   global: {scrape_interval: 15s, evaluation_interval: 15s}
#   rule_files: [alerts.yml]
#   scrape_configs:
#     - job_name: regnal
#       static_configs: [{targets: ["10.0.0.1:8008", "10.0.0.2:8008", "10.0.0.3:8008"]}]
groups:
  # One group, because Prometheus evaluates its rules in order.
  - name: regnal
    rules:
      # The member behind each target, and when it last responded. It is remembered for as long
      # as the target is configured.
      - record: regnal:member
        expr: >-
          topk by (job, instance) (1,
            max by (job, instance, scope, citus_group, name) (timestamp(patroni_primary))
            or last_over_time(regnal:member[1h]) and on (job, instance) up == 0)

      # The findings of the members that read the DCS, or of all members if none does.
      - record: regnal:finding
        expr: >-
          group by (scope, citus_group, code, subject, level) (
            regnal_cluster_finding{level!="note", code!~"DCS_UNREACHABLE|PAUSED"}
            or regnal_cluster_finding{code="DCS_UNREACHABLE"} unless on (scope, citus_group) (
              regnal_cluster_verdict
              unless on (job, instance) regnal_cluster_finding{code="DCS_UNREACHABLE"}))

      # The verdict is "down", or no member that Prometheus reaches shows a sign of a primary.
      - record: regnal:down
        expr: >-
          group by (scope, citus_group) (
            regnal_cluster_verdict == 2
            or regnal:member unless on (scope, citus_group) (
              regnal_cluster_verdict == 0
              or patroni_primary == 1 or patroni_standby_leader == 1
              or patroni_postgres_streaming - patroni_cluster_unlocked > 0
              or patroni_postgres_streaming + patroni_failsafe_mode_is_active > 1
              or patroni_postgres_streaming + patroni_is_paused > 1))

      # A risk is named by its code if it has a remedy of its own.
      - record: regnal:risk
        labels: {kind: check}
        expr: >-
          label_replace(regnal:finding{code=~"ARCHIVING_FAILS|BACKUPS_UNKNOWN|BACKUP_TOO_OLD|NO_BACKUP|WAL_MISSING|WAL_UNARCHIVED|CERTIFICATE_.*|CHECKS_FAIL|CITUS_PROBLEM|DATABASE_.*|MULTIXACTS_.*|DISK_SPACE_LOW|DIVERGED_WAL_LARGE|INODES_LOW|JOURNAL_NOT_WRITTEN|EXTENSION_MISSING|LIBRARY_MISSING|HUGE_PAGES_MISSING|OTHER_COLLATIONS|FSYNC_OFF|REMOTE_WRITE|SYNCHRONOUS_MODE_UNSET|SLOT_AT_RISK|SLOT_RETAINS_WAL|TRANSACTION_IDS_LOW"},
            "risk", "$1", "code", "(.*)")

      # Otherwise it is named by the member that it concerns, except in the first hours of a clone.
      - record: regnal:risk
        labels: {kind: member}
        expr: >-
          label_replace(
            regnal:finding{subject!~"cluster|DCS|synchronous mode|takeover|sites"}
            unless on (scope, citus_group, code) regnal:risk{kind="check"}
            unless on (scope, citus_group, code, subject) label_replace(
              label_replace(patroni_postgres_state == 4 unless patroni_postgres_state offset 12h == 4,
                "subject", "$1", "name", "(.*)"),
              "code", "MEMBER_UNAVAILABLE", "", ""),
            "risk", "$1", "subject", "(.*)")

      # The remaining findings concern the failover.
      - record: regnal:risk
        labels: {kind: cluster, risk: failover}
        expr: >-
          regnal:finding{subject=~"cluster|DCS|synchronous mode|takeover|sites"}
          unless on (scope, citus_group, code) regnal:risk{kind="check"}

      # The members for which another alert speaks.
      - record: regnal:reported_member
        expr: >-
          regnal:member and on (scope, citus_group) regnal:down
          or regnal:member and on (scope, citus_group, name)
          label_replace(regnal:risk{kind="member"}, "name", "$1", "risk", "(.*)")

      - alert: ClusterIsDown
        expr: regnal:down
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }}
            {{- $of := printf "scope=%q, citus_group=%q" $labels.scope $labels.citus_group }}
            {{- if printf "regnal_cluster_verdict{%s} == 2" $of | query }} is down
            {{- else if printf "patroni_primary{%s}" $of | query }} may be down: no member that responds is a primary
            {{- else }} may be down: no member responds to Prometheus{{ end }}
            {{- range printf "regnal:finding{%s}" $of | query | sortByLabel "subject" | sortByLabel "code" | sortByLabel "level" }};
            {{ .Labels.code }} ({{ .Labels.subject }}){{ end }}
          description: >-
            `regnalctl list` shows the state and the remedy, and `regnalctl explain` reports what
            happened. If no member responds, check the hosts and the network first.

      - alert: ClusterHasTwoPrimaries
        expr: sum by (scope, citus_group) (patroni_primary) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} members of {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} report that they are the primary"
          description: >-
            Route clients only to the leader shown by `regnalctl list`, and stop PostgreSQL on the
            other primary. Keep its data directory: it may contain rows that no other member has.

      - alert: ClusterIsAtRisk
        # A member's alert includes the findings about the failover, which usually follow from it.
        # Members are stopped on purpose during a pause.
        expr: >-
          group by (scope, citus_group, risk) (
            regnal:risk{kind="check"}
            or (regnal:risk{kind="member"} or on (scope, citus_group) regnal:risk{kind="cluster"})
            unless on (scope, citus_group) patroni_is_paused == 1)
          unless on (scope, citus_group) (regnal:down or sum by (scope, citus_group) (patroni_primary) > 1)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is at risk
            {{- $of := printf "scope=%q, citus_group=%q" $labels.scope $labels.citus_group }}
            {{- $own := printf "regnal:risk{%s, risk=%q}" $of $labels.risk | query }}
            {{- range $own | sortByLabel "subject" | sortByLabel "code" }};
            {{ .Labels.code }} ({{ .Labels.subject }}){{ end }}
            {{- if eq ($own | first | label "kind") "member" }}
            {{- range printf "regnal:risk{%s, kind='cluster'}" $of | query | sortByLabel "code" }};
            {{ .Labels.code }} ({{ .Labels.subject }}){{ end }}{{ end }}
          description: >-
            `regnalctl list` describes the findings, their effects and their remedies.

      - alert: ClusterFailedOver
        expr: max by (scope, citus_group) (max_over_time(regnal_last_failover_time[1h]) > 0) > time() - 3600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has replaced a failed leader"
          description: >-
            `regnalctl explain` reports the cause, the outage, and whether commits may be lost.

      - alert: CommitsWereLost
        expr: max by (scope, citus_group) (max_over_time(regnal_lost_commits[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has lost acknowledged commits in a failover: {{ $value }} are known"
          description: >-
            `regnalctl explain` reports the loss, and where the WAL of those commits is kept. The
            alert ends when you acknowledge the incident, which `regnalctl incidents` lists.

      - alert: MemberDoesNotAnswer
        expr: up{job="regnal"} == 0 unless on (job, instance) regnal:reported_member
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape the daemon at {{ $labels.instance }}"
          description: >-
            Check the daemon, the firewall and the certificate. If the member was retired, remove
            the target.

      - alert: PostgresRestartsAgainAndAgain
        # The start time is 0 while the server is down.
        expr: >-
          changes((patroni_postmaster_start_time > 0)[15m:15s]) > 3
          unless on (scope, citus_group) regnal:down
        labels: {severity: warning}
        annotations:
          summary: "PostgreSQL on {{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} started {{ $value }} times in 15 minutes"
          description: >-
            Check the PostgreSQL log and the kernel log (out of memory, disk errors). `regnalctl
            incidents` lists the recorded incidents.

      - alert: ReplicaIsFarBehind
        expr: >-
          (max by (scope, citus_group) (patroni_xlog_location > 0 or patroni_xlog_received_location)
          - on (scope, citus_group) group_right () (patroni_xlog_replayed_location > 0)) > 1e9
          unless on (job, instance) (
            regnal:reported_member or patroni_xlog_paused + patroni_postgres_in_archive_recovery > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is {{ $value | humanize1024 }}B behind"
          description: >-
            The replica serves stale data, and its promotion would be slow. Check for a long query
            that blocks replay, a slow disk, or a slow network.

      - alert: ReplicaDoesNotStream
        expr: >-
          patroni_postgres_in_archive_recovery == 1
          unless on (job, instance) (regnal:reported_member or patroni_xlog_paused == 1)
          unless on (scope, citus_group) patroni_is_paused == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is not streaming"
          description: >-
            The replica receives only archived WAL. Its PostgreSQL log has the cause.

      - alert: ReplayIsPaused
        expr: patroni_xlog_paused == 1 unless on (job, instance) regnal:reported_member
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} in {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has paused WAL replay"
          description: >-
            The replica serves stale data. Resume replay with `SELECT pg_wal_replay_resume()`.

      - alert: AutomaticFailoverIsOff
        expr: max by (scope, citus_group) (patroni_is_paused) == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is paused"
          description: >-
            Automatic failover is disabled. Run `regnalctl resume` when the maintenance is finished.

      - alert: RestartIsPending
        expr: max by (scope, citus_group) (patroni_pending_restart) == 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has members that need a restart"
          description: >-
            `regnalctl list --extended` gives the reasons, and `regnalctl roll restart --pending`
            restarts the members in turn.

      - alert: NobodyTakesWhatIsPublished
        expr: min by (scope, citus_group, consumer) (regnal_outbox_up) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} of {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} is not being delivered"
          description: >-
            The log of each member whose `regnal_outbox_up` is 0 has the error. Undelivered records
            stay in the journal until retention removes them.

      - alert: PublishedRecordsWereLost
        expr: sum by (scope, citus_group, consumer) (increase(regnal_outbox_lost_records_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumer }} of {{ $labels.scope }}{{ with $labels.citus_group }}/{{ . }}{{ end }} has lost {{ $value | humanize }} records"
          description: >-
            The records were removed from the journal before they were delivered. Increase
            `journal.max_size`.
