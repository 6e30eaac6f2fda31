"""Filter replication slot messages, so that each condition is logged once until it
changes.
"""

from collections import Counter

from regnal.messages.base import Message
from regnal.messages.postgres import SlotChanged, SlotRefused
from regnal.messages.reasons import Reason
from regnal.messages.slots import LogicalSlotsJudged

TRANSIENT_REASONS = frozenset(
    {"SLOT_NOT_KNOWN", "SLOT_TO_BE_COPIED", "SLOT_ROWS_NOT_KEPT", "SLOT_AHEAD"}
)
"""Transient reasons that last only seconds after a start or a change of leader, and are
not logged.
"""

MAX_SLOTS_PER_ERROR = 20
"""Number of slots for which the same error is logged, such as that no slot is free."""


class SlotLogFilter:
    def __init__(self) -> None:
        self._reasons: dict[str, Reason | None] = {}
        self._errors: dict[tuple[str, str], str] = {}
        """The last error for each combination of change and slot."""

        self._slots_with_error: Counter[str] = Counter()

    def filter_message(self, message: Message) -> Message | None:
        """Return the part of a slot message that is new, or None for a repeated error.
        Return other messages unchanged.
        """
        match message:
            case SlotChanged(name=name, change=change):
                self._forget_error((change, name))
            case SlotRefused():
                return message if self._is_new_error(message) else None
            case LogicalSlotsJudged():
                return self._changed_slots(message)
        return message

    def _is_new_error(self, rejection: SlotRefused) -> bool:
        """Return True if this error differs from the last one for the slot, which
        recurs in every `loop_wait` cycle (P-SLOT-19).
        """
        key = (rejection.change, rejection.name)
        # Ignore the trailing PID in the error for an active slot, which can change.
        error = rejection.error.rstrip("0123456789")
        before = self._forget_error(key)
        self._errors[key] = error
        self._slots_with_error[error] += 1
        return before != error and self._slots_with_error[error] <= MAX_SLOTS_PER_ERROR

    def _forget_error(self, key: tuple[str, str]) -> str | None:
        """Remove and return the last error for this change and slot."""
        error = self._errors.pop(key, None)
        if error is not None:
            self._slots_with_error[error] -= 1
            if not self._slots_with_error[error]:
                del self._slots_with_error[error]
        return error

    def _changed_slots(self, assessment: LogicalSlotsJudged) -> LogicalSlotsJudged:
        before, self._reasons = self._reasons, {}
        changed = []
        for slot in assessment.slots:
            if slot.reason is not None and slot.reason.code in TRANSIENT_REASONS:
                self._reasons[slot.name] = before.get(slot.name, slot.reason)
                continue
            self._reasons[slot.name] = slot.reason
            if slot.name not in before or before[slot.name] != slot.reason:
                changed.append(slot)
        return LogicalSlotsJudged(slots=tuple(changed))
