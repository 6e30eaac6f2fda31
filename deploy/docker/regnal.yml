# Configuration of a member in a container. PATRONI_NAME, the connect addresses, the DCS hosts and
# the passwords come from the environment (docker-compose.yml).
scope: demo

restapi:
  listen: 0.0.0.0:8008

bootstrap:
  dcs:
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    # No limit, so a failover can lose any number of commits that waited for no standby.
    # Set one, such as 1048576, if you turn synchronous_mode off.
    maximum_lag_on_failover: 1000000000000000
    synchronous_mode: quorum
    takeover_after: 2
    failsafe_mode: true
    postgresql:
      use_pg_rewind: true
      use_slots: true
      parameters:
        # The WAL retained for a member or consumer that is down. Set it as high as the disk allows.
        max_slot_wal_keep_size: 10GB
  initdb:
    - encoding: UTF8
    - data-checksums

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /var/lib/regnal/data
  bin_dir: /usr/lib/postgresql/15/bin
  pgpass: /var/lib/regnal/pgpass
  authentication:
    superuser:
      username: postgres
    replication:
      username: replicator
    rewind:
      username: rewind_user
  parameters:
    unix_socket_directories: /tmp
  pg_hba:
    - local all all peer
    - host replication replicator all scram-sha-256
    - host all all all scram-sha-256

journal:
  dir: /var/lib/regnal/journal
