"""Describe a message or a decision in a human-readable sentence."""

import json
from collections.abc import Callable, Mapping
from typing import Any

from regnal.messages.availability import UpstreamLoginChecked
from regnal.messages.base import Seconds, format_lsn
from regnal.messages.reasons import Reason, format_reason
from regnal.messages.registry import MESSAGE_TYPES
from regnal.messages.takeover import ReceivingStopped
from regnal.replay.evidence.wall_clock import format_clock

MAX_VALUE_LENGTH = 80
"""Maximum number of characters of a value in a sentence."""

BOOT_CLOCK_FIELDS = frozenset(
    {
        "at",
        "deadline",
        "due_at",
        "fence_at",
        "handed_at",
        "leader_gone_at",
        "lease_until",
        "not_after",
        "promised_until",
        "start_by",
        "suspicious_since",
        "valid_until",
    }
)
"""Names of the message fields and facts that hold a reading of the host's boot clock."""

Data = dict[str, Any]


def describe_reason(reason: Any) -> str:
    """Return the sentence for a `Reason` or its JSON form, or its code if it cannot be
    formatted.
    """
    if isinstance(reason, Reason):
        reason = reason.model_dump(mode="json")
    if not isinstance(reason, dict):
        return "" if reason is None else str(reason)
    code = str(reason.get("code"))
    parameters = reason.get("parameters")
    values = {
        str(p.get("name")): p.get("value")
        for p in (parameters if isinstance(parameters, list) else ())
        if isinstance(p, dict)
    }
    try:
        return format_reason(code, values)
    except KeyError, ValueError, TypeError, IndexError:
        return code


def describe_record(
    name_or_rule: str, data: Data, *, is_decision: bool, offset: Seconds | None = None
) -> str:
    """Return a short description of a message or a decision.

    `offset` converts boot clock readings to the common time. If it is None, they are
    omitted.
    """
    shown = {name: _format_instant(name, value, offset) for name, value in data.items()}
    if is_decision:
        return _describe_by_name(name_or_rule, shown)
    if name_or_rule in FORMATTERS:
        return FORMATTERS[name_or_rule](shown)
    kind = MESSAGE_TYPES.get(name_or_rule)
    if kind is not None and kind.report_template is not None:
        texts = {name: _format_value(name, value) for name, value in shown.items()}
        return kind.report_template.format_map(_TemplateValues(texts))
    return _describe_by_name(name_or_rule, shown)


def _format_instant(name: str, value: Any, offset: Seconds | None) -> Any:
    """Format a boot clock reading as a time of day, and return other values unchanged."""
    if name not in BOOT_CLOCK_FIELDS or not isinstance(value, float):
        return value
    return None if offset is None else format_clock(value + offset)


FACT_TEXTS: Mapping[str, str] = {
    "member": "member {}",
    "leader": "leader {}",
    "candidate": "candidate {}",
    "upstream": "upstream {}",
    "position": "WAL position {}",
    "timeline": "timeline {}",
    "lease_left": "{} s of the lease left",
    "deadline": "deadline {}",
    **dict.fromkeys(("error", "problem", "why", "text"), "{}"),
}
"""Templates for the facts that a reader understands without knowing the rule's code."""


def _describe_by_name(name_or_rule: str, facts: Data) -> str:
    """Describe a decision or a message by its name, its reason and the facts in `FACT_TEXTS`."""
    parts = [name_or_rule.replace("_", " ").replace("+", "; ")]
    transitions = facts.get("transitions")
    if isinstance(transitions, list) and transitions:
        return "; ".join(map(str, transitions))
    if facts.get("reason"):
        parts.append(f"because {describe_reason(facts['reason'])}")
    parts += [
        template.format(_format_value(name, facts[name]))
        for name, template in FACT_TEXTS.items()
        if type(facts.get(name)) in (int, float, str)
    ]
    return parts[0] + (f" ({', '.join(parts[1:])})" if parts[1:] else "")


def _abbreviate(value: Any) -> str:
    if isinstance(value, float):
        return f"{value:.3f}".rstrip("0").rstrip(".")
    text = value if isinstance(value, str) else json.dumps(value)
    return text if len(text) <= MAX_VALUE_LENGTH else f"{text[: MAX_VALUE_LENGTH - 1]}…"


def _describe_lsn(value: Any) -> str:
    return format_lsn(value) if isinstance(value, int) else "an unknown position"


def _describe_exit(data: Data) -> str:
    if data.get("signal") is not None:
        how = f"by signal {data['signal']}"
    elif data.get("exit_status") is not None:
        how = f"with exit status {data['exit_status']}"
    else:
        how = "with an unknown status"
    control = data.get("control")
    if (
        not data.get("expected")
        # A postmaster that fails to start leaves the control file as it was.
        and not (data.get("signal") or data.get("exit_status"))
        and isinstance(control, dict)
        and control.get("state") == "shut down"
    ):
        return "PostgreSQL exited after a clean shutdown"
    expectation = "as requested" if data.get("expected") else "unexpectedly"
    oom = ", killed by the OOM killer" if data.get("oom_killed") else ""
    return f"PostgreSQL exited {how}, {expectation}{oom}"


def _describe_cluster(data: Data) -> str:
    view = data.get("view")
    leader = view.get("leader") if isinstance(view, dict) else None
    name = leader.get("name") if isinstance(leader, dict) else None
    return f"the leader key: {name or 'none'}"


