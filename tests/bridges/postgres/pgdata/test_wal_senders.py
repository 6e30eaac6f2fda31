"""Tests on real servers that a shutdown waits for standbys but not for other WAL
readers.
"""

import contextlib
import dataclasses
import os
import select
import signal
import subprocess
import threading
from collections.abc import Iterator

import psycopg2
import pytest
from psycopg2.extras import LogicalReplicationConnection

from regnal.actors.shared.slot_names import slot_name
from regnal.bridges.postgres.lifecycle import wal_senders
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.config_paths import main_file
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.process.processes import children_of
from regnal.messages.blockers import HoldUpEnded
from regnal.messages.postgres import (
    PostgresStarted,
    PostgresStopped,
    SetSynchronousStandbys,
    SynchronousStandbysSet,
)
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    STOP_FAST,
    MemberFactory,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER, sql, suspended
from tests.waiting import assert_not_blocked, wait_for

pytestmark = pytest.mark.server

CONSUMER = ("pg_recvlogical", "--slot=reader", "--start", "--file=-")
COPY = ("pg_receivewal", "--slot=reader", "--directory=.")


def write_more_than_a_connection_holds(options: PostgresOptions) -> None:
    for _ in range(30):
        sql(options, "SELECT pg_logical_emit_message(true, '', repeat('x', 1000000))")


@contextlib.contextmanager
def stuck_reader(
    options: PostgresOptions, *command: str, name: str = "reader"
) -> Iterator[None]:
    """Run a WAL reader that stays connected but receives none of the latest WAL."""
    address = (
        f"host=127.0.0.1 port={options.port} user={SUPERUSER.username}"
        f" application_name={name}"
    )
    if command == CONSUMER:
        address += " dbname=postgres"
    process = subprocess.Popen(
        [BIN_DIR / command[0], *command[1:], f"--dbname={address}"],
        env={**os.environ, "PGPASSWORD": SUPERUSER.password},
        cwd=options.data_dir.parent,
        stdout=subprocess.DEVNULL,
    )
    try:
        query = f"SELECT 1 FROM pg_stat_replication WHERE application_name = '{name}'"
        flushed = f"{query} AND state = 'streaming' AND replay_lsn IS NULL"
        wait_for("the reader", lambda: sql(options, flushed))
        process.send_signal(signal.SIGSTOP)
        sql(options, "CREATE TABLE t AS SELECT generate_series(1, 1000)")
        yield
    finally:
        process.kill()
        process.wait()


def start_with_logical_session(new_member: MemberFactory, **parameters: str):
    """Return a primary with the logical slot `reader`, and a replication session to it."""
    primary = new_member.make(parameters={"wal_level": "logical"})
    primary.do(START_PRIMARY, PostgresStarted)
    sql(
        primary.options,
        "SELECT pg_create_logical_replication_slot('reader', 'test_decoding')",
    )
    session = psycopg2.connect(
        host="127.0.0.1",
        port=primary.options.port,
        user=SUPERUSER.username,
        password=SUPERUSER.password,
        dbname="postgres",
        connection_factory=LogicalReplicationConnection,
        **parameters,
    )
    return primary, session


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reader", "slot"),
    [
        pytest.param(
            CONSUMER,
            "logical_replication_slot('reader', 'test_decoding')",
            id="consumer",
        ),
        pytest.param(COPY, "physical_replication_slot('reader')", id="copy"),
    ],
)
def test_shutdown_waits_only_for_standbys(
    new_member: MemberFactory, reader: tuple[str, ...], slot: str
) -> None:
    """WAIT-04: PostgreSQL itself would wait for the reader indefinitely."""
    primary = new_member.make(
        parameters={"wal_level": "logical", "wal_sender_timeout": "0"}
    )
    primary.do(START_PRIMARY, PostgresStarted)
    standby = new_member.copy(primary, "pg2")
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    sql(primary.options, f"SELECT pg_create_{slot}")

    with stuck_reader(primary.options, *reader), assert_not_blocked("the reader"):
        write_more_than_a_connection_holds(primary.options)
        control = primary.do(STOP_FAST, PostgresStopped).control

    assert control is not None
    assert control.state == "shut down"
    assert standby.observe().received_lsn == control.checkpoint_end_lsn
    ended, _ = primary.emitter.wait_for(
        HoldUpEnded, lambda _: True, "HoldUpEnded message"
    )
    assert ended.by == ("consumer" if reader == CONSUMER else "copy")


