"""Members of a standby cluster compare their history with the remote cluster's,
whichever server they follow.
"""

import pytest

from regnal.messages.operations import DemotePostgres, FollowLeader
from regnal.messages.postgres import (
    CheckDivergence,
    FollowUpstream,
    RewindPostgres,
    StartPostgres,
    StopPostgres,
    Upstream,
)
from regnal.messages.reasons import because
from regnal.messages.settings import StandbyCluster
from tests.actors.operator_model import FakeServer
from tests.actors.postgres_supervisor.test_postgres_supervisor import (
    machine,
    only_command,
)

STANDBY_CLUSTER = StandbyCluster(host="far")
REMOTE = Upstream(member=None, host="far", port="5432", slot=None, is_leader=False)
PG2 = Upstream(member="pg2", host="pg2", port="5432", slot="pg1", is_leader=True)
REASON = because("POSTGRES_NOT_RUNNING")


def server_following(upstream: Upstream, **given: object) -> FakeServer:
    state = {"running": False, "role": "standby", **given}
    server = machine(state, standby_cluster=STANDBY_CLUSTER, use_pg_rewind=True)
    server.receive(
        FollowLeader(upstream=upstream, check_divergence=True, reason=REASON)
    )
    return server


@pytest.mark.parametrize("upstream", [REMOTE, PG2], ids=["leader", "replica"])
def test_diverged_member_is_rewound_from_remote(upstream: Upstream) -> None:
    """SBY-09: the standby leader is in recovery and cannot be a rewind source."""
    server = server_following(upstream, role="primary", verdict="diverged")
    requested = only_command(server)
    assert isinstance(requested, CheckDivergence)
    assert requested.upstream == REMOTE
    server.complete("well")
    rewind = only_command(server)
    assert isinstance(rewind, RewindPostgres)
    assert rewind.upstream == REMOTE
    server.complete("well")
    start = only_command(server)
    assert isinstance(start, StartPostgres)
    assert (start.role, start.upstream) == ("standby", upstream)


def test_running_standby_follows_remote_with_unknown_history() -> None:
    """SBY-07: it may be unreachable, or a standby until a planned move is complete."""
    server = server_following(REMOTE, running=True, verdict="unknown")
    server.complete("well")
    assert only_command(server) == FollowUpstream(upstream=REMOTE, timeout=60)


def test_stopped_member_starts_after_waiting_for_remote() -> None:
    """Invariant 5: the divergence check against the remote is retried."""
    server = server_following(REMOTE, role="primary", verdict="upstream_not_ready")
    started_at, requested = server.now, 0
    while isinstance(only_command(server), CheckDivergence):
        requested += 1
        server.complete("well")
        if not server.queue:
            server.wake()
    assert requested > 1
    assert server.now - started_at >= 1
    start = only_command(server)
    assert isinstance(start, StartPostgres)
    assert start.role == "standby"


@pytest.mark.parametrize(
    "far", [STANDBY_CLUSTER, None], ids=["standby cluster", "another"]
)
def test_former_primary_archives_its_last_wal(far: StandbyCluster | None) -> None:
    server = machine({"running": True, "role": "primary"}, standby_cluster=far)
    server.receive(DemotePostgres(mode="graceful", reason=because("STANDBY_CLUSTER")))
    server.complete("well")
    stop = only_command(server)
    assert isinstance(stop, StopPostgres)
    assert stop.mode == "fast"
    assert stop.archive_the_end == (far is not None)
