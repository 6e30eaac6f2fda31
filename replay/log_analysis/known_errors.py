"""Errors whose text suggests a cause and a remedy."""

import re
from collections.abc import Iterable
from typing import NamedTuple

from regnal.replay.explain.findings import CauseFinding
from regnal.replay.logs.timeline import TimedLogEvent


class KnownError(NamedTuple):
    """A family of error messages."""

    pattern: str
    codes: tuple[str, ...]
    """The cause, followed by its alternatives."""

    meaning: str
    """A clause that states what the error means. `{member}` stands for its member."""

    remedy: str = ""
    """Advice that replaces the remedy of the cause, or an empty string."""

    is_obstacle: bool = True
    """True if the error can keep a member from becoming the primary."""


START = ("start_failed", "replica_failed")
REPLICA = ("replica_failed",)
REPLICATION_LOGIN = (
    r"(?:could not connect to the primary|pg_basebackup: |pg_rewind: ).*"
    r"(?:authentication failed|pg_hba\.conf|no password supplied)"
    r"|no pg_hba\.conf entry for replication"
    r'|password authentication failed for user "(?:repl|standby|_crunchyrepl)'
)
STARTING_UP = (
    r"the database system is (?:starting up|not yet accepting)|Still starting up"
    r"|rejecting connections|waiting for WAL to become"
)

