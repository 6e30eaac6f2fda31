"""The store is read where a decision must not rest on a watch that may be late.

A server that has ended may have been stopped in a pause of which we have not heard yet.
"""

from regnal.actors.election.state import Election
from regnal.actors.rule_list import Conclusion
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.store import ReadCluster

READ_WITHIN: Seconds = 2.0
"""For the store to answer, and for what it says to be in force.  It takes milliseconds; a
store that is away must not keep PostgreSQL down."""


def read_the_store_before_a_start(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """PostgreSQL ended unasked: is the configuration still the one that we know?"""
    if not view.reading.is_due or not _may_be_started(view):
        return None
    return _read(view, now)


def wait_for_the_store_before_a_start(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """Until its answer is here, and the configuration in it is in force."""
    answer_by = view.reading.answer_by
    if answer_by is None or now >= answer_by or not _may_be_started(view):
        return None
    return None if _is_up_to_date(view) else Conclusion(view)


def read_since(
    view: Election, moment: Instant, now: Instant
) -> Conclusion[Election] | None:
    """None: the store was asked at `moment` or later, and has answered."""
    answer_by = view.reading.answer_by
    if answer_by is None or answer_by < moment + READ_WITHIN:
        return _read(view, now)
    if view.reading.is_answered:
        return None
    return Conclusion(view) if now < answer_by else _read(view, now)


def _read(view: Election, now: Instant) -> Conclusion[Election]:
    answer_by = now + READ_WITHIN
    reading = replace(
        view.reading, is_due=False, answer_by=answer_by, is_answered=False
    )
    return Conclusion(
        replace(view, reading=reading), said=(ReadCluster(deadline=answer_by),)
    )


def _may_be_started(view: Election) -> bool:
    return view.phase == "stopped" and view.busy is None and not view.shutdown.asked


def _is_up_to_date(view: Election) -> bool:
    if view.store_lost_at is not None:
        return True  # nothing newer can be known
    stored = view.cluster.config if view.cluster else None
    in_force = view.reading.dynamic
    return view.reading.is_answered and (
        None in (stored, in_force) or stored == in_force
    )
