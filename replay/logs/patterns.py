"""The log messages that are recognized, identified by their prefixes.

Each message maps to a *kind*, an internal name that is the same for all versions and
languages. Messages that match no prefix are skipped without further parsing.
"""

import re
from typing import NamedTuple

from regnal.replay.logs import translations
from regnal.replay.logs.kinds import LogKind


class MessagePattern(NamedTuple):
    """A recognized log message, with the kind that it maps to."""

    program: str
    """The program that logs it: `daemon` (Patroni), `postgres`, `store` (the DCS) or
    `system` (systemd and the kernel).
    """

    kind: LogKind
    prefix: str
    """The prefix of the message."""

    rest: re.Pattern[str] | None = None
    """A pattern that must also match. Its named groups are extracted as facts."""


def _daemon(kind: LogKind, prefix: str, rest: str | None = None) -> MessagePattern:
    return MessagePattern("daemon", kind, prefix, re.compile(rest) if rest else None)


def _postgres(kind: LogKind, prefix: str, rest: str | None = None) -> MessagePattern:
    return MessagePattern("postgres", kind, prefix, re.compile(rest) if rest else None)


def _dcs(kind: LogKind, prefix: str, rest: str | None = None) -> MessagePattern:
    return MessagePattern("store", kind, prefix, re.compile(rest) if rest else None)


def _system(kind: LogKind, prefix: str, rest: str | None = None) -> MessagePattern:
    return MessagePattern("system", kind, prefix, re.compile(rest) if rest else None)


_OWN_NAME = r"[Ii] am (?!a secondary|the )\(?(?P<me>[^\s(),\"]+)\)?"
_THE_LEADER = r"the (?:(?P<cluster>standby) )?leader with the lock"
_LSN = r"(?P<lsn>[0-9A-F]{1,8}/[0-9A-F]{1,8})"

_KILLED = (
    r"^(?P<process>[\w \"]+) \(PID (?P<pid>\d+)\) "
    r"(?P<how>was terminated by signal \d+|exited with exit code (?![01]\b)\d+)"
)
_UNIT_PREFIXES = ("patroni", "percona-patroni")
_UNIT = rf"(?:{'|'.join(_UNIT_PREFIXES)})(?:[-_]?[\d.]+)?(?:@\S+)?\.service\b"
"""The name of Patroni's own unit. Other units, such as an exporter, are named after it."""

_DESCRIPTION_WORD = (
    r"patroni|postgres(?:ql)?|high(?:ly)?|availab(?:ility|le)|ha|automatic|failover"
    r"|cluster|database|server|node|service|daemon|manager|runners|orchestrate"
    r"|instance \S+|to|a|with|\d+"
)
_DESCRIPTION = (
    r"(?i:(?=.*(?:patroni|postgres.*high|high.*postgres))"
    rf"(?>(?:{_DESCRIPTION_WORD})(?:\W+|$))++$)"
)
"""A unit description that names Patroni or its purpose, and nothing else."""

_OOM_VICTIM = r"process (?P<pid>\d+) \((?P<process>postgres|postmaster|patroni)\)"
_DCS_REPLY = r"(?:.*?(?P<how>Connection refused|certificate))?"
_DCS_TROUBLE = (
    r"(?i)^(?!.*/patroni\b).*(?:timed? ?out|refused|unreachable|no route|leader|certificate|deadline"
    r"|no more|max ?retr|unavailable|\b50[034]\b|not known|lessor|request failed)"
)
_DCS_REJECTION = (
    r"(?i)(?P<why>permission denied|forbidden|ACL not found|database space exceeded"
    r"|authentication failed|user name is empty|insufficient credentials|unauthorized)"
)

_WAL_UNAVAILABLE = r"has already been removed|is ahead of the WAL flush position"
_LOGIN_REJECTED = (
    r"authentication failed|pg_hba\.conf|exceeds max_wal_senders|certificate"
)

START_ERRORS = {
    'data directory "': r"has (?:invalid permissions|wrong ownership|group or world)",
    'configuration file "': r"contains errors\"?(?:,|\s*$)",
    'lock file "postmaster.pid" already exists': "",
    "could not create any TCP/IP sockets": "",
    "could not map anonymous shared memory": "",
    "could not locate a valid checkpoint record": "",
    "database files are incompatible with server": "",
    "hot standby is not possible because": "",
    "recovery aborted because of insufficient parameter": "",
    "aborting startup due to startup process failure": "",
    "shutting down due to startup process failure": "",
}
"""Prefixes of the messages with which PostgreSQL gives up starting, and a pattern for
what must follow.
"""

