"""Migrate actor snapshots of earlier releases to the current state classes.

A snapshot has no version number; its fields identify its format. A migration must be
kept indefinitely once a release has written the format.
"""

from collections.abc import Mapping
from typing import Any

from regnal.messages.envelope import PartName

_ELECTION_SUBSTATES: Mapping[str, Mapping[str, str]] = {
    "lease": {
        "lease_until": "until",
        "lease_refused": "refused",
        "given_up": "given_up",
        "disowned": "disowned",
        "is_unseen": "is_unseen",
        "must_lead_by": "must_lead_by",
        "asking": "asking",
        "answer_by": "answer_by",
        "renewal_failed": "renewal_failed",
        "renewal_due": "renewal_due",
        "handed_to": "handed_to",
        "handed_at": "handed_at",
        "own_session": "own_session",
    },
    "failsafe": {
        "failsafe_active": "active",
        "failsafe_asked": "asked",
        "promised_until": "promised_until",
        "promise_is_known": "promise_is_known",
    },
    "race": {
        "probing": "probing",
        "peers": "peers",
        "peers_at": "peers_at",
        "suspicious_since": "suspicious_since",
        "race_after": "may_try_at",
        "stand_back_until": "stand_back_until",
        "awaited": "awaited",
        "claiming_sync": "claiming_sync",
        "poll_at": "poll_at",
        "leader_gone_at": "leader_gone_at",
        "left_unfenced": "left_unfenced",
    },
    "requests": {
        "switchover": "switchover",
        "restart": "restart",
        "reinitialize": "reinitialize",
        "clearing_failover": "clearing_failover",
        "schedule_is_due": "schedule_is_due",
        "schedule_at": "schedule_at",
    },
    "shutdown": {
        "shutdown": "asked",
        "shutdown_said": "said",
        "shutdown_waits_since": "waits_since",
    },
    "creation": {
        "initialize": "initialize",
        "new_identifier": "new_identifier",
        "seen_initialized": "seen_initialized",
    },
    "fencing": {
        "fencing": "answer",
        "fencing_failure": "failure",
        "fencing_due": "answer_by",
        "device_timeout": "device_timeout",
    },
    "following": {
        "following": "upstream",
        "followed_timeline": "timeline",
        "told_to_follow_at": "told_at",
        "look_due": "look_due",
        "looked_at": "looked_at",
        "was_primary": "was_primary",
    },
    "policy": {
        "hold": "hold",
        "barred": "barred",
        "crashed_at": "crashed_at",
    },
    "failed": {
        "failed_intent": "intent",
        "failure": "reason",
        "retry_at": "retry_at",
    },
}
"""Maps the flat election fields of 0.1.0 to their current substate and field name."""

_PROVISIONAL = ("provisional_timeline", "reuses_leader_key", "claimed_timeline")
"""Shared facts of 0ef1748 that are now in `provisional`."""

_MOVED_FIELDS: tuple[tuple[str, str, tuple[str, ...]], ...] = (
    # Fields of 0ef1748.
    ("lease", "foreign", ("due_until", "is_found", "is_vain", "is_for_primary")),
    ("race", "foreign", ("patroni_led_under", "left_unfenced")),
    ("following", "foreign", ("streamed_under",)),
    # Fields of 0.3.0.
    ("race", "promotion", ("is_elected", "sync_is_claimed", "awaited", "detach_by")),
    ("takeover", "promotion", ("first_standbys", "first_standbys_by")),
)
"""Election fields that have moved, with their former and their present substate."""

_REMOVED_FIELDS = frozenset({"watchdog_failed"})
"""Election fields of 0.1.0 that the watchdog actor now owns."""

_CRASH_FAILOVER_FIELDS = ("recovery_skipped_at", "has_skipped_recovery")
"""Fields of 0.4.0 for the failover after a crash. The election's `failure` was one too."""

_WATCH_FIELDS = ("is_watching", "watch_due")
"""Fields of 0.4.0 with which `sync_standby_manager` timed its polls of stalled standbys."""

_SYNCHRONOUS_SETTINGS = {
    **dict.fromkeys(("name", "scope", "conn_url", "api_url", "version"), ""),
    "synchronous_mode": "on",
}
"""Settings for an old `cluster_keeper` snapshot, which stored only whether synchronous
mode was on. That actor reads no other setting.
"""


