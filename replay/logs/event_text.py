"""Plain-language descriptions of the recognized log messages, keyed by message kind."""

from collections.abc import Mapping

from regnal.replay.logs.kinds import FAULT_SIGNALS, LogKind
from regnal.replay.logs.merged_files import UNIDENTIFIED
from regnal.replay.logs.timeline import TimedLogEvent

DESCRIPTIONS: Mapping[LogKind, str] = {
    "leads": "its daemon holds the leader key",
    "follows": "it follows {leader}",
    "turns": "its daemon sees that {leader} holds the leader key",
    "paused": "automatic failover was off (pause)",
    "promotes": "it acquired the leader key and promotes PostgreSQL",
    "raced_in_vain": "it tried to acquire the leader key, but did not get it",
    "not_promoted": "it does not promote PostgreSQL, because it could not renew the leader key",
    "bootstrapping": "it is still creating its data directory, with initdb or from a backup",
    "store_rejects": "the DCS rejected a request ({why})",
    "service_denied": "it could not create its Kubernetes service, which does not affect failovers",
    "status_failed": "its REST API could not query PostgreSQL",
    "exits_paused": "its daemon exits, and leaves PostgreSQL running because of the pause",
    "start_error": "PostgreSQL does not start: {why}",
    "unhealthy": "it does not compete for the leader key: it is not the healthiest member",
    "lags": "it does not compete for the leader key: it lags by more than maximum_lag_on_failover",
    "demotes": "its daemon demotes PostgreSQL ({how})",
    "demotes_for_store": "its daemon demotes PostgreSQL because the DCS is unreachable",
    "demotes_for_lock": "its daemon demotes PostgreSQL because it does not hold the leader key",
    "releases": "it released the leader key",
    "asked": "a {what} from {leader} to {candidate} was requested",
    "hands_over": "it steps down as requested",
    "meant_for": "{candidate} is the requested next leader",
    "as_asked": "it is now the leader, as requested",
    "store_away": "it cannot reach the DCS",
    "store_silent": "a request to DCS server {server} failed",
    "key_lost": "it could not renew the leader key",
    "unreached": "it could not reach {member} ({how})",
    "failsafe_failed": "it cannot continue in failsafe mode, because {member} did not respond",
    "regnal_runs": "its daemon, which is Regnal, logged a change in the state of PostgreSQL",
    "reached": "{member} responded to its status request",
    "starts": "its daemon started",
    "stopped_postgres": "its daemon found that PostgreSQL is not running",
    "postgres_silent": "its daemon could not communicate with PostgreSQL",
    "starts_primary": "its daemon holds the leader key, and starts PostgreSQL again",
    "restarts": "its daemon restarts PostgreSQL as requested",
    "postmaster": "its daemon started PostgreSQL (pid {pid})",
    "rewinds": "its daemon runs pg_rewind to follow the new leader",
    "crash_recovery": "it runs crash recovery",
    "starting": "PostgreSQL starts",
    "ready": "PostgreSQL accepts connections, and writes if it is the primary",
    "ready_to_read": "PostgreSQL accepts read-only connections",
    "stop_asked": "PostgreSQL received a shutdown request ({mode})",
    "is_down": "PostgreSQL has shut down",
    "was_down": "PostgreSQL had been shut down cleanly",
    "was_interrupted": "PostgreSQL had not been shut down cleanly",
    "postmaster_gone": "the postmaster exited unexpectedly",
    "child_died": "a PostgreSQL process ({process}) {how}",
    "starts_over": "PostgreSQL has terminated all sessions and is recovering",
    "no_room": "there is no space left on its disk",
    "standby": "PostgreSQL is a standby",
    "promoted_by": "PostgreSQL received a promote request",
    "last_commit": "the last commit that it replayed was at {then}",
    "timeline": "it starts timeline {timeline}",
    "recovered": "PostgreSQL has left recovery",
    "streams": "it streams on timeline {timeline}",
    "new_timeline": "it switches to timeline {timeline}",
    "fetches_history": "it learns that the leader is on timeline {timeline}",
    "stream_broke": "its stream from the leader broke",
    "receives_no_more": "it stops receiving WAL",
    "stream_ended": "the leader closed the replication stream cleanly",
    "no_primary": "its PostgreSQL cannot connect to the leader ({how})",
    "follows_from": "its primary_conninfo was changed",
    "standby_gone": "a standby's connection was lost",
    "no_store_leader": "the DCS lost its own leader",
    "store_leader": "the DCS elected its own leader",
    "store_slow": "the DCS is slow",
    "stays_primary": "it remains a primary without the leader key, because of the pause",
    "lacks_standby": "its daemon found no standby in strict synchronous mode",
    "failsafe": "it cannot reach the DCS, and remains the primary in failsafe mode",
    "reacquires": "it found the leader key free and acquired it again",
    "bootstraps": "it creates the cluster",
    "slow_cycle": "an HA cycle of its daemon took longer than loop_wait",
    "promoting": "it holds the leader key, and the promotion has not finished",
    "promotion_refused": "its pre_promote script rejected the promotion",
    "ineligible": "it does not compete for the leader key: {why}",
    "awaits_leader": "it has no data, and waits for a leader to copy it from",
    "demoting": "its demotion has not finished",
    "data_empty": "it released the leader key because its data directory is empty or inaccessible",
    "gives_up": "it gave up the leader key because PostgreSQL is not running",
    "scheduled": "a scheduled switchover is due",
    "refused": "it rejected a request: {why}",
    "store_error": "a request to the DCS failed",
    "key_missing": "its leader key or its session no longer exists in the DCS",
    "query_hung": "a query of its daemon to PostgreSQL failed or timed out",
    "start_failed": "its daemon could not start PostgreSQL",
    "found_unclean": "its data directory is that of a primary that was not shut down",
    "found_clean": "its data directory is that of a primary that was shut down cleanly",
    "shutting_down": "PostgreSQL rejects connections because it is shutting down",
    "still_starting": "its daemon waits for PostgreSQL to start",
    "was_demoted": "its daemon starts PostgreSQL as a standby after a demotion",
    "copying": "it copies the data directory from {source}",
    "cloned": "its data directory was copied from another member",
    "was_standby": "PostgreSQL had been a standby",
    "crash_notice": "PostgreSQL terminates or rejects sessions, as after a crash",
    "read_only": "PostgreSQL rejected a write in a read-only transaction",
    "panic": "PostgreSQL reported a PANIC",
    "cannot_follow": "its PostgreSQL cannot stream from the leader",
    "service_stopping": "systemd stops Patroni",
    "service_killed": "systemd reports that Patroni was killed ({how})",
    "service_failed": "systemd reports that Patroni exited with an error ({how})",
    "oom_kill": "the kernel's OOM killer killed {process} (pid {pid})",
    "booted": "its host rebooted",
    "host_stalled": "the kernel reports a blocked task or CPU",
    "watchdog_fired": "the watchdog resets its host",
    "error_logged": "it logged an error or a warning",
    "in_transition": "it logged an unfinished operation",
    "line_logged": "it logged a message that says nothing about the leader",
}

