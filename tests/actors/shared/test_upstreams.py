"""The choice of the upstream server that a member streams from."""

from typing import Any

import pytest

from regnal.actors.shared.upstreams import (
    remote_upstream,
    source_to_clone,
    upstream_to_follow,
)
from regnal.actors.slot_manager.desired import streams_from
from regnal.messages.settings import StandbyCluster
from tests.actors.builders import member, settings, tags, view


def test_a_remote_is_at_the_usual_port_unless_another_is_given() -> None:
    """SBY-03, SBY-04: with only an archive there is no upstream."""
    for given, expected in (
        ({"host": "far"}, ("far", "5432")),
        ({"host": "far", "port": "5433"}, ("far", "5433")),
        ({"port": "5433"}, ("", "5433")),
        ({"restore_command": "cp"}, None),
    ):
        remote = remote_upstream(settings(standby_cluster=StandbyCluster(**given)))
        assert (remote and (remote.host, remote.port)) == expected


@pytest.mark.parametrize(
    ("position", "expected"),
    [
        pytest.param({"timeline": 1, "xlog_location": 600}, "pg2", id="past the fork"),
        pytest.param({"timeline": 3, "xlog_location": 400}, "pg2", id="later timeline"),
        pytest.param({"timeline": 1, "xlog_location": 500}, "pg3", id="at the fork"),
        pytest.param({"timeline": 2, "xlog_location": 600}, "pg3", id="same timeline"),
        pytest.param({"xlog_location": 600}, "pg3", id="unknown timeline"),
        pytest.param(
            {"timeline": 1, "xlog_location": 600, "replay_lsn": 400},
            "pg3",
            id="replay is delayed",
        ),
    ],
)
def test_a_diverged_member_is_neither_followed_nor_cloned(
    position: dict[str, Any], expected: str
) -> None:
    """REPL-09, REPL-10, SLOT-01: the leader takes its place, and provides the slot."""
    own = settings(tags=tags(replicatefrom="pg3"))
    cascading = member(own.name, tags=own.tags)
    cluster = view(
        cascading,
        member("pg2", role="primary", timeline=2, timeline_start=500),
        member("pg3", tags=tags(clonefrom=True), **position),
        leader="pg2",
    )

    for chosen in (upstream_to_follow(cluster, own), source_to_clone(cluster, own)):
        assert chosen is not None
        assert chosen.member == expected
    assert streams_from(cascading, "pg2", cluster, leader=True) == (expected == "pg2")
