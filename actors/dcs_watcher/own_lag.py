"""Determine whether `maximum_lag_on_failover` rules out this standby while the leader runs.

A reader of the DCS cannot tell. The `status` key and the member keys are written up to
`loop_wait` apart, which looks like lag on a busy cluster. The standby therefore applies the
election's test itself, to an LSN that it has polled after reading `status`, and publishes the
result in `no_failover`.
"""

from regnal.actors.dcs_watcher.state import DcsWatcher
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.candidates import excess_lag
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.postgres import ObservePostgres
from regnal.messages.timers import SetTimer

LAG_TIMER = "dcs_watcher:lag"

TRANSIT_TIME: Seconds = 0.25
"""Time in which a healthy standby receives a burst of WAL. A shorter lag is not published."""


def track_lag(watcher: DcsWatcher, now: Instant) -> DcsWatcher:
    """Return the state updated for the PostgreSQL status that has just been polled."""
    if not _is_behind(watcher):
        return replace(watcher, behind_since=None, lag_poll_at=None, lags_too_far=False)
    since = now if watcher.behind_since is None else watcher.behind_since
    return replace(
        watcher, behind_since=since, lags_too_far=now >= since + TRANSIT_TIME
    )


def measure_the_lag_again(
    watcher: DcsWatcher, now: Instant
) -> RuleResult[DcsWatcher] | None:
    """Poll a lagging standby at doubling intervals, so that a short lag is soon withdrawn.

    After `loop_wait`, the poll of each cycle is sufficient.
    """
    since, settings = watcher.behind_since, watcher.settings
    if since is None or settings is None or watcher.ended:
        return None
    if watcher.lag_poll_at is not None:
        if now < watcher.lag_poll_at:
            return None
        return RuleResult(replace(watcher, lag_poll_at=None), (ObservePostgres(),))
    if now >= since + settings.loop_wait:
        return None
    at = now + max(TRANSIT_TIME, now - since)
    return RuleResult(
        replace(watcher, lag_poll_at=at), (SetTimer(name=LAG_TIMER, at=at),)
    )


def _is_behind(watcher: DcsWatcher) -> bool:
    settings, cluster, status = watcher.settings, watcher.cluster, watcher.postgres
    if settings is None or cluster is None or status is None:
        return False
    if watcher.leader in (None, watcher.member) or not settings.tags.may_lead:
        return False
    if not status.is_accepting or not status.is_standby or status.end_is_unknown:
        return False
    return excess_lag(watcher.member, status.position, cluster, settings) is not None
