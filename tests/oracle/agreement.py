"""Compare the incidents of `explain --list` with those that the daemons recorded.

`regnalctl incidents`, the events and the console show the recorded ones, and take their durations
from the reports. They therefore agree if each ID selects the right report.
"""

from regnal.messages.incidents import IncidentOpened
from regnal.replay.explain.investigation import NoSuchIncident
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.tracing import group_traces, read_spans


def compare_lists(found, journals, listed):
    """Yield a description of each outage that only some of the lists have."""
    evidence = found.evidence
    opened = [
        one.content
        for one in evidence.between(evidence.start, evidence.end, IncidentOpened)
    ]
    merged = {name for one in opened for name in one.includes}
    recorded = {one.incident: one for one in opened if one.incident not in merged}
    for name, one in recorded.items():
        try:
            found.find(name)
        except NoSuchIncident:
            yield f"no report for {name}: {one.text}"
    traced = list_traces(journals)
    for one in listed:
        if one.weight != "outage" or one.outage is None:
            continue
        if recorded.keys().isdisjoint(one.recorded_as):
            yield f"not recorded: {one.sentence}"
        elif traced.isdisjoint(one.recorded_as):
            yield f"no trace of {one.recorded_as}: {one.sentence}"


def list_traces(journals):
    """Read one journal at a time, because the names need no alignment of the clocks."""
    names = set()
    for journal in journals:
        with open_journals([str(journal)]) as case:
            names.update(one.name for one in group_traces(read_spans(case)))
    return names
