"""The DCS in the model.

`fakes.keys` defines the effect of each command. This module discards the revisions
and WAL positions that are never compared, which reduces the number of distinct states.
"""

from typing import Any

from regnal.bridges.dcs.key_commands import WriteCommand, key_name_of, request_id_of
from regnal.messages.base import Message, Seconds
from regnal.messages.cluster import ClusterView, KeyRefused, KeyWritten
from regnal.messages.dcs_commands import (
    CancelInitialize,
    ConfirmInitialize,
    TakeInitialize,
    TouchMember,
    WriteConfig,
    WriteFailsafe,
    WriteHistory,
    WriteStatus,
)
from regnal.messages.lease import LeaseCommand, RenewLeader
from regnal.replay.fakes.dcs import (
    DCSCommand,
    build_lease_outcome,
    compute_written_value,
    may_change_leader,
    may_write,
)
from regnal.replay.fakes.keys import (
    ClusterKeys,
    FakeSession,
    change_leader,
    extend_lease,
    put,
    touch,
)
from tests.model_checker.canonical import NOW, Token, TokenTable

ATOMIC_WRITES: tuple[type[WriteCommand], ...] = (
    TouchMember,
    WriteConfig,
    WriteHistory,
    WriteStatus,
    WriteFailsafe,
    TakeInitialize,
    ConfirmInitialize,
    CancelInitialize,
)
"""Writes to keys that play no part in authorizing a promotion.

Each is applied and confirmed atomically as soon as it reaches the head of its queue.
"""

BLANKED_FIELDS: dict[str, object] = {"journal_head": None, "document": ""}
"""Fields of a member key that are blanked because no rule reads them."""

NO_POSITION: dict[str, object] = {
    "xlog_location": None,
    "receive_lsn": None,
    "replay_lsn": None,
}
"""Field values that blank the WAL positions in a member key.

Safety depends on a published position only if the member reports that it has
disconnected from the old primary.
"""

CURRENT_SESSION = FakeSession(0, 0)
"""The member's current DCS session. Sessions are numbered relative to this one."""

EARLIER_SESSION = FakeSession(0, -1)
"""Any earlier session of the running daemon."""

FORMER_DAEMON_SESSION = FakeSession(-1, 0)


class DCSTransitions:
    """The transition function of the DCS, with cached results."""

    def __init__(self, tokens: TokenTable) -> None:
        self._tokens = tokens
        self._views: dict[Token[ClusterKeys], Token[ClusterView]] = {}
        self._advance_cache: dict[
            tuple[Token[ClusterKeys], Seconds], Token[ClusterKeys]
        ] = {}
        self._execute_cache: dict[Any, tuple[Token[ClusterKeys], Message]] = {}

    def view(self, dcs: Token[ClusterKeys]) -> Token[ClusterView]:
        """Return the snapshot that a DCS watch reports for these keys."""
        cached = self._views.get(dcs)
        if cached is None:
            cached = self._views[dcs] = self._tokens.intern(dcs.value.view())
        return cached

    def advance(self, dcs: Token[ClusterKeys], seconds: Seconds) -> Token[ClusterKeys]:
        """Return the keys with their expiry times adjusted for `seconds` having passed."""
        cached = self._advance_cache.get((dcs, seconds))
        if cached is None:
            advanced = self._tokens.intern(_advance_keys(dcs.value, seconds))
            cached = self._advance_cache[dcs, seconds] = advanced
        return cached

    def execute(
        self,
        dcs: Token[ClusterKeys],
        command: Token[DCSCommand],
        age: Seconds = 0,
        session: FakeSession = CURRENT_SESSION,
    ) -> tuple[Token[ClusterKeys], Message]:
        """Apply a command, and return the new keys and the response. `age` is the time
        since the request was sent.
        """
        key = dcs, command, age, session
        cached = self._execute_cache.get(key)
        if cached is None:
            request = command.value
            if isinstance(request, LeaseCommand):
                keys, response = _change_leader(dcs.value, request, age, session)
            else:
                keys, response = _write(dcs.value, request)
            cached = self._execute_cache[key] = self._tokens.intern(keys), response
        return cached


def age_session(session: FakeSession, *, with_daemon: bool) -> FakeSession:
    """Return the relative number of `session` once a new session, or with `with_daemon`
    a new daemon, has replaced it.
    """
    if with_daemon or session == FORMER_DAEMON_SESSION:
        return FORMER_DAEMON_SESSION
    return EARLIER_SESSION


def _change_leader(
    keys: ClusterKeys, command: LeaseCommand, age: Seconds, session: FakeSession
) -> tuple[ClusterKeys, Message]:
    is_done = may_change_leader(keys, command, session)
    response = build_lease_outcome(command, keys.holder, NOW - age, is_done=is_done)
    if not is_done:
        return keys, response
    after = change_leader(keys, command, session, NOW, keys.revision + 1)
    if isinstance(command, RenewLeader):
        ttl = command.ttl
        after = extend_lease(after, command.member, session, NOW + ttl, ttl)
    if after.lock is not None:
        after = after._replace(lock=after.lock._replace(revision=0))
    return _advance_revision(keys, after), response


def _write(keys: ClusterKeys, command: WriteCommand) -> tuple[ClusterKeys, Message]:
    key, request = key_name_of(command), request_id_of(command)
    if not may_write(keys, command):
        return keys, KeyRefused(key=key, request=request)
    is_compared = key in ("sync", "failover", "config")
    revision = keys.revision + 1 if is_compared else 0
    value = compute_written_value(command, revision)
    if isinstance(command, TouchMember):
        hidden = BLANKED_FIELDS if value.detached else BLANKED_FIELDS | NO_POSITION
        shown = value.model_copy(update=hidden)
        after = touch(keys, shown, NOW + command.ttl, command.ttl)
    else:
        after = put(keys, command, value, revision)
    outcome = KeyWritten(
        key=key, revision=revision if is_compared else None, request=request
    )
    return _advance_revision(keys, after), outcome


def _advance_revision(before: ClusterKeys, after: ClusterKeys) -> ClusterKeys:
    """Return `after` with a revision counter that advances only if the `sync`,
    `failover` or `config` key changed.
    """
    is_same = after.sync is before.sync and after.failover is before.failover
    is_same = is_same and after.config is before.config
    return after._replace(revision=before.revision + (not is_same))


def _advance_keys(keys: ClusterKeys, seconds: Seconds) -> ClusterKeys:
    lock = keys.lock
    return keys._replace(
        lock=lock._replace(ends_at=lock.ends_at - seconds) if lock else None,
        members=tuple(
            key._replace(ends_at=key.ends_at - seconds) for key in keys.members
        ),
    )