@pytest.mark.slow
@pytest.mark.parametrize(
    "has_backlog",
    [True, False],
    ids=["much", "little"],
)
def test_shutdown_does_not_wait_for_a_hung_standby(
    new_member: MemberFactory, has_backlog: bool
) -> None:
    """WAIT-04: one standby's host or disk hangs, and the other standby receives all
    WAL.
    """
    primary = new_member.make(parameters={"wal_sender_timeout": "0"})
    primary.do(START_PRIMARY, PostgresStarted)
    standby, frozen = (new_member.copy(primary, name) for name in ("pg2", "pg3"))
    for member in (standby, frozen):
        member.do(start_standby(primary), PostgresStarted)
        member.observe_until(is_streaming, "streamed")
    primary.observe_until(
        lambda observed: [bool(s.replay_lsn) for s in observed.senders] == [True, True],
        "saw both standbys",
    )
    configuration = main_file(primary.options).read_text()

    with suspended(*processes_of(frozen.options)), assert_not_blocked("the standby"):
        if has_backlog:
            write_more_than_a_connection_holds(primary.options)
        control = primary.do(STOP_FAST, PostgresStopped).control

    assert control is not None
    assert control.state == "shut down"
    assert standby.observe().received_lsn == control.checkpoint_end_lsn
    ended, _ = primary.emitter.wait_for(
        HoldUpEnded, lambda _: True, "HoldUpEnded message"
    )
    assert ended.by == "standby"
    assert main_file(primary.options).read_text() == configuration


def processes_of(options: PostgresOptions) -> list[int]:
    postmaster = find_postmaster(options.data_dir)
    assert postmaster is not None
    return [postmaster.pid, *(child.pid for child in children_of(postmaster.pid))]


@pytest.mark.slow
def test_consumer_that_responds_is_disconnected_although_it_has_unsent_data(
    new_member: MemberFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """WAIT-04: during a shutdown, keepalives fill the socket of a client that confirms nothing."""
    monkeypatch.setattr(wal_senders, "has_unsent_data", lambda pid: True)
    primary, session = start_with_logical_session(new_member)

    def respond(consumer) -> None:
        poll = select.poll()
        poll.register(consumer, select.POLLIN)
        with contextlib.suppress(psycopg2.Error):
            while True:
                consumer.read_message()
                consumer.send_feedback(1, 1, 1, force=True)
                poll.poll(100)

    with contextlib.closing(session):
        consumer = session.cursor()
        consumer.start_replication(slot_name="reader", decode=True)
        threading.Thread(target=respond, args=[consumer], daemon=True).start()
        with assert_not_blocked("the consumer"):
            primary.do(STOP_FAST, PostgresStopped)


def test_logical_consumer_has_no_replay_lsn(new_member: MemberFactory) -> None:
    """SYNC-17: a logical consumer may report a replay LSN, but it is not a standby."""
    primary, session = start_with_logical_session(new_member, application_name="pg2")
    with contextlib.closing(session), session.cursor() as consumer:
        consumer.start_replication(slot_name="reader", decode=True)
        consumer.send_feedback(1, 1, 1, force=True)
        status = primary.observe_until(
            lambda observed: any(s.flush_lsn for s in observed.senders),
            "saw the consumer",
        )
    assert [(s.application_name, s.replay_lsn) for s in status.senders] == [
        ("pg2", None)
    ]


@pytest.mark.slow
def test_other_client_with_the_name_of_a_synchronous_standby_is_disconnected(
    new_member: MemberFactory,
) -> None:
    """SYNC-17: PostgreSQL would count its confirmations as those of the standby."""
    primary = new_member.make()
    primary.do(START_PRIMARY, PostgresStarted)
    standby = new_member.copy(primary, "pg2")
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    sql(primary.options, "SELECT pg_create_physical_replication_slot('reader', true)")
    command = SetSynchronousStandbys(value="pg2", timeout=30.0)

    def senders() -> list[int]:
        return [sender.pid for sender in primary.observe().senders]

    before = senders()
    with stuck_reader(primary.options, *COPY, "--synchronous", name="PG2"):
        assert len(senders()) == 2
        primary.do(command, SynchronousStandbysSet)
        primary.wait_until(lambda: senders() == before)


def test_standby_without_the_slot_of_its_name_is_not_that_member(
    new_member: MemberFactory,
) -> None:
    """SYNC-17: a member of a standby cluster can have the name of a local one."""
    primary = new_member.make(use_slots=True)
    primary.do(START_PRIMARY, PostgresStarted)
    name = "Pg-2:a"
    sql(
        primary.options,
        f"SELECT pg_create_physical_replication_slot('{slot_name(name)}', true)",
    )

    def follow(directory: str, slot: str | None) -> int:
        standby = new_member.copy(primary, directory)
        standby.bridge.reconfigure(dataclasses.replace(standby.options, name=name))
        before = {one.pid for one in primary.observe().senders}
        standby.do(start_standby(primary, slot), PostgresStarted)
        status = primary.observe_until(
            lambda now: any(
                one.flush_lsn and one.state == "streaming"
                for one in now.senders
                if one.pid not in before
            ),
            "streamed",
        )
        return next(one.pid for one in status.senders if one.pid not in before)

    own, other = follow("pg2", slot_name(name)), follow("pg3", None)
    assert [one.pid for one in primary.observe().senders if one.replay_lsn] == [own]

    primary.do(
        SetSynchronousStandbys(value=f'"{name}"', timeout=30.0), SynchronousStandbysSet
    )

    status = primary.observe_until(
        lambda now: other not in [one.pid for one in now.senders], "ended"
    )
    assert own in [one.pid for one in status.senders]
    primary.bridge.reconfigure(dataclasses.replace(primary.options, use_slots=False))
    primary.observe_until(
        lambda now: len([one for one in now.senders if one.replay_lsn]) == 2,
        "ignored the slot",
    )
