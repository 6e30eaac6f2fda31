"""What a rule of the explanation found: a cause, what shows it, and what is missing."""

from dataclasses import field
from typing import Any, Literal

from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Happening


@frozen
class Finding:
    """A cause, as far as the journals prove it."""

    code: str
    """Of `causes.CAUSES`."""

    facts: dict[str, Any] = field(default_factory=dict)
    """What shows it, in numbers and names."""

    shown_by: tuple[Happening, ...] = ()
    note: str = ""
    """A sentence more, such as what the kernel says of a stall."""

    missing: tuple[str, ...] = ()
    """What would be needed to be sure, or to know more."""

    alternatives: tuple[str, ...] = ()
    """Codes that the journals do not exclude."""

    certainty: Literal["shown", "probable"] = "shown"
    """probable: it fits best what others saw of a member that tells nothing itself."""

    headline: str = ""
    """In place of the sentence that the cause has in the list; or empty."""

    lasted: Seconds = 0.0
    """Of a hindrance: for how long it kept others from taking over, where that is known."""
