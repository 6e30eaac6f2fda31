# Failsafe mode with one synchronous standby and early takeover, on Consul.
scope: demo
name: pg1
restapi: {listen: "127.0.0.1:8008"}
consul: {host: "127.0.0.1:8500"}
postgresql:
  listen: 127.0.0.1:5432
  data_dir: data
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
bootstrap:
  dcs:
    failsafe_mode: true
    synchronous_mode: true
    takeover_after: 2
    postgresql: {use_pg_rewind: true, use_slots: true}
