"""The pooler agent, which points PgBouncer at the primary and pauses its clients while
the primary changes.
"""

import asyncio
import json
import logging
import time
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Protocol

from regnal.bridges.http.member_client import (
    MemberClient,
    MemberRequestFailed,
    MemberResponse,
    endpoint_url,
)
from regnal.bridges.pgbouncer.include_file import DatabaseDefinition
from regnal.bridges.pgbouncer.sessions import MAX_DESCRIPTION_LENGTH
from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.pooler.health_checks import HealthChecks, is_listening
from regnal.pooler.pgbouncer import PgBouncerController
from regnal.pooler.report import describe_sessions, report_clients
from regnal.pooler.routing import (
    PRIMARY,
    ClientPause,
    MemberAddress,
    PoolerDatabase,
    choose_primary,
    choose_target,
    is_routed_to,
    may_resume,
    update_pause,
)
from regnal.pooler.stale_connections import StaleConnections

logger = logging.getLogger(__name__)

POLL_INTERVAL: Seconds = 1.0
FAST_POLL_INTERVAL: Seconds = 0.05
"""Polling interval while clients are paused or there is no primary."""

RELOAD_DEFERRAL: Seconds = 5.0
"""Time for which a planned pause postpones other changes of targets. A reload during the pause can
make PgBouncer disconnect clients after it.
"""

CONNECT_TIMEOUT: Seconds = 0.5
COMMAND_POLL_TIMEOUT: Seconds = 7.0
"""Timeout of the long poll for commands. An idle member responds after five seconds."""

RETRY_DELAY: Seconds = 0.5
REJECTED_POLL_DELAY: Seconds = 10.0
"""Delay before asking again if the leader rejects the poll for commands, as Patroni
does.
"""

REJECTION_REMEDIES: Mapping[int, str] = {
    HTTPStatus.UNAUTHORIZED: "Set ctl.authentication to the members' restapi.authentication",
    HTTPStatus.FORBIDDEN: "Check ctl.certfile, and restapi.allowlist on the members",
    HTTPStatus.NOT_IMPLEMENTED: "This is expected if the leader runs Patroni",
}

MAX_REASON_LENGTH = 200


class MemberSource(Protocol):
    """A source of the members' addresses."""

    def start(self) -> None: ...

    def stop(self) -> None: ...

    async def addresses(self) -> tuple[MemberAddress, ...] | None:
        """Return the members' addresses, or None if they are unknown."""
        ...


@frozen
class AgentOptions:
    name: str
    instance: str
    """Text that distinguishes this agent from others with the same name."""

    databases: tuple[PoolerDatabase, ...]
    resume_after: Seconds


