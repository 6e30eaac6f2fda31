"""Pure functions that choose each pooler database's target and decide when paused
clients may resume.
"""

from collections.abc import Collection, Iterable, Mapping

from regnal.bridges.pgbouncer.include_file import DatabaseDefinition
from regnal.bridges.pgbouncer.sessions import ServerAddress
from regnal.messages.base import Instant, MemberName, Timeline
from regnal.messages.frozen import frozen

PRIMARY = "primary"


@frozen
class MemberAddress:
    """A member's name, API URL and PostgreSQL address."""

    name: MemberName
    api_url: str
    host: str
    port: int

    @property
    def server(self) -> ServerAddress:
        return ServerAddress(self.host, self.port)


@frozen
class PoolerDatabase:
    """A database from the `pooler.databases` option."""

    name: str
    check: str
    """The REST API health check that a target member must pass, such as
    `replica?lag=16MB`.
    """

    parameters: Mapping[str, str]


@frozen
class PassedCheck:
    """A member that passed a check."""

    address: MemberAddress
    timeline: Timeline


@frozen
class ClientPause:
    """A pause of the clients while the primary is replaced or restarted."""

    command_id: str
    deadline: Instant
    """The time at which the clients resume even if there is no new primary."""

    old_primary: MemberName | None
    had_no_primary: bool = False
    """True if the cluster has had no primary at some point since the pause started."""


def choose_primary(passed: Iterable[PassedCheck]) -> MemberAddress | None:
    """Return the primary with the highest timeline, or None. A replaced primary can
    briefly still pass the check.
    """
    newest = max(passed, key=lambda one: one.timeline, default=None)
    return newest.address if newest is not None else None


def choose_target(
    database: PoolerDatabase,
    passed: Mapping[str, tuple[PassedCheck, ...]],
    before: DatabaseDefinition | None,
    drained: Collection[MemberName] = (),
) -> DatabaseDefinition | None:
    """Return the target of a database.

    If no standby passes its check, the primary is used. A drained member is used only if
    there is no primary either. Without any of these, return `before`, which is None if
    no target was ever known.
    """
    primary = choose_primary(passed.get(PRIMARY, ()))
    chosen = [primary] if primary else []
    if database.check != PRIMARY:
        addresses = [one.address for one in passed.get(database.check, ())]
        addresses.sort(key=lambda address: address.name)
        available = [one for one in addresses if one.name not in drained]
        chosen = available or chosen or addresses
    if not chosen:
        return before
    port = chosen[0].port
    # PgBouncer supports only one port for all hosts of a database.
    hosts = tuple(dict.fromkeys(one.host for one in chosen if one.port == port))
    return DatabaseDefinition(database.name, hosts, port, database.parameters)


def is_routed_to(target: DatabaseDefinition | None, member: MemberAddress) -> bool:
    return (
        target is not None
        and target.port == member.port
        and member.host in target.hosts
    )


def update_pause(pause: ClientPause, primary: MemberAddress | None) -> ClientPause:
    """Return the pause, updated to record whether the cluster has been without a
    primary.
    """
    if primary is not None or pause.had_no_primary:
        return pause
    return ClientPause(
        pause.command_id, pause.deadline, pause.old_primary, had_no_primary=True
    )


def may_resume(pause: ClientPause, primary: MemberAddress | None, now: Instant) -> bool:
    """Return True if the pause has timed out, or a new or restarted primary is
    available.

    The former primary is not sufficient by itself, because it keeps running briefly
    after the pause starts.
    """
    if now >= pause.deadline:
        return True
    return primary is not None and (
        pause.had_no_primary or primary.name != pause.old_primary
    )
