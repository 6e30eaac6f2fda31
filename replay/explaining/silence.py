"""Silence: what others could see of a former leader that tells nothing itself.

At 3 a.m. the host that matters is away, and its journal with it.  But the others know
when it renewed its keys last, when their streams from it ended, and in which way its
ports were silent; and the guard keeps a record of its own.  Together these tell a lost
host from a daemon that was killed, or stands still.
"""

from collections.abc import Iterator
from typing import Literal

from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Happening, Moment
from regnal.replay.evidence.reigns import Reign
from regnal.replay.evidence.unwritten import lived_until, stopping_at
from regnal.replay.explaining.findings import Finding
from regnal.replay.explaining.look import Look

Port = Literal["refused", "silent", "answers"]
"""refused: the host runs, and nobody listens there.  silent: no answer came in time."""

TOGETHER: Seconds = 1.5
"""A daemon and its PostgreSQL that end within this time of each other's last sign of
life, beyond a heartbeat, ended together."""

REACHED: Seconds = 3.0
"""So long after somebody took over the former leader may still be asked."""


@frozen
class Silence:
    """Of one former leader."""

    lived: Moment
    """The last sign that its daemon renewed its keys."""

    streams_ended: Moment | None
    """When its PostgreSQL ended, by its standbys; None: none of them saw it end."""

    daemon: Port | None
    """How its REST API answered since; None: nobody asked."""

    postgres: Port | None
    """The same of its PostgreSQL."""

    shown_by: tuple[Happening, ...]

    @property
    def facts(self) -> dict[str, object]:
        return {
            "last_sign_at": self.lived,
            "streams_ended_at": self.streams_ended,
            "rest_api": self.daemon,
            "postgres": self.postgres,
        }


def silence_of(look: Look) -> Silence | None:
    """None: its keys did not expire with this, so that it did something itself."""
    reign = _reign_that_ended(look)
    lived = None if reign is None else lived_until(look.evidence, reign)
    if reign is None or reign.ended is None or lived is None:
        return None
    # What answered before the lease had ended may have been lost since.
    probes = tuple(
        (probe, port)
        for probe, port in _probes(look, lived)
        if port != "answers" or probe.moment > reign.ended - TOGETHER
    )
    streams = look.evidence.first(
        max(lived, look.ended_writing - 1), look.end, "replication_ended"
    )
    shown = [probe for probe, _ in probes[-1:]]
    if look.gap.before.known in ("standbys", "fenced") and streams is not None:
        shown.insert(0, streams)
    return Silence(
        lived=lived,
        streams_ended=look.ended_writing
        if look.gap.before.known in ("standbys", "fenced", "late", "still")
        else None,
        daemon=_most_telling(port for _, port in probes),
        postgres=_most_telling(_of_postgres(look, lived)),
        shown_by=tuple(shown),
    )


def _reign_that_ended(look: Look) -> Reign | None:
    """None: it went on, and its PostgreSQL with it."""
    return None if look.gap.successor == look.member else look.gap.reign


def _probes(look: Look, since: Moment) -> Iterator[tuple[Happening, Port]]:
    """How the REST API of the former leader answered after its last sign of life."""
    for probe in look.evidence.between(since, look.end + REACHED, "peers_probed"):
        for peer in probe.data.get("peers") or ():
            if isinstance(peer, dict) and peer.get("name") == look.member:
                is_there = bool(peer.get("answered"))
                yield probe, "answers" if is_there else port_of(str(peer.get("error")))


def _of_postgres(look: Look, since: Moment) -> Iterator[Port]:
    """Standbys ask their upstream for its history."""
    for asked in look.evidence.between(since, look.end, "divergence_checked"):
        if asked.member != look.member and asked.data.get("verdict") == "unknown":
            yield port_of(str(asked.data.get("explanation")))


def port_of(error: str) -> Port:
    """By what the system said."""
    return "refused" if "refused" in error else "silent"


def _most_telling(ports: Iterator[Port]) -> Port | None:
    """A refusal shows that the host runs; silence may be a lost packet."""
    found = set(ports)
    return next((port for port in ORDER if port in found), None)


ORDER: tuple[Port, ...] = ("answers", "refused", "silent")


def stopped_in_order(look: Look) -> Finding | None:
    """It published that it stops, and let its key go; nobody had asked for a switchover."""
    reign = _reign_that_ended(look)
    at = None if reign is None else stopping_at(look.evidence, reign)
    if at is None:
        return None
    return Finding(
        "leader_shut_down",
        {"stopping_at": at},
        certainty="probable",
        headline=f"{look.member} was shut down in order",
        alternatives=("restart_requested",) if look.gap.successor is None else (),
    )


def started_again(look: Look) -> Finding | None:
    """Its PostgreSQL was not there for a while, and its daemon was."""
    if look.gap.successor != look.member:
        return None
    if any(
        sign.state == "restarting" and look.just_before <= sign.moment <= look.end
        for sign in look.evidence.published.get(look.member, ())
    ):
        return Finding("restart_requested", certainty="probable")
    return Finding(
        "postgres_crashed",
        certainty="probable",
        headline=f"PostgreSQL of {look.member} ended, and was started again",
        alternatives=("backend_crashed", "postgres_killed", "restart_requested"),
    )


def finding_of(look: Look, silence: Silence) -> Finding:
    """What fits best, and what fits as well."""
    who = look.member
    ended, heartbeat = silence.streams_ended, look.settings.get("loop_wait") or 10.0
    went_on = ended is not None and ended - silence.lived > heartbeat + TOGETHER
    if silence.daemon == "answers":
        return _probably(
            silence,
            "leader_cut_off_from_dcs",
            f"{who} could probably not reach the DCS: its daemon answered the others, and "
            "its lease ended",
            ("daemon_stalled", "dcs_slow"),
        )
    if went_on and silence.daemon == "refused":
        return _probably(
            silence,
            "daemon_killed",
            f"The daemon of {who} was probably killed: nobody listens on its port, and its "
            "PostgreSQL went on until the lease ended",
        )
    if went_on:
        return _probably(
            silence,
            "daemon_frozen",
            f"The daemon of {who} probably stands still: it does not answer, and its "
            "PostgreSQL went on until the lease ended",
            ("daemon_stalled",),
        )
    if ended is None and silence.daemon == "refused":
        return _probably(
            silence,
            "daemon_killed",
            f"The daemon of {who} was probably killed: nobody listens on its port, and "
            "nobody saw its PostgreSQL end",
            ("host_lost",),
        )
    if "refused" in (silence.daemon, silence.postgres):
        return _probably(
            silence,
            "host_lost",
            f"All that ran on the host of {who} ended at once: the host answers, and "
            "refuses connections",
            ("daemon_killed",),
        )
    if silence.daemon is None and silence.postgres is None:
        return _probably(
            silence,
            "host_lost",
            f"The host of {who} was probably lost: nobody heard it any more",
            ("daemon_killed", "daemon_frozen", "leader_cut_off_from_dcs"),
        )
    return _probably(
        silence,
        "host_lost",
        f"The host of {who} was probably lost, or is cut off from all: it answers on no "
        "port any more",
        ("leader_cut_off_from_dcs",),
    )


def _probably(
    silence: Silence, code: str, headline: str, alternatives: tuple[str, ...] = ()
) -> Finding:
    return Finding(
        code,
        silence.facts,
        silence.shown_by,
        alternatives=alternatives,
        certainty="probable",
        headline=headline,
    )
