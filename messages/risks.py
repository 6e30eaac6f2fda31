"""The results of the checks that each member runs every few minutes (docs/checks.md)."""

from collections.abc import Iterable
from typing import Literal

from regnal.messages.base import LogLine, Observation
from regnal.messages.cluster import MemberRisk
from regnal.messages.reasons import Reason


class RisksChecked(Observation):
    """The results of the checks have changed. They replace the previous ones."""

    kind: Literal["risks_checked"] = "risks_checked"
    risks: tuple[MemberRisk, ...] = ()
    other_collations: str | None = None
    """The value for `MemberView.other_collations`."""

    wraparound: Reason | None = None
    """The reason why the primary assigns no transaction IDs, or None if it assigns them."""

    def log_lines(self) -> Iterable[LogLine]:
        if self.wraparound is not None:
            yield LogLine("error", str(self.wraparound))
        for risk in self.risks:
            yield LogLine(
                "warning", f"this member is at risk: {risk.text}; {risk.remedy}"
            )
        if self.wraparound is None and not self.risks:
            yield LogLine("info", "the checks of this member find no more risks")
