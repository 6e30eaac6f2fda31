"""What a subscriber receives from all members, and the invariants of those events."""

from collections import defaultdict

from regnal.events.cloudevents import Reporter
from regnal.journal.public_events import EventReader
from regnal.journal.reader import JournalRecord, scan

ENDINGS = ("failover.completed", "failover.averted", "switchover.completed")


def read_events(journals):
    """Return the events of these journal directories by name, in the order of their times."""
    events = []
    for member, journal in journals.items():
        reader = EventReader(Reporter("demo", member))
        records = (one for one in scan(journal) if isinstance(one, JournalRecord))
        events += [event for record in records for event in reader.read(record)]
    return sorted(events, key=lambda one: one.time)


def name_of(event):
    return event.id.partition("/")[0]


def named(events, *prefixes):
    return [one for one in events if one.id.startswith(prefixes)]


def assert_one_start_and_one_end(events):
    """Each change of leader ends once, and nothing starts it after that."""
    endings = defaultdict(list)
    for one in named(events, "failover.started", *ENDINGS):
        incident = one.data["incident"]
        assert not endings[incident], f"{one.id} of {one.reporter} follows the end"
        if name_of(one) in ENDINGS:
            endings[incident].append(one)
    assert all(endings.values())


def assert_interruptions_end_once(events):
    for kind in ("service.", "replication."):
        sequences = defaultdict(list)
        for one in named(events, kind):
            sequences[one.reporter, one.subject].append(one)
        for sequence in sequences.values():
            for start, end in zip(sequence[::2], sequence[1::2], strict=True):
                assert name_of(start) == f"{kind}interrupted"
                assert name_of(end) == f"{kind}interruption_ended"
                assert start.data["began"] == end.data["began"]
