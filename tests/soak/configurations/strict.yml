# Strict synchronous mode with the shortest lease, on ZooKeeper.
scope: demo
name: pg1
restapi: {listen: "127.0.0.1:8008"}
zookeeper: {hosts: ["127.0.0.1:2181"]}
postgresql:
  listen: 127.0.0.1:5432
  data_dir: data
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
bootstrap:
  dcs:
    ttl: 20
    loop_wait: 5
    retry_timeout: 5
    synchronous_mode: true
    synchronous_mode_strict: true
    postgresql: {use_pg_rewind: true, use_slots: true}
