# Early takeover with one synchronous standby, as under an operator. Member keys do not expire.
scope: demo
name: pg-0
restapi: {listen: "127.0.0.1:8008"}
kubernetes: {labels: {application: regnal}, heartbeat_secret: simulated}
postgresql:
  listen: 127.0.0.1:5432
  data_dir: data
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
bootstrap:
  dcs:
    synchronous_mode: true
    takeover_after: 2
    postgresql: {use_pg_rewind: true, use_slots: true}
