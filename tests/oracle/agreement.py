"""Compare the incidents of `explain --list` with those that the daemons recorded.

`regnalctl incidents`, the events and the console show the recorded ones, and take their durations
from the reports. They therefore agree if each ID selects the right report. The events that
complete a change of leader measure the outage themselves.
"""

from collections import defaultdict

from regnal.events.cloudevents import Reporter
from regnal.journal.public_events import EventReader
from regnal.journal.reader import JournalRecord, scan
from regnal.messages.incidents import IncidentOpened
from regnal.replay.explain.investigation import NoSuchIncident
from regnal.replay.explain.report_builder import OUTAGE_KINDS
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.tracing import group_traces, read_spans

TOLERANCE = 1.0
"""Seconds by which an event may differ from the report."""

TAKEOVER_AFTER = 2.0
"""Seconds for which a disconnected leader runs but confirms no commits. Only events count them."""

SUSPICION_POLL_INTERVAL = 3.0
"""Seconds between the polls of a standby that has lost its stream."""

COMPLETIONS = ("failover.completed/", "switchover.completed/")
STARTED = "failover.started/"
CHANGES = (STARTED, "failover.averted/", *COMPLETIONS)

ENDING_DELAY = 15.0
"""Seconds for which a primary must have run until every member has seen its history."""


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
        if select(found, name) is None:
            yield f"no report for {name}: {one.text}"
    traced = list_traces(list(journals.values()))
    selected = {one.name for name in traced if (one := select(found, name))}
    for one in listed:
        if one.weight != "outage" or one.kind not in OUTAGE_KINDS:
            continue
        if {*recorded, *merged}.isdisjoint(one.recorded_as):
            if not is_known_to_be_unrecorded(found, one):
                yield f"not recorded: {one.sentence}"
        elif traced.isdisjoint(one.recorded_as) and one.name not in selected:
            yield f"no trace of {one.recorded_as}: {one.sentence}"


def is_known_to_be_unrecorded(found, listed):
    """Return True for the gaps in docs/testing.md, in which the daemon ended during the outage.

    It records a backend crash only at the end of the recovery, and an upgrade only if that is
    abandoned.
    """
    outage = found.find(listed.name).outage
    run = found.evidence.run_at(outage.member, outage.before.until)
    has_ended = run.last < (outage.ended or 0)
    return has_ended and listed.cause in ("backend_crashed", "upgrade_interrupted")


def select(found, name):
    try:
        return found.find(name)
    except NoSuchIncident:
        return None


def compare_events(found, journals, was_dcs_down, holds=(), tolerance=TOLERANCE):
    """Yield a description of each failover without an ending, and of each event whose outage
    contradicts the report. Only reports count the periods `holds`, in which poolers held clients.
    """
    events = list(list_leader_changes(journals))
    yield from find_unended_failovers(found, events)
    yield from find_conflicting_endings(events)
    for event in (one for one in events if one.id.startswith(COMPLETIONS)):
        seconds = event.data["outage_seconds"]
        incident = select(found, event.data["incident"])
        if seconds is None or incident is None:
            continue
        outage = found.build_report(incident, with_records=False).outage
        bound, reported = (outage.certainty, outage.seconds) if outage else ("none", 0)
        # The event ends at the promotion, and a standby cannot see what the leader records.
        parts = (
            (incident.outage.prelude, incident.outage.sequel) if incident.outage else ()
        )
        recorded = sum(one.until - one.since for one in parts if one)
        waited = (
            TAKEOVER_AFTER if event.data.get("symptom") == "heartbeat_timeout" else 0
        )
        unseen = measure_unseen_restarts(found, incident.outage)
        held = sum(
            max(
                0,
                min(one.until, outage.since + reported) - max(one.since, outage.since),
            )
            for one in (holds if outage else ())
        )
        is_long = (
            bound != "at_least" and seconds > reported + waited + unseen + tolerance
        )
        is_short = (
            bound != "at_most" and seconds < reported - held - recorded - tolerance
        )
        # A standby has no symptom of a hang or a stop that the leader could not publish.
        last = incident.outage and incident.outage.before
        is_unseen = last and (
            last.end_evidence == "silent"
            or (
                event.id.startswith("switchover.")
                and (
                    was_dcs_down(last.until)
                    or found.evidence.state(last.member, "store", last.until)
                    == "unreachable"
                )
            )
        )
        if is_long or (is_short and not is_unseen):
            source = f"{event.id} of {event.reporter} ({event.data.get('symptom')})"
            yield f"{source} has {seconds} s, but the report {reported:.2f} s ({bound})"


def find_unended_failovers(found, events):
    started = {one.data["incident"] for one in events if one.id.startswith(STARTED)}
    ended = {one.data["incident"] for one in events if not one.id.startswith(STARTED)}
    for name in sorted(started - ended):
        incident = select(found, name)
        after = incident and incident.outage and incident.outage.after
        if after and after.until - after.since > ENDING_DELAY:
            yield f"no event ends failover.started/{name}"


def find_conflicting_endings(events):
    endings = defaultdict(set)
    for one in events:
        if not one.id.startswith(STARTED):
            endings[one.data["incident"]].add(one.data["leader"])
    for name, leaders in endings.items():
        if len(leaders) > 1:
            yield f"the events that end {name} name the leaders {sorted(leaders)}"


def measure_unseen_restarts(found, outage):
    """Return the time from the start of the earlier outages that a standby may take for this one."""
    if outage is None:
        return 0
    last = outage.before
    for earlier in reversed([one.outage for one in found.incidents if one.outage]):
        is_brief = last.until - last.since < SUSPICION_POLL_INTERVAL
        if is_brief and earlier.after == last and earlier.member == last.member:
            last = earlier.before
    return outage.before.until - last.until


def list_leader_changes(journals):
    for member, journal in journals.items():
        reader = EventReader(Reporter("demo", member))
        for record in scan(journal):
            if isinstance(record, JournalRecord):
                events = reader.read(record)
                yield from (one for one in events if one.id.startswith(CHANGES))


def list_traces(journals):
    """Read one journal at a time, because the names need no alignment of the clocks."""
    names = set()
    for journal in journals:
        with open_journals([str(journal)]) as case:
            names.update(one.name for one in group_traces(read_spans(case)))
    return names
