"""Find the periods in which a primary refused writes to avoid a transaction ID wraparound."""

from collections.abc import Iterator, Sequence

from regnal.messages.base import MemberName
from regnal.messages.frozen import replace
from regnal.messages.risks import RisksChecked
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.minor_incident import (
    MinorIncident,
    build_minor_incident,
    find_last_record,
)
from regnal.replay.evidence.terms import LeadershipTerm


def find_wraparounds(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    reported_until: dict[MemberName, Timestamp] = {}
    for check in evidence.between(evidence.start, evidence.end, RisksChecked):
        member, reason = check.member, check.content.wraparound
        is_reported = check.timestamp < reported_until.get(member, evidence.start)
        if reason is None or is_reported:
            continue
        last = find_last_record(evidence, member, check.timestamp)
        later = evidence.between(check.timestamp, last, RisksChecked, member=member)
        ends = (one.timestamp for one in later if one.content.wraparound is None)
        reported_until[member] = ended = next(ends, last)
        text = f"on {member}, {reason}"
        found = build_minor_incident(check, "wraparound", "outage", text)
        yield replace(found, ended=ended)