DCS_ERROR_PREFIXES = (
    *("get_cluster", "refresh_session", "Exceeded retry deadline"),
    *("waiting on etcd", "waiting on consul", "waiting on raft", "Failed to resolve host"),
    *("Connection dropped: ", "Connection time-out", "Session has expired"),
    *("Zookeeper connection lost", "Zookeeper session lost", "Zookeeper session closed"),
    *("etcd.EtcdConnectionFailed", "patroni.dcs.etcd.EtcdError", "kazoo.exceptions.Conn"),
    *("patroni.dcs.etcd3.Etcd3Error", "patroni.dcs.consul.ConsulError"),
    *("patroni.dcs.kubernetes.K8sConnectionFailed", "kazoo.exceptions.SessionExpired"),
    "patroni.dcs.kubernetes.KubernetesError",
)  # fmt: skip
"""Prefixes of the messages and exceptions that always report a failed DCS request."""

DCS_CLIENT_PREFIXES = (
    *("Retry got exception", "Retrying (Retry(", "ObjectCache.run", "KVCache.run"),
    *("etcd.Etcd", "Etcd", "consul.base.", "Consul", "patroni.dcs.", "urllib3.exceptions."),
    *("Unexpected error from Kubernetes API", "kubernetes.client."),
)  # fmt: skip
"""Prefixes of the messages that report a failed DCS request if they name such an error."""

CHILD_PROCESS_PREFIXES = (
    "server process (PID",
    "client backend (PID",
    "checkpointer process (PID",
    "background writer process (PID",
    "WAL writer process (PID",
    "startup process (PID",
    "autovacuum",
    "archiver process (PID",
    "parallel worker",
    "background worker",
)
"""Message prefixes for the PostgreSQL child processes whose crash terminates all
sessions.
"""

_DEMOTION_REASONS: dict[LogKind, str] = {
    "demotes_for_store": r"because DCS is not accessible",
    "demotes_for_lock": r"not have the lock|failed to update leader lock"
    r"|failing to obtain lock|not the healthiest",
}

_UNIT_RESULTS: dict[LogKind, str] = {
    "service_stopping": r"State 'stop-sigterm' timed out",
    "service_killed": r"[Mm]ain process exited, code=(?:killed|dumped), status=(?P<how>\S+)",
    "service_failed": r"[Mm]ain process exited, code=exited, status=(?P<how>[1-9]\S*)",
}

PANIC = _postgres("panic", "")
"""Stands for any message of the severity PANIC that no other pattern matches."""

NO_SPACE = _daemon("no_room", "")
"""Stands for the report of a full disk by a script or a tool, which has no severity."""

