"""The order of members in a roll, and the conditions that block a step (ROLL-01 to
ROLL-03).
"""

import json
from typing import Any

import pytest

from regnal.messages.cluster import ClusterView, LeaderView, MemberView, SyncState, Tags
from regnal.operations.roll.plan import plan_steps, roll_blocker

CURRENT_LSN = 100 << 20


def member(name: str, **fields: Any) -> MemberView:
    given = {
        "conn_url": f"postgres://{name}:5432/postgres",
        "api_url": f"http://{name}:8008/patroni",
        "state": "running",
        "role": "replica",
        "version": "4.1.5",
        "xlog_location": CURRENT_LSN,
        "replication_state": "streaming",
    }
    return MemberView(name=name, **(given | fields))


def view(*members: MemberView, config: Any = None, **fields: Any) -> ClusterView:
    empty = dict.fromkeys(ClusterView.model_fields)
    given = {
        "leader": LeaderView(name="pg1", revision=1, session=None),
        "members": members,
        "config": json.dumps(config or {}),
        "failsafe": (),
        "history": (),
    }
    return ClusterView.model_construct(**(empty | given | fields))


PG1 = member("pg1", role="primary", replication_state=None)
PG2, PG3 = member("pg2"), member("pg3")
SYNC = SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision=1)


def describe_steps(cluster: ClusterView, *done: str) -> str:
    return " ".join(
        f"{one.kind}:{one.member}" if one.kind != "work" else one.member
        for one in plan_steps(cluster, done)
    )


def pending(name: str, before: int, after: int) -> str:
    return json.dumps({name: {"old_value": str(before), "new_value": str(after)}})


def test_leader_comes_last_after_a_switchover() -> None:
    assert describe_steps(view(PG1, PG2, PG3)) == "pg2 pg3 switchover:pg1 pg1"
    assert describe_steps(view(PG1, PG2, PG3), "pg2", "pg3") == "switchover:pg1 pg1"
    assert describe_steps(view(PG1, PG2, PG3), "pg1", "pg2") == "pg3"
    assert describe_steps(view(PG1, PG2, PG3), "pg1", "pg2", "pg3") == ""


def test_no_switchover_if_postgres_keeps_running() -> None:
    remaining = plan_steps(view(PG1, PG2, PG3), (), needs_switchover=False)
    assert [(one.kind, one.member) for one in remaining] == [
        ("work", "pg2"),
        ("work", "pg3"),
        ("work", "pg1"),
    ]


def test_the_synchronous_standby_comes_after_the_others() -> None:
    assert (
        describe_steps(view(PG1, PG2, PG3, sync=SYNC)) == "pg3 pg2 switchover:pg1 pg1"
    )


def test_no_switchover_without_an_eligible_candidate() -> None:
    ineligible = member("pg2", tags=Tags(nofailover=True))
    assert describe_steps(view(PG1, ineligible)) == "pg2 pg1"
    assert describe_steps(view(PG1)) == "pg1"


@pytest.mark.parametrize(
    ("reason", "first"),
    [
        (pending("max_connections", 100, 50), "pg1"),
        (pending("max_connections", 100, 200), "pg2"),
        (pending("shared_buffers", 200, 100), "pg2"),
        ("broken", "pg2"),
    ],
)
def test_lowered_hot_standby_limit_is_applied_on_the_primary_first(
    reason: str, first: str
) -> None:
    leader = PG1.model_copy(update={"pending_restart_reason": reason})
    assert describe_steps(view(leader, PG2, PG3)).split()[0] == first


@pytest.mark.parametrize(
    ("cluster", "reason"),
    [
        (view(PG1, PG2), None),
        (view(PG1, PG2, sync=SYNC, config={"synchronous_mode": True}), None),
        (view(PG1, PG2, config={"pause": True}), "the cluster is paused"),
        (view(PG1, PG2, leader=None), "the cluster has no leader"),
        (view(PG1, member("pg2", state="starting")), "pg2 is 'starting'"),
        (
            view(PG1, member("pg2", replication_state="in archive recovery")),
            "pg2 does not stream",
        ),
        (
            view(
                PG1,
                member("pg2", replication_state="in archive recovery", replay_lsn=1),
            ),
            "pg2 does not stream, and has WAL left to replay",
        ),
        (
            view(PG1, member("pg2", xlog_location=None)),
            "pg2 has not reported its WAL position yet",
        ),
        (
            view(PG1, PG2, config={"synchronous_mode": True}),
            "there is no synchronous standby",
        ),
    ],
)
def test_unhealthy_cluster_blocks_the_next_step(
    cluster: ClusterView, reason: str | None
) -> None:
    found = roll_blocker(cluster)
    assert found is None if reason is None else (found or "").startswith(reason)


def test_blocker_quotes_the_problem_of_the_member() -> None:
    failed = member("pg2", state="start failed", trouble="FATAL: so")
    assert roll_blocker(view(PG1, failed)) == "pg2 is 'start failed' (FATAL: so)"