def migrate_state(actor: PartName, state: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the state as the current release would have written it."""
    if not has_shared_facts(state):
        state = _migrate_to_shared_facts(actor, _migrate_actor_fields(actor, state))
    return _regroup(actor, state)


def _regroup(actor: PartName, state: Mapping[str, Any]) -> Mapping[str, Any]:
    """Move the fields that now belong to another substate, and drop the removed ones."""
    found = {k: v for k, v in state.items() if k not in _CRASH_FAILOVER_FIELDS}
    if actor == "sync_standby_manager":
        found = {k: v for k, v in found.items() if k not in _WATCH_FIELDS}
    if "memory" in found and actor in ("election", "rest", "cluster_keeper"):
        found["dcs_memory"] = found.pop("memory")
    if moved := {name: found.pop(name) for name in _PROVISIONAL if name in found}:
        found["provisional"] = moved
    return _regroup_election(found) if actor == "election" else found


def _regroup_election(state: Mapping[str, Any]) -> Mapping[str, Any]:
    found = {name: value for name, value in state.items() if name != "failure"}
    for former, present, names in _MOVED_FIELDS:
        values = found.get(former, {})
        if moved := {name: values[name] for name in names if name in values}:
            found[former] = {k: v for k, v in values.items() if k not in moved}
            found[present] = {**found.get(present, {}), **moved}
    if "claiming_sync" in found.get("race", {}):
        found["race"] = race = dict(found["race"])
        if race.pop("claiming_sync"):
            # Only the shared facts had the ID of the request, and only for a claim.
            race["pending_claim"] = found.get("claim", {}).get("request") or "unknown"
    return found


def has_shared_facts(state: Mapping[str, Any]) -> bool:
    """Return True if the snapshot is from a release in which all actors share the
    facts.
    """
    return "store_position" in state


def _migrate_to_shared_facts(
    actor: PartName, state: Mapping[str, Any]
) -> Mapping[str, Any]:
    found = dict(state)
    match actor:
        case "postgres_supervisor":
            pid, former = found.pop("started_pid", None), found.pop("former_pid", None)
            return {**found, "postmaster": {"pid": pid, "former": former}}
        case "cluster_keeper":
            if found.pop("is_synchronous", False):
                found["settings"] = _SYNCHRONOUS_SETTINGS
        case "election" if "device_timeout" in found.get("fencing", {}):
            found["fencing"] = dict(found["fencing"])
            found["watchdog_timeout"] = found["fencing"].pop("device_timeout")
        case "incidents":
            found["silent_since"] = found.get("store_lost_at")
            found = _migrate_terms(found)
        case "rest" if "own" in found:
            found["watchdog_timeout"] = found.pop("device_timeout", None)
            found["served_lease"] = found.pop("lease", {})
            found["store_lost_at"] = 0.0 if found.pop("store_silent", False) else None
            found |= found.pop("own")
        case "dcs_watcher" | "onlooker" if "own" in found:
            found.pop("store_answers", None)
            found |= found.pop("own")
    if "intent" in found:
        found["intent_kind"] = found.pop("intent")
    return found


def _migrate_terms(incidents: Mapping[str, Any]) -> dict[str, Any]:
    found = dict(incidents)
    key, gone_at = dict(found.pop("key", None) or {}), found.pop("gone_at", None)
    leader = key.pop("leader", None)
    found["reigns"] = {
        "key": leader,
        "is_led": leader is not None and gone_at is None,
        "key_at": found.pop("key_at", None) or None,
        "gone_at": gone_at,
        "past": [str(revision) for revision in found.pop("past", ())],
    }
    return found | key


def _migrate_actor_fields(
    actor: PartName, state: Mapping[str, Any]
) -> Mapping[str, Any]:
    match actor:
        case "election" if "lease_until" in state:
            return _group_election_fields(state)
        case "election" if "last_leader" in state.get("race", {}):
            race = dict(state["race"])
            return {**state, "last_leader": race.pop("last_leader"), "race": race}
        case "watchdog" if "server" in state:
            found = {"runs": state["server"], **_migrate_lease(state)}
            removed = ("server", "postmaster_pid")
            return {name: value for name, value in found.items() if name not in removed}
        case "sync_standby_manager" if "arming" in state:
            found = dict(_migrate_lease(state))
            found["takeover"] = found.pop("arming")
            return found
        case "callbacks" | "slot_manager" | "sync_standby_manager":
            return _migrate_lease(state)
        case "rest" if "own" in state:
            return _migrate_own_cluster(_migrate_lease(state))
        case "dcs_watcher" if "own" in state:
            return _migrate_own_cluster(state)
        case "takeover":
            return {
                name: value for name, value in state.items() if name != "is_standby"
            }
        case _:
            return state


def _group_election_fields(state: Mapping[str, Any]) -> Mapping[str, Any]:
    substates = {
        substate: {new: state[old] for old, new in names.items() if old in state}
        for substate, names in _ELECTION_SUBSTATES.items()
    }
    grouped = {old for names in _ELECTION_SUBSTATES.values() for old in names}
    removed = grouped | _REMOVED_FIELDS
    kept = {name: value for name, value in state.items() if name not in removed}
    return {**kept, **substates}


def _migrate_lease(state: Mapping[str, Any]) -> Mapping[str, Any]:
    """Convert the per-actor lease fields of 0.2.0 and earlier to the shared `lease`
    fact.
    """
    found = dict(state)
    if "lease_until" in found:
        until, ttl = found.pop("lease_until"), found.pop("lease_ttl", None)
        found["lease"] = {"until": until or None, "ttl": ttl}
    elif "has_lease" in found:
        # The expiration time was not stored; the next renewal supplies it.
        found["lease"] = {"until": 0.0 if found.pop("has_lease") else None}
    return found


def _migrate_own_cluster(state: Mapping[str, Any]) -> Mapping[str, Any]:
    """Move the DCS snapshot, which was a top-level field, into the `own` substate."""
    found, own = dict(state), dict(_migrate_lease(state["own"]))
    for name in ("view", "cluster"):
        if name in found:
            own["cluster"] = found.pop(name)
    return {**found, "own": own}
