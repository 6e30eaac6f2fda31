# For `promtool test rules`: the cases that the recordings beside this file do not cover.
rule_files: [../../../deploy/prometheus/alerts.yml]
evaluation_interval: 1m

tests:
  - name: Patroni's members, a standby cluster, and the groups of Citus
    interval: 1m
    input_series:
      - {series: 'patroni_primary{instance="demo-pg1",scope="demo",name="pg1"}', values: 0x20}
      - {series: 'patroni_standby_leader{instance="demo-pg1",scope="demo",name="pg1"}', values: 0x20}
      - {series: 'patroni_primary{instance="far-pg1",scope="far",name="pg1"}', values: 0x20}
      - {series: 'patroni_standby_leader{instance="far-pg1",scope="far",name="pg1"}', values: 1x20}
      - {series: 'patroni_primary{instance="citus0-pg1",scope="citus",citus_group="0",name="pg1"}', values: 1x20}
      - {series: 'patroni_standby_leader{instance="citus0-pg1",scope="citus",citus_group="0",name="pg1"}', values: 0x20}
      - {series: 'patroni_primary{instance="citus1-pg1",scope="citus",citus_group="1",name="pg1"}', values: 0x20}
      - {series: 'patroni_standby_leader{instance="citus1-pg1",scope="citus",citus_group="1",name="pg1"}', values: 0x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing",alertname="ClusterIsDown",scope="demo",severity="critical"}', value: 1}
          - {labels: 'ALERTS{alertstate="firing",alertname="ClusterIsDown",scope="citus",citus_group="1",severity="critical"}', value: 1}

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
                The replica serves stale data, and its promotion would be slow. Check for a long
                query that blocks replay, a slow disk, or a slow network.

  - name: lasting risks do not hide the loss of a member
    interval: 1m
    input_series:
      - {series: 'regnal_cluster_finding{instance="demo-pg1",scope="demo",name="pg1",code="SYNCHRONOUS_MODE_UNSET",level="warning",subject="cluster"}', values: 1x20}
      - {series: 'regnal_cluster_finding{instance="demo-pg1",scope="demo",name="pg1",code="NO_BACKUP",level="warning",subject="pg1"}', values: 1x20}
      - {series: 'regnal_cluster_finding{instance="demo-pg1",scope="demo",name="pg1",code="DISK_SPACE_LOW",level="warning",subject="pg1"}', values: 1x20}
      - {series: 'regnal_cluster_finding{instance="demo-pg1",scope="demo",name="pg1",code="DISK_SPACE_LOW",level="warning",subject="pg2"}', values: 1x20}
      - {series: 'regnal_cluster_finding{instance="demo-pg1",scope="demo",name="pg1",code="MEMBER_ABSENT",level="warning",subject="pg3"}', values: 1x20}
      - {series: 'regnal_cluster_finding{instance="demo-pg1",scope="demo",name="pg1",code="DCS_MAJORITY",level="warning",subject="cluster"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing",alertname="ClusterIsAtRisk",scope="demo",risk="SYNCHRONOUS_MODE_UNSET",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertstate="firing",alertname="ClusterIsAtRisk",scope="demo",risk="NO_BACKUP",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertstate="firing",alertname="ClusterIsAtRisk",scope="demo",risk="DISK_SPACE_LOW",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertstate="firing",alertname="ClusterIsAtRisk",scope="demo",risk="pg3",severity="warning"}', value: 1}

  - name: a long clone
    interval: 1m
    input_series:
      - {series: 'regnal_cluster_finding{instance="demo-pg1",scope="demo",name="pg1",code="MEMBER_UNAVAILABLE",level="warning",subject="pg4"}', values: 1x20}
      - {series: 'patroni_postgres_state{instance="demo-pg4",scope="demo",name="pg4"}', values: 4x20}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m

  - name: a forgotten pause
    interval: 1m
    input_series:
      - {series: 'patroni_is_paused{instance="demo-pg1",scope="demo",name="pg1"}', values: 1x250}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 245m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing",alertname="AutomaticFailoverIsOff",scope="demo",severity="warning"}', value: 1}

  - name: a cluster whose targets were removed
    interval: 1m
    input_series:
      - {series: 'patroni_primary{instance="demo-pg1",scope="demo",name="pg1"}', values: 1x5 stale}
      - {series: 'patroni_standby_leader{instance="demo-pg1",scope="demo",name="pg1"}', values: 0x5 stale}
      - {series: 'up{instance="demo-pg1"}', values: 1x5 0x5 stale}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m

  - name: an address that another cluster has had
    interval: 1m
    input_series:
      - {series: 'up{instance="d"}', values: 1x5 stale _x3 1x5 0x20}
      - {series: 'patroni_primary{instance="d",scope="old",name="pg1"}', values: 1x5 stale}
      - {series: 'patroni_primary{instance="d",scope="demo",name="pg4"}', values: _x10 0x5 stale}
      - {series: 'patroni_primary{instance="a",scope="demo",name="pg1"}', values: 1x40}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m

  - name: a clone that hangs
    interval: 5m
    input_series:
      - {series: 'regnal_cluster_finding{scope="demo",code="MEMBER_UNAVAILABLE",level="warning",subject="pg4"}', values: _x140 1x10}
      - {series: 'patroni_postgres_state{scope="demo",name="pg4"}', values: 4x150}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 745m
        exp_samples:
          - {labels: 'ALERTS{alertstate="firing",alertname="ClusterIsAtRisk",scope="demo",risk="pg4",severity="warning"}', value: 1}
