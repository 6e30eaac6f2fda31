"""What the translator remembers of an interruption of the service or of a standby."""

from regnal.events.stored_model import StoredModel
from regnal.messages.base import Instant, MemberName, WallTime

MAXIMUM_STANDBYS = 256
"""Number of standbys to observe during one run of a primary. Their names can keep changing."""


class Interruption(StoredModel):
    standby: MemberName | None = None
    """The standby that confirms no WAL, or None if this concerns the clients."""

    state: str
    """The recorded state."""

    obstacle: str | None = None
    reason: str = ""
    since: Instant
    began: WallTime
    due_at: Instant
    """The time from which it has lasted long enough to be reported."""

    is_reported: bool = False

    @property
    def is_awaiting_report(self) -> bool:
        return not self.is_reported and self.state != "unknown"
