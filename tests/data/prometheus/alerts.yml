# For `promtool test rules`: what fires, and what does not.
rule_files: [../../../deploy/prometheus/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster, and a failover of half a minute
    interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="demo",name="pg1"}', values: 1x40 0x100}
      - {series: 'patroni_primary{scope="demo",name="pg2"}', values: 0x42 1x98}
      - {series: 'patroni_standby_leader{scope="demo",name="pg1"}', values: 0x140}
      - {series: 'patroni_standby_leader{scope="demo",name="pg2"}', values: 0x140}
      - {series: 'patroni_postgres_running{scope="demo",name="pg1"}', values: 1x40 0x4 1x95}
      - {series: 'patroni_xlog_location{scope="demo",name="pg1"}', values: 9000000000x40 0x100}
      - {series: 'patroni_xlog_location{scope="demo",name="pg2"}', values: 0x42 9000000000x98}
      - {series: 'patroni_xlog_replayed_location{scope="demo",name="pg1"}', values: 0x45 9000000000x95}
      - {series: 'patroni_xlog_replayed_location{scope="demo",name="pg2"}', values: 9000000000x42 0x98}
      - {series: 'patroni_replica{scope="demo",name="pg1"}', values: 0x45 1x95}
      - {series: 'patroni_replica{scope="demo",name="pg2"}', values: 1x42 0x98}
      - {series: 'patroni_postgres_streaming{scope="demo",name="pg1"}', values: 0x45 1x95}
      - {series: 'patroni_postgres_streaming{scope="demo",name="pg2"}', values: 1x42 0x98}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
      - expr: ALERTS{alertstate="firing"}
        eval_time: 34m

  - name: two clusters, one of them without a primary
    interval: 1m
    input_series:
      - {series: 'patroni_primary{scope="demo",name="pg1"}', values: 0x10}
      - {series: 'patroni_primary{scope="demo",name="pg2"}', values: 0x10}
      - {series: 'patroni_primary{scope="far",name="pg1"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="demo",name="pg1"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="demo",name="pg2"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="far",name="pg1"}', values: 1x10}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="ClusterHasNoPrimary",alertstate="firing",scope="demo",severity="critical"}
            value: 1

  - name: two primaries
    interval: 1m
    input_series:
      - {series: 'patroni_primary{scope="demo",name="pg1"}', values: 1x10}
      - {series: 'patroni_primary{scope="demo",name="pg2"}', values: 1x10}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="ClusterHasTwoPrimaries",alertstate="firing",scope="demo",severity="critical"}
            value: 1

  - name: a replica far behind, in a standby cluster too
    interval: 1m
    input_series:
      - {series: 'patroni_xlog_location{scope="demo",name="pg1"}', values: 0x30}
      - {series: 'patroni_xlog_location{scope="demo",name="pg2"}', values: 0x30}
      - {series: 'patroni_xlog_received_location{scope="demo",name="pg1"}', values: 9000000000x30}
      - {series: 'patroni_xlog_received_location{scope="demo",name="pg2"}', values: 9000000000x30}
      - {series: 'patroni_xlog_replayed_location{scope="demo",name="pg1"}', values: 9000000000x30}
      - {series: 'patroni_xlog_replayed_location{scope="demo",name="pg2"}', values: 5000000000x30}
      - {series: 'patroni_replica{scope="demo",name="pg1"}', values: 0x30}
      - {series: 'patroni_replica{scope="demo",name="pg2"}', values: 1x30}
    alert_rule_test:
      - alertname: ReplicaIsFarBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: {scope: demo, name: pg2, severity: warning}
            exp_annotations:
              summary: pg2 in demo is 3.725GiB behind
              description: >-
                A replica that exceeds `maximum_lag_on_failover` cannot take over. Check for a long
                query that blocks replay, a slow disk, or a slow network.

  - name: the findings of the verdict, once for each cluster
    interval: 1m
    input_series:
      - {series: 'regnal_cluster_finding{scope="demo",name="pg1",code="TOO_FEW_SYNCHRONOUS_STANDBYS",level="warning",subject="synchronous mode"}', values: 1x30}
      - {series: 'regnal_cluster_finding{scope="demo",name="pg1",code="MEMBER_ABSENT",level="warning",subject="pg3"}', values: 1x30}
      - {series: 'regnal_cluster_finding{scope="demo",name="pg2",code="MEMBER_ABSENT",level="warning",subject="pg3"}', values: 1x30}
      - {series: 'regnal_cluster_finding{scope="far",name="pg1",code="RESTART_PENDING",level="note",subject="pg1"}', values: 1x30}
      - {series: 'regnal_cluster_verdict{scope="demo",name="pg1"}', values: 1x30}
      - {series: 'regnal_cluster_verdict{scope="stuck",name="pg1"}', values: 2x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="NoSynchronousStandby",alertstate="firing",scope="demo",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="ClusterIsAtRisk",alertstate="firing",scope="demo",code="MEMBER_ABSENT",subject="pg3",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="ClusterHasNoPrimary",alertstate="firing",scope="stuck",severity="critical"}
            value: 1

  - name: archiving that fails, and a backup that is too old
    interval: 1m
    input_series:
      - {series: 'regnal_archiving_fails{scope="demo",name="pg1"}', values: 1x30}
      - {series: 'regnal_archiving_fails{scope="far",name="pg1"}', values: 0x30}
      - {series: 'regnal_backups_in_order{scope="demo",name="pg1",why="there is no backup; make one"}', values: 0x30}
      - {series: 'regnal_backups_in_order{scope="far",name="pg1"}', values: 1x30}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 25m
        exp_samples:
          - labels: ALERTS{alertname="ArchivingFails",alertstate="firing",scope="demo",name="pg1",severity="warning"}
            value: 1
          - labels: ALERTS{alertname="BackupsAreNotInOrder",alertstate="firing",scope="demo",name="pg1",why="there is no backup; make one",severity="warning"}
            value: 1

  - name: standbys that cannot take over early
    interval: 1m
    input_series:
      - {series: 'regnal_takeover_possible{scope="demo",name="pg1",why="there is no synchronous standby"}', values: 0x30}
      - {series: 'regnal_takeover_possible{scope="far",name="pg1"}', values: 1x30}
    alert_rule_test:
      - alertname: StandbysWaitForTheLease
        eval_time: 20m
        exp_alerts:
          - exp_labels: {scope: demo, name: pg1, severity: warning, why: there is no synchronous standby}
            exp_annotations:
              summary: Standbys of demo cannot take over early
              description: >-
                If pg1 were lost, writes would be unavailable until its lease expires, despite
                `takeover_after`: there is no synchronous standby.
