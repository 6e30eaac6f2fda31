"""Determine which standbys the leader reports as unconfirmed, and time the delayed reports.

A standby whose link is cut describes itself as streaming until `wal_receiver_timeout`. The
leader names a standby only while that contradicts its own record, so an ordinary restart or
reconnection of a standby does not change the leader's key.
"""

from regnal.actors.dcs_watcher.state import DcsWatcher
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.member_service import REPORT_DELAY
from regnal.actors.shared.upstreams import configured_upstream
from regnal.messages.application_name import sender_key
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.frozen import replace
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.messages.timers import SetTimer

REPORT_TIMER = "dcs_watcher:report"

MAX_QUIET_SENDERS = 256
"""Number of names to remember. Any replication client can choose a new one each time."""


def track_standbys(watcher: DcsWatcher, message: Message, now: Instant) -> DcsWatcher:
    """Return the state updated for any message."""
    match message:
        case ConfirmationChanged(standby=name, state=state):
            quiet = tuple(one for one in watcher.quiet_senders if one != name)
            if state in ("silent", "disconnected"):
                quiet = (*quiet, name)[-MAX_QUIET_SENDERS:]
            watcher = replace(watcher, quiet_senders=quiet)
        case ServiceChanged(state="absent"):
            watcher = replace(watcher, quiet_senders=())
    if not (watcher.quiet_senders or watcher.unconfirmed_at):
        return watcher
    known = dict(watcher.unconfirmed_at)
    due = tuple(
        (name, known.get(name, now + REPORT_DELAY)) for name in _contradicted(watcher)
    )
    return replace(watcher, unconfirmed_at=due)


def unconfirmed_standbys(watcher: DcsWatcher, now: Instant) -> list[MemberName]:
    return [name for name, due_at in watcher.unconfirmed_at if now >= due_at]


def schedule_the_next_report(
    watcher: DcsWatcher, now: Instant
) -> RuleResult[DcsWatcher] | None:
    """Set a timer for when an obstacle or a standby's silence has lasted long enough."""
    times = (watcher.service.due_at, *(at for _, at in watcher.unconfirmed_at))
    at = min((one for one in times if one is not None and one > now), default=None)
    if at is None or at == watcher.report_at or watcher.ended:
        return None
    timer = SetTimer(name=REPORT_TIMER, at=at)
    return RuleResult(replace(watcher, report_at=at), (timer,))


def _contradicted(watcher: DcsWatcher) -> list[MemberName]:
    """Return the members that claim to stream from this leader, which hears nothing of them."""
    view = watcher.cluster
    if view is None or view.leader_name != watcher.member:
        return []
    return [
        one.name
        for one in view.members
        if one.replication_state == "streaming"
        and sender_key(one.name) in watcher.quiet_senders
        and configured_upstream(view, one) == watcher.member
    ]