SPECIFIC_ERRORS = (
    KnownError(
        r"could not .*(?:shared memory|semaphores).*No space left on device",
        ("unknown",),
        "{member} ran out of shared memory or semaphores",
        "enlarge /dev/shm on {member}, or raise the kernel's System V IPC limits",
    ),
    KnownError(
        r"(?:could not .*)?(?:No space left on device|Disk quota exceeded)",
        ("disk_full",),
        "a disk of {member} is full",
    ),
    KnownError(
        r"(?:could not .*)?(?:Input/output error|Read-only file system)",
        ("data_directory_lost", "postgres_crashed"),
        "the storage of {member} has failed",
        "check the kernel log of {member}, its volume and its mount",
    ),
    KnownError(
        r"system ID mismatch|database system identifier differs",
        START,
        "the data of {member} belongs to another cluster",
        "the data directory of {member} belongs to another cluster than the keys in the "
        "DCS: check its data_dir and scope, and find out which side has the right data "
        "before you remove either",
    ),
    KnownError(
        r"watchdog could not be (?:activated|configured)|Watchdog device is not usable",
        ("no_eligible_candidate", "fencing_failed"),
        "{member} cannot lead without its required watchdog",
        "make the watchdog device of {member} usable by Patroni, or change watchdog.mode",
    ),
    KnownError(
        r"suitable configuration of distributed|ModuleNotFoundError|ImportError"
        r"|Patroni requires psycopg",
        ("daemon_failed",),
        "Patroni on {member} lacks a Python module or the settings of its DCS",
        "install Patroni with the extras for its DCS and with psycopg, and check the DCS "
        "section of its configuration",
    ),
    KnownError(
        r"yaml\.\w+\.\w+Error|ConfigParseError|Config is empty",
        ("daemon_failed",),
        "the configuration of Patroni on {member} is invalid",
        "run `patroni --validate-config` on the configuration file of {member}",
    ),
    KnownError(
        r"\[Errno 9[89]\] (?:Address already|Cannot assign)|already a node named",
        ("daemon_failed",),
        "the address or the name of {member} is in use or wrong",
        "check name and restapi.listen on {member}, and whether another Patroni is running",
    ),
    KnownError(
        r"could not bind IPv",
        START,
        "PostgreSQL on {member} cannot listen on its address",
        "check postgresql.listen on {member}, and stop any other server on that port",
        is_obstacle=False,  # PostgreSQL starts if it can bind another address.
    ),
    KnownError(
        r"\[Errno 2\] .*(?:pg_ctl|pg_controldata|initdb|pg_isready|/postgres')",
        START,
        "Patroni on {member} cannot find the programs of PostgreSQL",
        "set postgresql.bin_dir on {member}",
    ),
    KnownError(
        r"(?:PermissionError|[OI][SO]Error): \[Errno (?:1|13)\](?!.*watchdog)"
        r"|(?:initdb: .*|pg_\w+: .*)?could not (?:open|create|access|change) .*"
        r"(?:Permission denied|not permitted)|data directory .* has (?:invalid perm|wrong own)",
        START,
        "a file on {member} has the wrong owner or permissions",
        "correct the error by changing the owner or the mode of that path; the data "
        "directory must belong to the user of Patroni, with mode 0700 or 0750",
    ),
    KnownError(
        r"data dir for the cluster is not empty|exists but is not empty",
        START,
        "a directory that {member} must fill is not empty",
        "check data_dir and the tablespaces of {member}, and move unwanted files away",
    ),
    KnownError(
        REPLICATION_LOGIN,
        ("replica_failed", "login_failed"),
        "the leader rejects a replication login",
        "check the replication password on the replica, and pg_hba.conf on the leader",
        is_obstacle=False,
    ),
    KnownError(
        r"OperationalError.*(?:authentication failed|pg_hba\.conf|no password|does not exist)"
        r"|(?:(?:password|Peer|Ident) authentication failed for|no pg_hba\.conf entry for .*)"
        r' user "postgres"|role "postgres" does not exist',
        ("login_failed",),
        "Patroni cannot log in to PostgreSQL on {member}",
        "check postgresql.authentication.superuser on {member}, and that pg_hba.conf "
        "admits that user from the local host",
    ),
    KnownError(
        r"could not connect to the primary.*(?:too many clients|connection slots are)",
        REPLICA,
        "PostgreSQL on the leader has no free connection",
        "find the clients that hold the leader's connections, or raise max_connections",
    ),
    KnownError(
        r"(?:sorry, )?too many clients already|remaining connection slots are reserved",
        ("login_failed", "postgres_frozen"),
        "PostgreSQL on {member} has no free connection",
        "find the clients that hold the connections; use a pooler, or raise max_connections",
    ),
    KnownError(
        r"requested WAL segment \w+ has already been removed",
        REPLICA,
        "a replica needs WAL that the leader has removed",
        "the leader no longer has the WAL that the replica needs: provide it with "
        "restore_command, or run `patronictl reinit`",
        is_obstacle=False,
    ),
    KnownError(
        r"replication slot \S+ does not exist",
        REPLICA,
        "a replication slot is missing",
        "check use_slots, the slots of the leader, and the PostgreSQL log of {member}; "
        "Patroni creates a slot for each member that is registered in the DCS",
        is_obstacle=False,
    ),
    *(
        KnownError(
            pattern,
            REPLICA,
            "pg_rewind failed on {member}",
            "check the error that pg_rewind printed in Patroni's log of {member}. It needs "
            "wal_log_hints or checksums, a login on the leader, and the WAL since the last "
            "common checkpoint; otherwise run `patronictl reinit`",
            is_obstacle=False,
        )
        # The program's own message is the better one to quote.
        for pattern in (
            r"pg_rewind: (?:error|fatal|could not)",
            r"pg_rewind exit code=(?!0)|Failed to rewind",
        )
    ),
    KnownError(
        r"requested timeline \d+ (?:is not a child|does not contain)|new timeline \d+ forked"
        r"|requested starting point .* (?:is not in this server|is ahead of)"
        r"|record with incorrect prev-link|incorrect resource manager data",
        REPLICA,
        "the WAL of a replica has diverged from the leader's",
        "save any transactions that only the replica has; then enable use_pg_rewind, or run "
        "`patronictl reinit`",
        is_obstacle=False,
    ),
    KnownError(
        r"could not locate (?:a valid|required) checkpoint|invalid (?:primary )?checkpoint record"
        r"|invalid page in block|WAL ends before|recovery ended before configured",
        START,
        "the data or the WAL of {member} is incomplete or damaged",
        "check restore_command and the recovery target. Reinitialize {member} if another "
        "member has the data, or else restore a backup; pg_resetwal can corrupt data",
    ),
    KnownError(
        r"failed to bootstrap clone from|Clone failed",
        ("start_failed",),
        "{member} could not restore the first copy of the data",
        "check the error that the bootstrap method printed in Patroni's log of {member}, "
        "and the location and the credentials of its source",
    ),
    KnownError(
        r"Error (?:when fetching backup|creating replica)|failed to bootstrap from"
        r"|pg_basebackup: (?:error|could not)",
        ("replica_failed", "start_failed"),
        "{member} could not copy a data directory",
        "check the error that pg_basebackup or the replica creation method printed in "
        "Patroni's log of {member}",
    ),
    KnownError(
        r"not owner of the session|invalid session|requested lease not found",
        ("lease_ended_early", "daemon_stalled", "lease_not_renewed"),
        "the session of {member} in the DCS has ended",
        "check the logs of the DCS, and whether the daemon of {member} was restarted or "
        "stalled; Consul also ends a session when the checks of its node fail",
    ),
    KnownError(
        r"user name is empty|Insufficient credentials|NoAuthError|AuthFailed"
        r"|\(40[13]\)|Reason: (?:Forbidden|Unauthorized)|database space exceeded",
        ("dcs_write_rejected",),
        "the DCS rejects the requests of {member}",
    ),
    KnownError(
        r"^\(409\)|ApiException: \(409\)|Reason: Conflict|Concurrent update of",
        ("lease_not_renewed", "dcs_slow"),
        "an update by {member} conflicted with another write to the Kubernetes object",
        "check the latency of the API server, and whether another controller writes the "
        "leader's Endpoints or ConfigMap; a Service for these Endpoints must have no selector",
    ),
    KnownError(
        r"(?:could not fork .*)?Cannot allocate memory|out of memory|MemoryError|OOMKilled",
        ("postgres_oom_killed", "backend_oom_killed", "daemon_stalled"),
        "{member} is short of memory",
    ),
    KnownError(
        r"oom-killer",
        ("unknown", "postgres_oom_killed", "backend_oom_killed"),
        "{member} is short of memory",
        "find the kernel's line “Killed process” on {member}, which names the victim; add "
        "memory or reduce its use",
    ),
    KnownError(
        r"(?:could not .*)?Too many open files|can't start new thread|could not fork",
        ("daemon_stalled", "postgres_frozen"),
        "{member} has reached its limit of open files or processes",
        "check the number of connections to {member}, and LimitNOFILE and TasksMax of its "
        "service or container",
    ),
    KnownError(
        r"patroni: finished with code=\S+ signal=9",
        ("daemon_killed",),
        "the daemon of {member} was killed",
        "check the kernel log for the OOM killer, and the memory limit of the container",
    ),
)
"""The errors that name a problem, the most fundamental first."""

