"""A standby is judged by the position that commits wait for."""

import pytest

from regnal.messages.base import Message
from regnal.messages.cluster import SyncState
from tests.actors.builders import configured, primary, sender
from tests.actors.sync_standby_manager.scenarios import (
    changes,
    in_force,
    key,
    leading,
    sets,
    streams,
    writes,
    written,
)

APPLY = configured(synchronous_mode="on", synchronous_commit="remote_apply")


def replays_nothing(*, waiting: int = 1, value: str = "pg2") -> Message:
    """pg2 has received and flushed all, and replayed nothing lately; pg3 works."""
    return primary(
        senders=(
            sender("pg2", 1000, replay_lsn=500, sync_state="sync"),
            sender("pg3", 1000, sync_state="sync" if "pg3" in value else "async"),
        ),
        synchronous_standby_names=value,
        waiting_commits=waiting,
    )


def test_a_standby_that_replays_nothing_is_replaced_where_commits_wait_for_that() -> (
    None
):
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2", settings=APPLY)
    for now in (101.0, 101.5, 102.0):
        harness = harness.receive(replays_nothing(), at=now)
    assert sets(harness) == "2 (pg2,pg3)"
    harness = harness.receive(
        in_force("2 (pg2,pg3)"), replays_nothing(value="2 (pg2,pg3)")
    )
    assert writes(harness) == ("pg3",)
    assert sets(harness.receive(written())) == "pg3"


@pytest.mark.parametrize(
    ("commit", "waiting"),
    [
        pytest.param("on", 1, id="commits wait until it is flushed"),
        pytest.param("remote_apply", 0, id="no commit waits"),
    ],
)
def test_standby_is_kept_if_no_commit_waits_for_replay(
    commit: str, waiting: int
) -> None:
    settings = configured(synchronous_mode="on", synchronous_commit=commit)
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2", settings=settings)
    for now in (101.0, 101.5, 102.0, 115.0):
        harness = harness.receive(replays_nothing(waiting=waiting), at=now)
        assert changes(harness) == ()


@pytest.mark.parametrize(
    ("commit", "chosen"), [("on", None), ("remote_apply", "2 (pg2,pg3)")]
)
def test_lag_limit_uses_position_that_commits_wait_for(
    commit: str, chosen: str | None
) -> None:
    settings = configured(
        synchronous_mode="on", synchronous_commit=commit, maximum_lag_on_syncnode=100
    )
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2", settings=settings)
    assert sets(harness.receive(replays_nothing(waiting=0))) == chosen


LONG = "a-member-with-a-name-that-somebody-generated-from-the-path-in-the-inventory"


@pytest.mark.parametrize(
    ("member", "shown", "value"),
    [
        pytest.param(LONG, LONG[:63], f'"{LONG[:63]}"', id="longer than 63 bytes"),
        pytest.param("b\u00f6", "b??", '"b??"', id="not ASCII"),
    ],
)
def test_a_member_is_known_by_the_name_that_postgres_shows(
    member: str, shown: str, value: str
) -> None:
    harness = leading(shown, members=("pg1", member), sync=key())
    assert sets(harness) == value
    harness = harness.receive(in_force(value), streams(shown, value=value))
    assert writes(harness) == (member,)


def test_members_that_look_alike_are_not_synchronous() -> None:
    twins = (f"{LONG}-1", f"{LONG}-2")
    none: SyncState = key()
    assert sets(leading(LONG[:63], members=("pg1", *twins), sync=none)) is None
