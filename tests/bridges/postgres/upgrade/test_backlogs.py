"""The primary is not stopped for an upgrade while commits would wait for a standby's replay."""

from types import SimpleNamespace

import pytest

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.upgrade import backlogs

MB = 2**20


@pytest.mark.parametrize(
    ("required", "lags", "is_abandoned"),
    [
        (0, [112 * MB, 112 * MB], False),
        (1, [112 * MB, 0], False),
        (1, [], False),
        (1, [112 * MB], True),
        (2, [112 * MB, 0], True),
    ],
)
def test_required_standbys_must_catch_up(
    tmp_path, monkeypatch, required, lags, is_abandoned
):
    """UPG-01."""
    monkeypatch.setattr(backlogs, "MAX_LAG", -1.0)
    monkeypatch.setattr(backlogs, "CATCH_UP_TIMEOUT", -1.0)
    responses = {
        backlogs.REQUIRED_STANDBYS: [(required, "0/9000000")],
        backlogs.UNSENT: [],
        backlogs.STANDBYS: list(zip("bc", lags, strict=False)),
    }
    queries = SimpleNamespace(rows=lambda statement, _=(): responses[statement])
    options = SimpleNamespace(data_dir=tmp_path)
    assert bool(backlogs.find_backlogs(options, queries)) == is_abandoned
    if is_abandoned:
        with pytest.raises(
            OperationError, match=r"the replay on b is 112\.0 MB behind"
        ):
            backlogs.wait_for_backlogs(options, queries, None)


def test_unsent_wal_is_a_backlog_in_asynchronous_mode(tmp_path, monkeypatch):
    """UPG-01: the shutdown waits for every WAL sender."""
    monkeypatch.setattr(backlogs, "MAX_LAG", -1.0)
    responses = {
        backlogs.REQUIRED_STANDBYS: [(0, "0/9000000")],
        backlogs.UNSENT: [("b", 0), ("c", 107 * MB)],
        backlogs.STANDBYS: [("b", 0), ("c", 107 * MB)],
    }
    queries = SimpleNamespace(rows=lambda statement, _=(): responses[statement])
    assert backlogs.find_backlogs(SimpleNamespace(data_dir=tmp_path), queries) == [
        "107.0 MB of WAL have not been sent to c"
    ]
