# Other words for the subject of a section. The search ranks them like its heading.

configuration.md:
  apply-changes-to-a-members-file: >-
    Apply changes to patroni.yml; regnal.yml; reload; restart
  choose-the-synchronous-standbys: >-
    Choose the sync standby; use multiple sync and async replicas
  tune-the-failover-time: >-
    Tune the failover time; ttl, loop_wait and retry_timeout
  make-failovers-less-sensitive: >-
    What triggers a failover, and how to make it less sensitive
  change-a-postgresql-parameter: >-
    Change max_connections, shared_buffers, another PostgreSQL parameter
  install-an-extension: >-
    Install an extension; shared_preload_libraries
  different-settings-on-the-primary-and-the-replicas: >-
    Different parameters, pg_hba rules on the primary and the replicas
  precedence-of-postgresql-parameters: >-
    postgresql.conf is overwritten; precedence of ALTER SYSTEM, the file and the DCS
  listen-and-connect-addresses: >-
    listen and connect_address; NAT, Docker; a separate replication network
  prevent-a-replica-from-becoming-leader: >-
    Prevent a replica from becoming leader; disable failover to a member
  cascading-replication: >-
    Cascading replication; replicatefrom
  a-replica-for-reporting: >-
    A read-only replica for reporting, analytics
  permanent-replication-slots: >-
    Permanent replication slots for an external standby, pg_receivewal
  set-initdb-options: >-
    Set initdb options; locale, encoding and WAL segment size
  choose-how-replicas-are-created: >-
    Create replicas with pgBackRest, a script, pg_basebackup options
  bootstrap-a-new-cluster-from-another-clusters-backup: >-
    Custom bootstrap; create a new cluster from another cluster's backup
  run-a-script-after-initdb: >-
    Run SQL; a script after initdb; post_bootstrap (post_init)
  configure-a-load-balancer: >-
    Configure HAProxy, another load balancer
  a-callback-does-not-run: >-
    A callback script such as on_role_change is not called; does not work
  convert-an-existing-postgresql-server: >-
    Convert an existing standalone PostgreSQL server; take over an existing data directory

logical-slots.md:
  a-permanent-logical-slot-is-missing: >-
    A permanent logical slot is not created; is lost after a switchover

operate.md:
  pause: >-
    Pause; turn off automatic failover
  restart-all-members: >-
    Restart all members; order, waiting and failed restarts
  schedule-a-restart: >-
    Schedule a restart; cancel it
  change-a-members-address: >-
    Change a member's IP address, host name
  upgrade-regnal: >-
    Upgrade Regnal; update the daemon to a new version
  a-roll-does-not-continue: >-
    A roll stops, does not start
  move-a-data-directory-aside: >-
    move the data directory away

regnalctl.md:
  run-regnalctl-remotely: >-
    Run regnalctl remotely, with DCS credentials, TLS

restore.md:
  disaster-recovery-after-the-loss-of-all-hosts: >-
    Disaster recovery; restore the cluster from a backup after all members; hosts are lost

stores.md:
  how-many-nodes-are-needed: >-
    How many nodes are needed, and is a witness required
  maintain-etcds-servers: >-
    Change etcd hosts; restart; upgrade etcd
  enable-etcd-authentication: >-
    Enable etcd authentication; user, role and password
  restart-the-consul-agent-without-a-failover: >-
    Restart, upgrade the Consul agent without a failover
  kubernetes-rbac: >-
    Kubernetes RBAC; service account and role

