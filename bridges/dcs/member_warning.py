"""Log the problem that a backend reports as `KeyResult.warning`."""

import logging

from regnal.messages.base import MemberName


class MemberWarningLog:
    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._last: str | None = None

    def update(self, member: MemberName, warning: str | None) -> None:
        """Log `warning` unless it is unchanged. None means that there is no problem."""
        if warning not in (None, self._last):
            self._logger.warning("%s %s", member, warning)
        self._last = warning
