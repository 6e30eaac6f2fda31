"""A copy of a node leaves the prepared transactions of the original alone."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from regnal.bridges.citus.copies import IDENTITY, REMOTE_QUERIES
from regnal.bridges.citus.recovery import (
    PRIMARIES,
    SKIP_GROUPS,
    recover_transactions,
)
from regnal.bridges.postgres.server.connections import SessionFailed

OWN = "f 0 100.5"


def recover(statements, success, identity, host="c1", worker="f 1 90.5", **given):
    """Run the recovery on a coordinator whose own row leads to a server with this identity."""
    responses = {
        IDENTITY: [(OWN,)],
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
    assert set(statements) == {IDENTITY, PRIMARIES}


@pytest.mark.parametrize(
    ("success", "identity", "ending"),
    [
        (True, OWN, "COMMIT"),
        (False, "failed to connect", "ROLLBACK"),
    ],
)
def test_recovery_runs_on_the_listed_primary(success, identity, ending):
    statements = []
    recover(statements, success, identity)
    assert statements[-1] == ending


@pytest.mark.parametrize(
    ("success", "identity"), [(True, "t 0 80.5"), (False, "failed to connect")]
)
def test_no_recovery_while_another_server_is_listed_as_the_primary(success, identity):
    """The original may have changed its primary since the copy was made."""
    statements = []
    recover(statements, success, identity, host="copy")
    assert set(statements) == {IDENTITY, PRIMARIES}


def test_worker_that_was_created_again_is_reported():
    statements = []
    with pytest.raises(SessionFailed, match="w1:5432 lacks the metadata of group 1"):
        recover(statements, True, OWN, worker="f 0 90.5")
    assert statements[-1] == "ROLLBACK"


def test_other_database_is_recovered_although_its_row_names_the_former_primary():
    statements = []
    recover(statements, True, "t 0 80.5", host="c2", is_confirmed=True)
    assert statements[-4:] == [
        "BEGIN",
        SKIP_GROUPS,
        "SELECT recover_prepared_transactions()",
        "ROLLBACK",
    ]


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
        return {IDENTITY: [(own,)], PRIMARIES: primaries}.get(statement, [])

    rejection = pytest.raises(
        SessionFailed, match="lists successor:5432 as the primary of group 1"
    )
    with rejection if is_rejected else nullcontext():
        recover_transactions(
            query, SimpleNamespace(connect_host="w1", connect_port="5432")
        )
    assert ("BEGIN" not in statements) == is_rejected
