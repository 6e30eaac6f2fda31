"""A test harness that sends commands to a PostgreSQL bridge and records its messages."""

import dataclasses
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from regnal.bridges.postgres.executor.bridge import PostgresBridge
from regnal.bridges.postgres.options import PostgresOptions
from regnal.messages.base import Command, Instant, Message, Outcome
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.postgres import (
    CancelOperation,
    CopyLogicalSlots,
    ObservePostgres,
    OperationFailed,
    PostgresObserved,
    PostgresReloaded,
    PostgresStatus,
    ReloadPostgres,
    StartPostgres,
    StopPostgres,
    Upstream,
)
from tests.bridges.postgres.servers import connect, sql

CANCEL = CancelOperation(reason="the test ends")
STOP_NOW = StopPostgres(
    mode="immediate", checkpoint_first=False, timeout=30.0, kill_after=10.0
)
START_PRIMARY = StartPostgres(role="primary", upstream=None, timeout=60.0)
STOP_FAST = StopPostgres(mode="fast", checkpoint_first=True, timeout=60.0)

WAIT_TIMEOUT = 60.0
"""The timeout of a test in seconds. No operation should take a tenth of it."""


def now() -> Instant:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


@dataclass(frozen=True, slots=True)
class RecordedMessage:
    message: Message
    cause: str | None
    at: Instant


