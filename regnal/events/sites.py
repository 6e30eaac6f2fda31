"""The public event about `synchronous_cross_site`."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import MemberName, Message

CROSS_SITE_KIND = "cross_site_changed"
"""The kind of the message. A daemon of the last release loads this module after a package
upgrade, and does not have the message's class.
"""


class CrossSiteChanged(Event):
    """The primary's commits started or stopped being confirmed by another site, as
    `synchronous_cross_site` asks. Also reported for its first choice of standbys.
    """

    name: ClassVar[EventName] = "cross_site.changed"
    site: str
    """The primary's site."""

    is_cross_site: bool
    """False after a fallback to local standbys, or to none."""

    standbys: tuple[MemberName, ...]
    """The standbys that can confirm a commit."""


def cross_site_event(message: Message) -> Event:
    return CrossSiteChanged.model_validate(message, from_attributes=True)
