"""The catalog of reasons for decisions and failures. A reason is a code with
parameters.

The log, REST error bodies, `regnalctl` and `regnal explain` all format a reason with
this module, so they print the same sentence.
"""

import shlex
from collections.abc import Mapping
from typing import TypeAlias

from regnal.messages.base import Value

ParameterValue: TypeAlias = str | int | float | bool | None


class Parameter(Value):
    name: str
    value: ParameterValue


class Reason(Value):
    """A code from `SENTENCES`, with the parameters for its sentence."""

    code: str
    parameters: tuple[Parameter, ...] = ()

    def __str__(self) -> str:
        return format_reason(self.code, {p.name: p.value for p in self.parameters})


def because(code: str, **parameters: ParameterValue) -> Reason:
    """Return a reason with this code, which must be in `SENTENCES`."""
    assert code in SENTENCES, code
    return Reason(
        code=code,
        parameters=tuple(Parameter(name=n, value=v) for n, v in parameters.items()),
    )


def format_reason(code: str, values: Mapping[str, object]) -> str:
    """Format the sentence for a reason code. A parameter named `lsn` is shown in
    PostgreSQL's notation, and `signal` and `status` together are available as `exit`.
    Values between backticks are quoted for a shell.

    Raise KeyError, ValueError or TypeError if the values do not fit the code.
    """
    formatted = {
        name: f"{value >> 32:X}/{value & 0xFFFFFFFF:X}"
        if name == "lsn" and isinstance(value, int)
        else value
        for name, value in values.items()
    }
    if "signal" in values and "status" in values:
        formatted["exit"] = _format_exit(values["signal"], values["status"])
    quoted = {
        name: shlex.quote(value) if isinstance(value, str) else value
        for name, value in formatted.items()
    }
    return "`".join(
        part.format(**(quoted if number % 2 else formatted))
        for number, part in enumerate(SENTENCES[code].split("`"))
    )


def _format_exit(signal: object, status: object) -> str:
    if signal is not None:
        return f"signal {signal}"
    return f"exit status {'unknown' if status is None else status}"


