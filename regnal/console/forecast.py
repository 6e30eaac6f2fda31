"""Build the body of `GET /forecast` from the verdict and the members' responses."""

from collections.abc import Sequence
from typing import Any

from regnal.console.survey import Survey
from regnal.messages.cluster import ClusterView
from regnal.messages.settings import Settings
from regnal.verdict.failover import NO_EARLY_TAKEOVER, SUCCESSOR_BLOCKS_COMMITS
from regnal.verdict.members import SLOT_AT_RISK
from regnal.verdict.model import LeaderLoss, Verdict
from regnal.verdict.sites import SITES, site_losses

_WARNINGS = (NO_EARLY_TAKEOVER, SLOT_AT_RISK, SUCCESSOR_BLOCKS_COMMITS)
"""The findings that make a failover worse."""


def forecast_document(
    view: ClusterView,
    settings: Settings,
    survey: Survey,
    verdict: Verdict,
    ensemble: Sequence[str],
) -> dict[str, Any]:
    """Return the document.

    It is served without authorization, so it has only what the console's panels show.
    """
    members = []
    for peer in survey.responses.peers:
        stream = survey.streams.get(peer.name)
        members.append(
            {
                "name": peer.name,
                "answered": peer.answered,
                "upstream": stream.upstream if stream else None,
                "sync_state": stream.sync_state if stream else None,
            }
        )
    failover = None
    if (loss := verdict.leader_loss) is not None:
        failover = _describe(loss, settings)
        failover["ineligible"] += [
            f"{name} cannot take over, because {why}"
            for name, why in survey.responses.obsolete.items()
            if name != view.leader_name
        ]
        failover["warnings"] = [
            str(one) for one in verdict.findings if one.code in _WARNINGS
        ]
    losses = site_losses(view, settings, survey.responses, ensemble, verdict)
    return {
        "members": members,
        "leader": view.leader_name,
        "failover": failover,
        "sites": [one._asdict() for one in losses],
        "site_warnings": [one.text for one in verdict.findings if one.code == SITES],
        "backup": survey.backup._asdict(),
    }


def _describe(loss: LeaderLoss, settings: Settings) -> dict[str, Any]:
    """An election that cannot take place has no successor."""
    forecast = loss.forecast
    successor = forecast.successor if loss.has_failover else None
    timing = (
        "An early takeover does not wait for the lease (takeover_after)."
        if loss.is_early
        else "The leader's lease must expire first (ttl)."
    )
    return {
        "successor": successor,
        "blocker": loss.obstacle.text if loss.obstacle else loss.blocker,
        "alternatives": [
            one.member
            for one in forecast.candidates
            if one.may_lead and successor not in (None, one.member)
        ],
        "ineligible": [str(c.verdict) for c in forecast.candidates if not c.may_lead],
        "doubt": loss.doubt and loss.doubt.text,
        "within": loss.within if successor else None,
        "is_early": loss.is_early and loss.has_failover,
        "timing": timing if successor else None,
        "crash": _describe_crash(settings),
        "loss": loss.loss if successor else None,
        "missing_wal": forecast.missing_wal,
        "replay_backlog": forecast.replay_backlog,
    }


def _describe_crash(settings: Settings) -> str:
    if settings.primary_start_timeout <= 0:
        return (
            "If only PostgreSQL crashes, a failover can follow (primary_start_timeout)."
        )
    return (
        "If only PostgreSQL crashes, a failover may wait up to "
        f"{settings.primary_start_timeout:g} s for its restart (primary_start_timeout)."
    )
