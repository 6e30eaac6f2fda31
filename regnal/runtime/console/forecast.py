"""Build the body of `GET /forecast` from a DCS snapshot and the members' responses."""

from collections.abc import Iterator, Sequence
from typing import Any

from regnal.actors.election.crash_recovery import FAILOVER_TIME
from regnal.actors.shared.early_takeover import early_takeover_status
from regnal.actors.shared.failover_forecast import (
    FailoverForecast,
    forecast_failover,
    would_block_commits,
)
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.settings import Settings
from regnal.runtime.console.shared_hosts import describe_doubt
from regnal.runtime.console.site_report import site_losses, site_warnings
from regnal.runtime.console.survey import Survey

_BLOCKERS = {
    "paused": "the cluster is paused, which disables automatic failover",
    "no_candidate": "no other member was found to be eligible",
}


def forecast_document(
    view: ClusterView,
    settings: Settings,
    survey: Survey,
    lease: Seconds,
    dcs_hosts: Sequence[str],
    ensemble: Sequence[str] = (),
) -> dict[str, Any]:
    """Return the document. `lease` is the longest time that the leader's lease can last.

    It is served without authorization, so it has only what the console's panels show.
    """
    members = []
    for peer in survey.peers:
        stream = survey.streams.get(peer.name)
        members.append(
            {
                "name": peer.name,
                "answered": peer.answered,
                "upstream": stream.upstream if stream else None,
                "sync_state": stream.sync_state if stream else None,
            }
        )
    peers = tuple(one for one in survey.peers if one.name not in survey.obsolete)
    losses = site_losses(view, settings, peers, survey.holds, lease, ensemble)
    failover = None
    if view.leader is not None:
        forecast = forecast_failover(view, settings, peers, survey.holds)
        failover = _describe(forecast, view, settings, lease)
        failover["ineligible"] += [
            f"{name} cannot take over, because {why}"
            for name, why in survey.obsolete.items()
            if name != view.leader_name
        ]
        if forecast.successor is not None:
            responding = {peer.name for peer in survey.peers if peer.answered}
            failover["doubt"] = describe_doubt(
                view, forecast.successor, responding, dcs_hosts
            )
    return {
        "members": members,
        "leader": view.leader_name,
        "failover": failover,
        "sites": [one._asdict() for one in losses],
        "site_warnings": [one.text for one in site_warnings(view, settings)],
        "backup": survey.backup._asdict(),
    }


def _describe(
    forecast: FailoverForecast, view: ClusterView, settings: Settings, lease: Seconds
) -> dict[str, Any]:
    blocker = forecast.blocker
    described: dict[str, Any] = {
        "successor": forecast.successor,
        "blocker": None
        if blocker is None
        else _BLOCKERS.get(str(blocker), str(blocker)),
        "alternatives": [
            one.member
            for one in forecast.candidates
            if one.may_lead and forecast.successor not in (None, one.member)
        ],
        "ineligible": [str(c.verdict) for c in forecast.candidates if not c.may_lead],
        "warnings": list(_warnings(forecast, view, settings)),
        "doubt": None,
        "within": None,
        "is_early": forecast.takeover_after is not None,
        "timing": None,
        "crash": _describe_crash(forecast, view, settings),
        "loss": None,
        "missing_wal": forecast.missing_wal,
        "replay_backlog": forecast.replay_backlog,
    }
    if forecast.successor is None:
        return described
    if forecast.takeover_after is not None:
        timing = "An early takeover does not wait for the lease (takeover_after)."
    else:
        timing = "The leader's lease must expire first (ttl)."
    if settings.is_standby_cluster:
        loss = "upstream"
    else:
        loss = "none" if forecast.keeps_commits else "possible"
    return described | {
        "within": forecast.takeover_after or lease,
        "timing": timing,
        "loss": loss,
    }


def _blocks_commits(
    forecast: FailoverForecast, view: ClusterView, settings: Settings
) -> bool:
    # Candidates without a position did not respond or are not running.
    responding = {c.member for c in forecast.candidates if c.position is not None}
    return would_block_commits(forecast.successor, responding, view, settings)


def _describe_crash(
    forecast: FailoverForecast, view: ClusterView, settings: Settings
) -> str:
    if (
        settings.may_skip_recovery
        and forecast.takeover_after is not None
        and forecast.keeps_commits
        and not _blocks_commits(forecast, view, settings)
    ):
        return (
            "If only PostgreSQL crashes, a failover is expected unless it can recover "
            f"within {FAILOVER_TIME:g} s (takeover_after)."
        )
    if settings.primary_start_timeout <= 0:
        return (
            "If only PostgreSQL crashes, a failover can follow (primary_start_timeout)."
        )
    return (
        "If only PostgreSQL crashes, a failover may wait up to "
        f"{settings.primary_start_timeout:g} s for its restart (primary_start_timeout)."
    )


def _warnings(
    forecast: FailoverForecast, view: ClusterView, settings: Settings
) -> Iterator[str]:
    if forecast.successor is None:
        return
    is_configured = settings.takeover_after is not None or settings.no_takeover
    if is_configured and forecast.takeover_after is None:
        why = early_takeover_status(view).blocker or (
            f"{forecast.successor} is not listed in sync, or too few standbys respond"
        )
        yield f"no early takeover is expected (takeover_after): {why}"
    for member in view.members:
        if member.name in (view.leader_name, forecast.successor):
            for slot in member.slots_at_risk:
                yield f"logical slot {slot.name} is at risk: {slot.why}"
    if _blocks_commits(forecast, view, settings):
        yield (
            f"commits on {forecast.successor} may block, because no other member "
            "was found that could be its synchronous standby (synchronous_mode_strict)"
        )
