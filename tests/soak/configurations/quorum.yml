# Quorum mode with early takeover and without failsafe mode, as in a cluster that 0.4.0 created.
scope: demo
name: pg1
restapi: {listen: "127.0.0.1:8008"}
etcd3: {host: "127.0.0.1:2379"}
postgresql:
  listen: 127.0.0.1:5432
  data_dir: data
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
bootstrap:
  dcs:
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    maximum_lag_on_failover: 1000000000000000
    synchronous_mode: quorum
    takeover_after: 2
    postgresql:
      use_pg_rewind: true
      use_slots: true
      parameters: {max_slot_wal_keep_size: 10GB}
