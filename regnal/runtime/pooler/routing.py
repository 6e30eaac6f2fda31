"""Where each database of a pooler leads to, and when clients on hold may go on."""

from collections.abc import Iterable, Mapping

from regnal.bridges.pgbouncer.include_file import Pointed
from regnal.messages.base import Instant, MemberName, Timeline
from regnal.messages.frozen import frozen

PRIMARY = "primary"


@frozen
class Place:
    """A member, as clients and poolers reach it."""

    name: MemberName
    api_url: str
    host: str
    port: int


@frozen
class Database:
    """As configured."""

    name: str
    check: str
    """Which health check of the REST API a member has to pass, such as `replica?lag=16MB`."""

    parameters: Mapping[str, str]


@frozen
class Passed:
    """A member that passed a check."""

    place: Place
    timeline: Timeline


@frozen
class Hold:
    """Clients wait while a primary is replaced, or restarted."""

    order: str
    until: Instant
    """Then they go on, whatever became of it."""

    former: MemberName | None
    was_without: bool = False
    """Whether there was no primary since."""


def primary_of(passed: Iterable[Passed]) -> Place | None:
    """One that was replaced may say for a moment that it still leads."""
    newest = max(passed, key=lambda one: one.timeline, default=None)
    return newest.place if newest is not None else None


def pointed(
    database: Database,
    passed: Mapping[str, tuple[Passed, ...]],
    before: Pointed | None,
) -> Pointed | None:
    """None: nobody is known yet.  Where no standby passes, the primary serves; where there is
    no primary, it stays as it is, and clients wait."""
    primary = primary_of(passed.get(PRIMARY, ()))
    chosen = [primary] if primary else []
    if database.check != PRIMARY:
        places = [one.place for one in passed.get(database.check, ())]
        chosen = sorted(places, key=lambda place: place.name) or chosen
    if not chosen:
        return before
    port = chosen[0].port
    # PgBouncer knows one port for all hosts of a database.
    hosts = tuple(dict.fromkeys(one.host for one in chosen if one.port == port))
    return Pointed(database.name, hosts, port, database.parameters)


def looked(hold: Hold, primary: Place | None) -> Hold:
    """What a look at the cluster adds."""
    if primary is not None or hold.was_without:
        return hold
    return Hold(hold.order, hold.until, hold.former, was_without=True)


def may_go_on(hold: Hold, primary: Place | None, now: Instant) -> bool:
    """The former primary leads on for a moment after clients were put on hold."""
    if now >= hold.until:
        return True
    return primary is not None and (hold.was_without or primary.name != hold.former)
