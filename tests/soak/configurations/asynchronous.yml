# Asynchronous mode, as in a migrated cluster. examples/regnal0.yml has the mode of a new cluster.
scope: batman
name: regnal0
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
    synchronous_mode: false
    postgresql: {use_pg_rewind: true, use_slots: true}
