"""Urgent actions while system catalogs are locked, for example by a lost primary."""

import contextlib
import logging
import os
import signal
from dataclasses import replace

import pytest

from regnal.bridges.postgres.replication import cache_warmup
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.availability import LoginChecked
from regnal.messages.postgres import (
    FollowUpstream,
    PostgresPromoted,
    PostgresStarted,
    PromotePostgres,
    SetSynchronousStandbys,
    SynchronousStandbysSet,
    UpstreamFollowed,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import connect, sql

pytestmark = pytest.mark.server

LOCK_IS_REPLAYED = "SELECT FROM pg_locks WHERE mode = 'AccessExclusiveLock'"
LOCK_ALL_CATALOGS = """
SELECT 'LOCK ' || string_agg(relname, ', ') FROM pg_class
 WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'"""


@pytest.fixture(autouse=True)
def _record_warm_ups(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, cache_warmup.__name__)


def wait_for_warm_up(member: MemberHarness, caplog: pytest.LogCaptureFixture) -> None:
    def is_warm() -> bool:
        query = "SELECT pid FROM pg_stat_activity WHERE application_name = 'Patroni'"
        records = (*caplog.get_records("setup"), *caplog.records)
        warm = [one.args for one in records if one.name == cache_warmup.__name__]
        sessions = sql(member.options, query)
        return len(sessions) == 1 and sessions[0] in warm

    member.wait_until(is_warm)


def test_primary_replaces_its_synchronous_standby_while_pg_database_is_locked(
    new_member: MemberFactory,
) -> None:
    primary = new_member.make()
    primary.bridge.reconfigure(primary.with_parameters(wal_level="logical"))
    primary.do(START_PRIMARY, PostgresStarted)
    with contextlib.closing(connect(primary.options)) as holder:
        holder.cursor().execute(
            "SELECT pg_create_logical_replication_slot('consumer', 'pgoutput')"
        )
        wait_for_lost = SetSynchronousStandbys(value="lost", timeout=30.0)
        primary.do(wait_for_lost, SynchronousStandbysSet)
        primary.observe()
        holder.cursor().execute("BEGIN; LOCK pg_database")

        status = primary.observe()
        assert status.is_accepting
        assert ("consumer", "postgres") in [(s.name, s.database) for s in status.slots]
        replace_it = SetSynchronousStandbys(value="another", timeout=30.0)
        primary.do(replace_it, SynchronousStandbysSet)


def test_standby_is_monitored_and_promoted_while_logins_wait_for_a_replayed_lock(
    pair: tuple[MemberHarness, MemberHarness],
    new_member: MemberFactory,
    caplog: pytest.LogCaptureFixture,
) -> None:
    primary, standby = pair
    other = new_member.copy(primary, "pg3")
    other.do(start_standby(primary), PostgresStarted)
    for member in (standby, other):
        wait_for_warm_up(member, caplog)
        member.observe()
    ((lock_all,),) = sql(primary.options, LOCK_ALL_CATALOGS)
    postmaster = primary.postmaster_pid()
    with (
        contextlib.closing(connect(primary.options)) as holder,
        contextlib.closing(connect(other.options)) as reader,
        reader.cursor() as locks,
    ):

        def is_replayed() -> bool:
            locks.execute(LOCK_IS_REPLAYED)
            return bool(locks.rowcount)

        assert not is_replayed()  # fills the reader's caches
        holder.cursor().execute("BEGIN; SELECT pg_switch_wal()")
        holder.cursor().execute(f"{lock_all}; SELECT pg_switch_wal()")
        other.wait_until(is_replayed)
        locked_at = other.observe().replayed_lsn or 0
        standby.observe_until(lambda s: (s.replayed_lsn or 0) >= locked_at, "replayed")
        assert primary.observe().is_accepting
        os.kill(postmaster, signal.SIGQUIT)
        primary.observe_until(lambda status: status.process == "absent", "ended")

    def final_position(member: MemberHarness) -> int:
        status = member.observe_until(lambda s: s.receiver is None, "disconnected")
        assert status.is_accepting
        return status.position

    other, standby = sorted((other, standby), key=final_position)
    standby.bridge.reconfigure(replace(standby.options, pace=0.1))
    blocked, _ = standby.emitter.wait_for(LoginChecked, bool, "failed login")
    assert blocked.reason is not None
    assert blocked.reason.code == "LOGINS_WAIT_FOR_LOCK"

    hold_commits = SetSynchronousStandbys(value=PLACEHOLDER, timeout=30.0)
    standby.do(hold_commits, SynchronousStandbysSet)
    standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
    assert sql(standby.options, "SELECT pg_is_in_recovery()") == [(False,)]

    follow = FollowUpstream(upstream=upstream_of(standby), timeout=30.0)
    other.do(follow, UpstreamFollowed)
    other.observe_until(is_streaming, "streamed")
