"""Check the reports of a real cluster, with its writing client as the truth.

The client also waits while it reconnects and while a test holds its commits. Its gaps therefore
bound an outage only from above, and only its rejected attempts bound one from below. It connects directly, so it still writes while the poolers pause
their clients, which a report counts as part of the outage.
"""

import re
import time
from datetime import datetime
from math import inf
from threading import current_thread

import psycopg2

from regnal.demo.writer import DemoWriter
from regnal.journal.reader import JournalRecord, scan
from regnal.replay.explain.investigation import Investigation
from tests.oracle.agreement import compare_events, compare_lists
from tests.oracle.durations import TOLERANCE
from tests.oracle.truth import Period

REJECTION = re.compile(
    r"Connection refused|session is read-only|in hot standby mode|the database system is "
)
"""What a host says if it has no primary. A timeout may be the fault of the client."""

MAXIMUM_PAUSE = 0.5
"""Seconds in which a primary cannot have come and gone between two rejections."""


class WitnessingWriter(DemoWriter):
    """A writer that also records the periods in which all hosts rejected it."""

    def __init__(self, connection_string):
        super().__init__(connection_string)
        self.ports = re.search(r"port=(\S+)", connection_string)[1].split(",")
        self.rejected = []
        self._last_rejection = -inf

    def _connect(self):
        if current_thread() is not self._thread:
            return super()._connect()
        began, previous = time.time(), self._last_rejection
        self._last_rejection = -inf
        try:
            return super()._connect()
        except psycopg2.Error as error:
            if len(REJECTION.findall(str(error))) >= len(self.ports):
                now, self._last_rejection = time.time(), began
                is_continued = now - previous < MAXIMUM_PAUSE
                since = self.rejected.pop().since if is_continued else now
                self.rejected.append(Period(since, max(since, began)))
            raise


def check_reports(members, writer):
    """Yield a description of each report that the client or another list contradicts."""
    offset = time.time() - time.monotonic()
    gaps = [
        Period(one.started_at + offset, one.started_at + one.seconds + offset)
        for one in writer.list_gaps(0.0)
    ]
    if not gaps:
        return
    journals = {one.name: one.journal for one in members if one.journal.is_dir()}
    found = Investigation(journals)
    watched = Period(gaps[0].since, gaps[-1].until)
    listed = [one for one in found.list_incidents() if one.outage is not None]
    outages = [
        one
        for one in listed
        if watched.since < one.outage_began < watched.until - one.outage
    ]
    holds = [hold for journal in journals.values() for hold in _pooler_holds(journal)]
    for one in outages:
        if one.has_caveats or one.outage_accuracy == "at_most":
            continue
        period = Period(one.outage_began, one.outage_began + one.outage)
        longest = max(gap.seconds for gap in gaps if gap.overlap(period) > -TOLERANCE)
        held = sum(max(0, period.overlap(hold)) for hold in holds)
        if one.outage - held > longest + TOLERANCE * (
            1 + (one.outage_accuracy != "measured")
        ):
            yield f"the client waited only {longest:.2f} s: {one.sentence}"
    # The client knows only the first members.
    if all(str(one.postgres_port) in writer.ports for one in members):
        yield from find_short_outages(listed, writer.rejected)
    yield from compare_lists(found, journals, outages)

    def was_dcs_down(at):
        states = (found.evidence.state(name, "store", at) for name in journals)
        return "unreachable" in states

    # On a busy machine, a standby sees both ends of an outage late.
    yield from compare_events(found, journals, was_dcs_down, holds, 2 * TOLERANCE)


def find_short_outages(outages, rejected):
    """Yield a description of each period of rejections that the reports of that time fall short of."""
    for period in rejected:
        during = [
            one
            for one in outages
            if period.overlap(Period(one.outage_began, one.outage_began + one.outage))
            > -TOLERANCE
        ]
        if not during or any(
            one.has_caveats or one.outage_accuracy == "at_least" for one in during
        ):
            continue
        longest = sum(
            one.outage + TOLERANCE * (1 + (one.outage_accuracy == "approximate"))
            for one in during
        )
        if period.seconds > longest:
            sentences = "; ".join(one.sentence for one in during)
            yield f"all hosts rejected the client for {period.seconds:.2f} s: {sentences}"


def _pooler_holds(journal):
    for item in scan(journal):
        if isinstance(item, JournalRecord) and b'"type":"poolers_held"' in item.line:
            until = datetime.fromisoformat(
                item.fields["hlc"].partition("+")[0]
            ).timestamp()
            yield Period(until - item.fields["data"]["took"], until)
