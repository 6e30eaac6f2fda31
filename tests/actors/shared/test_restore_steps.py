"""A restore can be finished or canceled after an interruption at any step (BACK-14)."""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import pytest

from regnal.actors.shared.restore_steps import (
    Action,
    Goal,
    Refusal,
    RestoreFiles,
    next_step,
)
from regnal.messages.restore import RestoreRecord


class Host(NamedTuple):
    record: RestoreRecord | None = None
    in_place: str | None = "old"
    beside: str | None = "restored"
    kept: str | None = None
    is_pending: bool = False
    has_plan: bool = False

    @property
    def is_stopped(self) -> bool:
        return self.record is not None and not self.record.is_accepted

    def observe(self) -> RestoreFiles:
        return RestoreFiles(
            self.is_pending,
            is_fetched=self.beside == "restored" or self.has_plan,
            has_swap_begun=self.is_stopped and self.has_plan,
            has_restored_data=self.beside is not None or self.in_place == "restored",
            has_only_restored_data=self.beside is not None and self.in_place is None,
        )


def perform(host: Host, action: Action, goal: Goal) -> Iterator[Host]:
    """Yield the state after each durable change that the action makes."""
    record = host.record or RestoreRecord()
    match action:
        case Action.STOP_CLUSTER:
            assert not host.has_plan
            previous = record.previous if host.is_stopped else host.record
            record = RestoreRecord(
                step="looking" if goal == "accept" else "stopping", previous=previous
            )
            yield host._replace(record=record)
        case Action.RECOVER if goal == "recover":
            yield (host := host._replace(beside=None, is_pending=False))
            yield (host := host._replace(beside="partial", is_pending=True))
            yield host._replace(beside="restored")
        case Action.RECOVER if goal == "stop_and_recover":
            assert (host.is_stopped, host.in_place, host.has_plan) == (
                True,
                "old",
                False,
            )
            yield (host := host._replace(record=replace(record, step="restoring")))
            for beside in (None, "partial", "restored"):
                yield (host := host._replace(beside=beside, is_pending=False))
            yield host._replace(record=replace(record, step="looking"))
        case Action.RECOVER:
            assert not host.has_plan
            record = RestoreRecord(step="restoring", from_scratch=True)
            yield host._replace(record=record, beside="partial")
            yield host._replace(
                record=replace(record, step="accepting"), beside="restored"
            )
        case Action.PROMOTE:
            assert host.beside == "restored"
            yield host._replace(record=replace(record, step="accepting"))
        case Action.SWAP:
            assert record.step == "accepting"
            yield (host := host._replace(has_plan=True))
            if host.kept is None:
                yield (host := host._replace(kept=host.in_place, in_place=None))
            yield host._replace(in_place=host.in_place or host.beside, beside=None)
        case Action.ACCEPT:
            yield (host := host._replace(is_pending=False))
            yield host._replace(record=replace(record, step="accepted"))
        case Action.FINISH:
            assert record.is_accepted
            yield host._replace(has_plan=False)
        case Action.SWAP_BACK:
            if host.beside is None:
                yield (host := host._replace(beside=host.in_place, in_place=None))
            yield (
                host := host._replace(in_place=host.in_place or host.kept, kept=None)
            )
            yield host._replace(has_plan=False)
        case Action.DELETE:
            assert host.in_place in ("old", "empty")
            yield host._replace(beside="partial")
            yield host._replace(beside=None, is_pending=False)
        case Action.WITHDRAW:
            yield host._replace(record=record.previous)


def run(host: Host, goal: Goal) -> list[Host]:
    """Return every state in which the command can be interrupted, and then its result."""
    states, done = [host], set[Action]()
    while isinstance(
        step := next_step(goal, states[-1].record, states[-1].observe(), done), Action
    ):
        states += perform(states[-1], step, goal)
        done.add(step)
    return states


@pytest.mark.parametrize(
    ("start", "goal"),
    [
        (Host(is_pending=True), "accept"),
        (Host(RestoreRecord(step="looking")), "accept"),
        (Host(in_place="empty", beside=None), "rebuild"),
    ],
)
def test_any_sequence_of_interruptions_keeps_the_old_data(
    start: Host, goal: Goal
) -> None:
    seen, waiting = set[Host](), {start}
    while waiting:
        seen.add(host := waiting.pop())
        is_accepted = host.record is not None and host.record.is_accepted
        assert start.in_place in (host.in_place, host.kept)
        if not host.is_stopped:
            assert host.in_place == ("restored" if is_accepted else start.in_place)
        states = run(host, "accept" if is_accepted else goal)
        if goal == "rebuild" or "restored" in (host.beside, host.in_place):
            end = states[-1]
            assert (end.in_place, end.is_stopped, end.has_plan) == (
                "restored",
                False,
                False,
            )
        if not is_accepted:
            states += run(host, "cancel")
            assert states[-1] == Host(in_place=start.in_place, beside=None)
        waiting |= set(states) - seen


@pytest.mark.parametrize("goal", ["recover", "stop_and_recover"])
@pytest.mark.parametrize(
    "earlier",
    [None, RestoreRecord(step="accepted", to="earlier")],
    ids=["first", "reversal"],
)
def test_recovery_can_be_repeated_or_canceled_after_any_interruption(
    earlier: RestoreRecord | None, goal: Goal
) -> None:
    start = Host(earlier, beside=None)
    seen, waiting = set[Host](), {start}
    while waiting:
        seen.add(host := waiting.pop())
        assert "old" in (host.in_place, host.kept)
        recovering = run(host, "stop_and_recover" if host.is_stopped else goal)
        end = recovering[-1]
        assert (end.in_place, end.beside) == ("old", "restored")
        assert end.is_stopped == (host.is_stopped or goal == "stop_and_recover")
        accepting, canceling = run(end, "accept"), run(host, "cancel")
        end = accepting[-1]
        assert (end.in_place, end.kept, end.is_stopped) == ("restored", "old", False)
        assert canceling[-1] == start
        unaccepted = (one for one in accepting if one.is_stopped)
        waiting |= {*recovering, *canceling, *unaccepted} - seen
    assert any(one.has_plan for one in seen)


def test_only_copy_is_not_deleted() -> None:
    host = Host(RestoreRecord(step="accepting"), in_place=None)
    assert (
        next_step("cancel", host.record, host.observe(), ()) == Refusal.OLD_DATA_MISSING
    )
