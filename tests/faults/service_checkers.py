"""Pure functions that compare what Regnal says about its service with what the clients saw.

All times are monotonic. `test_service_checkers.py` shows each check a false statement.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from math import inf
from typing import Literal, NamedTuple

from benchmarks.cluster import Timings
from regnal.messages.availability import REPORT_AFTER
from regnal.messages.incidents import OutageAccuracy
from regnal.replay.explain.report import IncidentTold
from tests.faults.checkers import NOTICEABLE_GAP, WritableInterval
from tests.faults.history import ClientOperation
from tests.faults.status_watch import StatusSample
from tests.oracle.truth import Period

TOLERANCE = 2.0
"""Seconds by which a reported outage may differ from that of the clients."""

BOUND_FACTOR = 2.0
"""A bound beyond `TOLERANCE` must be within this factor of the clients' outage."""

NOTICE_TIME = 5.0
"""Seconds after which the verdict and the health check must reflect a change."""

LOSS_REPORT_TIME = 6.0
"""Seconds beyond `loop_wait` that the members need for each lost host (docs/verdict.md)."""

CONNECTION_LIMIT = (
    *("too many clients", "remaining connection slots"),
    *("zu viele Verbindungen", "verbleibenden Verbindungen"),
)
"""The server's errors at `max_connections`, also with the variation `german-messages`."""

Limit = Literal[
    "leader_key_remains",
    "dcs_loss_unnoticed",
    "stalled_daemon",
    "clients_cut_off",
    "journal_stopped",
]
"""A documented reason why Regnal cannot know what the clients saw (docs/testing.md)."""


class Mismatch(NamedTuple):
    text: str
    limit: Limit | None = None
    """The limit that excuses it, or None if it fails the round."""


class Outage(NamedTuple):
    """A period in which the clients were not served."""

    period: Period
    server: str
    """The server that acknowledged the last row before it."""


@dataclass(frozen=True, slots=True)
class ReportedOutage:
    period: Period
    accuracy: OutageAccuracy
    sentence: str = ""


def find_refusals(history: Iterable[ClientOperation]) -> list[Outage]:
    """Return the periods in which a primary refused each new client, for another reason than
    the number of its connections.
    """
    logins = (one for one in history if one.kind == "login")
    found = []
    for (server, is_refused), group in groupby(
        logins, lambda one: (one.server, _is_refused(one))
    ):
        attempts = list(group)
        if is_refused:
            found.append(Outage(Period(attempts[0].began, attempts[-1].ended), server))
    return found


def _is_refused(login: ClientOperation) -> bool:
    is_full = any(text in login.error for text in CONNECTION_LIMIT)
    return login.result == "failed" and not is_full


def find_outages(history: Sequence[ClientOperation]) -> list[Outage]:
    """Return the gaps between acknowledged rows. Rows that an old session wrote while every new
    client was refused do not count.
    """
    refusals = [one for one in find_refusals(history) if one.period.seconds > TOLERANCE]
    rows = sorted(
        (one.ended, one.server)
        for one in history
        if one.kind == "append"
        and one.result == "acknowledged"
        and not any(
            server == one.server and period.since < one.ended < period.until
            for period, server in refusals
        )
    )
    return [
        Outage(Period(since, until), server)
        for (since, server), (until, _) in pairwise(rows)
        if until - since >= NOTICEABLE_GAP
    ]


def check_reports(
    outages: Sequence[Outage],
    reports: Sequence[ReportedOutage],
    *,
    stalls: Sequence[Outage] = (),
    excuse: Limit | None = None,
) -> Iterator[Mismatch]:
    """Compare each group of overlapping outages and reports.

    `stalls` are the periods for which daemons are reported not to have run. `excuse` is a limit
    that applies to the whole round.
    """
    for seen, stated in _group_by_overlap(outages, reports):
        # A brief gap next to an outage may or may not be counted as part of it.
        most = sum(one.period.seconds for one in seen)
        least = sum(s for one in seen if (s := one.period.seconds) > TOLERANCE)
        seconds = sum(one.period.seconds for one in stated)
        accuracies = {one.accuracy for one in stated}
        low, high = least - TOLERANCE, most + TOLERANCE
        if "at_least" in accuracies:
            low = min(low, least / BOUND_FACTOR)
        if "at_most" in accuracies:
            high = max(high, most * BOUND_FACTOR)
        if low <= seconds <= high:
            continue
        # A limit excuses a report that is missing or loose, but none that is false.
        limit: Limit | None = None
        if seconds < low and accuracies <= {"at_least"}:
            stalled = sum(
                max(0.0, one.period.overlap(stall.period))
                for one in seen
                for stall in stalls
                if stall.server == one.server
            )
            limit = "stalled_daemon" if seconds + stalled >= low else excuse
        elif (
            seconds > high and accuracies == {"at_most"} and excuse == "journal_stopped"
        ):
            limit = excuse
        told = " ".join(one.sentence for one in stated) or "none"
        text = f"the clients' outage was {most:.1f} s, the reported one {seconds:.1f} s"
        yield Mismatch(f"{text}: {told}", limit)