def _describe_probes(data: Data) -> str:
    responses = [
        f"{peer.get('name')} "
        + (
            f"{peer.get('role')} {peer.get('state')} at {_describe_lsn(peer.get('position'))}"
            if peer.get("answered")
            else f"did not respond ({_abbreviate(str(peer.get('error')))})"
        )
        for peer in data.get("peers") or ()
        if isinstance(peer, dict)
    ]
    return f"members probed: {'; '.join(responses) or 'none'}"


def _describe_request(data: Data) -> str:
    caller = data.get("caller")
    caller_fields = caller if isinstance(caller, dict) else {}
    by = (
        caller_fields.get("username")
        or caller_fields.get("user_agent")
        or "an unknown client"
    )
    to = f" to {data['candidate']}" if data.get("candidate") else ""
    at = f" at {data['scheduled_at']}" if data.get("scheduled_at") else ""
    return f"{data.get('action')}{to}{at} requested by {by} from {caller_fields.get('address')}"


def _describe_vote(data: Data) -> str:
    vote = data.get("stance")
    fields = vote if isinstance(vote, dict) else {}
    template = {
        "hears": "it receives heartbeats from {leader}",
        "misses": "it receives no heartbeats from {leader} either",
        "promised": ReceivingStopped.report_template,
    }.get(str(fields.get("says")), "an unknown status of {leader}")
    text = template.format(
        leader=fields.get("leader"), lsn=_describe_lsn(fields.get("lsn"))
    )
    return f"{fields.get('member')} reports: {text}"


class _TemplateValues(dict[str, str]):
    """Values for a message's sentence template, with placeholders for missing fields."""

    def __missing__(self, name: str) -> str:
        return _format_value(name, None) if name in NONE_TEXTS else "?"


NONE_TEXTS: Mapping[str, str] = {
    "lsn": "an unknown position",
    "position": "an unknown position",
    "received_lsn": "an unknown position",
    "reason": "",
}
"""Text for a field whose value is None, by field name. Other fields print as `nobody`."""


def _format_value(name: str, value: Any) -> str:
    if value is None:
        return NONE_TEXTS.get(name, "nobody")
    if name == "reason":
        return describe_reason(value)
    return _describe_lsn(value) if name in NONE_TEXTS else _abbreviate(value)


FENCING_TEXTS: Mapping[str, str] = {
    "idle": "no fencing is needed",
    "stands": "the guard is armed: the primary is killed before the lease expires",
    "failed": "the member must not be the leader: its primary could not be fenced",
}
"""Descriptions of a `fencing_judged` message, keyed by its verdict."""


def _describe_fencing(data: Data) -> str:
    return FENCING_TEXTS[str(data.get("verdict"))]


def _describe_crash(data: Data) -> str:
    why = "was killed by the OOM killer" if data.get("oom_killed") else "crashed"
    return (
        f"a PostgreSQL process {why}; the server terminates all sessions and recovers"
    )


def _describe_divergence_check(data: Data) -> str:
    explanation = _abbreviate(data.get("explanation", ""))
    return f"histories compared: {data.get('verdict')}; {explanation}"


UPGRADE_TEXTS: Mapping[str, str] = {
    "switching": "was requested",
    "failed": "was abandoned",
    "upgraded": "is committed",
    "finished": "is finished",
    "undoing": "is to be undone",
    "undone": "was undone",
}
"""Descriptions of an upgrade record, keyed by its step."""


_RESTORE_STEPS = {
    "stopping": "stops the cluster",
    "restoring": "fetches and recovers the backup",
    "looking": "has recovered the data",
    "accepting": "replaces the data directory",
    "accepted": "is accepted",
}


def _describe_restore(data: Data) -> str:
    stored = data["stored"]
    step = _RESTORE_STEPS.get(stored.get("step"), "is in progress")
    return f"the restore to {stored['to']} {step}"


def _describe_upgrade(data: Data) -> str:
    return (
        f"the upgrade to PostgreSQL {data['new_version']} {UPGRADE_TEXTS[data['step']]}"
    )


def _describe_daemons(data: Data) -> str:
    states = {
        "answers": "responds",
        "refused": "refuses connections",
        "silent": "does not respond",
    }
    return "; ".join(
        f"the daemon of {one['name']} {states[one['port']]}" for one in data["daemons"]
    )


def _describe_upstream_check(data: Data) -> str:
    reason = UpstreamLoginChecked.model_validate(data).reason
    return str(reason or f"its problem in connecting to {data['upstream']} has ended")


FORMATTERS: Mapping[str, Callable[[Data], str]] = {
    "stance_heard": _describe_vote,
    "fencing_judged": _describe_fencing,
    "postmaster_exited": _describe_exit,
    "backend_crashed": _describe_crash,
    "divergence_checked": _describe_divergence_check,
    "cluster_observed": _describe_cluster,
    "peers_probed": _describe_probes,
    "daemons_asked": _describe_daemons,
    "restore_recorded": _describe_restore,
    "upgrade_recorded": _describe_upgrade,
    "switchover_requested": _describe_request,
    "upstream_login_checked": _describe_upstream_check,
}
"""Formatters for the message types that need more than their `report_template` template."""
