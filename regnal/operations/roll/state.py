"""The record of a roll in progress: the key `roll` of the dynamic configuration.

It is kept in the DCS so that the roll can be resumed from any host. Every update is conditional
on the previous value, so at most one process advances a roll.
"""

import hashlib
import json
import os
import socket
from dataclasses import asdict, replace
from typing import Any

import psutil

from regnal.actors.shared.roll import ROLL_KEY
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked_text
from regnal.operations.config_keys import update_config_entry
from regnal.operations.errors import CommandError
from regnal.operations.exclusion import check_roll_may_run
from regnal.operations.session import ClusterHandle
from regnal.operations.settings import dynamic_configuration

STARTED, FINISHED, FAILED = "started", "finished", "failed"
"""Outcomes of the action on one member. STARTED means that the outcome is unknown."""


@frozen
class MemberWork:
    """The action on one member, recorded before it starts."""

    member: MemberName
    postmaster_start_time: str | None
    """The postmaster's start time before the action, or None if an earlier release ran
    the action.
    """

    outcome: str = STARTED


@frozen
class RollProcess:
    """The regnalctl process that advances the roll."""

    host: str
    pid: int

    @classmethod
    def this_process(cls) -> RollProcess:
        return cls(socket.gethostname(), os.getpid())

    @property
    def has_exited(self) -> bool:
        """Return True if the process is known to have exited, which only its own host
        can determine.
        """
        return self.host == socket.gethostname() and not psutil.pid_exists(self.pid)


@frozen
class Roll:
    action: str
    """The action: `restart`, `reload`, `by hand`, or the command with its secrets
    masked.
    """

    began: str
    by: str
    done: tuple[MemberName, ...] = ()
    members: tuple[MemberName, ...] = ()
    """Every member seen during the roll. Empty if an earlier release wrote the record."""

    pending: bool = False
    """True if the roll was started with `--pending`."""

    expect: str | None = None
    """The value of `--expect`, if it was given."""

    current: MemberWork | None = None
    runner: RollProcess | None = None
    """The process that is running the roll, or None if the roll has stopped."""

    skipped: tuple[MemberName, ...] = ()
    """The members in `done` that `--pending` left out."""

    digest: str | None = None
    """Hash of the original command if `action` is masked, and otherwise None. Different
    commands can look the same after masking.
    """

    def with_action(self, action: str) -> Roll:
        """Record the action without its secrets: `GET /config` needs no authentication."""
        masked = masked_text(action)
        digest = None if masked == action else self._digest_of(action)
        return replace(self, action=masked, digest=digest)

    def has_action(self, action: str) -> bool:
        if self.digest is None:
            return self.action == action
        return self.digest == self._digest_of(action)

    def _digest_of(self, action: str) -> str:
        """Return a hash of the command. It is salted and slow, to make guessing a
        secret in the command expensive.
        """
        salt = f"{self.by} {self.began}".encode()
        return hashlib.pbkdf2_hmac("sha256", os.fsencode(action), salt, 600_000).hex()

    def with_done(self, member: MemberName) -> Roll:
        return replace(self, done=(*self.done, member), current=None)

    def with_members_of(self, view: ClusterView) -> Roll:
        names = {*self.members, *self.done, *(one.name for one in view.members)}
        return replace(self, members=tuple(sorted(names)))


def read_roll(view: ClusterView) -> Roll | None:
    """Return the record of the roll in progress, or None if there is none."""
    return _parse_roll((dynamic_configuration(view) or {}).get(ROLL_KEY))


def write_roll(cluster: ClusterHandle, roll: Roll | None) -> None:
    """Overwrite the record unconditionally; None removes it. Raises CommandError."""
    update_config_entry(cluster, ROLL_KEY, lambda _: _serialize(roll))


def replace_roll(
    cluster: ClusterHandle, roll: Roll | None, before: Roll | None
) -> None:
    """Replace `before` with `roll`. Raises CommandError if the record has changed.

    The call can be repeated after a write whose result is unknown.
    """

    def change(found: object) -> dict[str, Any] | None:
        if _parse_roll(found) != roll:
            check_unchanged(_parse_roll(found), before)
        return _serialize(roll)

    advances = roll is not None and roll.runner is not None
    update_config_entry(
        cluster, ROLL_KEY, change, check_roll_may_run if advances else None
    )


def check_unchanged(found: Roll | None, expected: Roll | None) -> None:
    """Raise CommandError if another process has changed the record."""
    if found == expected:
        return
    reason = (
        "the roll was abandoned, or its record was removed from the configuration"
        if found is None
        else "another regnalctl process has started or taken over a roll"
    )
    raise CommandError(f"Stopped: {reason}. No further member is touched")


def _serialize(roll: Roll | None) -> dict[str, Any] | None:
    """Serialize the record without null values, which `PATCH /config` treats as
    deletions.
    """
    if roll is None:
        return None
    document: dict[str, Any] = json.loads(
        json.dumps(asdict(roll)),
        object_hook=lambda one: {k: v for k, v in one.items() if v is not None},
    )
    return document


def _parse_roll(found: object) -> Roll | None:
    if not isinstance(found, dict):
        return None
    current, runner = found.get("current"), found.get("runner")
    return Roll(
        str(found.get("action")),
        str(found.get("began")),
        str(found.get("by")),
        done=_names(found.get("done")),
        members=_names(found.get("members")),
        pending=bool(found.get("pending")),
        skipped=_names(found.get("skipped")),
        digest=found.get("digest"),
        expect=found.get("expect"),
        current=MemberWork(
            str(current.get("member")),
            current.get("postmaster_start_time"),
            str(current.get("outcome")),
        )
        if isinstance(current, dict)
        else None,
        runner=RollProcess(str(runner.get("host")), runner["pid"])
        if isinstance(runner, dict) and isinstance(runner.get("pid"), int)
        else None,
    )


def _names(found: object) -> tuple[MemberName, ...]:
    return tuple(map(str, found)) if isinstance(found, list) else ()
