"""The kinds of evidence that a log line can provide. `event_text` describes each one."""

from typing import Literal

LogKind = Literal[
    # Patroni's HA loop.
    "leads", "follows", "turns", "paused", "failsafe", "reacquires", "bootstraps",
    "slow_cycle", "exits_paused", "stays_primary", "lacks_standby", "failsafe_failed",
    # A message that only Regnal logs.
    "regnal_runs",
    # The leader race and the promotion.
    "promotes", "promoting", "promotion_refused", "raced_in_vain", "unhealthy", "lags",
    "ineligible", "awaits_leader", "reached", "unreached", "not_promoted", "bootstrapping",
    # Demotions.
    "demotes", "demotes_for_store", "demotes_for_lock", "demoting", "releases",
    "data_empty", "gives_up",
    # Requests.
    "asked", "scheduled", "hands_over", "meant_for", "as_asked", "refused", "restarts",
    # The DCS, as the daemon sees it.
    "store_away", "store_silent", "store_error", "key_lost", "key_missing", "store_rejects",
    "service_denied",
    # The daemon and its local PostgreSQL.
    "starts", "stopped_postgres", "postgres_silent", "query_hung", "starts_primary",
    "start_failed", "postmaster", "rewinds", "crash_recovery", "found_unclean",
    "found_clean", "still_starting", "was_demoted", "copying", "cloned", "status_failed",
    # PostgreSQL startup, shutdown and crashes.
    "starting", "ready", "ready_to_read", "stop_asked", "shutting_down", "is_down", "was_down",
    "was_interrupted", "was_standby", "postmaster_gone", "child_died", "crash_notice",
    "panic", "starts_over", "no_room", "start_error",
    # PostgreSQL role changes and replication.
    "standby", "promoted_by", "last_commit", "timeline", "recovered", "streams",
    "new_timeline", "stream_broke", "receives_no_more", "stream_ended", "no_primary",
    "cannot_follow", "follows_from", "standby_gone", "fetches_history", "read_only",
    # etcd.
    "no_store_leader", "store_leader", "store_slow",
    # systemd and the kernel.
    "service_stopping", "service_killed", "service_failed", "oom_kill", "booted",
    "host_stalled", "watchdog_fired",
    # Lines that match no pattern.
    "error_logged", "in_transition", "line_logged",
]  # fmt: skip
"""The kind of a log message. Reports publish it as `what`, so it never changes."""

Kinds = tuple[LogKind, ...]

DEMOTION_KINDS: Kinds = ("demotes", "demotes_for_store", "demotes_for_lock")

NOT_PROMOTED_KINDS: Kinds = ("follows", "key_lost", "demotes", "releases", "gives_up")
"""Messages after which an earlier promotion is no longer in progress."""

DCS_ERROR_KINDS: Kinds = ("store_away", "store_silent", "store_error", "store_rejects")

CRASH_KINDS: Kinds = (
    *("postmaster_gone", "child_died", "panic", "starts_over", "crash_notice"),
)

FAULT_SIGNALS = ("/SEGV", "/BUS", "/ILL", "/FPE")
"""The signals that a process causes itself, as systemd names them."""

REFUSAL_KINDS: Kinds = ("lags", "ineligible", "awaits_leader", "unhealthy")
"""Reasons why a member does not compete for a free leader key, most specific first."""

STANDBY_KINDS: Kinds = (
    *("standby", "ready_to_read", "streams", "stream_broke", "stream_ended"),
    *("no_primary", "new_timeline", "cannot_follow", "was_standby"),
)
"""Messages that only the PostgreSQL of a standby logs."""

UNCLEAN_KINDS: Kinds = ("was_interrupted", "crash_recovery", "found_unclean")
CLEAN_KINDS: Kinds = ("was_down", "found_clean")

ROUTINE_KINDS: Kinds = (
    *("leads", "follows", "turns", "bootstraps", "starts", "postmaster", "regnal_runs"),
    *("cloned", "found_clean", "starting", "ready", "ready_to_read", "was_down"),
    *("was_standby", "standby", "streams", "follows_from", "store_leader", "booted"),
)
"""The messages of a healthy cluster. Every other kind leads to a report."""

UNMATCHED_KINDS: Kinds = ("error_logged", "in_transition", "line_logged")
