"""What the loss of the leader's host would cost, and the findings that follow from it."""

from collections.abc import Iterator

from regnal.actors.shared.early_takeover import (
    EarlyTakeoverStatus,
    early_takeover_status,
)
from regnal.actors.shared.failover_forecast import (
    FailoverForecast,
    forecast_failover,
    would_block_commits,
)
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.settings import Settings
from regnal.verdict.dcs_layout import find_host_problem, reported_servers
from regnal.verdict.model import (
    CLUSTER,
    Finding,
    LeaderLoss,
    Observations,
)
from regnal.verdict.published import published_statuses

PAUSED = "PAUSED"
NO_EARLY_TAKEOVER = "NO_EARLY_TAKEOVER"
DCS_REJECTS_WRITES = "DCS_REJECTS_WRITES"
SUCCESSOR_BLOCKS_COMMITS = "SUCCESSOR_BLOCKS_COMMITS"
SUCCESSOR_DISK_FULL = "SUCCESSOR_DISK_FULL"
SUCCESSOR_REPLAY_STALLED = "SUCCESSOR_REPLAY_STALLED"

_BLOCKERS = {
    "paused": "the cluster is paused, which disables automatic failover",
    "no_candidate": "no other member was found to be eligible",
    "no_quorum": "no candidate would get the votes of enough synchronous standbys",
}


def leader_loss(
    view: ClusterView,
    settings: Settings,
    observed: Observations,
) -> LeaderLoss | None:
    if view.leader is None:
        return None
    forecast = forecast_failover(view, settings, published_statuses(view))
    knows_dcs = reported_servers(view) is not None
    if forecast.successor is None:
        blocker = _BLOCKERS.get(str(forecast.blocker), str(forecast.blocker))
        return LeaderLoss(
            forecast, blocker, None, None, within=None, loss=None, knows_dcs=knows_dcs
        )
    problem = (
        _write_blocker(observed)
        or _full_disks(view, forecast)
        or find_host_problem(view, forecast.successor)
        or _unverified_lag(view, settings, forecast.successor)
    )
    is_doubt = problem is not None and problem.severity == "note"
    loss = LeaderLoss(
        forecast,
        blocker=None,
        obstacle=None if is_doubt else problem,
        doubt=problem if is_doubt else None,
        within=forecast.takeover_after or settings.ttl,
        loss="none" if forecast.keeps_commits else "possible",
        knows_dcs=knows_dcs,
    )
    return replace(loss, loss="upstream") if settings.is_standby_cluster else loss


def takeover_status(
    view: ClusterView, settings: Settings, loss: LeaderLoss | None
) -> EarlyTakeoverStatus | None:
    """Return what `sync` permits, unless the forecast contradicts it."""
    if settings.takeover_after is None and settings.no_takeover is None:
        return None
    permitted = early_takeover_status(view)
    if loss is None or permitted.after is None:
        return permitted
    if loss.obstacle is not None:
        return EarlyTakeoverStatus(None, loss.obstacle.text)
    if not loss.is_early:
        unlisted = f"{loss.forecast.successor} is not listed in sync, or too few standbys respond"
        return EarlyTakeoverStatus(None, loss.blocker or unlisted)
    return permitted


def failover_findings(
    view: ClusterView,
    settings: Settings,
    observed: Observations,
    loss: LeaderLoss | None,
    takeover: EarlyTakeoverStatus | None,
) -> Iterator[Finding]:
    if rejection := _write_blocker(observed):
        yield rejection
    if settings.paused:
        yield Finding(
            PAUSED,
            "warning",
            CLUSTER,
            "the cluster is paused: automatic failover is disabled",
            "regnalctl resume, when the maintenance is finished",
        )
    if loss is None or settings.paused:
        return
    if loss.blocker is not None:
        yield _no_successor(view, loss.forecast, loss.blocker)
        return
    if (problem := loss.obstacle or loss.doubt) and problem != rejection:
        yield problem
    if takeover is not None and takeover.after is None and loss.obstacle is None:
        yield Finding(
            NO_EARLY_TAKEOVER,
            "warning",
            "takeover",
            f"standbys would wait up to {settings.ttl:g} s for the lease to expire, "
            f"despite takeover_after: {takeover.blocker}",
            "see docs/safety.md for the requirements of early takeover; after a change of "
            "leader or standbys, check again in a few seconds",
        )
    yield from _stalled_replay(view, loss.forecast)
    if successor_blocks_commits(loss.forecast, view, settings):
        yield Finding(
            SUCCESSOR_BLOCKS_COMMITS,
            "warning",
            "synchronous mode",
            f"commits on {loss.forecast.successor} may block after a failover, because no "
            "other member could be its synchronous standby (synchronous_mode_strict)",
            "add a replica, or turn synchronous_mode_strict off",
        )


