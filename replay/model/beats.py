"""Beats in the model: whom a leader's guard reaches, and who misses which leader.

Where two members reach each other a beat is sent, heard and answered at every moment, so
that nothing of it is a move.  Where they do not, what they last heard grows older.  What
counts is decided by the code of the production guard (`Standbys`, `judged`).
"""

from collections.abc import Iterator
from math import ceil, inf
from typing import NamedTuple

from regnal.bridges.guard.guard_process import Standbys
from regnal.bridges.guard.hearing import QUIET_AFTER, Heard, judged
from regnal.messages.base import MemberName
from regnal.messages.cluster import Revision
from regnal.messages.takeover import (
    ListenForLeader,
    SendBeats,
    StandbysHeard,
    TellStance,
)
from regnal.replay.model.values import NOW, Token

NEVER = 1_000_000
"""Seconds; longer than anything lasts."""


class Answers(NamedTuple):
    """What a guard has heard of one standby."""

    name: MemberName
    age: int
    """Seconds since it sent the last beat that was answered."""

    misses: bool = False
    """Whether the standby says that it had not heard us in time."""


class Beats(NamedTuple):
    """What a guard sends, whatever becomes of its daemon."""

    order: Token[SendBeats]
    answers: tuple[Answers, ...]
    is_heeded: bool = True
    """Whether the daemon that runs has given this order: none before it is told anything."""

    told: tuple[str, bool] | None = None
    """How many answer, and whether PostgreSQL must stop for it, as the daemon was told."""

    are_lost: bool = False
    """Whether no beat arrives, though connections work."""

    are_answered_late: bool = False
    """Whether answers may be on their way, to beats from before something was lost."""

    has_ended: bool = False
    """Whether the guard has said its last word."""


class Ear(NamedTuple):
    """What a daemon hears of leaders, and of other standbys."""

    listening: Token[ListenForLeader] | None = None
    stating: Token[TellStance] | None = None
    silent_for: int = 0
    is_silent: bool = False
    is_heard_again: bool = False

    @property
    def leader(self) -> MemberName | None:
        """Whose beats it answers; None: nobody's."""
        return self.listening.value.leader if self.listening else None

    @property
    def revision(self) -> Revision | None:
        """Of the `/sync` by which it may take over; None: it may not."""
        return self.listening.value.revision if self.listening else None

    @property
    def is_open(self) -> bool:
        return self.listening is not None or self.stating is not None

    @property
    def missed_after(self) -> int | None:
        """None: it misses nobody."""
        after = self.listening.value.after if self.listening else None
        return None if after is None else ceil(after)

    @property
    def is_due(self) -> bool:
        """Whether it has not heard the leader for so long that it misses it."""
        limit = self.missed_after
        return limit is not None and not self.is_silent and self.silent_for >= limit

    def later(self, seconds: int) -> "Ear":
        limit = self.missed_after
        if limit is None or self.is_silent:
            return self
        return self._replace(silent_for=min(limit, self.silent_for + seconds))


def begun(order: Token[SendBeats], known: Beats | None) -> Beats:
    """What is sent by this order.  What was heard of a standby is remembered."""
    if known is not None and known.has_ended and order.value.binding:
        return known._replace(is_heeded=True, told=None)
    if known is not None and known.order.value.unbound == order.value.unbound:
        return known._replace(order=order, is_heeded=True, told=None, has_ended=False)
    limit = ceil(order.value.after)
    heard = {one.name: one for one in known.answers} if known is not None else {}
    answers = []
    for target in order.value.to:
        one = heard.get(target.name, Answers(target.name, limit))
        answers.append(one._replace(age=min(one.age, limit)))
    are_lost = known is not None and known.are_lost
    return Beats(order, tuple(answers), are_lost=are_lost)


def at_an_end(beats: Beats) -> Beats:
    """After the last word it is as if nobody had answered for long."""
    limit = ceil(beats.order.value.after)
    answers = tuple(one._replace(age=limit) for one in beats.answers)
    return beats._replace(answers=answers, told=None, has_ended=True)


def later(beats: Beats, seconds: int, heard: frozenset[MemberName]) -> Beats:
    """`heard`: who answers all the time.  After some silence it makes no difference how
    long it is."""
    limit = ceil(beats.order.value.after)
    answers = tuple(
        one if one.name in heard else one._replace(age=min(limit, one.age + seconds))
        for one in beats.answers
    )
    return beats._replace(answers=answers)


def heard_by(beats: Beats) -> StandbysHeard:
    """What the daemon is told."""
    known = _standbys(beats)
    found = Heard(known.youngest, known.oldest, known.is_missed)
    return judged(beats.order.value, found, NOW)


def must_end(beats: Beats) -> bool:
    """Whether PostgreSQL must not run any more, since standbys may take over soon; nor is
    a beat sent then, which would keep them from it."""
    return beats.order.value.binding and _standbys(beats).end_at <= NOW


def answered_late(beats: Beats) -> Beats:
    """The answers come that were on their way, while newer beats have been sent."""
    after = beats.order.value.after
    answers = []
    for one in beats.answers:
        known = Standbys(1, 1, after, -inf)
        known.sent(0, NOW - one.age)
        known.sent(1, NOW)
        known.answered(0, 0, hears=True)
        answers.append(one._replace(age=int(NOW - known.youngest)))
    return beats._replace(answers=tuple(answers), are_answered_late=False, told=None)


def dues(beats: Beats, heard: frozenset[MemberName]) -> Iterator[int]:
    """Seconds until the guard has something to tell, or to do.  `heard`: who answers, and
    so is not silent for longer when time passes."""
    order = beats.order.value
    answers = tuple(
        one._replace(age=-NEVER) if one.name in heard else one for one in beats.answers
    )
    known = _standbys(beats._replace(answers=answers))
    quiet = order.after * QUIET_AFTER
    moments = [known.youngest + quiet, known.oldest + quiet]
    if order.binding:
        moments.append(known.end_at)
    for moment in moments:
        if NOW < moment < NOW + NEVER:
            yield ceil(moment - NOW)


def _standbys(beats: Beats) -> Standbys:
    order = beats.order.value
    known = Standbys(len(order.to), order.needed, order.after, -inf)
    for number, one in enumerate(beats.answers):
        known.sent(number, NOW - one.age)
        known.answered(number, number, hears=True)
        if one.misses:
            known.answered(number, number, hears=False)
    return known
