"""The timeout of DCS requests for which no command supplies a deadline, such as those
of a watch.
"""

from collections.abc import Callable
from dataclasses import dataclass

from regnal.messages.base import Seconds

MIN_READ_TIMEOUT: Seconds = 3.0
"""Lower limit of the timeout. It leaves time to try several servers."""

DEFAULT_RETRY_TIMEOUT: Seconds = 10.0
"""The default of `retry_timeout`, for a client that has no cluster configuration."""


@dataclass(slots=True)
class ReadTimeout:
    """A timeout that follows `retry_timeout`. It needs no lock, because only one number
    changes.
    """

    retry_timeout: Seconds = DEFAULT_RETRY_TIMEOUT
    """The value in effect. The daemon replaces it when the configuration changes."""

    on_response: Callable[[], None] = lambda: None
    """A callback for a response that shows that the watched keys are current. If they are
    unchanged, no message reports this contact with the DCS (P-REST-01).
    """

    @property
    def seconds(self) -> Seconds:
        """The time for one request across all servers, after which the DCS is
        considered unavailable.
        """
        return max(MIN_READ_TIMEOUT, self.retry_timeout)