troubleshoot.md:
  a-failed-member-is-still-listed-as-running: >-
    Stale status; a dead node is still listed as running
  force-a-failover: >-
    Manual failover; force the promotion of a replica
  the-leader-and-the-synchronous-standby-are-both-down: >-
    The leader and the synchronous standby are both down, lost
  delete-a-cluster-from-the-dcs: >-
    Delete a cluster from etcd, another DCS
  the-new-leader-is-still-read-only: >-
    the promotion waits for PostgreSQL to replay its remaining WAL; the new leader is still
    read-only
  an-unexpected-failover: >-
    Unexpected failover, demotion
  postgresql-received-a-shutdown-request: >-
    received fast, immediate shutdown request
  the-oom-killer-kills-postgresql: >-
    Out of memory; the OOM killer kills PostgreSQL
  clocks-differ-between-hosts: >-
    The system time changes; clocks differ (NTP)
  the-daemon-did-not-run: >-
    Loop time exceeded; The daemon did not run
  error-communicating-with-dcs: >-
    Error communicating with DCS; No response from the DCS
  etcd-rejects-the-credentials: >-
    etcd; authentication failed, user name is empty; bad certificate
  etcd-has-lost-its-quorum: >-
    etcdserver; request timed out; etcd has lost its quorum
  the-daemon-exits-at-startup: >-
    The daemon exits at startup; its systemd service fails
  systemd-start-operation-timed-out: >-
    systemd; start operation timed out; the service stays activating
  postgresqls-programs-are-not-found: >-
    pg_controldata, initdb, pg_ctl not found
  a-member-stays-down: >-
    A member stays down; a replica shows start failed
  failed-to-start-postgres: >-
    failed to start postgres; PostgreSQL exited during startup
  another-server-is-already-running: >-
    lock file "postmaster.pid" already exists; Address already in use
  postgresqlconf-is-missing: >-
    postgresql.conf; postgresql.base.conf is missing; config_dir on Debian and Ubuntu
  data-directory-has-invalid-permissions: >-
    data directory has invalid permissions; wrong ownership
  the-data-directory-was-deleted: >-
    data directory lost
  the-database-system-is-starting-up: >-
    the database system is starting up; a replica is stuck in starting
  rejoin-automatically-after-a-failover: >-
    The old primary does not rejoin automatically; pg_rewind is not run
  diverged-from-the-leaders-history: >-
    requested timeline is not a child of this server's history; requested starting point is not in
    this server's history
  invalid-record-length: >-
    invalid record length; record with incorrect prev-link
  what-reinit-deletes: >-
    What reinit deletes; tablespaces and a separate WAL directory
  a-member-is-stuck-in-creating-replica: >-
    A member is stuck in creating replica; pg_basebackup is slow
  the-clone-of-a-large-database-fails: >-
    Creating a replica of a large database fails; WAL is missing after a reinit
  a-replica-is-running-but-not-streaming: >-
    A replica is running but not streaming; replication does not resume after a failover
  inactive-replication-slots-on-a-replica: >-
    Inactive, unused replication slots on a replica
  no-space-left-on-device: >-
    No space left on device; the leader's; every member's disk is full
  pg_wal-keeps-growing: >-
    pg_wal keeps growing; WAL files are not archived; deleted
  the-leaders-storage-stops-responding: >-
    The journal's disk has not responded; clients cannot use PostgreSQL
  password-authentication-failed: >-
    password authentication failed; the daemon cannot log in to PostgreSQL
  connection-refused: >-
    Connection refused on port 5432, 8008
  haproxy-shows-replicas-as-down: >-
    HAProxy shows replicas as DOWN; a health check returns 503
  regnalctl-list-is-incomplete: >-
    regnalctl list is empty, a member is missing; the cluster is uninitialized
  tls-errors-of-the-rest-api: >-
    REST API SSL errors; certificate verify failed, unknown CA, wrong version number
  a-switchover-does-not-complete: >-
    Switchover failed; 503, Switchover status unknown
  no-replica-becomes-sync-standby: >-
    can not find sync_standby; no replica becomes Sync Standby
  the-rest-api-denies-access: >-
    no auth header received; Access is denied
  a-parameter-change-has-no-effect: >-
    Pending restart; a parameter change has no effect
  the-data-is-corrupt: >-
    data directory corruption, checksum errors
  fe_sendauth-no-password-supplied: >-
    pgpass is not writable
