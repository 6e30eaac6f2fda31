# One of three members for a trial cluster on one machine. regnal0.yml, regnal1.yml and regnal2.yml
# differ in name, ports and directories. They need etcd on 127.0.0.1:2379. With three etcd servers,
# write `hosts: [etcd1:2379, etcd2:2379, etcd3:2379]` instead of `host`.
#
#   regnal run examples/regnal1.yml              as an unprivileged user: PostgreSQL refuses root
#   regnalctl -c examples/regnal1.yml list
#
# Patroni options have the same meaning in Regnal. docs/options.md lists them.
scope: batman
name: regnal1

restapi:
  listen: 127.0.0.1:8009
  connect_address: 127.0.0.1:8009

etcd3:
  host: 127.0.0.1:2379

# Written to the DCS when the cluster is created. Use `regnalctl edit-config` for later changes.
bootstrap:
  dcs:
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    maximum_lag_on_failover: 1048576
    postgresql:
      use_pg_rewind: true
      use_slots: true
      parameters:
        max_connections: 100
        max_slot_wal_keep_size: 10GB
  initdb:
    - encoding: UTF8
    - data-checksums

postgresql:
  listen: 127.0.0.1:5433
  connect_address: 127.0.0.1:5433
  data_dir: data/regnal1
  # bin_dir: /usr/lib/postgresql/15/bin      when the binaries are not in the PATH
  pgpass: /tmp/pgpass1
  # Every local user can log in with these public passwords, and use the REST API. On a shared
  # machine, run `regnal demo --keep` instead, which is private.
  authentication:
    superuser:
      username: postgres
      password: change-me
    replication:
      username: replicator
      password: change-me-too
    rewind: # needed only if pg_rewind should not connect as the superuser
      username: rewind_user
      password: change-me-as-well
  parameters:
    unix_socket_directories: /tmp
  pg_hba:
    - local all all scram-sha-256
    - host replication replicator 127.0.0.1/32 scram-sha-256
    - host all all 127.0.0.1/32 scram-sha-256

# Regnal only. The journal records every decision. Keep it outside the data directory.
journal:
  dir: data/regnal1.journal
