"""The cluster's timeline is determined without a leader, or the restore is refused."""

from pathlib import Path

import pytest

from regnal.bridges.backups.lineage import Lineage, Switches, history_text
from regnal.bridges.postgres.pgdata.timeline_history import history_name
from regnal.messages.cluster import HistoryLine
from regnal.messages.postgres import ControlData
from regnal.operations.backups.own_timeline import lineage_without_leader
from regnal.operations.errors import CommandError
from tests.actors.builders import member, view

PRIMARY, STANDBY = "shut down", "shut down in recovery"
ONE_SWITCH: Switches = ((1, 100),)


@pytest.mark.parametrize(
    ("state", "timeline", "local", "recorded", "published", "expected"),
    [
        (PRIMARY, 1, (), (), None, 1),
        (
            PRIMARY,
            3,
            ONE_SWITCH,
            ONE_SWITCH,
            None,
            3,
        ),  # The history key alone would suggest 2.
        (PRIMARY, 2, ONE_SWITCH, (), None, 2),  # Promoted, but not yet recorded.
        (PRIMARY, 1, (), ONE_SWITCH, None, None),  # Deposed.
        (PRIMARY, 1, (), ONE_SWITCH, 3, 3),
        (STANDBY, 3, ONE_SWITCH, ONE_SWITCH, None, 3),
        (STANDBY, 2, ONE_SWITCH, (), 2, None),  # It has followed a foreign timeline.
        (STANDBY, 2, ((1, 50),), ONE_SWITCH, None, None),
    ],
)
def test_timeline_without_a_leader(
    tmp_path: Path,
    state: str,
    timeline: int,
    local: Switches,
    recorded: Switches,
    published: int | None,
    expected: int | None,
) -> None:
    (tmp_path / "pg_wal").mkdir()
    (tmp_path / "pg_wal" / history_name(timeline)).write_text(history_text(local))
    control = ControlData(
        system_identifier="1",
        state=state,
        timeline=timeline,
        checkpoint_lsn=200,
        redo_lsn=200,
        wal_log_hints=True,
        checksums=False,
    )
    lines = tuple(
        HistoryLine(timeline=one, lsn=lsn, reason="") for one, lsn in recorded
    )
    cluster = view(member("pg1", timeline=published), leader=None, history=lines)
    if expected is None:
        with pytest.raises(CommandError, match="Could not determine"):
            lineage_without_leader(cluster, tmp_path, control, 0)
    else:
        assert (
            lineage_without_leader(cluster, tmp_path, control, 0).timeline == expected
        )


def test_wal_after_a_fork_is_outside_the_history() -> None:
    lineage = Lineage(3, ONE_SWITCH, "")
    positions = [(1, 100), (1, 101), (2, 100), (3, 900), (4, 900)]
    assert [one for one in positions if not lineage.excludes(*one)] == [
        (1, 100),
        (3, 900),
    ]
