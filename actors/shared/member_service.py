"""Decide which part of the record of the local primary's service the member reports.

Commits wait briefly after each promotion and each change of the synchronous standbys. Reporting
that would alarm administrators, and write to the DCS when every other write delays a failover.
"""

from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.messages.service import ServiceChanged

REPORT_DELAY: Seconds = 2.0
"""Time for which an obstacle, or a standby's silence, must last before it is reported."""


@frozen
class ServiceReport:
    latest: ServiceChanged | None = None
    """The last change, or None if this daemon has recorded none."""

    due_at: Instant | None = None
    """When the current obstacle will be reported, or None if none is waiting for that."""

    @property
    def obstructed(self) -> ServiceChanged | None:
        """Return the change to report, or None if there is no lasting obstacle."""
        latest = self.latest
        return latest if latest and latest.obstacle and self.due_at is None else None

    @property
    def has_primary(self) -> bool:
        return self.latest is not None and self.latest.state != "absent"


def update_service(
    report: ServiceReport, message: Message, now: Instant
) -> ServiceReport:
    """Return the report after any message. One obstacle that follows another continues it."""
    if isinstance(message, ServiceChanged):
        due_at = None
        if message.obstacle and not (message.refuses_every_client or report.obstructed):
            due_at = report.due_at or now - message.first_seen_ago + REPORT_DELAY
        report = ServiceReport(message, due_at)
    if report.due_at is not None and now >= report.due_at:
        return replace(report, due_at=None)
    return report
