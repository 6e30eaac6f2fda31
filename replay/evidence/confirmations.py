"""Read from the primaries' records (`ConfirmationChanged`) when a standby confirmed no WAL.

A standby whose link is cut takes itself for streaming until `wal_receiver_timeout`.
"""

from collections.abc import Iterator

from regnal.messages.application_name import sender_key
from regnal.messages.base import MemberName
from regnal.messages.service import ConfirmationChanged
from regnal.replay.evidence.evidence import Evidence, StateSpan


def find_unconfirmed_spans(
    evidence: Evidence, standby: MemberName
) -> Iterator[StateSpan]:
    """Yield the periods in which the standby was `silent`, or `disconnected` from the start.

    A period's `member` is the primary that recorded it. It has no end unless the standby
    confirmed WAL again, or streamed from another member.
    """
    span = None
    own = evidence.spans_of(standby, "replication")
    resumed = [one.since for one in own if one.state == "streaming"]
    for event in evidence.between(evidence.start, evidence.end, ConfirmationChanged):
        change, at = event.content, event.timestamp - event.content.first_seen_ago
        if change.standby != sender_key(standby) or change.state == "unknown":
            continue
        if span and change.state == "confirming":
            yield span._replace(
                until=min(t for t in (at, *resumed) if t >= min(at, span.since))
            )
            span = None
        elif not span and change.state != "confirming":
            span = StateSpan(
                event.member, "replication", change.state, at, None, event.record
            )
    if span:
        yield span._replace(
            until=min((t for t in resumed if t > span.since), default=None)
        )