VARIANTS: Mapping[LogKind, Mapping[str, str]] = {
    "promotes": {
        "standby leader": "it holds the leader key and becomes the standby leader",
        "had the session lock": "it still holds the leader key and promotes PostgreSQL",
    },
    "unreached": {"('xlog')": "the response of {member} has no WAL position"},
    "unhealthy": {
        "not healthy enough": "it does not compete for the leader key: its daemon is busy with a start or another long task",
    },
    "demotes_for_lock": {
        "failed to update": "its daemon demotes PostgreSQL because it could not renew the leader key",
        "failing to obtain": "its daemon demotes PostgreSQL because it could not acquire the leader key",
        "not the healthiest": "its daemon demotes PostgreSQL because it is not the healthiest member",
    },
    "gives_up": {
        "not running as": "it gave up the leader key because its PostgreSQL is a standby",
        "startup": "it gives up the leader key because PostgreSQL did not start in time",
    },
    "key_missing": {
        "CompareFailed": "a key in the DCS did not have the value that its daemon expected",
    },
    "starts": {
        "configuration items": "its daemon started, or reloaded its configuration",
    },
    "start_failed": {
        "pg_rewind exit code": "pg_rewind exited with code {rewind}",
        "Failed to rewind": "its daemon could not rewind PostgreSQL",
        "Crash recovery": "crash recovery in single-user mode failed",
        "failed to bootstrap from": "its daemon could not copy the data directory from another member",
        "failed to bootstrap": "its daemon could not create the data directory",
    },
    "service_killed": dict.fromkeys(
        FAULT_SIGNALS, "systemd reports that Patroni crashed ({how})"
    ),
    "service_stopping": {
        "System is ": "systemd reboots or powers off its host",
        "timed out": "systemd kills Patroni, which did not stop in time",
    },
}
"""Descriptions for the messages that state something other than the rest of their kind,
keyed by a part of the message. The first that matches replaces the one in `DESCRIPTIONS`.
"""


class _TemplateValues(dict[str, str]):
    def __missing__(self, key: str) -> str:
        return "?"


def describe_or_quote(event: TimedLogEvent) -> str:
    """Describe the event, or quote its line if that was not interpreted."""
    if event.member == UNIDENTIFIED:
        return f"it logged “{event.text}”"
    return describe_log_event(event)


def describe_log_event(event: TimedLogEvent) -> str:
    if event.member == UNIDENTIFIED:
        return "it logged a line that names no member"
    if event.kind == "turns" and event.leader is None:
        return "its daemon sees that the leader key is free"
    if event.shows_other_primary and "down" in event.facts:
        return f"{event.facts['member']} responded that its PostgreSQL, the primary, is not running"
    if event.shows_other_primary:
        return f"{event.facts['member']} responded that it is still the primary"
    variants = VARIANTS.get(event.kind, {})
    template = next(
        (text for part, text in variants.items() if part in event.text),
        DESCRIPTIONS[event.kind],
    )
    text = template.format_map(_TemplateValues(event.facts))
    if event.is_untimed:
        text += ", at a later time that the line does not state"
    text = text.replace(" from None ", " ").replace(" to None ", " ")
    return text.removesuffix(" (?)").replace("follows ?", "follows a leader")
