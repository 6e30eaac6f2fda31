"""A primary that has no connection left for ordinary users."""

from contextlib import ExitStack, closing, suppress

import psycopg2
import pytest

from tests.servers.members import ScenarioCluster

pytestmark = pytest.mark.server


def test_a_full_primary_is_reported_but_passes_its_health_check(
    cluster: ScenarioCluster,
) -> None:
    """A load balancer would end the working sessions if the check failed."""
    leader = cluster.leader()
    cluster.sql(leader, "CREATE ROLE crowd LOGIN PASSWORD 'crowd'")
    address = cluster.cluster.connection_string_to(leader)

    def is_reported() -> bool:
        assert cluster.cluster.status(leader, "primary") == 200
        return "trouble" in cluster.cluster.get(leader, "patroni")

    with ExitStack() as sessions:

        def is_reported_as_full() -> bool:
            # Another session may have ended since the last attempt.
            with suppress(psycopg2.OperationalError):
                while True:
                    session = psycopg2.connect(address, user="crowd", password="crowd")
                    sessions.enter_context(closing(session))
            if not is_reported():
                return False
            listed = cluster.ctl("list")
            return "Verdict: at risk" in listed and "max_connections" in listed

        cluster.wait("the report", is_reported_as_full)
        cluster.wait_for_commits()
    cluster.wait("the end of the report", lambda: not is_reported())
    assert cluster.leader() is leader