class PoolerAgent:
    def __init__(
        self,
        options: AgentOptions,
        pgbouncer: PgBouncerController,
        members: MemberSource,
        client: MemberClient,
    ) -> None:
        self._options = options
        self._databases = options.databases
        self._resume_after = options.resume_after
        self._pgbouncer = pgbouncer
        self._members = members
        self._client = client
        self._checks = HealthChecks(client)
        self._stale = StaleConnections(pgbouncer.console, options.databases)
        self._retargeted = asyncio.Event()
        self._woken = asyncio.Event()
        self._addresses: tuple[MemberAddress, ...] = ()
        self._primary: MemberAddress | None = None
        """The last observed primary, which may no longer be running."""

        self._writers_on: MemberName | None = None
        """The primary in the targets that PgBouncer last loaded."""

        self._targets: dict[str, DatabaseDefinition] = {}
        self._is_configured = False
        self._updating = asyncio.Lock()
        """Held while PgBouncer's targets are being changed."""

        self._drained: frozenset[MemberName] = frozenset()
        """The members to which the leader wants no readers to be sent."""

        self._pause: ClientPause | None = None
        self._reload_deferred_until = 0.0
        self._may_pause = False
        """True if a primary has been observed since clients were last paused."""

        self._blocking: list[str] = []
        self._failed_command: str | None = None
        self._rejection = ""
        """The last logged rejection, or an empty string if the agent is registered."""

        self._command_poll: asyncio.Task[MemberResponse] | None = None

    def wake(self) -> None:
        """Trigger an immediate check. Call this in the event loop's thread."""
        self._woken.set()

    async def run(self, stop: asyncio.Event) -> None:
        """Run until `stop` is set, and then resume any paused clients."""
        if self._pgbouncer.was_left_paused:
            deadline = time.monotonic() + self._resume_after
            self._pause = ClientPause("", deadline, None, had_no_primary=True)
        jobs = (self._follow(), self._receive_commands(), self._end_stale_readers())
        tasks = [asyncio.create_task(one) for one in (stop.wait(), *jobs)]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            if self._pause is not None:
                await self._resume("the agent is exiting")
            self._pgbouncer.close()

    async def _follow(self) -> None:
        primary = None
        while True:
            self._woken.clear()
            before, primary = primary, await self._check_members()
            if self._pause is not None:
                self._pause = update_pause(self._pause, primary)
                # Otherwise, PgBouncer would send the clients to the former primary.
                usable = primary if self._is_configured else None
                if may_resume(self._pause, usable, time.monotonic()):
                    found = f"{usable.name} accepts writes" if usable else ""
                    await self._resume(found or "pooler.resume_after has elapsed")
            elif primary is not None:
                self._may_pause = True
                if before is None:
                    # After crash recovery or a slow restart, no target has changed.
                    await asyncio.to_thread(self._pgbouncer.retry_logins)
            elif self._may_pause and self._primary is not None:
                await self._pause_after_crash(self._primary)
            is_waiting = self._pause is not None or primary is None
            try:
                async with asyncio.timeout(
                    FAST_POLL_INTERVAL if is_waiting else POLL_INTERVAL
                ):
                    await self._woken.wait()
            except TimeoutError:
                continue

    async def _check_members(self) -> MemberAddress | None:
        """Run the health checks and update PgBouncer's databases. Return the primary,
        or None if there is none.
        """
        self._addresses = await self._members.addresses() or self._addresses
        passed = await self._checks.run(
            self._addresses,
            (PRIMARY, *(one.check for one in self._databases)),
            is_quiet=self._pause is not None,
        )
        primary = choose_primary(passed[PRIMARY])
        if primary is not None and primary != self._primary:
            logger.info(
                "The primary is %s, at %s:%d.", primary.name, primary.host, primary.port
            )
            self._primary = primary
            if self._command_poll is not None:
                self._command_poll.cancel()  # poll the new primary instead
        found = {
            one.name: target
            for one in self._databases
            if (
                target := choose_target(
                    one, passed, self._targets.get(one.name), self._drained
                )
            )
        }
        unknown = {one.name for one in self._databases} - set(found)
        if unknown and unknown & self._pgbouncer.written_databases:
            return primary  # keep the previous file until those are known
        if found != self._targets or not self._is_configured:
            await self._update_targets(found, primary)
        elif self._pause is None:
            await asyncio.to_thread(self._pgbouncer.restore_settings)
        return primary

    async def _update_targets(
        self, found: dict[str, DatabaseDefinition], primary: MemberAddress | None
    ) -> None:
        update, now = self._pgbouncer.set_targets, time.monotonic()
        if self._pause is not None and found != self._targets:
            if may_resume(update_pause(self._pause, primary), primary, now):
                update = self._pgbouncer.redirect_paused
            elif now < self._reload_deferred_until:
                return
        self._targets, self._is_configured = found, False
        async with self._updating:
            self._is_configured = await asyncio.to_thread(update, found.values())
        if self._is_configured:
            self._retargeted.set()
            if primary is not None:
                former, self._writers_on = self._writers_on, primary.name
                if former != primary.name:
                    await self._stale.end_writers(primary)

    async def _end_stale_readers(self) -> None:
        while await self._retargeted.wait():
            self._retargeted.clear()
            await self._stale.end_readers()

    def _databases_on(self, primary: MemberAddress) -> tuple[str, ...]:
        """Return the databases to pause when `primary` stops. They include a database
        for readers that currently uses the primary.
        """
        return tuple(
            one.name
            for one in self._databases
            if one.check == PRIMARY
            or is_routed_to(self._targets.get(one.name), primary)
        )

    async def _pause_clients(
        self, primary: MemberAddress, timeout: Seconds, limit: Seconds
    ) -> list[str] | None:
        """Return the clients that could not be paused, or None if pausing failed."""
        remaining = await asyncio.to_thread(
            self._pgbouncer.pause,
            self._databases_on(primary),
            primary.server,
            timeout,
            limit,
        )
        return None if remaining is None else describe_sessions(remaining)

    async def _pause_after_crash(self, old_primary: MemberAddress) -> None:
        """Pause new transactions until there is a new primary, because PgBouncer would
        otherwise reject them.

        Do nothing if the former primary's PostgreSQL still listens, since its daemon
        may only be restarting.
        """
        if await is_listening(old_primary.server, CONNECT_TIMEOUT):
            return
        deadline = time.monotonic() + self._resume_after
        self._may_pause = False
        self._pause = ClientPause("", deadline, old_primary.name, had_no_primary=True)
        if await self._pause_clients(old_primary, 0.0, self._resume_after) is None:
            self._pause = None
        else:
            logger.info("Paused clients: %s is down.", old_primary.name)

    async def _receive_commands(self) -> None:
        while True:
            leader = self._primary
            response = await self._poll_command(leader) if leader is not None else None
            if leader is None or (response is None and leader == self._primary):
                await asyncio.sleep(RETRY_DELAY)
            elif response is not None and response.status != HTTPStatus.OK:
                self._log_rejection(leader, response)
                self._set_drained(frozenset())
                await asyncio.sleep(REJECTED_POLL_DELAY)
            elif response is not None:
                if self._rejection:
                    self._rejection = ""
                    logger.info("%s now accepts this agent.", leader.name)
                await self._execute(leader, json.loads(response.body))

    def _log_rejection(self, leader: MemberAddress, response: MemberResponse) -> None:
        reason = " ".join(response.body.decode(errors="replace").split())
        rejection = f"HTTP {response.status}: {reason[:MAX_REASON_LENGTH]}"
        remedy = REJECTION_REMEDIES.get(response.status, "Check the leader's log")
        message = (
            f"{leader.name} rejected this agent ({rejection}), so clients will not be "
            f"paused during a switchover. {remedy}"
        )
        if message != self._rejection:
            self._rejection = message
            logger.warning("%s.", message)

    async def _build_report(self, leader: MemberAddress) -> dict[str, Any]:
        # A new leader takes a report without an error as proof that PgBouncer points to it.
        async with self._updating:
            problem = self._pgbouncer.target_problem
        readers = tuple(one.name for one in self._databases if one.check != PRIMARY)
        # A member counts as drained only after PgBouncer has loaded the new targets.
        drained = [
            member
            for member in self._addresses
            if member.name in self._drained
            and self._is_configured
            and not any(is_routed_to(self._targets.get(one), member) for one in readers)
        ]
        clients = {"blocking": self._blocking}
        if self._pause is None:
            clients = await asyncio.to_thread(
                report_clients,
                self._pgbouncer,
                # A database that was pointed elsewhere can still have clients there.
                tuple(one.name for one in self._databases),
                leader,
                readers,
                drained,
            )
        return {
            "name": self._options.name,
            "instance": self._options.instance,
            "databases": [one.name for one in self._databases if one.check == PRIMARY],
            "held": self._pause.command_id or None if self._pause else None,
            "failed": self._failed_command,
            "drained": [member.name for member in drained],
            **({"error": problem[:MAX_DESCRIPTION_LENGTH]} if problem else {}),
            **clients,
        }

    async def _poll_command(self, leader: MemberAddress) -> MemberResponse | None:
        """Long-poll the leader for a command. Return None if it does not respond or is
        no longer the leader.
        """
        body = json.dumps(await self._build_report(leader)).encode()
        if leader != self._primary:
            return None
        url = endpoint_url(leader.api_url, "poolers")
        poll = asyncio.create_task(
            self._client.call("POST", url, COMMAND_POLL_TIMEOUT, body)
        )
        self._command_poll = poll
        try:
            await asyncio.wait([poll])
        finally:
            poll.cancel()
        if poll.cancelled() or isinstance(poll.exception(), MemberRequestFailed):
            return None
        return poll.result()

    async def _execute(self, leader: MemberAddress, command: Mapping[str, Any]) -> None:
        self._set_drained(frozenset(command.get("drain", ())))
        if "hold" in command:
            limit = max(self._resume_after, float(command.get("hold_for", 0)))
            await self._hold(leader, command["hold"], float(command["within"]), limit)
        elif (
            self._pause is not None and command.get("release") == self._pause.command_id
        ):
            await self._resume(f"{leader.name} ended the pause")
            if self._pause is not None:
                await asyncio.sleep(RETRY_DELAY)

    async def _hold(
        self, leader: MemberAddress, command_id: str, timeout: Seconds, limit: Seconds
    ) -> None:
        self._pause = ClientPause(command_id, time.monotonic() + limit, leader.name)
        self._reload_deferred_until = time.monotonic() + timeout + RELOAD_DEFERRAL
        blocking = await self._pause_clients(leader, timeout, limit)
        if blocking is None:
            self._pause, self._failed_command = None, command_id
            return
        self._blocking, self._may_pause = blocking, False
        logger.info("Paused clients: %s is stopping PostgreSQL.", leader.name)
        self._woken.set()

    def _set_drained(self, members: frozenset[MemberName]) -> None:
        for name in sorted(members - self._drained):
            logger.info("Moving readers off %s for maintenance.", name)
        if members != self._drained:
            self._drained = members
            self._woken.set()

    async def _resume(self, reason: str) -> None:
        if await asyncio.to_thread(self._pgbouncer.resume):
            self._pause = None
            logger.info("Resumed clients: %s.", reason)
