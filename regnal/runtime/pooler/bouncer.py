"""What the agent does with its PgBouncer.  Every call blocks, and ends."""

import logging
import threading
from collections.abc import Iterable
from pathlib import Path

from regnal.bridges.pgbouncer.console import Console, ConsoleFailed
from regnal.bridges.pgbouncer.include_file import (
    Pointed,
    mark_of_held_clients,
    write_databases,
)
from regnal.bridges.pgbouncer.keeper import Keeper
from regnal.bridges.pgbouncer.sessions import sessions_in_use
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

logger = logging.getLogger(__name__)

BUSY_FOR_LONG: Seconds = 5.0
"""Transactions may take so long to end when clients are put on hold."""


@frozen
class Bounds:
    """Of one PgBouncer, as configured."""

    console: str
    include: Path
    held: tuple[str, ...]
    """Databases that lead to the primary: the others have nothing to wait for."""

    resume_after: Seconds


class Bouncer:
    """One thing at a time, from any thread.  Nothing is raised: trouble is logged, once."""

    def __init__(self, bounds: Bounds) -> None:
        self._bounds = bounds
        self._console = Console(bounds.console)
        self._keeper = Keeper(bounds.console)
        self._lock = threading.Lock()
        self._told: tuple[Pointed, ...] = ()
        """Where PgBouncer leads its clients, as the log has it."""

        self._mark = mark_of_held_clients(bounds.include)
        self._trouble = ""

    @property
    def was_left_on_hold(self) -> bool:
        """By an agent that was killed."""
        return self._mark.exists()

    @property
    def has_led(self) -> bool:
        """This agent, or one before it."""
        return self._bounds.include.exists()

    def lead(self, databases: Iterable[Pointed]) -> bool:
        """Have it find its databases there; whether it does."""
        with self._lock:
            pointed = tuple(databases)
            try:
                write_databases(self._bounds.include, pointed)
                # After a failed login it waits 15 s, which was the former primary's.
                self._console.order("RELOAD", "SET server_login_retry = 0")
                known = {row["name"] for row in self._console.show("SHOW DATABASES")}
            except (ConsoleFailed, OSError) as error:
                self._tell(f"PgBouncer does not answer, and is asked again: {error}")
                return False
            if not known.issuperset(one.name for one in pointed):
                line = f"%include {self._bounds.include}"
                self._tell(
                    f"PgBouncer has not read where its databases are: add the line `{line}` "
                    "at the end of pgbouncer.ini"
                )
                return False
            for one in pointed:
                if one not in self._told:
                    hosts = ",".join(one.hosts)
                    logger.info("%s leads to %s:%d.", one.name, hosts, one.port)
            self._trouble, self._told = "", pointed
        return True

    def take_its_own_settings(self) -> None:
        """As they were before `lead`."""
        with self._lock:
            try:
                self._console.order("RELOAD")
            except ConsoleFailed as error:
                self._tell(f"PgBouncer does not answer: {error}")

    def hold(self, within: Seconds) -> tuple[str, ...] | None:
        """Have clients wait; who could not be held, as their transactions go on.  None:
        nobody waits."""
        bounds = self._bounds
        with self._lock:
            try:
                # Whoever stands in for us knows of it before anybody waits.
                self._keeper.hold(bounds.resume_after, bounds.held)
                self._mark.touch()
                if self._console.hold(bounds.held, within):
                    return ()
                return sessions_in_use(self._console, bounds.held)
            except (ConsoleFailed, OSError) as error:
                self._tell(f"Clients cannot be put on hold: {error}")
        self.let_on()
        return None

    def let_on(self) -> bool:
        """Serve all clients; whether that is done."""
        with self._lock:
            try:
                self._console.let_on(self._bounds.held)
                self._keeper.let_go()
                self._mark.unlink(missing_ok=True)
            except (ConsoleFailed, OSError) as error:
                self._tell(f"Clients are not let on yet: {error}")
                return False
        return True

    def who_would_not_wait(self) -> tuple[str, ...]:
        """Clients that a hold would have to leave out now."""
        try:
            return sessions_in_use(
                self._console, self._bounds.held, for_long=BUSY_FOR_LONG
            )
        except ConsoleFailed:
            return ()  # `lead` tells it

    def close(self) -> None:
        self._keeper.end()
        self._console.close()

    def _tell(self, trouble: str) -> None:
        if trouble != self._trouble:
            self._trouble = trouble
            logger.error("%s.", trouble)
