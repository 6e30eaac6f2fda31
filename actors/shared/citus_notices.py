"""Build the notices that a worker's leader sends to the coordinator, and the responses."""

from regnal.messages.base import Message, RequestId, Seconds
from regnal.messages.citus import CitusNotice, NoticeType, NotifyCoordinator
from regnal.messages.requests import RequestAnswered
from regnal.messages.settings import Settings

PROMOTION_WAIT: Seconds = 2.0
"""Time to wait for the response to a notice about a promotion, which nothing depends on."""

PROMOTION_COOLDOWN: Seconds = 1.0
"""The cooldown in a notice about a promotion. Transactions on the former primary cannot commit,
so it is the shortest whole number of seconds.
"""

LOCK_MARGIN: Seconds = 5.0
"""Time that the coordinator gets to take the locks after a cooldown or an earlier hold."""


def build_notice(
    settings: Settings, notice_type: NoticeType
) -> NotifyCoordinator | None:
    """Return the command that sends a notice, or None if this member is not a Citus worker."""
    if settings.citus is None or settings.is_citus_coordinator:
        return None
    cooldown, wait = PROMOTION_COOLDOWN, PROMOTION_WAIT
    if notice_type == "before_demote":
        cooldown = settings.retry_timeout
        wait = settings.ttl + LOCK_MARGIN  # the hold of another group may come first
    notice = CitusNotice(
        type=notice_type,
        group=settings.citus.group,
        leader=settings.name,
        timeout=settings.ttl,
        cooldown=cooldown,
    )
    return NotifyCoordinator(notice=notice, wait=wait)


def answer(request: RequestId | None) -> tuple[Message, ...]:
    """Return the response to a notice, which is the same whether or not it had an effect."""
    return (
        ()
        if request is None
        else (RequestAnswered(request=request, status=200, body="OK"),)
    )