def successor_blocks_commits(
    forecast: FailoverForecast, view: ClusterView, settings: Settings
) -> bool:
    # Candidates without a position did not respond or are not running.
    responding = {c.member for c in forecast.candidates if c.position is not None}
    return would_block_commits(forecast.successor, responding, view, settings)


def ineligibility_reasons(view: ClusterView, forecast: FailoverForecast) -> list[str]:
    """A member's own reason replaces the tag that stands in for it in the forecast."""
    own = {m.name: f"{m.name}: {m.no_failover}" for m in view.members if m.no_failover}
    return [
        own.get(one.member, str(one.verdict))
        for one in forecast.candidates
        if not one.may_lead
    ]


def _no_successor(view: ClusterView, forecast: FailoverForecast, why: str) -> Finding:
    if forecast.blocker != "no_candidate":
        text = f"no member could replace the leader: {why}"
        remedy = "see the members' findings, and docs/troubleshoot.md for why no member is promoted"
    else:
        text = "no replica is currently eligible for failover"
        remedy = (
            f"resolve one of these: {'; '.join(ineligibility_reasons(view, forecast))}"
            if len(view.members) > 1
            else "add a replica, or start those that are down"
        )
    return Finding("NO_SUCCESSOR", "critical", CLUSTER, text, remedy)


def _full_disks(view: ClusterView, forecast: FailoverForecast) -> Finding | None:
    """A promotion creates a WAL segment. The keys do not show which volume is full."""
    full = {one.name for one in view.members if one.disk_full}
    if any(one.may_lead and one.member not in full for one in forecast.candidates):
        return None
    text = f"{forecast.successor} may lack the disk space for a promotion"
    remedy = "free space on its volumes"
    return Finding(SUCCESSOR_DISK_FULL, "critical", CLUSTER, text, remedy)


def _stalled_replay(view: ClusterView, forecast: FailoverForecast) -> Iterator[Finding]:
    """This is only a note, because an ordinary query on a standby can cause it."""
    if any(m.replay_stalled for m in view.members if m.name == forecast.successor):
        yield Finding(
            SUCCESSOR_REPLAY_STALLED,
            "note",
            CLUSTER,
            f"a failover would take longer, because replay has stalled on {forecast.successor}",
            "end the query that blocks it, or lower max_standby_streaming_delay",
        )


def _unverified_lag(
    view: ClusterView, settings: Settings, successor: MemberName
) -> Finding | None:
    """Patroni does not publish its lag, and its key may only be older than `status`."""
    member, status = view.member(successor), view.status
    if member is None or member.runs_regnal or status is None:
        return None
    limit = settings.maximum_lag_on_failover
    if settings.is_synchronous or status.optime - member.position <= limit:
        return None
    text = f"{successor} may lag by more than maximum_lag_on_failover"
    return Finding(
        "SUCCESSOR_MAY_LAG", "note", CLUSTER, text, "watch its lag in regnalctl list"
    )


def _write_blocker(observed: Observations) -> Finding | None:
    if observed.dcs_write_blocker is None:
        return None
    text, _, remedy = observed.dcs_write_blocker.partition("; ")
    return Finding(DCS_REJECTS_WRITES, "critical", "DCS", text, remedy or "see its log")
