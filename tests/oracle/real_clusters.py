"""Check the reports of a real cluster, with its writing client as the truth.

The client also waits while it reconnects and while a test holds its commits. Its gaps therefore
bound an outage only from above. It connects directly, so it still writes while the poolers pause
their clients, which a report counts as part of the outage.
"""

import time
from datetime import datetime

from regnal.journal.reader import JournalRecord, scan
from regnal.replay.explain.investigation import Investigation
from tests.oracle.agreement import compare_lists
from tests.oracle.durations import TOLERANCE
from tests.oracle.truth import Period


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
    outages = [
        one
        for one in found.list_incidents()
        if one.outage is not None
        and watched.since < one.outage_began < watched.until - one.outage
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
    yield from compare_lists(found, journals, outages)


def _pooler_holds(journal):
    for item in scan(journal):
        if isinstance(item, JournalRecord) and b'"type":"poolers_held"' in item.line:
            until = datetime.fromisoformat(
                item.fields["hlc"].partition("+")[0]
            ).timestamp()
            yield Period(until - item.fields["data"]["took"], until)