VAGUE_ERRORS = (
    KnownError(
        r"in _?update_leader|_client\.\w+, self\.leader_path, self\._name",
        ("lease_not_renewed", "daemon_stalled", "dcs_slow"),
        "{member} could not renew the leader key",
    ),
    KnownError(
        r"(?i)invalid auth token",
        ("dcs_write_rejected",),
        "the etcd token of {member} has expired",
        "none if Patroni logs in again; otherwise check its etcd credentials, and the "
        "--auth-token-ttl of etcd",
    ),
    KnownError(
        r"Disabling 'bypass_api_service'",
        ("unknown",),
        "{member} uses the Kubernetes API through its Service",
        "none; to bypass the Service, allow reading the Endpoints named kubernetes",
    ),
    KnownError(
        r"(?i)etcd|consul|zookeeper|kazoo|kubernetes|\braft\b|\bdcs\b|touch_member"
        r"|refresh_lease|watchprefix|list of servers|(?:Object|KV)Cache",
        ("dcs_down", "leader_cut_off_from_dcs", "member_cut_off_from_dcs", "dcs_slow"),
        "a request of {member} to the DCS failed",
    ),
    KnownError(
        r"canceling (?:the )?wait for synchronous replication",
        ("no_synchronous_standby", "standby_silent"),
        "commits on {member} wait for a synchronous standby",
    ),
    KnownError(
        r"^Member \S+ (?:exceeds maximum replication lag|is not (?:allowed|reachable))",
        ("request_refused", "no_eligible_candidate"),
        "{member} found no eligible candidate for a switchover",
        "check the lag, the tags and the REST API of the member that the line names",
    ),
    KnownError(
        r"archive command failed|archiving write-ahead log file .* failed",
        ("unknown",),
        "{member} cannot archive WAL",
        "correct archive_command before the retained WAL fills the disk",
    ),
    KnownError(
        r"Exception when working with (?:leader|master|primary)|Can not check (?:leader|master)",
        ("replica_failed", "leader_shut_down", "host_lost"),
        "{member} cannot query the leader",
        "check that the leader is running, and admits the rewind and replication users",
    ),
    KnownError(
        STARTING_UP,
        ("replica_failed", "start_failed", "long_replay"),
        "PostgreSQL on {member} had not finished its recovery at that time",
        "check in the PostgreSQL log of {member} whether replay advances, or waits for WAL "
        "that neither the leader nor restore_command provides",
    ),
    KnownError(
        r"connection problems|psycopg|Failed to determine PostgreSQL state|- no response",
        ("postgres_crashed", "postgres_frozen", "login_failed"),
        "Patroni cannot query PostgreSQL on {member}",
    ),
    KnownError(
        r"shutting down|terminating connection due to administrator command",
        ("postgres_stopped_by_hand", "leader_shut_down", "restart_requested"),
        "PostgreSQL on {member}, or one of its sessions, was stopped on request",
    ),
    KnownError(
        r"(?:bootstrap from .*|reinitialize) in progress|trying to bootstrap from",
        ("replica_rebuilt",),
        "{member} is still copying the data directory",
        "none while the copy advances; see pg_stat_progress_basebackup on the leader",
    ),
    KnownError(
        r"Could not activate Linux watchdog",
        ("unknown",),
        "{member} has no usable watchdog",
        "none unless watchdog.mode is required; otherwise make the device writable by Patroni",
    ),
    KnownError(
        r"BrokenPipeError|during processing of request from",
        ("unknown",),
        "a client of the REST API of {member} closed its connection early",
        "none if this is rare; otherwise compare the timeout of the health checks with the "
        "response time of {member}",
    ),
    KnownError(
        r"Failed with result|in (?:patroni|abstract)_main|patroni: finished|report it as a BUG|PatroniFatalException",
        ("daemon_failed", "daemon_killed"),
        "the daemon of {member} failed",
    ),
)
"""The errors that name only a component, or that are often harmless."""


class Diagnosis(NamedTuple):
    """A line with a known error."""

    error: KnownError
    line: TimedLogEvent

    @property
    def finding(self) -> CauseFinding:
        """The cause, which is only probable because the error may be incidental."""
        member = self.line.member
        return CauseFinding(
            self.error.codes[0],
            {"member": member},
            (self.line,),
            alternatives=self.error.codes[1:],
            missing=(f"the complete logs of Patroni and PostgreSQL on {member}",),
            certainty="probable",
            headline=f"probably {self.error.meaning.format(member=member)}",
        )


def diagnose(
    lines: Iterable[TimedLogEvent], errors: Iterable[KnownError]
) -> Diagnosis | None:
    """Return the first of `errors` that any of the lines reports, or None."""
    distinct = {line.text: line for line in lines}.values()
    for error in errors:
        pattern = re.compile(error.pattern)
        for line in distinct:
            # The rest of such a message can quote a client's text.
            is_quoting = line.program == "postgres" and line.kind == "error_logged"
            if (pattern.match if is_quoting else pattern.search)(line.text):
                return Diagnosis(error, line)
    return None