PATTERNS = (
    # Patroni's HA loop, which shows the leader and that the daemon is alive.
    _daemon("leads", "no action", rf"{_OWN_NAME},? {_THE_LEADER}"),
    _daemon("leads", "no action", rf"[Ii] am {_THE_LEADER}"),
    _daemon(
        "follows",
        "no action",
        rf"{_OWN_NAME},? .*following a (?:standby )?leader \((?P<leader>[^)]+)",
    ),
    _daemon(
        "follows",
        "no action",
        r"[Ii] am a secondary(?: \((?P<me>[^\s)]+)\).*leader \((?P<leader>[^)]+))?",
    ),
    # A pager cuts the line before the leader's name.
    _daemon("follows", "no action", rf"{_OWN_NAME}, a secondary"),
    _daemon("turns", "Lock owner: ", rf": (?P<leader>[^\s;]*); +{_OWN_NAME}"),
    _daemon("paused", "PAUSE: "),
    _daemon("regnal_runs", "PostgreSQL: ", r"^PostgreSQL: \w+ -> \w+ \("),
    _daemon("lacks_standby", "No standbys available"),
    _daemon("failsafe", "continue to run as a leader because failsafe mode"),
    _daemon("stays_primary", "continue to run as ", r"as (?:master|primary) "),
    _daemon("reacquires", "acquired session lock as a leader"),
    _daemon("bootstraps", "initialized a new cluster"),
    _daemon("bootstraps", "trying to bootstrap a new"),
    _daemon("bootstrapping", "bootstrap in progress"),
    _daemon("bootstrapping", "bootstrap_standby_leader in progress"),
    _daemon("bootstrapping", "bootstrap (without leader) in progress"),
    _daemon("exits_paused", "Leader key is not deleted and Postgresql is not stopped"),
    _daemon("slow_cycle", "Loop time exceeded"),
    # The leader race and the promotion.
    _daemon("promotes", "promoted self to ", r"(?P<again>had the session lock)|$"),
    _daemon("promoting", "updated leader lock during promote"),
    _daemon("promoting", "promote in progress"),
    _daemon("promoting", "Postgres is still running as a standby"),
    _daemon("promoting", "Could not register service: unknown role type promoted"),
    _daemon("promotion_refused", "Pre-promote script failed"),
    _daemon("promotion_refused", "pre_promote script", r"exited with (?!0)"),
    _daemon("promotion_refused", "Promotion cancelled because the pre-promote"),
    _daemon("not_promoted", "not promoting because failed to update leader lock"),
    _daemon("raced_in_vain", "Could not take out TTL lock"),
    _daemon("raced_in_vain", "following new leader after trying and failing"),
    _daemon("unhealthy", "not healthy enough for leader race", r"(?P<busy>not)"),
    _daemon("unhealthy", "following a different leader because", r"not the healthiest"),
    _daemon("lags", "My wal position exceeds maximum replication lag"),
    _daemon("lags", "My xlog position exceeds maximum replication lag"),
    _daemon(
        "ineligible",
        "following a different leader because",
        r"(?P<why>not allowed to promote)",
    ),
    _daemon(
        "ineligible", "My timeline ", r"(?P<why>behind last known cluster timeline)"
    ),
    _daemon(
        "ineligible",
        "Watchdog device is not usable",
        r"(?P<why>Watchdog device is not usable)",
    ),
    _daemon(
        "ineligible", "Demoting self because watchdog", r"because (?P<why>watchdog.*)"
    ),
    _daemon("ineligible", "Not promoting self because", r"because (?P<why>watchdog.*)"),
    _daemon("awaits_leader", "waiting for leader to bootstrap"),
    _daemon("awaits_leader", "waiting for standby_leader to bootstrap"),
    # Demotions. Patroni logs "Demoting self (...)" only since 2.1.2.
    _daemon("demotes", "Demoting self (", r"\((?P<how>[\w-]+)"),
    *(
        _daemon(kind, f"{verb} self ", reason)
        for verb in ("demoting", "demoted", "Demoting")
        for kind, reason in _DEMOTION_REASONS.items()
    ),
    _daemon(
        "demoting", "updated leader lock during ", r"(?P<held>during).*(?<!after )demot"
    ),
    *(
        _daemon("demoting", prefix, r"demot.* in progress")
        for prefix in (
            "switchover: demote",
            "manual failover: demote",
            "failover: demote",
        )
    ),
    _daemon("releases", "Leader key released"),
    _daemon("data_empty", "released leader key voluntarily as data dir"),
    _daemon("gives_up", "removed leader key after trying and failing to start"),
    _daemon("gives_up", "stopped PostgreSQL to fail over after a crash"),
    _daemon("gives_up", "stopped PostgreSQL because of startup", r"(?P<late>timeout)"),
    _daemon(
        "gives_up", "Demoting self because ", r"startup is taking too (?P<late>long)"
    ),
    _daemon(
        "gives_up",
        "removed leader lock because postgres is not running",
        r"running(?: (?P<standby>as))?",
    ),
    # Requests.
    _daemon(
        "asked",
        "received ",
        r"(?P<what>switchover|failover) request with leader=(?P<leader>\S+)"
        r" candidate=(?P<candidate>\S+)(?: scheduled_at=(?P<scheduled_at>\d\S*))?",
    ),
    _daemon("scheduled", "Manual scheduled failover at"),
    _daemon("scheduled", "Scheduled switchover at"),
    _daemon("hands_over", "switchover: demoting myself"),
    _daemon("hands_over", "manual failover: demoting myself"),
    _daemon("hands_over", "failover: demoting myself"),
    _daemon("meant_for", "switchover: to ", r"to (?P<candidate>[^\s,]+)"),
    _daemon("meant_for", "manual failover: to ", r"to (?P<candidate>[^\s,]+)"),
    _daemon("as_asked", "Cleaning up failover key after acquiring leader lock"),
    *(
        _daemon(
            "refused",
            prefix,
            r": (?P<why>.*(?:not possible|not match|already the leader).*)",
        )
        for prefix in (
            "switchover: ",
            "manual failover: ",
            "failover: ",
            "Switchover: ",
        )
    ),
    *(
        _daemon("refused", f"{action} failed, details: 4", r"\d, (?P<why>.*)")
        for action in ("Switchover", "Failover")
    ),
    _daemon("restarts", "updated leader lock during restart", r"restart\s*$"),
    # The DCS, as the daemon sees it.
    _daemon("store_away", "Error communicating with DCS"),
    _daemon(
        "store_silent", "Request to server ", rf"(?P<server>\S+) failed{_DCS_REPLY}"
    ),
    _daemon(
        "store_silent",
        "Failed to get list of machines from",
        rf"(?P<server>https?://[^\s/]+){_DCS_REPLY}",
    ),
    *(
        _daemon("store_rejects", prefix, _DCS_REJECTION)
        for prefix in (*DCS_ERROR_PREFIXES, *DCS_CLIENT_PREFIXES)
    ),
    # A primary logs its demotion instead of this line.
    _daemon("store_error", "DCS is not accessible", r"(?P<replica>not)"),
    *(_daemon("store_error", prefix) for prefix in DCS_ERROR_PREFIXES),
    _daemon("store_rejects", "Permission denied", r"^(?P<why>Permission denied)\s*$"),
    *(_daemon("store_error", prefix, _DCS_TROUBLE) for prefix in DCS_CLIENT_PREFIXES),
    _daemon("service_denied", "create_config_service failed"),
    _daemon("key_lost", "failed to update leader lock"),
    _daemon("key_lost", "Failed to update leader lock"),
    _daemon("key_lost", "lost leader lock during "),
    _daemon("key_missing", "etcd.EtcdKeyNotFound", r"/leader"),
    _daemon("key_missing", "EtcdKeyNotFound", r"/leader"),
    _daemon("key_missing", "etcd.EtcdCompareFailed"),
    _daemon("key_missing", "patroni.dcs.etcd3.LeaseNotFound"),
    _daemon("key_missing", "Our session disappeared from Consul"),
    # The other members, as the daemon sees them.
    _daemon("failsafe_failed", "Request failed to ", r"to (?P<member>[^\s:]+): POST"),
    _daemon(
        "unreached",
        "Request failed to ",
        r"to (?P<member>[^\s:]+): GET(?:.*?(?P<how>ConnectTimeout|ReadTimeout"
        r"|Read timed out|timed out|refused|No route|unreachable|reset by peer"
        r"|without response|not known|name resolution|No address|NameResolution|getaddrinfo))?",
    ),
    _daemon(
        "reached",
        "Got response from ",
        r"from (?P<member>\S+) http\S+/patroni: (?!Accepted)"
        r"(?:(?=.*?\"state\": \"(?P<down>unknown|stopped|crashed|start failed)))?"
        r"(?:.*?\"role\": \"(?P<role>\w+))?",
    ),
    *(
        _daemon("reached", prefix, r"^(?P<role>\w+) \((?P<member>\S+)\) is still alive")
        for prefix in ("Master (", "Primary (")
    ),
    # The daemon itself and its local PostgreSQL.
    _daemon("starts", "No PostgreSQL configuration items changed"),
    _daemon("starts", "Patroni global thread_pool_size"),
    _daemon("starts", "Failed to import patroni.dcs"),
    _daemon("stopped_postgres", "Postgresql is not running"),
    _daemon("stopped_postgres", "postgres is not running"),
    _daemon("postgres_silent", "Error communicating with PostgreSQL"),
    _daemon("query_hung", "Exception when called state_handler.last_operation"),
    _daemon("query_hung", "Failed to determine PostgreSQL state from the connection"),
    *(
        _daemon("query_hung", prefix, r"statement timeout|timeout expired")
        for prefix in ("psycopg2.", "psycopg.", "QueryCanceled", "OperationalError")
    ),
    *(
        _daemon("crash_notice", prefix, r"the database system is in recovery mode")
        for prefix in ("psycopg2.", "psycopg.")
    ),
    *(
        _daemon("starts_primary", prefix)
        for prefix in (
            "starting primary after failure",
            "starting master after failure",
            "starting as readonly because i had the session lock",
            "started as readonly because i had the session lock",
            "updated leader lock during restarting after failure",
        )
    ),
    _daemon(
        "starts_primary",
        "updated leader lock during doing crash recovery",
        r"(?P<recovery>crash)",
    ),
    _daemon("start_failed", "failed to start postgres"),
    _daemon("still_starting", "restarting after failure in progress"),
    _daemon("was_demoted", "starting after demotion in progress"),
    _daemon("was_demoted", "updated leader lock during starting after demotion"),
    _daemon("copying", "bootstrap from leader ", r"'(?P<source>[^']+)' in progress"),
    _daemon("cloned", "replica has been created using"),
    _daemon("cloned", "bootstrapped from "),
    _daemon("still_starting", "PostgreSQL is still starting up"),
    _daemon("start_failed", "postmaster is not running"),
    _daemon("start_failed", "Crash recovery finished with code=", r"=(?!0)"),
    _daemon("status_failed", "get_postgresql_status"),
    _daemon("start_error", "removing initialize key after", r"(?P<why>failed .*)"),
    _daemon(
        "start_error",
        "patroni.exceptions.Patroni",
        r"(?P<why>Failed to bootstrap cluster)",
    ),
    _daemon("start_error", "system ID mismatch", r"(?P<why>.*)"),
    _daemon("start_failed", "Failed to rewind from"),
    _daemon("start_failed", "pg_rewind exit code=", r"=(?P<rewind>(?!0)\S+)"),
    _daemon("start_failed", "failed to bootstrap"),
    _daemon(
        "start_failed",
        "Exception during execution of long running task ",
        r"task (?:restart|starting)",
    ),
    _daemon("start_error", "initdb: ", r"^(?P<why>initdb: (?:error:|could not) .*)"),
    _daemon("postmaster", "postmaster pid=", r"(?P<pid>\d+)"),
    _daemon("rewinds", "running pg_rewind from"),
    _daemon("crash_recovery", "doing crash recovery in a single user mode"),
    _daemon(
        "found_unclean",
        "Database cluster state:",
        r"in production|shutting down|crash recovery",
    ),
    _daemon("found_clean", "Database cluster state:", r"shut down\s*$"),
    _daemon("no_room", "OSError: [Errno 28]"),
    # PostgreSQL startup, shutdown and crashes.
    _postgres("starting", "starting PostgreSQL ", r"(?P<version>[\d.]+\w*)"),
    _postgres("starting", "redirecting log output to logging collector"),
    _postgres("ready", "database system is ready to accept connections"),
    _postgres("ready_to_read", "database system is ready to accept read"),
    _postgres(
        "stop_asked", "received ", r"(?P<mode>smart|fast|immediate) shutdown request"
    ),
    _postgres("shutting_down", "the database system is shutting down"),
    _postgres("is_down", "database system is shut down"),
    _postgres("was_down", "database system was shut down at"),
    _postgres("was_standby", "database system was shut down in recovery at"),
    _postgres(
        "was_standby", "database system was interrupted while in recovery at log"
    ),
    _postgres("was_interrupted", "database system was interrupted"),
    _postgres("was_interrupted", "database system was not properly shut down"),
    _postgres(
        "postmaster_gone", "terminating connection due to unexpected postmaster exit"
    ),
    *(_postgres("child_died", child, _KILLED) for child in CHILD_PROCESS_PREFIXES),
    _postgres("crash_notice", "the database system is in recovery mode"),
    _postgres("crash_notice", "terminating connection because of crash of another"),
    _postgres("starts_over", "terminating any other active server processes"),
    _postgres("starts_over", "all server processes terminated; reinitializing"),
    _postgres(
        "no_room",
        "could not ",
        r"^(?!.*(?:shared memory|semaphores)).*No space left on device",
    ),
    *(
        _postgres("start_error", prefix, rf'^(?=.*{rest})(?P<why>.*?)(?:",|$)')
        for prefix, rest in START_ERRORS.items()
    ),
    # PostgreSQL role changes.
    _postgres("standby", "entering standby mode"),
    _postgres("promoted_by", "received promote request"),
    _postgres(
        "last_commit", "last completed transaction was at log time", r"(?P<then>\d.*)"
    ),
    _postgres("timeline", "selected new timeline ID:", r"(?P<timeline>\d+)"),
    _postgres("recovered", "archive recovery complete"),
    # PostgreSQL replication.
    _postgres(
        "streams",
        "started streaming WAL from primary at",
        rf"{_LSN} on timeline (?P<timeline>\d+)",
    ),
    _postgres("read_only", "cannot execute ", r"in a read-only transaction"),
    _postgres("new_timeline", "new target timeline is", r"(?P<timeline>\d+)"),
    _postgres(
        "fetches_history",
        "fetching timeline history file for timeline",
        r"(?P<timeline>\d+)",
    ),
    # A primary that responds with one of these errors is running.
    _postgres(
        "cannot_follow", "could not receive data from WAL stream", _WAL_UNAVAILABLE
    ),
    _postgres(
        "cannot_follow", "could not connect to the primary server", _LOGIN_REJECTED
    ),
    _postgres("stream_broke", "could not receive data from WAL stream"),
    _postgres("stream_broke", "terminating walreceiver due to timeout"),
    _postgres("receives_no_more", "WAL receiver process shutdown requested"),
    _postgres("stream_ended", "replication terminated by primary server"),
    _postgres(
        "no_primary",
        "could not connect to the primary server",
        r"(?P<how>refused|timed out|timeout expired|No route|starting up|shutting down)|$",
    ),
    _postgres(
        "cannot_follow", "requested timeline ", r"is not a child|does not contain"
    ),
    _postgres("cannot_follow", "new timeline ", r"forked off"),
    _postgres("cannot_follow", "could not start WAL streaming"),
    _postgres("cannot_follow", "highest timeline ", r"is behind"),
    _postgres(
        "follows_from",
        'parameter "primary_conninfo" changed to',
        r"application_name=(?P<me>[^\s\"]+)",
    ),
    _postgres(
        "standby_gone", "terminating walsender process due to replication timeout"
    ),
    _postgres("standby_gone", "unexpected EOF on standby connection"),
    # The DCS's own log (etcd).
    _dcs("no_store_leader", "raft.node: ", r"lost leader"),
    _dcs("store_leader", "raft.node: ", r"elected leader"),
    _dcs("store_slow", "slow fdatasync", r"(?P<disk>fdatasync)"),
    _dcs("store_slow", "sync duration of ", r"(?P<disk>sync)"),
    _dcs("store_slow", "apply request took too long"),
    # systemd and the kernel.
    _system("service_stopping", "Stopping ", rf"^Stopping {_UNIT}"),
    _system(
        "service_stopping",
        "Stopping ",
        rf"^Stopping (?:\S+\.service - )?{_DESCRIPTION}",
    ),
    _system("service_stopping", "System is ", r"rebooting|powering down"),
    *(
        _system(kind, unit, rf"^{_UNIT}.*{rest}")
        for unit in _UNIT_PREFIXES
        for kind, rest in _UNIT_RESULTS.items()
    ),
    _system("oom_kill", "Out of memory: Kill", _OOM_VICTIM),
    _system("oom_kill", "Memory cgroup out of memory: Kill", _OOM_VICTIM),
    _system("oom_kill", "Killed process ", _OOM_VICTIM),
    _system("booted", "Linux version "),
    _system("booted", "-- Reboot --"),
    _system("booted", "-- Boot "),
    _system("host_stalled", "watchdog: BUG: soft lockup"),
    _system("host_stalled", "NMI watchdog: BUG: soft lockup"),
    _system("host_stalled", "INFO: task ", r"blocked for more than"),
    _system("watchdog_fired", "softdog: Initiating"),
)