def _group_by_overlap(
    outages: Sequence[Outage], reports: Sequence[ReportedOutage]
) -> list[tuple[list[Outage], list[ReportedOutage]]]:
    groups: list[tuple[list[Outage], list[ReportedOutage]]] = []
    until = float("-inf")
    both: list[Outage | ReportedOutage] = [*outages, *reports]
    for one in sorted(both, key=lambda one: one.period):
        if one.period.since > until + TOLERANCE:
            groups.append(([], []))
        until = max(until, one.period.until)
        if isinstance(one, Outage):
            groups[-1][0].append(one)
        else:
            groups[-1][1].append(one)
    return groups


def check_lasting_fault(
    kind: str, seconds: float, incidents: Iterable[IncidentTold]
) -> Iterator[Mismatch]:
    """Require an incident of this kind that lasts as long as the fault. Its repair adds to that."""
    stated = max(
        (one.ended - one.began for one in incidents if one.kind == kind), default=0
    )
    if stated < seconds - TOLERANCE:
        yield Mismatch(
            f"the fault lasted {seconds:g} s, and {kind} only {stated:.1f} s"
        )


def check_second_primary(
    logged: WritableInterval, incidents: Iterable[IncidentTold]
) -> Iterator[Mismatch]:
    """Compare the report of a second primary with its server's log. The times are wall times."""
    seconds = (logged.until or inf) - logged.since
    told = [one for one in incidents if one.kind == "second_primary"]
    stated = sum(one.ended - one.began for one in told)
    if not told or abs(stated - seconds) > TOLERANCE:
        yield Mismatch(
            f"{logged.server} was a second primary for {seconds:.1f} s, "
            f"and is reported for {stated:.1f} s"
        )


def check_verdicts(
    outages: Sequence[Outage], samples: Sequence[StatusSample], timings: Timings
) -> Iterator[Mismatch]:
    """Find the members that called the cluster safe well into an outage."""
    for (since, until), leader in outages:
        during = [one for one in samples if since < one.ended and one.began < until]
        lost = {one.member for one in during if not one.primary}
        lacks_dcs = any(
            one.member == leader and "DCS_UNREACHABLE" in one.findings for one in during
        )
        # The clients notice the end of an outage a moment after the members.
        certain = Period(since + NOTICE_TIME, until - TOLERANCE)
        for member, safe in _safe_samples(during, certain):
            limit: Limit = "leader_key_remains"
            if member == leader:
                limit = "dcs_loss_unnoticed"
                allowed = timings.loop_wait + timings.retry_timeout + TOLERANCE
            elif lacks_dcs:
                allowed = timings.ttl + TOLERANCE
            else:
                allowed = timings.loop_wait + LOSS_REPORT_TIME * len(lost) + NOTICE_TIME
            late = safe[-1].began - since
            is_excused = (lacks_dcs or leader in lost) and late < allowed
            text = f"{member} called the cluster safe {late:.1f} s into an outage"
            yield Mismatch(text, limit if is_excused else None)


def check_risk(risk: Period, samples: Sequence[StatusSample]) -> Iterator[Mismatch]:
    """Find the members that called the cluster safe well into a fault that is a risk."""
    for member, safe in _safe_samples(
        samples, Period(risk.since + NOTICE_TIME, risk.until)
    ):
        late = safe[-1].began - risk.since
        yield Mismatch(f"{member} called the cluster safe {late:.1f} s into the fault")


def _safe_samples(
    samples: Iterable[StatusSample], period: Period
) -> list[tuple[str, list[StatusSample]]]:
    found: dict[str, list[StatusSample]] = {}
    for one in samples:
        if one.is_safe and period.since < one.began and one.ended < period.until:
            found.setdefault(one.member, []).append(one)
    return sorted(found.items())


def check_health(
    history: Sequence[ClientOperation], samples: Sequence[StatusSample]
) -> Iterator[Mismatch]:
    """Find the members whose `GET /primary` attracted clients that the server could not serve,
    or ended working sessions.
    """
    refusals, outages = find_refusals(history), find_outages(history)
    commits: dict[str, list[float]] = {}
    for op in history:
        if op.kind in ("append", "probe") and op.result == "acknowledged":
            commits.setdefault(op.server, []).append(op.ended)
    watched = Period(history[0].ended, history[-1].ended)

    def find_error(one: StatusSample) -> str | None:
        around = Period(one.began - NOTICE_TIME, one.ended + NOTICE_TIME)
        if one.primary != 200:
            is_served = all(period.overlap(around) < 0 for period, _ in outages)
            is_only = {*commits} == {one.member} and around.until < watched.until
            is_wrong = one.primary and is_served and is_only
            return "served its clients, and no failover followed" if is_wrong else None
        for (since, until), server in refusals:
            if server == one.member and since < around.since and one.ended < until:
                return "refused every new client"
        idle = Period(around.since - REPORT_AFTER, one.ended + TOLERANCE)
        is_idle = not any(
            idle.since < at < idle.until for at in commits.get(one.member, ())
        )
        if is_idle and watched.since < idle.since:
            return f"had committed nothing for {NOTICE_TIME + REPORT_AFTER:g} s"
        return None

    errors = {(one.member, one.primary, find_error(one)): None for one in samples}
    for member, status, error in errors:
        if error is not None:
            yield Mismatch(f"GET /primary was {status} although {member} {error}")