class RecordingEmitter:
    """An emitter that records messages and can wait for a particular one."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self.emitted: list[RecordedMessage] = []

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        with self._changed:
            self.emitted.append(
                RecordedMessage(message, cause.id if cause else None, now())
            )
            self._changed.notify_all()

    def wait_for[M: Message](
        self,
        kind: type[M],
        found: Callable[[RecordedMessage], bool],
        description: str,
        after: int = 0,
    ) -> tuple[M, RecordedMessage]:
        """Wait for a message of this type that matches `found`, skipping `after`
        messages.
        """
        deadline = time.monotonic() + WAIT_TIMEOUT
        checked = after
        with self._changed:
            while True:
                for entry in self.emitted[checked:]:
                    if isinstance(entry.message, kind) and found(entry):
                        return entry.message, entry
                checked = len(self.emitted)
                if not self._changed.wait(deadline - time.monotonic()):
                    raise AssertionError(f"no {description}; last: {self.emitted[-3:]}")


class MemberHarness:
    """A PostgreSQL bridge that a test drives as the actors would."""

    def __init__(self, options: PostgresOptions) -> None:
        self.options = options
        self.emitter = RecordingEmitter()
        self.bridge = PostgresBridge(options, self.emitter, now)
        self._number = 0
        self._stopped = False
        self.bridge.start()

    def send(self, command: Command) -> Envelope[Command]:
        """Send the command to the bridge without waiting for its outcome."""
        self._number += 1
        envelope = Envelope(
            id=f"{self.options.name}/1/{self._number}",
            hlc=HybridTime(0, self._number, self.options.name),
            at=now(),
            emitted_by="test",
            cause=None,
            trace=None,
            message=command,
        )
        self.bridge.perform(envelope)
        return envelope

    def outcome_of(self, envelope: Envelope[Command]) -> Outcome:
        message, _ = self.emitter.wait_for(
            Outcome,
            lambda emitted: emitted.cause == envelope.id,
            f"outcome of {envelope}",
        )
        return message

    def do[M: Message](self, command: Command, expected: type[M]) -> M:
        """Send the command and wait for its outcome, which must be of the expected
        class.
        """
        outcome = self.outcome_of(self.send(command))
        if isinstance(outcome, OperationFailed):
            assert isinstance(outcome, expected), f"{outcome.reason}\n{outcome.output}"
        assert isinstance(outcome, expected), outcome
        return outcome

    def copy_slots(
        self, leader: MemberHarness, *names: str
    ) -> dict[str, type[Outcome]]:
        """Copy the slots and return the class of the outcome for each."""
        url = f"postgres://127.0.0.1:{leader.options.port}/postgres"
        envelope = self.send(CopyLogicalSlots(names=names, leader_conn_url=url))
        outcomes: dict[str, type[Outcome]] = {}
        for name in names:

            def is_about(entry: RecordedMessage, name: str = name) -> bool:
                slot_name = getattr(entry.message, "name", None)
                return entry.cause == envelope.id and slot_name == name

            message, _ = self.emitter.wait_for(
                Outcome, is_about, f"outcome for slot {name}"
            )
            outcomes[name] = type(message)
        return outcomes

    def observe(self) -> PostgresStatus:
        envelope = self.send(ObservePostgres())
        message, _ = self.emitter.wait_for(
            PostgresObserved,
            lambda emitted: emitted.cause == envelope.id,
            "observation",
        )
        return message.status

    def observe_after_reload(self) -> PostgresStatus:
        """Reload, and observe once the monitor's backend has been signaled too.

        The postmaster signals its children in turn, and accepts no connection in between.
        """
        self.do(ReloadPostgres(), PostgresReloaded)
        connect(self.options).close()
        return self.observe()

    def postmaster_pid(self) -> int:
        pid = self.observe().postmaster_pid
        assert pid is not None, "PostgreSQL is not running"
        return pid

    def observe_until(
        self, found: Callable[[PostgresStatus], bool], description: str
    ) -> PostgresStatus:
        deadline = time.monotonic() + WAIT_TIMEOUT
        while not found(status := self.observe()):
            assert time.monotonic() < deadline, f"never {description}: {status}"
            threading.Event().wait(0.02)
        return status

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Poll for a condition that no message reports, such as a file or a process."""
        deadline = time.monotonic() + WAIT_TIMEOUT
        while not condition():
            assert time.monotonic() < deadline, "timed out waiting for the condition"
            threading.Event().wait(0.01)

    def with_parameters(self, **changes: str) -> PostgresOptions:
        """Return the member's options with changed server parameters."""
        parameters = {**self.options.parameters, **changes}
        return dataclasses.replace(self.options, parameters=parameters)

    def remove_old_wal(self) -> None:
        """Remove all WAL before the last checkpoint from pg_wal. The archive keeps it."""
        sql(self.options, "CREATE TABLE IF NOT EXISTS t (a int)")
        for _ in range(3):
            sql(self.options, "INSERT INTO t VALUES (1)", "SELECT pg_switch_wal()")
        sql(self.options, "CHECKPOINT")
        wal = self.options.data_dir / "pg_wal"
        self.wait_until(lambda: not any(wal.glob("archive_status/*.ready")))
        files = [file for file in wal.iterdir() if len(file.name) == 24]
        (current,) = sql(self.options, "SELECT pg_walfile_name(pg_current_wal_lsn())")
        for file in files:
            if file.name < current[0]:
                file.unlink()

    def open_transaction(self, statement: str) -> Any:
        """Return a session in which the statement has run but is not committed."""
        session = connect(self.options)
        session.autocommit = False
        with session.cursor() as cursor:
            cursor.execute(statement)
        return session

    def stop_bridge(self) -> None:
        """Stop the bridge and leave PostgreSQL running, as when the daemon exits."""
        if not self._stopped:
            self.bridge.stop()
        self._stopped = True

    def close(self) -> None:
        """Stop PostgreSQL, then the bridge."""
        if self._stopped:
            return
        self.send(CANCEL)
        self.outcome_of(self.send(STOP_NOW))
        self.bridge.stop()


def upstream_of(member: MemberHarness, slot: str | None = None) -> Upstream:
    options = member.options
    return Upstream(
        member=options.name,
        host=options.connect_host,
        port=options.connect_port,
        slot=slot,
        is_leader=True,
    )


def start_standby(leader: MemberHarness, slot: str | None = None) -> StartPostgres:
    return StartPostgres(
        role="standby", upstream=upstream_of(leader, slot), timeout=60.0
    )


def is_streaming(status: PostgresStatus) -> bool:
    return status.replication_state == "streaming"


@dataclass(frozen=True, slots=True)
class MemberFactory:
    """Factories for the members of a test."""

    make: Callable[..., MemberHarness]
    """`make(name, **options)` creates a member with a new data directory."""

    copy: Callable[..., MemberHarness]
    """`copy(source, name, **options)` creates a member from a base backup."""
