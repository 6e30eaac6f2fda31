"""Which transactions on the workers count as left behind by a lost primary."""

import pytest

from regnal.bridges.citus.former_primaries import (
    ORIGIN_KEY,
    WRITER_KEY,
    end_orphaned_transactions,
)

WRITER = "10000000042:1000.5"


@pytest.mark.parametrize(
    ("origin", "is_terminated"),
    [
        pytest.param("10000000042:900.0", False, id="its backend runs"),
        pytest.param("10000000043:900.0", True, id="its backend is gone"),
        pytest.param("10000000042:1003.0", True, id="a later backend has the same PID"),
    ],
)
def test_only_orphans_are_terminated(origin, is_terminated):
    terminations = []

    def query(statement, arguments):
        text = arguments[0] if arguments else statement
        if "pg_terminate_backend" in text:
            terminations.append(text)
            return [(1,)]
        if arguments:
            return [(True, WRITER if WRITER_KEY in text else "")]
        return [(origin if ORIGIN_KEY in text else None,)]

    end_orphaned_transactions(query, 0.0)
    assert any(WRITER in one for one in terminations) == is_terminated
