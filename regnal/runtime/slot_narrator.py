"""What is news of replication slots: the log tells each thing once, until it is another."""

from regnal.messages.base import Message
from regnal.messages.postgres import SlotChanged, SlotRefused
from regnal.messages.reasons import Reason
from regnal.messages.slots import LogicalSlotsJudged

PASSING = frozenset(
    {"SLOT_NOT_KNOWN", "SLOT_TO_BE_COPIED", "SLOT_ROWS_NOT_KEPT", "SLOT_AHEAD"}
)
"""Reasons that last for seconds after a start or a change of the leader: no news."""


class SlotNarrator:
    def __init__(self) -> None:
        self._judged: dict[str, Reason | None] = {}
        self._refusals: dict[tuple[str, str], str] = {}
        """By change and slot: why it was refused last."""

    def news_in(self, message: Message) -> Message | None:
        """None: it has none.  What is about something else is all news."""
        match message:
            case SlotChanged(name=name, change=change):
                self._refusals.pop((change, name), None)
            case SlotRefused():
                return message if self._is_another_refusal(message) else None
            case LogicalSlotsJudged():
                return self._what_changed(message)
        return message

    def _is_another_refusal(self, refused: SlotRefused) -> bool:
        """P-SLOT-19: the same, found at each heartbeat, is told once."""
        key = (refused.change, refused.name)
        # An active slot has another process each time.
        error = refused.error.rstrip("0123456789")
        before, self._refusals[key] = self._refusals.get(key), error
        return before != error

    def _what_changed(self, judged: LogicalSlotsJudged) -> LogicalSlotsJudged:
        before, self._judged = self._judged, {}
        changed = []
        for slot in judged.slots:
            if slot.reason is not None and slot.reason.code in PASSING:
                self._judged[slot.name] = before.get(slot.name, slot.reason)
                continue
            self._judged[slot.name] = slot.reason
            if slot.name not in before or before[slot.name] != slot.reason:
                changed.append(slot)
        return LogicalSlotsJudged(slots=tuple(changed))
