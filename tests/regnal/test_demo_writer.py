"""The demonstration's client on a real PostgreSQL."""

import pytest

from regnal.demo.writer import DemoWriter
from tests.bridges.postgres.conftest import (  # noqa: F401 - fixtures
    new_member,
    primary,
    sandbox,
    template,
)
from tests.bridges.postgres.servers import SUPERUSER, sql
from tests.waiting import wait_for

pytestmark = pytest.mark.server

WAITING = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


def test_blocked_commit_neither_prevents_the_stop_nor_counts(primary, monkeypatch):  # noqa: F811 - a fixture
    monkeypatch.setattr("regnal.demo.writer.STOP_TIMEOUT", 0.1)
    writer = DemoWriter(
        f"host=127.0.0.1 port={primary.options.port} dbname=postgres "
        f"user={SUPERUSER.username} password='{SUPERUSER.password}'"
    )
    writer.start()
    sql(
        primary.options,
        "ALTER SYSTEM SET synchronous_standby_names = absent",
        "SELECT pg_reload_conf()",
    )
    wait_for("a waiting commit", lambda: sql(primary.options, WAITING))
    acknowledged = list(writer.acknowledged)

    writer.stop()

    assert sql(primary.options, WAITING)
    assert writer.acknowledged == acknowledged