SENTENCES = {
    # Reasons for which a member is or is not chosen in an election.
    "BEST": "is the best candidate",
    "CANDIDATE_LAG": "{member} is {lag} bytes behind, and the limit is {limit}",
    "CANDIDATE_LAGS_TOO_FAR": "its lag exceeds maximum_lag_on_failover",
    "CANDIDATE_BEHIND": "{member} is {lag} bytes behind {best}",
    "CANDIDATE_LOWER_PRIORITY": "{member} has a lower failover_priority than {best}",
    "CANDIDATE_AT_ANOTHER_SITE": "{member} has as much WAL as {best}, but is not at the last leader's site",
    "CANDIDATE_REFUSES_CLIENTS": "{member} has as much WAL as {best}, but refuses every new session",
    "CANDIDATE_REPLAY_STALLED": "{member} has as much WAL as {best}, but does not replay it",
    "CANDIDATE_OTHER_COLLATIONS": "{member} has as much WAL as {best}, but has other collations",
    "CANDIDATE_REFUSES_A_DATABASE": "{member} has as much WAL as {best}, but refuses connections to a database",
    "CANDIDATE_CANNOT_SERVE": (
        "{member} refuses connections to a database, as for a missing locale; to consent, name "
        "it as the candidate and add --accept-collations, or accept_collations in the REST API"
    ),
    "CANDIDATE_NEEDS_CONSENT": (
        "{member} has other collations than the databases ({collations}), so its indexes "
        "would be corrupted until they are rebuilt; to consent, name it as the candidate and "
        "add --accept-collations, or accept_collations in the REST API"
    ),
    "WRAPAROUND": (
        "PostgreSQL refuses all writes to avoid a transaction ID wraparound, because {cause}; "
        "{remedy}"
    ),
    "CANDIDATE_NOFAILOVER": "{member} is tagged nofailover",
    "CANDIDATE_NOT_SYNCHRONOUS": "{member} is not a synchronous standby",
    "CANDIDATE_NOT_STREAMING": "{member} is not streaming and would miss the last WAL records",
    "CANDIDATE_NOT_REACHABLE": "{member} did not respond",
    "CANDIDATE_NOT_RUNNING": "PostgreSQL on {member} is not running",
    "CANDIDATE_STARTING": "PostgreSQL on {member} is starting",
    "CANDIDATE_DIVERGED": "{member} diverged from the cluster's history at {left_at:X} on timeline {timeline}",
    "CANDIDATE_OF_ANOTHER_HISTORY": "{member} has WAL that diverged from the cluster's history",
    "CANDIDATE_TIMELINE": "{member} is on timeline {timeline}, but the cluster is on timeline {wanted}",
    "CANDIDATE_WATCHDOG": "{member} could not be fenced: its guard or watchdog has failed",
    "CANDIDATE_NOT_ASKED_FOR": "{member} is not the requested candidate",
    "CANDIDATE_NOT_IN_FAILSAFE": "{member} is not in the failsafe key",
    "CANDIDATE_BARRED": (
        "the primary on {member} crashed too often; it cannot become the leader until "
        "the incident is acknowledged"
    ),
    "CANDIDATE_LEVEL": "{member} has as much WAL as {best}, which requests the lease first",
    "LEADER_MAY_RETURN": (
        "the leader {leader} was shut down, and {member} lacks its last {lag} bytes of "
        "WAL; the election waits up to ttl for {leader} to return, and {member} may then take "
        "over without them unless synchronous mode forbids that"
    ),
    "LEADER_SILENT": (
        "{member} receives no heartbeats from the leader {leader}, and waits for an early "
        "takeover or for the lease to expire"
    ),
    "MAY_HAVE_MORE": (
        "{other} is reachable and may have WAL that {member} lacks; {member} takes over "
        "without it if {other} does not start within ttl"
    ),
    "GAVE_WAY": "it gave up leadership because its PostgreSQL is not running as a primary",
    "PROMOTION_GIVEN_UP": "gave up leadership because its promotion failed: {error}",
    "TOO_FEW_VOTERS": "too few voters respond to reach a quorum; start the missing members",
    "VOTERS_NOT_READY": (
        "the quorum needs the votes of {members}, which respond but have not reported "
        "their final WAL positions; they may still be reading or replaying WAL"
    ),
    "COMMITS_WAIT": (
        "commits are blocked because there is no synchronous standby "
        "(synchronous_mode_strict); start one, unless one is already starting"
    ),
    "LEADER_KEY_OUTDATED": (
        "the leader key names {leader}, but the sync or history key shows that another member "
        "has led since; check that its daemon is running, which then releases the leader key"
    ),
    "TERM_FORKED": (
        "this member has data from a term of {own} (timeline {own_timeline}), but the DCS records "
        "{holder} (timeline {timeline}), as after a drill or data loss in the DCS; it keeps any "
        "commits that the leader lacks; discard them with `regnalctl reinit {scope} {member}`, or "
        "discard the leader's with `regnalctl failover {scope} --candidate MEMBER` (the most "
        "advanced member of this branch) and check `regnalctl show-config` for lost settings"
    ),
    "TERM_DISPUTED": (
        "this member has data from a term of {own} (timeline {own_timeline}), but the DCS ends "
        "with {holder} (timeline {timeline}); if the DCS was restored from a backup, start the "
        "other members, or run `regnalctl failover {scope} --candidate {member}` and check "
        "`regnalctl show-config` for lost settings; if this member has run under another DCS, as "
        "in a drill, stop its daemon until the cluster has a leader"
    ),
    "LATER_TERM_REPORTED": (
        "{member} has a later term record than the DCS, and may have newer data; "
        "`regnalctl list` shows what to do about that member"
    ),
    "FAILSAFE_GRANT": (
        "{member} may have allowed a primary to continue in failsafe mode, and waits up "
        "to ttl for that permission to expire"
    ),
    "MEMBERS_NOT_STARTED": (
        "the DCS has no cluster, and {members} may have newer data; waiting up to ttl for them"
    ),
    "MEMBERS_NOT_BACK": (
        "the DCS has lost the cluster's keys, and {members} may have newer data; start "
        "them, or fail over to {member} manually"
    ),
    "SYNC_KEY_DELETED": (
        "the sync key is missing from the DCS, and its last known value shows that {member} "
        "may lack acknowledged commits; start or reconnect one of {members}, or accept "
        "the loss with a manual failover"
    ),
    "SYNC_MAY_BE_OUTDATED": (
        "the DCS may have lost the latest list of synchronous standbys, and {members} "
        "may have newer data; if no leader is elected, stop any member that was promoted "
        "outside the cluster, or else fail over manually to the member with the highest "
        "timeline and LSN"
    ),
    "DATA_ARE_ELSEWHERE": (
        "the DCS has no cluster, but there is existing data on {members}; not "
        "bootstrapping a new cluster"
    ),
    "COPY_NOT_SYNCHRONOUS": (
        "this member is not cloned while the sync key lists it, because the copy could "
        "lack acknowledged commits; once the leader has removed it from the key, an "
        "empty data directory is cloned automatically, and reinit can be repeated"
    ),
    "SYNCHRONOUS_DATA_LOST": (
        "{member} has lost its data but is still listed in the sync key, and a new copy "
        "could lack acknowledged commits; if there is no leader, start the other listed "
        "members, or accept the loss with a manual failover or synchronous_mode=off"
    ),
    "PRIMARY_STILL_RUNS": "{member} still runs as primary",
    "PRIMARY_WITHOUT_DAEMON": (
        "PostgreSQL on {member} accepts writes, but its daemon does not respond; start "
        "the daemon, or stop that PostgreSQL"
    ),
    # Policy (docs/configuration.md).
    "FAILOVER_HELD": (
        "automatic failover is suspended because the last one, {incident}, is too recent; "
        "acknowledge it, or fail over manually"
    ),
    "CRASH_LOOP": (
        "the primary on {member} crashed {crashes} times within {seconds:.0f} s; "
        "acknowledge {incident} to let it become the leader again"
    ),
    # The lease.
    "LEASE_ENDING": "the lease expires in {seconds:.1f} s and was not renewed",
    "LEASE_LOST": "the leader key belongs to {holder}",
    "LEASE_GONE": "the leader key is gone",
    "LEADER_REPLACED": "another member may have been the leader since this one was, or this one has returned with older data",
    "STORE_UNREACHABLE": "the DCS is not accessible: {error}",
    "STANDBYS_SILENT": "too few synchronous standbys respond, and they may take over soon",
    # Reasons for which early takeover is unavailable (docs/safety.md).
    "TAKEOVER_VOTERS": "there is no synchronous standby",
    "TAKEOVER_PEER": "the synchronous standby {member} does not run Regnal",
    "TAKEOVER_OLD_MEMBER": (
        "{member} runs Patroni or an earlier release, and this DCS needs the current one on all members"
    ),
    "TAKEOVER_NOFAILOVER": "the tags of all synchronous standbys forbid a failover to them",
    "TAKEOVER_LOCAL_COMMITS": (
        "synchronous_commit lets commits wait for no standby, and the standbys lack over 1 MB"
    ),
    "TAKEOVER_STANDBYS_BEHIND": "every synchronous standby lacks over 1 MB of the leader's WAL",
    "TAKEOVER_WAL_MISSING": (
        "this standby lacks {megabytes:.1f} MB of the leader's WAL, which can contain commits "
        "that waited for no standby; the failover waits for the lease to expire"
    ),
    "TAKEOVER_STANDBY_NAMES": "synchronous_standby_names could not be set",
    "TAKEOVER_STANDBY_PROBLEM": "the synchronous standby {member} is not ready: {problem}",
    "TAKEOVER_REPLAY_STALLED": "the synchronous standby {member} does not replay its WAL",
    "TAKEOVER_REPLAY_BEHIND": "WAL replay on the synchronous standby {member} is far behind",
    "TAKEOVER_VERSION": "it needs PostgreSQL 14 or later",
    "TAKEOVER_UNHEARD": (
        "not all synchronous standbys acknowledge heartbeats; check that their daemons run, "
        "and that UDP passes between all members on the REST API port"
    ),
    "REPLAY_IS_PAUSED": "WAL replay is paused; run SELECT pg_wal_replay_resume() there",
    "REPLAY_IS_DELAYED": (
        "recovery_min_apply_delay delays WAL replay; remove it, or tag that member nosync"
    ),
    "REPLAY_IS_BLOCKED": (
        "the query of process {pid} blocks WAL replay; end it, or lower "
        "max_standby_streaming_delay"
    ),
    # Fencing (docs/safety.md).
    "GUARD_FAILED": "the guard failed: {error}",
    "WATCHDOG_FAILED": "watchdog.mode is required, but the watchdog is not usable: {error}",
    "WATCHDOG_NOT_USABLE": (
        "watchdog.mode is required, but the watchdog timeout of {timeout:.0f} s is not "
        "longer than loop_wait, {loop_wait:.0f} s; raise ttl or lower safety_margin"
    ),
    "DAEMON_STOPS": "its daemon was asked to shut down",
    # PostgreSQL.
    "POSTGRES_CRASHED": "PostgreSQL exited unexpectedly ({exit})",
    "POSTGRES_NOT_RUNNING": "PostgreSQL is not running",
    "START_SLOW": "PostgreSQL does not accept connections yet; see the server log",
    "START_REPLAYS": (
        "PostgreSQL does not accept connections yet; its recovery is at the WAL file {file}"
    ),
    "START_LACKS_WAL": (
        "PostgreSQL does not accept connections yet; its recovery needs the WAL file {file}, "
        "which is not in pg_wal; if neither the leader nor the archive has it, "
        "reinitialize this member"
    ),
    "WAL_UNREADABLE": (
        "could not read the WAL in {directory}: {error}; check that its volume is mounted "
        "and accessible"
    ),
    "SLOW_PRE_PROMOTE": (
        "the promotion waits for the pre_promote script, which has no timeout"
    ),
    "SLOW_PROMOTION": (
        "the promotion waits for PostgreSQL to replay its remaining WAL and end recovery"
    ),
    "SLOW_CHECKPOINT": "waiting for PostgreSQL to complete a checkpoint",
    "SLOW_STOP": (
        "waiting for PostgreSQL to stop; a shutdown waits for before_stop, a checkpoint, "
        "archive_command and the standbys, and in an upgrade for WAL replay"
    ),
    "SLOW_RESTART": "waiting for PostgreSQL to stop and start again; see the server log",
    "SLOW_CRASH_RECOVERY": "waiting for crash recovery in single-user mode",
    "SLOW_REWIND": "waiting for the rewind to finish",
    "SLOW_ARCHIVE": "waiting for the WAL archive: {parameter} has not returned",
    "ARCHIVE_SILENT": (
        "archive_command hangs, and the unarchived WAL files could not be copied; see the "
        "daemon's log"
    ),
    "RECOVERY_LONG": "crash recovery would replay at least {megabytes} MB of WAL",
    "RECOVERY_OVERDUE": "crash recovery had not finished after {seconds:.1f} s",
    "START_TIMEOUT": "PostgreSQL did not accept connections within {seconds:.0f} s",
    "START_FAILED": (
        "PostgreSQL exited during startup ({exit}); see the server log, or the daemon's "
        "standard error if PostgreSQL could not open that log"
    ),
    "START_REFUSED": "PostgreSQL exited during startup: {error}",
    "LOGIN_FAILED": (
        "the daemon cannot log in to PostgreSQL: {error}; once its open sessions end, this "
        "member can be neither monitored nor promoted"
    ),
    "RELOAD_IMPOSSIBLE": (
        "PostgreSQL ignores reloads, which an early takeover and a change of the upstream "
        "or of the synchronous standbys need; correct {error}"
    ),
    "NO_SESSION": (
        "the daemon cannot log in to PostgreSQL: {error}; this member can be neither "
        "monitored nor promoted"
    ),
    "LOGINS_WAIT_FOR_LOCK": (
        "new sessions wait for a lock on a system catalog; end the transaction that holds "
        "it on the primary. If the primary is lost and no member replaces it, pause the "
        "cluster, run pg_ctl promote on the standby with the most WAL, and resume"
    ),
    "NO_CLIENT_CAN_LOG_IN": (
        "PostgreSQL refuses every new session: {error}; restore the file or its permissions, or "
        "restart PostgreSQL if it is a shared memory segment (see RemoveIPC in logind.conf)"
    ),
    "UNREQUESTED_SHUTDOWN": (
        "PostgreSQL refuses every new session, because another program asked it to shut "
        "down; a smart shutdown also waits for the daemon's sessions, so complete it with "
        "pg_ctl stop -m fast"
    ),
    "REPLICATION_REFUSED": "not streaming, because {upstream} refuses the connection: {error}",
    "UPSTREAM_UNREACHABLE": (
        "not streaming, because {upstream} cannot be reached: {error}; check its "
        "PostgreSQL, its postgresql.connect_address and the network"
    ),
    "UPSTREAM_LACKS_WAL": (
        "not streaming, because {upstream} no longer has the WAL that this member needs: "
        "{error}; unless restore_command can fetch it, reinitialize this member"
    ),
    "UPSTREAM_OTHER_SYSTEM": (
        "no longer follows {upstream}, which has another database system ({error}); after a "
        "major version upgrade of its source, a standby cluster must be rebuilt"
    ),
    "DCS_REJECTION": "{error}",
    "CLIENTS_WAIT": (
        "clients cannot use PostgreSQL: {step}; look for a suspended process or a hung "
        "disk, or kill the server with SIGKILL so that it is restarted"
    ),
    "CLIENTS_DELAYED": (
        "{what} have waited for PostgreSQL for several seconds; check the host's disks and load"
    ),
    "DATA_DIRECTORY_UNUSABLE": (
        "PostgreSQL refuses every new session, because it cannot read its data directory: "
        "{error}; restore the directory's owner and permissions"
    ),
    "CRASH_RECOVERY": "PostgreSQL refuses new sessions while it recovers from a crash; see its log",
    "CONNECTION_LIMIT": (
        "PostgreSQL refuses new sessions, because max_connections is reached; end idle "
        "sessions, use a connection pool, or raise the limit"
    ),
    "NO_RESOURCES_FOR_SESSION": (
        "PostgreSQL refuses new sessions: {error}; end idle sessions, or raise the limit"
    ),
    "PRIMARY_READ_ONLY": (
        "writes fail, because default_transaction_read_only is on in PostgreSQL's "
        "configuration; turn it off, and reload"
    ),
    "COMMITS_UNCONFIRMED": (
        "commits wait for {standbys} to confirm WAL; check the standbys and their "
        "replication connections"
    ),
    "PROBE_UNANSWERED": (
        "PostgreSQL does not answer the daemon in time, so it is unknown whether clients are "
        "served; check its load, locks, authentication and disks"
    ),
    "POSTGRES_FROZEN": "clients could not use PostgreSQL for {seconds:.0f} s: {step}",
    "STOP_TIMEOUT": "PostgreSQL did not stop within {seconds:.0f} s",
    "REWIND_BROKE_DIRECTORY": "pg_rewind did not finish, so {directory} is unusable and will be cloned again",
    "REWIND_AWAITS_SOURCE": "waiting for {host} to return, to resume the interrupted rewind",
    "NO_ROOM_FOR_WAL": (
        "{directory} has no room for a copy of {needed} MB of WAL with commits that only this "
        "member may have; free space there, or save the data that you need and reinitialize "
        "this member"
    ),
    "WAL_NOT_KEPT": (
        "could not keep the WAL with commits that only this member may have in {directory}: "
        "{error}; correct that, or save the data that you need and reinitialize this member"
    ),
    "REWIND_DENIED": (
        "pg_rewind is not permitted to read the files of {host} as {user}; run there: "
        "GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), "
        "pg_stat_file(text, boolean), pg_read_binary_file(text), "
        "pg_read_binary_file(text, bigint, bigint, boolean) TO {user}"
    ),
    "REWIND_SAW_NOTHING": (
        "pg_rewind did not detect the divergence, because the local timeline has the "
        "same ID as one of {host}"
    ),
    "REWIND_LACKS_WAL": (
        "neither {host} nor the archive still has the WAL from the point of divergence, "
        "{lsn}"
    ),
    "REWIND_FAILED": (
        "timeline {timeline} diverged from the leader's history at {lsn}, and the rewind "
        "failed: {error}; fix that, or reinitialize this member"
    ),
    "REWIND_POSTPONED": "timeline {timeline} diverged from the leader's history, and "
    "pg_rewind could not be run to completion: {error}; the data directory is kept and the "
    "rewind will be retried",
    "DATA_PRECEDE_BOOTSTRAP": "the cluster was bootstrapped again from a backup that ends at "
    "{lsn}, and this member may have the only copy of later commits; stop the other members and fail over to this one, "
    "or save the data that you need and run `regnalctl reinit`",
    "REWIND_IMPOSSIBLE": "pg_rewind cannot rewind this data directory: {error}",
    "REWIND_SOURCE_NOT_READY": "{host} has not completed a checkpoint on timeline {timeline}",
    "ARCHIVE_NOT_READ": "could not check whether the archive has {file}: {error}",
    "REBUILD_REFUSED": "the data directory was not removed, because it could not be cloned "
    "again: {error}",
    "SOURCE_REFUSES": "could not connect to {host} as {user}: {error}; check that the server "
    "is running and has a free connection, the password, and its pg_hba.conf",
    "SOURCE_LACKS_WAL_SENDERS": "pg_basebackup needs two replication connections, and {host} "
    "accepted only one: {error}; raise max_wal_senders or wait for other backups to finish",
    "SOURCE_LACKS_SLOTS": "pg_basebackup needs a replication slot, and all slots on {host} are "
    "in use; drop one, raise max_replication_slots, or add no-slot to postgresql.basebackup",
    "SOURCE_LACKS_FULL_PAGES": "{host} is a standby, and PostgreSQL takes no base backup of a "
    "standby while full_page_writes is off; clone from the primary, by removing the tag clonefrom",
    "SOURCE_VERSION_DIFFERS": "{host} runs PostgreSQL {theirs}, but the local programs are "
    "version {ours}; set postgresql.bin_dir to programs of the same major version",
    "SOURCE_OF_OTHER_CLUSTER": "{host} has system identifier {theirs}, but the cluster has "
    "{ours}; check its postgresql.connect_address",
    "COPY_OF_OTHER_CLUSTER": "the method {method} restored data with system identifier "
    "{theirs}, but the cluster has {ours}; make a backup of this cluster",
    "COPY_OF_OTHER_HISTORY": "the method {method} restored a backup that is not in the "
    "history of timeline {ours}; make a new backup",
    "SOURCE_UNREADABLE": "PostgreSQL on {host} cannot read an entry of its data directory: "
    "{error}; make the PostgreSQL user its owner, or move it elsewhere (a socket with "
    "unix_socket_directories)",
    "COPY_LACKS_LINKED_DATA": "pg_basebackup has skipped {path} on {host}, which is a symbolic "
    "link; move its target back into the data directory, or use a tablespace",
    "DIRECTORY_NOT_WRITABLE": "{directory} cannot be emptied or written; make the user that "
    "runs the daemon its owner",
    "DIRECTORY_IS_MOUNTED": "{directory} is a mount point inside a directory that must be "
    "emptied; unmount it, or replace it with a symbolic link",
    "DIRECTORY_OF_OTHER_CLUSTER": "{directory} belongs to {owner}; if that is this member's "
    "former data, move the directory aside too (docs/operate.md#move-a-data-directory-aside); "
    "otherwise give this member its own (see tablespace-mapping and waldir in "
    "postgresql.basebackup)",
    "BACKUP_HAS_OTHER_TABLESPACE": "the newest backup has a tablespace in {directory}, which "
    "the source does not list; take a new backup",
    "DIRECTORY_MISSING": "{directory} is missing or empty; check that its volume is mounted",
    "WAL_VOLUME_MISSING": (
        "the WAL directory {directory} is missing or empty, and may have confirmed commits; "
        "mount its volume. If the volume is lost, mount a new one and reinitialize this member"
    ),
    "TABLESPACE_MISSING": (
        "the tablespace in {directory} is missing or empty, and WAL replay without it "
        "would lose changes to its tables; mount its volume. If the volume is lost, "
        "mount a new one and reinitialize this member"
    ),
    "TABLESPACE_VANISHED": (
        "the tablespace in {directory} is missing or empty, and no separate volume is "
        "mounted there; mount its volume or a new one. If it needs no volume, delete "
        "{control} and reinitialize this member"
    ),
    "VOLUME_NOT_MOUNTED": (
        "{directory} belongs on the volume {volume}, which is listed in /etc/fstab but "
        "is not mounted; mount it, or remove it from /etc/fstab"
    ),
    "DATA_DIRECTORY_OCCUPIED": "{directory} was expected to be empty, but it contains data "
    "or cannot be read; it was left unchanged",
    "BACKUP_LABEL": "the data directory is a backup that has never been started",
    "CHILDREN_LEFT": "child processes of the previous postmaster have not exited",
    "RELOAD_TIMEOUT": (
        "PostgreSQL did not reload its configuration within {seconds:.0f} s; "
        "check pg_file_settings for an error"
    ),
    "STANDBY_NAMES_NOT_SET": "could not set synchronous_standby_names: {error}",
    "STANDBY_NAMES_OVERRIDDEN": (
        "ALTER SYSTEM overrides it, which can prevent synchronous commits and automatic "
        "failover; run ALTER SYSTEM RESET synchronous_standby_names"
    ),
    "INTERNAL_ERROR": "unexpected internal error, see the log: {error}",
    "REPLAY_HELD_UP": (
        "PostgreSQL is still a standby: WAL replay has stalled for {seconds:.0f} s for "
        "an unknown reason; check the server log and the disk"
    ),
    "PROMOTION_TIMEOUT": "PostgreSQL did not accept writes within {seconds:.0f} s",
    "PROGRAM_FAILED": "{program} exited with status {status}",
    "PROGRAM_SAID": "{program} failed: {error}",
    "PROGRAM_NOT_STARTED": "{program} could not be started: {error}",
    "PROGRAM_TIMEOUT": "{program} did not finish within {seconds:.0f} s",
    "PROGRAM_MISSING": "{program} was not found in {directory}; set postgresql.bin_dir",
    "PRE_PROMOTE_REFUSED": "pre_promote exited with status {status}",
    "CONNECTION_FAILED": "cannot connect to PostgreSQL: {error}",
    "DATA_DIRECTORY_INVALID": "{directory} is neither empty nor a valid data directory; reinitialize this member",
    "COPY_TARGET_FULL": (
        "{directory} must be empty for a clone, but is not; if no server uses its files, "
        "move them aside (docs/operate.md#move-a-data-directory-aside)"
    ),
    "DATA_DIRECTORY_UNREADABLE": "the data directory cannot be read; restore its owner and permissions, or check its volume",
    "DATA_DIRECTORY_GONE": "the data directory no longer exists",
    "DATA_DIRECTORY_IN_USE": "PostgreSQL (pid {pid}) is running in {directory}",
    "VERSION_UNKNOWN": "could not determine the PostgreSQL version of {directory}",
    "OPTION_INVALID": "{option} {error}",
    "ACCOUNT_FAILED": "the account {name} could not be created: {error}",
    "SYSTEM_IDENTIFIER_MISMATCH": (
        "the data directory belongs to cluster {local}, but this cluster is {cluster}; "
        "correct scope or the DCS address, or move the directory aside so that the "
        "member is cloned again (docs/operate.md#move-a-data-directory-aside)"
    ),
    "HISTORY_NOT_VERIFIED": "not connecting to {upstream} until the local WAL is known to belong "
    "to its history: {why}",
    "WAITING_FOR_UPSTREAM": "waiting to compare the local WAL with that of {upstream}: {why}",
    "WAITING_FOR_CHECKPOINT": (
        "waiting for {upstream} to finish its promotion and the checkpoint that follows"
    ),
    "SLOT_NOT_CREATED": "could not create the replication slot of {member}: {error}",
    "DIVERGED": (
        "timeline {timeline} diverged from the leader's history at {lsn}, and no rewind "
        "is possible; reinitialize this member"
    ),
    "DIVERGED_WITH_ROWS": (
        "timeline {timeline} diverged from the leader's history at {lsn}, and no rewind "
        "is possible; the leader lacks {rows} after that point: save the data "
        "that you need, then reinitialize it"
    ),
    "NO_ROOM": "the disk of {directory} has {free} MB free, but {needed} MB are needed",
    "DISK_FULL": (
        "the disk of {directory} is full, so writes to it fail; free some space, but do "
        "not delete any PostgreSQL files"
    ),
    "ARCHIVING_FAILS": (
        "WAL is not archived: archive_command fails or hangs for {file}; see the server "
        "log. Until this is fixed, nothing after that file can be restored, and WAL "
        "accumulates on disk"
    ),
    "NO_BACKUP": "there is no backup; take one",
    "BACKUP_TOO_OLD": "the newest backup is from {ended}; take a new one, and check the backup schedule",
    "WAL_MISSING": (
        "the archive lacks WAL after {file}, so nothing later can be restored; take a "
        "new backup"
    ),
    "BACKUPS_UNKNOWN": "could not determine the backup status; {error}",
    "REWIND_NOT_POSSIBLE": "pg_rewind is disabled or cannot be used here",
    "REMOVED_FOR_REBUILD": "the data directory is being removed and cloned again",
    "RESTORE": (
        "a point-in-time recovery of the cluster is in progress on {host}; finish it "
        "with `regnalctl restore --accept` or `--undo`"
    ),
    "DATA_OF_REPLACED_SYSTEM": (
        "its data belongs to the database system that the restore on {host} has replaced; "
        "reinitialize this member"
    ),
    "BEFORE_THE_RESTORE": (
        "its data predates the restore of the cluster on {host}, and there is no leader "
        "to follow; start a member that has the restored data"
    ),
    "UPGRADE": "the cluster is being upgraded to PostgreSQL {version}",
    "UPGRADE_HELD_BACK": (
        "it is held back on PostgreSQL {version} until `regnalctl upgrade --finish` or "
        "`--undo`"
    ),
    "UPGRADE_OBSOLETE_DATA": (
        "its data are for PostgreSQL {local}, and are replaced once a primary of "
        "PostgreSQL {version} runs"
    ),
    "UPGRADE_UNDO": (
        "the upgrade is being undone, and {held} becomes the leader once all other "
        "servers have stopped"
    ),
    "UPGRADE_COMMITS_WAIT": (
        "commits are blocked until an upgraded standby is synchronous, for at most "
        "{seconds} s"
    ),
    "UPGRADE_COMMITS_ALONE": (
        "commits are acknowledged without a standby, because no upgraded standby is "
        "synchronous; there is no automatic failover until one is"
    ),
    "UPGRADE_ABANDONED": "the upgrade was abandoned",
    "UPGRADE_NOT_RUNNING": (
        "{member} was no longer a running leader of an unpaused cluster, or its daemon "
        "was restarted"
    ),
    "UPGRADE_INTERRUPTED": (
        "the leader lost its lease, its daemon was stopped, or the cluster was paused"
    ),
    "UPGRADE_DIRECTORY_EXISTS": "{directory} exists; delete it if no other cluster uses it",
    "UPGRADE_OLD_DATA_STARTED": (
        "the old data were started after pg_upgrade, whose result is therefore invalid; copy "
        "the data directory to save the later commits, and then run `regnalctl upgrade --undo`"
    ),
    "UPGRADE_STEP_FAILED": "{step} failed: {error}",
    "UPGRADE_NEEDS_CLONE": "its data cannot be upgraded in place, because {why}",
    "SLOW_UPGRADE": "the data are being upgraded to a new major version",
    "STANDBY_CLUSTER": "this is a standby cluster, which accepts no writes",
    "STANDBY_OR_PRIMARY": (
        "bootstrap.dcs defines a standby_cluster, but the data directory is not from a "
        "standby cluster; to run it as a primary, remove that section; to run it as a "
        "standby, remove patroni.dynamic.json from the data directory, which discards "
        "any changes that exist only here"
    ),
    "NOT_STREAMING": "not streaming from {host}",
    "WAITING_FOR_LEADER": "waiting for a leader",
    "WAITING_FOR_BOOTSTRAP": "waiting for {member} to bootstrap the cluster",
    "NO_REPLICA_METHOD": (
        "no method in postgresql.create_replica_methods can be used without a running "
        "member to clone from"
    ),
    "NO_BOOTSTRAP_SECTION": "this member has no bootstrap section",
    "IO_ERROR": "{path}: {error}",
    # Logical slots that a failover would lose.
    "SLOT_NOT_PERMANENT": (
        "no other member has it; add it to `slots` in the configuration, or drop it if it is unused"
    ),
    "SLOT_REMOVED": "it was removed from `slots`, and is dropped when its consumer disconnects",
    "SLOT_COPIES_TABLE": (
        "a subscription copies a table through it; wait for the copy to end, or drop the slot "
        "if that subscription no longer exists"
    ),
    "SLOT_NOT_AT_THE_LEADER": "the leader has no such slot",
    "SLOT_IS_ANOTHER": "the leader's slot is {found}, but {configured} is configured",
    "SLOT_NAME_TAKEN": "a different local slot ({found}) has the same name; drop that slot",
    "SLOT_LOST": (
        "the leader no longer has the WAL that it needs; drop it on the leader and "
        "resynchronize its consumer"
    ),
    "SLOT_WAL_GONE": (
        "the WAL that it needs, starting at {lsn}, is missing here and too large to "
        "fetch; it will be copied once its consumer has advanced"
    ),
    "SLOT_ROWS_NOT_KEPT": "the leader does not retain catalog rows for it yet",
    "SLOT_ROWS_GONE": (
        "catalog rows that it needs may have been removed; it will be usable once its "
        "consumer has advanced"
    ),
    "SLOT_NOT_KNOWN": "the leader has not been queried yet",
    "SLOT_AHEAD": (
        "it dates from when this member was the leader and is ahead of the leader's "
        "slot; it will be usable once its consumer has advanced"
    ),
    "SLOT_TO_BE_COPIED": "it has not been copied yet",
    "SLOT_NOT_STREAMED": "this member or one of its upstreams receives WAL only from the archive",
    "SLOT_NOT_SYNCHRONISED": "PostgreSQL has not synchronized it yet, and will once its consumer has advanced",
    # Reasons to drop an undeclared logical slot.
    "SLOT_INVALIDATED": "PostgreSQL has invalidated it",
    "SLOT_FILLS_DISK": "it retains {retained} MB of WAL, and {directory} has only {free} MB left for WAL",
    "SLOT_LEFT_ON_STANDBY": "it belongs to a primary, and this member is a standby",
    # Citus.
    "CITUS_SETUP_FAILED": "could not set up Citus in the database {database}: {error}",
    "CITUS_UNREADABLE": "could not read the metadata of Citus: {error}",
    "CITUS_WRONG_GROUP": (
        "the data belong to group {found} according to pg_dist_local_group, but citus.group is "
        "{group}; correct citus.group"
    ),
    "CITUS_PASSWORD_DIFFERS": (
        "the superuser role has another password than the configured one, so pg_dist_authinfo "
        "is not updated; change whichever is outdated"
    ),
    "CITUS_RECOVERS_ITSELF": (
        "citus.recover_2pc_interval turns on Citus's own recovery, which can roll back a part of "
        "a committed transaction after a failover; remove the parameter from the configuration "
        "and from postgresql.auto.conf"
    ),
    "CITUS_RECORDS_NEED_PRIMARY": (
        "the commit records of group {group} in the database {database} are kept, because "
        "{address} could not be verified as its primary; check that this server can log in there"
    ),
    "CITUS_RECORDS_NEED_SHARD": (
        "the commit records of group {group} in the database {database} are kept, because "
        "{address} is not known to have the group's oldest shard"
    ),
    "CITUS_RECORDS_NEED_STANDBY": (
        "the commit records of group {group} in the database {database} are kept, because "
        "{address} is not known to have its synchronous standbys"
    ),
    "CITUS_STATEMENT_FAILED": "could not {what}: {error}",
    "CITUS_GROUPS_UNKNOWN": "could not read the groups from the DCS: {error}",
    "CITUS_NO_PRIMARY": "the DCS shows no running primary of group {group}; pg_dist_node still has {address}",
    "CITUS_GROUP_UNMANAGED": (
        "group {group} is in pg_dist_node ({address}) but not in the DCS, so its row will not "
        "follow a failover"
    ),
    "CITUS_ADDRESS_TAKEN": (
        "the primary of group {group} is at {address}, which pg_dist_node assigns to group "
        "{other}; check citus.group and postgresql.connect_address"
    ),
    "CITUS_STALE_PRIMARY": (
        "pg_dist_node has {found} as the primary of group {group}, and could not be changed to "
        "{address}: {error}"
    ),
    "CITUS_OUT_OF_SYNC": (
        "the metadata on the primary of group {group} ({address}) is not synchronized, so DDL "
        "and shard moves fail; the coordinator's server log gives the reason"
    ),
    "CITUS_ADDITION_IS_SLOW": "the coordinator has been trying to {what} for more than 10 s, "
    "and DDL and writes to reference tables wait meanwhile; unless a large schema is being "
    "copied, look for waiting sessions on the workers",
    "CITUS_CHANGE_WAITS": "waiting to {what} until group {group} has a primary with current metadata",
    "CITUS_CHANGE_NEEDS_STANDBY": "waiting to {what} until group {group} has a synchronous standby",
    "CITUS_HOLDING": "writes to group {group} wait for its next primary, for at most {seconds:g} s",
    "CITUS_PRIMARY_READY": "{member} runs as its primary",
    "CITUS_HOLD_EXPIRED": "no primary was reported within {seconds:g} s",
    "CITUS_HOLD_PREEMPTED": "the address of group {group} has to be changed",
    "CITUS_COORDINATOR_STOPS": "this member no longer serves as the coordinator's primary",
    # Requests.
    "SWITCHOVER": "a switchover to {candidate} was requested",
    "FAILOVER": "a failover to {candidate} was requested",
    "RESTART_REQUESTED": "a restart was requested",
    "REPLAY_PAUSED": (
        "WAL replay is paused at a recovery target, or because a parameter is lower than on "
        "the primary, and continuing requires a restart"
    ),
    "REINITIALIZE_REQUESTED": "a reinitialization was requested",
    "REINITIALIZE_AWAITS_SYNC": (
        "the reinitialization waits for the leader to remove this member from the sync "
        "key, because the new copy could lack acknowledged commits"
    ),
    "SYNC_STILL_LISTS_MEMBER": (
        "the leader has not removed this member from the sync key, and a new copy could "
        "lack acknowledged commits; nothing was deleted. Check the leader and the DCS, "
        "and repeat reinit"
    ),
    "REINITIALIZE_DISCARDED": (
        "the reinitialization was discarded, because this member has become the leader "
        "or could not start it in time; nothing was deleted"
    ),
    "SHUTDOWN": "the daemon is stopping",
    "IN_PROGRESS": "{action} already in progress",
    "LEADER_CHANGED": "the leader is now {leader}",
    "BOOTSTRAP": "the cluster is new",
    "CLUSTER_HAS_LEADER": "{leader} holds the leader key",
    "NOT_READY": "{what}",
    "ACTOR_BROKEN": "actor {actor} failed repeatedly",
}

NO_LEADER_REMEDIES: Mapping[str, str] = {
    "CANDIDATE_LAG": "start the members that are down, which have more WAL",
    "CANDIDATE_NOT_SYNCHRONOUS": (
        "start the synchronous standby or the former leader, which have all "
        "acknowledged commits"
    ),
    "CANDIDATE_NOT_IN_FAILSAFE": (
        "start the former leader; if it is certain to accept no writes, set "
        "failsafe_mode to false"
    ),
    "LEADER_SILENT": (
        "check the leader, and the daemons of any other synchronous standbys, whose votes "
        "a failover may need"
    ),
    "CANDIDATE_NOFAILOVER": "start another member, or remove the tag",
    "CANDIDATE_TIMELINE": "start a member that has the cluster's history",
    "CANDIDATE_DIVERGED": "start a member that has the cluster's history",
    "CANDIDATE_OF_ANOTHER_HISTORY": "start a member that has the cluster's history",
}
"""The administrator's remedy for each reason code that can leave a cluster without a
leader.
"""
