"""State changes of the fake PostgreSQL on start, stop and promotion."""

import pytest

from regnal.messages.postgres import Upstream
from regnal.replay.fakes.postgres import build_control_data
from regnal.replay.fakes.postgres_transitions import (
    after_copy,
    after_exit,
    after_follow,
    after_initdb,
    after_promotion,
    after_start,
)
from tests.model_checker.postgres import ModelServer

PRIMARY = ModelServer(exists=True, phase="up", role="primary", clean=False, timeline=3)
STANDBY = PRIMARY._replace(
    role="standby", was_standby=True, upstream="b", streaming=True, commits_wait=True
)


@pytest.mark.parametrize(
    ("server", "in_order", "state"),
    [
        (PRIMARY, True, "shut down"),
        (PRIMARY, False, "in production"),
        (PRIMARY._replace(phase="starting"), True, "in production"),
        (STANDBY, True, "shut down in recovery"),
        (STANDBY, False, "in archive recovery"),
    ],
)
def test_control_file_shows_how_the_server_stopped(
    server: ModelServer, in_order: bool, state: str
) -> None:
    after = server._replace(**after_exit(server, cleanly=in_order))
    control = build_control_data(after)
    assert control is not None
    assert control.state == state
    assert (after.streaming, after.commits_wait) == (False, False)


def test_promoted_standby_starts_a_timeline_and_has_no_upstream() -> None:
    after = STANDBY._replace(**after_promotion(STANDBY))
    assert (after.role, after.timeline) == ("primary", 4)
    assert (after.upstream, after.streaming, after.was_standby) == (None, False, False)


def test_running_server_is_not_marked_clean() -> None:
    """The flag stays false until the server is shut down cleanly."""
    down = PRIMARY._replace(phase="down", clean=True)
    again = down._replace(**after_start("standby"))
    assert (again.role, again.clean, again.was_standby) == ("standby", False, True)


def test_changing_the_upstream_ends_the_stream() -> None:
    other = Upstream(member="c", host="c", port="5432", slot="a", is_leader=True)
    after = STANDBY._replace(**after_follow(other))
    assert (after.upstream, after.slot_name, after.streaming) == ("c", "a", False)


def test_clone_is_a_standby_and_a_new_cluster_starts_on_timeline_1() -> None:
    former = PRIMARY._replace(phase="down", timeline=2)
    copy = former._replace(**after_copy(PRIMARY))
    assert (copy.role, copy.timeline, copy.clean) == ("standby", 3, True)
    new = former._replace(**after_initdb())
    assert (new.role, new.timeline) == ("primary", 1)
