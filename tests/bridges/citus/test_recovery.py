"""A copy of a node leaves the prepared transactions of the original alone."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from regnal.bridges.citus.copies import IDENTITY, REMOTE_QUERIES
from regnal.bridges.citus.node_changes import REMOTE_QUERY
from regnal.bridges.citus.recovery import (
    HAS_RECORDS,
    IS_UNCONFIRMED,
    PRIMARIES,
    RECORDS_END,
    SKIP_GROUPS,
    TAKE_POOLINFO,
    WITHOUT_SHARDS,
    recover_transactions,
)
from regnal.bridges.postgres.server.connections import SessionFailed

OWN = "f 0 100.5"
RECOVER = "SELECT recover_prepared_transactions()"


def recover(statements, success, identity, host="c1", worker="f 1 90.5", **given):
    """Run the recovery on a coordinator whose own row leads to a server with this identity."""
    responses = {
        IDENTITY: [(OWN,)],
        REMOTE_QUERY: [(True, "t")],
        PRIMARIES: [
            (0, True, "c1", 5432, success, identity),
            (1, True, "w1", 5432, True, worker),
        ],
    }

    def query(statement, _):
        statements.append(statement)
        return responses.get(statement, [])

    recover_transactions(
        query, SimpleNamespace(connect_host=host, connect_port="5432"), **given
    )


def test_copy_of_a_running_node_resolves_nothing():
    statements = []
    with pytest.raises(SessionFailed, match="the primary of group 0 runs at c1:5432"):
        recover(statements, True, "f 0 80.5")
    assert set(statements) == {RECORDS_END, IDENTITY, PRIMARIES}


@pytest.mark.parametrize(
    ("success", "identity"), [(True, OWN), (False, "failed to connect")]
)
def test_recovery_runs_on_the_listed_primary(success, identity):
    statements = []
    recover(statements, success, identity)
    assert "COMMIT" in statements
    assert (SKIP_GROUPS not in statements) == success


@pytest.mark.parametrize(
    ("fault", "need"),
    [
        ("unreachable", "PRIMARY"),
        ("restart", "PRIMARY"),
        ("shard", "SHARD"),
        ("standby", "STANDBY"),
    ],
)
def test_only_the_group_in_doubt_keeps_its_records(fault, need):
    records, skipped, visited = {0, 1, 2}, set(), []

    def query(statement, arguments):
        if statement == SKIP_GROUPS:
            skipped.update(arguments[0])
        elif statement == TAKE_POOLINFO:
            skipped.difference_update(arguments[0])
        elif statement == RECOVER:
            visited.append({0, 1, 2} - skipped)
        elif statement == "COMMIT":
            assert not skipped
            records.difference_update(visited[-1])
        started = 99 if fault == "restart" and visited else 70
        return {
            IDENTITY: [(OWN,)],
            PRIMARIES: [
                (0, True, "c1", 5432, True, OWN),
                (1, True, "w1", 5432, True, "f 1 90"),
                (2, True, "w2", 5432, fault != "unreachable", f"f 2 {started}"),
            ],
            WITHOUT_SHARDS: [(2, "w2", 5432, 7, "unknown")] if fault == "shard" else [],
            REMOTE_QUERY: [
                (True, "f" if fault == "standby" and "w2" in arguments else "t")
            ],
            HAS_RECORDS: [("app",)],
        }.get(statement, [])

    (reason,) = recover_transactions(
        query, SimpleNamespace(connect_host="c1", connect_port="5432")
    )
    assert (records, reason.code) == ({2}, f"CITUS_RECORDS_NEED_{need}")
    assert "w2:5432" in str(reason)


def test_records_that_the_standbys_lack_are_not_acted_on():
    responses = {RECORDS_END: [("0/10",)], IS_UNCONFIRMED: [("",)]}
    with pytest.raises(SessionFailed, match="have not confirmed"):
        recover_transactions(lambda statement, _: responses[statement], None)


@pytest.mark.parametrize(
    ("success", "identity"), [(True, "t 0 80.5"), (False, "failed to connect")]
)
def test_no_recovery_while_another_server_is_listed_as_the_primary(success, identity):
    """The original may have changed its primary since the copy was made."""
    statements = []
    recover(statements, success, identity, host="copy")
    assert set(statements) == {RECORDS_END, IDENTITY, PRIMARIES}


def test_worker_that_was_created_again_is_reported():
    statements = []
    with pytest.raises(SessionFailed, match="w1:5432 lacks the metadata of group 1"):
        recover(statements, True, OWN, worker="f 0 90.5")
    assert SKIP_GROUPS in statements


def test_other_database_is_recovered_although_its_row_names_the_former_primary():
    statements = []
    recover(statements, True, "t 0 80.5", host="c2", is_confirmed=True)
    assert statements.index(SKIP_GROUPS) < statements.index(RECOVER)


@pytest.mark.parametrize(
    ("listed", "is_rejected"),
    [
        ({"c1": "w1", "w2": "former"}, False),
        ({"c1": "successor", "w2": "w1"}, True),
        ({"w2": "successor"}, True),
        ({"w2": "w1"}, False),
        ({"c1": None}, False),
    ],
)
def test_worker_resolves_nothing_if_the_other_nodes_have_replaced_it(
    listed, is_rejected
):
    """`listed` maps each node that responds to the server that it lists for group 1."""
    own, statements = "f 1 90.5", []

    def query(statement, arguments):
        statements.append(statement)
        if statement == REMOTE_QUERIES:
            return [
                (host, 5432, f"5432 {listed[host]}" if listed[host] else "")
                for host in arguments[0]
            ]
        primaries = [
            (0, True, "c1", 5432, "c1" in listed, "f 0 80.5"),
            (1, True, "w1", 5432, True, own),
            (2, True, "w2", 5432, True, "f 2 70.5"),
        ]
        return {
            REMOTE_QUERY: [(True, "t")],
            IDENTITY: [(own,)],
            PRIMARIES: primaries,
        }.get(statement, [])

    rejection = pytest.raises(
        SessionFailed, match="lists successor:5432 as the primary of group 1"
    )
    with rejection if is_rejected else nullcontext():
        recover_transactions(
            query, SimpleNamespace(connect_host="w1", connect_port="5432")
        )
    assert ("BEGIN" not in statements) == is_rejected
