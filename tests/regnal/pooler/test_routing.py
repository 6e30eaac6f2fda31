"""Routing of pooler databases, and when held clients resume (POOL-01, POOL-04 to
POOL-06).
"""

import pytest

from regnal.bridges.pgbouncer.include_file import DatabaseDefinition
from regnal.pooler.routing import (
    ClientPause,
    MemberAddress,
    PassedCheck,
    PoolerDatabase,
    choose_primary,
    choose_target,
    may_resume,
    update_pause,
)

PG1, PG2, PG3 = (
    MemberAddress(f"pg{n}", f"http://10.0.0.{n}:8008", f"10.0.0.{n}", 5432)
    for n in (1, 2, 3)
)
APP = PoolerDatabase("app", "primary", {})
REPORTS = PoolerDatabase("reports", "replica?lag=1MB", {})
ROUTE_TO_PG1 = DatabaseDefinition("app", ("10.0.0.1",), 5432, {})


def passing(*endpoints: MemberAddress) -> tuple[PassedCheck, ...]:
    return tuple(PassedCheck(endpoint, 1) for endpoint in endpoints)


def test_newer_of_two_reported_primaries_is_chosen() -> None:
    assert (
        choose_primary((PassedCheck(PG1, 4), PassedCheck(PG2, 5), PassedCheck(PG3, 3)))
        == PG2
    )
    assert choose_primary(()) is None


@pytest.mark.parametrize(
    ("database", "passed", "hosts"),
    [
        (APP, {"primary": passing(PG2)}, ("10.0.0.2",)),
        (APP, {"primary": ()}, ("10.0.0.1",)),
        (
            REPORTS,
            {"primary": passing(PG1), REPORTS.check: passing(PG3, PG2)},
            ("10.0.0.2", "10.0.0.3"),
        ),
        (REPORTS, {"primary": passing(PG2), REPORTS.check: ()}, ("10.0.0.2",)),
        (REPORTS, {}, ("10.0.0.1",)),
    ],
    ids=("primary", "no primary keeps the route", "standbys", "no standby", "nobody"),
)
def test_database_is_routed_to_members_that_pass_the_check(
    database: PoolerDatabase,
    passed: dict[str, tuple[PassedCheck, ...]],
    hosts: tuple[str, ...],
) -> None:
    found = choose_target(database, passed, ROUTE_TO_PG1)
    assert found is not None
    assert found.hosts == hosts


def test_hosts_with_a_different_port_are_omitted() -> None:
    other = MemberAddress("pg3", PG3.api_url, PG3.host, 5433)
    found = choose_target(REPORTS, {REPORTS.check: passing(PG2, other)}, None)
    assert found == DatabaseDefinition("reports", ("10.0.0.2",), 5432, {})


def test_held_clients_resume_with_the_next_primary() -> None:
    """POOL-04: the former primary still reports itself as primary until it stops."""
    hold = ClientPause("pg1/1", deadline=10.0, old_primary="pg1")
    assert not may_resume(update_pause(hold, PG1), PG1, 1.0)
    assert may_resume(update_pause(hold, PG2), PG2, 1.0)
    no_primary = update_pause(hold, None)
    assert not may_resume(no_primary, None, 1.0)
    assert may_resume(update_pause(no_primary, PG1), PG1, 2.0), (
        "the primary was restarted"
    )
    assert may_resume(no_primary, None, 10.0), "the hold expires unconditionally"


@pytest.mark.parametrize(
    ("primaries", "standbys", "chosen"),
    [((PG1,), (PG2, PG3), PG3), ((PG1,), (PG2,), PG1), ((), (PG2,), PG2)],
)
def test_drained_member_is_used_only_as_a_last_resort(
    primaries: tuple[MemberAddress, ...],
    standbys: tuple[MemberAddress, ...],
    chosen: MemberAddress,
) -> None:
    passed = {"primary": passing(*primaries), REPORTS.check: passing(*standbys)}
    found = choose_target(REPORTS, passed, None, drained={"pg2"})
    assert found is not None
    assert found.hosts == (chosen.host,)
