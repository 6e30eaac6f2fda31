"""The choice of the shutdown mode for a Citus primary."""

import errno
from unittest.mock import MagicMock, Mock

import pytest

from regnal.bridges.citus import commit_barrier
from regnal.messages.postgres import StopPostgres

DENIED = PermissionError(errno.EPERM, "Operation not permitted")


@pytest.mark.parametrize(
    ("is_granted", "error", "mode"),
    [(True, DENIED, "fast"), (False, None, "fast"), (False, DENIED, "immediate")],
)
def test_shutdown_is_immediate_only_if_nothing_else_stops_the_commits(
    monkeypatch, is_granted, error, mode
):
    operation, session = MagicMock(), Mock(has_finished=lambda: is_granted)
    with operation.server.shared_session.borrow() as shared:
        shared.query.return_value = [("app",)]
    monkeypatch.setattr(commit_barrier, "TIMEOUT", 0.0)
    monkeypatch.setattr(commit_barrier, "is_in_production", lambda _: True)
    monkeypatch.setattr(commit_barrier, "connect_to_database", lambda *_: session)
    monkeypatch.setattr(
        commit_barrier, "disconnect_nodes", Mock(return_value=1, side_effect=error)
    )
    command = StopPostgres(mode="fast", checkpoint_first=False, timeout=60)
    with commit_barrier.commit_barrier(operation, command) as safe:
        assert (safe.mode, session.close.called) == (mode, False)
    assert session.close.called
