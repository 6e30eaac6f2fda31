"""Build the body of `GET /forecast` from the verdict. The members' responses add only figures."""

from typing import Any

from regnal.console.survey import Survey
from regnal.messages.base import Bytes
from regnal.messages.cluster import ClusterView
from regnal.messages.probes import PeerStatus
from regnal.messages.settings import Settings
from regnal.verdict.failover import (
    NO_EARLY_TAKEOVER,
    SUCCESSOR_BLOCKS_COMMITS,
    ineligibility_reasons,
)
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
) -> dict[str, Any]:
    """Return the document.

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
    failover = None
    if (loss := verdict.leader_loss) is not None:
        failover = _describe(loss, settings)
        failover["ineligible"] = ineligibility_reasons(view, loss.forecast)
        peers = {one.name: one for one in survey.peers}
        leader, successor = (
            peers.get(view.leader_name or ""),
            peers.get(loss.forecast.successor or ""),
        )
        failover["missing_wal"] = _missing_wal(leader, successor)
        failover["replay_backlog"] = _replay_backlog(successor)
        failover["warnings"] = [
            str(one) for one in verdict.findings if one.code in _WARNINGS
        ]
    losses = site_losses(view, settings, verdict)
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
        "doubt": loss.doubt and loss.doubt.text,
        "within": loss.within if successor else None,
        "is_early": loss.is_early and loss.has_failover,
        "timing": timing if successor else None,
        "crash": _describe_crash(settings),
        "loss": loss.loss if successor else None,
        "knows_dcs": loss.knows_dcs,
    }


def _missing_wal(
    leader: PeerStatus | None, successor: PeerStatus | None
) -> Bytes | None:
    if (
        not leader
        or not successor
        or leader.position is None
        or successor.position is None
    ):
        return None
    return max(0, leader.position - successor.position)


def _replay_backlog(standby: PeerStatus | None) -> Bytes | None:
    if standby is None or standby.position is None or standby.replayed_lsn is None:
        return None
    if standby.end != "known" or standby.may_be_replaying:
        return None
    return max(0, standby.position - standby.replayed_lsn)


def _describe_crash(settings: Settings) -> str:
    if settings.primary_start_timeout <= 0:
        return (
            "If only PostgreSQL crashes, a failover can follow (primary_start_timeout)."
        )
    return (
        "If only PostgreSQL crashes, a failover may wait up to "
        f"{settings.primary_start_timeout:g} s for its restart (primary_start_timeout)."
    )