_NUMERIC_FACTS = {
    "timeline": r"(?P<timeline>\d+)",
    "new_timeline": r"(?P<timeline>\d+)",
    "last_commit": r"(?P<then>\d{4}-\d\d-\d\d .*)",
}
"""Patterns for the numeric facts that can be extracted in any language, by message
kind.
"""

TRANSLATED = tuple(
    _postgres(kind, prefix, _NUMERIC_FACTS.get(kind))
    for kind, prefixes in translations.PREFIXES.items()
    for prefix in prefixes
)

INDEX_KEY_LENGTH = 4
"""Length of the prefix by which patterns are indexed. No pattern is shorter."""

BY_PREFIX: dict[str, list[MessagePattern]] = {}
for _pattern in sorted((*PATTERNS, *TRANSLATED), key=lambda one: -len(one.prefix)):
    BY_PREFIX.setdefault(_pattern.prefix[:INDEX_KEY_LENGTH], []).append(_pattern)


def match_message(message: str) -> tuple[MessagePattern, dict[str, str]] | None:
    """Return the pattern that matches the message and the extracted facts, or None."""
    for pattern in BY_PREFIX.get(message[:INDEX_KEY_LENGTH], ()):
        if not message.startswith(pattern.prefix):
            continue
        if pattern.rest is None:
            return pattern, {}
        found = pattern.rest.search(message, 0, MAX_SEARCH_LENGTH)
        if found is not None:
            return pattern, {k: v for k, v in found.groupdict().items() if v}
    return None


MAX_SEARCH_LENGTH = 4000
"""Number of leading characters of a message that are searched for facts."""
