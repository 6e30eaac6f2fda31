"""Tests for the health checks: every row of the table in docs/wire-contract.md 4.2."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.http.health import (
    CHECKS,
    NO_PARAMETERS,
    HealthContext,
    is_alive,
    is_ready,
    parse_parameters,
    parse_size,
    passes_check,
)
from regnal.messages.status import StatusSnapshot, TagText
from tests.bridges.http import api_harness

NOW = 1000.0
LEASED = {"leader_until": NOW + 1}

PRIMARY = api_harness.primary(**LEASED)
REPLICA = api_harness.replica()
STANDBY_LEADER = api_harness.replica(
    role="standby_leader", is_replica=False, is_standby_cluster=True, **LEASED
)
SYNC = api_harness.replica(is_synchronous=True)
QUORUM = api_harness.replica(is_quorum=True)
STOPPED = api_harness.snapshot(state="stopped", role="demoted", store_known=True)

PRIMARY_CHECKS = {"", "primary", "master", "read-write"}
STANDBY_LEADER_CHECKS = {"standby-leader", "standby_leader"}
COMBINED = {"read-only-sync", "read-only-synchronous", "read-only-quorum"}


def passing_checks(
    snapshot: StatusSnapshot, query: str = "", **fields: Any
) -> set[str]:
    """Return the names of the checks that respond with 200."""
    context = HealthContext(
        snapshot.model_copy(update=fields), False, NOW, parse_parameters(query)
    )
    return {
        name for name in (*CHECKS, "unknown", "patroni2") if passes_check(name, context)
    }


def check_context(
    shown: StatusSnapshot, query: str = "", **fields: Any
) -> HealthContext:
    return HealthContext(
        shown.model_copy(update=fields), False, NOW, parse_parameters(query)
    )


@pytest.mark.parametrize(
    ("shown", "checks"),
    [
        pytest.param(
            PRIMARY,
            PRIMARY_CHECKS | {"leader", "read-only", "health"} | COMBINED,
            id="primary",
        ),
        pytest.param(
            STANDBY_LEADER,
            STANDBY_LEADER_CHECKS | {"leader", "read-only", "health"} | COMBINED,
            id="standby leader",
        ),
        pytest.param(
            REPLICA,
            {"replica", "read-only", "asynchronous", "async", "health"},
            id="replica",
        ),
        pytest.param(
            SYNC,
            {
                "replica",
                "read-only",
                "synchronous",
                "sync",
                "read-only-sync",
                "read-only-synchronous",
                "health",
            },
            id="synchronous standby",
        ),
        pytest.param(
            QUORUM,
            {"replica", "read-only", "quorum", "read-only-quorum", "health"},
            id="quorum standby",
        ),
        pytest.param(STOPPED, set(), id="stopped"),
    ],
)
def test_each_role_passes_exactly_its_checks(
    shown: StatusSnapshot, checks: set[str]
) -> None:
    """REST-02 to REST-09, P-REST-06: an unknown path never passes."""
    assert passing_checks(shown) == checks


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param({"leader_until": NOW}, id="the lease has expired"),
        pytest.param({"leader_until": 0}, id="no lease"),
    ],
)
def test_primary_without_a_lease_fails_the_primary_checks(
    fields: dict[str, Any],
) -> None:
    """REST-02, REST-26, invariant 6: the role alone is not sufficient."""
    assert passing_checks(PRIMARY, **fields) == {"health"}


def test_primary_that_accepts_no_writes_fails_the_primary_checks() -> None:
    """REST-02: the member holds the lock while PostgreSQL starts or stops."""
    assert not PRIMARY_CHECKS & passing_checks(PRIMARY, accepts_writes=False)
    assert "leader" in passing_checks(PRIMARY, accepts_writes=False)


def test_withdrawn_primary_fails_the_checks_despite_its_snapshot() -> None:
    """Covers safety invariant 6."""
    withdrawn = HealthContext(PRIMARY, True, NOW)
    assert {name for name in CHECKS if passes_check(name, withdrawn)} == {"health"}


def test_standby_leader_fails_the_primary_checks() -> None:
    assert not PRIMARY_CHECKS & passing_checks(STANDBY_LEADER, accepts_writes=True)
    assert not STANDBY_LEADER_CHECKS & passing_checks(PRIMARY)


@given(st.floats(0, 2000), st.floats(0, 2000), st.booleans())
def test_primary_check_passes_only_while_the_lease_is_valid(
    now: float, until: float, withdrawn: bool
) -> None:
    """A primary check passes only while the lease lasts."""
    shown = PRIMARY.model_copy(update={"leader_until": until})
    assert passes_check("primary", HealthContext(shown, withdrawn, now)) == (
        now < until and not withdrawn
    )


@pytest.mark.parametrize(
    "fields",
    [
        {"noloadbalance": True},
        {"is_running": False},
        {"is_replica": False},
    ],
)
def test_replica_checks_require_a_running_load_balanced_replica(
    fields: dict[str, Any],
) -> None:
    assert passing_checks(SYNC, **fields) <= {"health"}


def test_synchronous_checks_require_the_dcs() -> None:
    """REST-07: the list of synchronous standbys may have changed."""
    dcs_checks = {"sync", "synchronous", "async", "asynchronous", "quorum"} | COMBINED
    for shown in (PRIMARY, REPLICA, SYNC, QUORUM):
        assert not dcs_checks & passing_checks(shown, store_known=False)


@pytest.mark.parametrize(
    ("shown", "checks"),
    [
        pytest.param(
            api_harness.primary(leader_until=0, paused_primary=True),
            PRIMARY_CHECKS | {"leader", "read-only", "health"},
            id="primary",
        ),
        pytest.param(REPLICA, {"replica", "read-only", "health"}, id="replica"),
        pytest.param(
            STANDBY_LEADER,
            STANDBY_LEADER_CHECKS | {"leader", "read-only", "health"},
            id="standby leader",
        ),
    ],
)
def test_role_decides_when_paused_without_the_dcs(
    shown: StatusSnapshot, checks: set[str]
) -> None:
    assert passing_checks(shown, paused=True, store_known=False) == checks


@pytest.mark.parametrize(
    ("lag", "passes"),
    [
        ("50", False),
        ("99", False),
        ("100", True),
        ("1kB", True),
        ("0.05kB", False),
        ("nonsense", True),
        ("", True),
        ("-1", False),
        ("-1MB", False),
        ("-0x10", False),
        ("5e1", False),
        ("1e3", True),
        ("10 XB", True),
    ],
)
def test_lag_limits_replicas(lag: str, passes: bool) -> None:
    """REST-06: an invalid value sets no limit."""
    behind = api_harness.replica(leader_lsn=1100)
    checks = {"replica", "async", "asynchronous", "read-only"}
    assert passing_checks(behind, f"lag={lag}") == (
        checks | {"health"} if passes else {"health"}
    )


def test_lag_does_not_limit_the_primary() -> None:
    assert "read-only" in passing_checks(PRIMARY, "lag=0", leader_lsn=10**9)


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("16", 16),
        ("16kB", 16384),
        ("64MB", 64 << 20),
        ("1GB", 1 << 30),
        ("2TB", 2 << 40),
        ("1.5kB", 1536),
        (" 7 ", 7),
        ("16KB", None),
        ("1e3", 1000),
        ("-1.5kB", -1536),
        ("٣", None),
        ("9" * 400, None),
    ],
)
def test_sizes_are_parsed(text: str, size: int | None) -> None:
    assert parse_size(text) == size


TAGGED = {"tags": (TagText(name="zone", value="a"), TagText(name="ssd", value="true"))}


@pytest.mark.parametrize(
    ("query", "passes"),
    [
        ("tag_zone=a", True),
        ("tag_zone=a&tag_ssd=true", True),
        ("tag_zone=b", False),
        ("tag_zone=a&tag_zone=b", False),
        ("tag_rack=a", False),
        ("tag_zone=", True),
        ("tag_zone=%61", True),
    ],
)
def test_requested_tags_must_match(query: str, passes: bool) -> None:
    """REST-10, CFG-39: all given tags must match."""
    checks = {"replica", "read-only", "async", "asynchronous", "health"}
    assert passing_checks(REPLICA, query, **TAGGED) == (checks if passes else set())


def test_the_checks_of_the_leader_ignore_tags() -> None:
    leader_checks = PRIMARY_CHECKS | {"leader"}
    assert passing_checks(PRIMARY, "tag_zone=b", **TAGGED) == leader_checks
    assert passing_checks(STANDBY_LEADER, "tag_zone=b") == STANDBY_LEADER_CHECKS | {
        "leader"
    }


def test_replication_state_can_be_required() -> None:
    assert "replica" in passing_checks(REPLICA, "replication_state=streaming")
    assert "replica" not in passing_checks(
        REPLICA, "replication_state=in+archive+recovery"
    )


@pytest.mark.parametrize(
    ("shown", "quiet", "alive"),
    [
        pytest.param(PRIMARY, 29, True, id="primary in time"),
        pytest.param(PRIMARY, 30, False, id="primary late"),
        pytest.param(REPLICA, 59, True, id="replica in time"),
        pytest.param(REPLICA, 60, False, id="replica late"),
    ],
)
def test_liveness_fails_when_the_ha_loop_is_overdue(
    shown: StatusSnapshot, quiet: float, alive: bool
) -> None:
    context = check_context(shown, ttl=30, heartbeat_at=NOW - quiet)
    assert is_alive(context) is alive
    assert is_alive(check_context(shown, ttl=30, heartbeat_at=NOW - quiet, paused=True))


@pytest.mark.parametrize(
    ("shown", "query", "fields", "ready"),
    [
        pytest.param(PRIMARY, "", {}, True, id="leader"),
        pytest.param(STANDBY_LEADER, "", {}, True, id="standby leader"),
        pytest.param(REPLICA, "", {}, True, id="replica"),
        pytest.param(REPLICA, "", {"noloadbalance": True}, True, id="noloadbalance"),
        pytest.param(
            REPLICA,
            "",
            {"replication_state": "in archive recovery"},
            False,
            id="archive",
        ),
        pytest.param(REPLICA, "", {"is_running": False}, False, id="not running"),
        pytest.param(REPLICA, "", {"leader_lsn": 1000 + 1048577}, False, id="lags"),
        pytest.param(
            REPLICA, "", {"leader_lsn": 1000 + 1048576}, True, id="at the limit"
        ),
        pytest.param(REPLICA, "lag=10", {"leader_lsn": 1011}, False, id="own limit"),
        pytest.param(
            REPLICA, "lag=10", {"replayed_lsn": 900}, False, id="replay lag by default"
        ),
        pytest.param(
            REPLICA, "lag=10&mode=apply", {"replayed_lsn": 900}, False, id="apply"
        ),
        pytest.param(
            REPLICA, "lag=10&mode=write", {"replayed_lsn": 900}, True, id="write"
        ),
        pytest.param(STOPPED, "", {}, False, id="stopped"),
    ],
)
def test_readiness_depends_on_role_state_and_lag(
    shown: StatusSnapshot, query: str, fields: dict[str, Any], ready: bool
) -> None:
    assert is_ready(check_context(shown, query, **fields)) is ready


def test_too_many_parameters_are_rejected() -> None:
    with pytest.raises(ValueError, match="Max number of fields"):
        parse_parameters("&".join(f"tag_{n}=x" for n in range(101)))


@given(st.text(max_size=60))
def test_arbitrary_query_raises_no_error(query: str) -> None:
    parse_parameters(query)


def test_empty_query_has_no_parameters() -> None:
    assert parse_parameters("") == NO_PARAMETERS
