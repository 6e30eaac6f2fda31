"""Infer from the published member keys why no member took a free leader key.

An observer does not record the elections, so the finding is always `probable`.
"""

from collections.abc import Iterator

from regnal.messages.base import MemberName, Seconds
from regnal.replay.evidence.decoding import is_synchronous
from regnal.replay.evidence.evidence import Timestamp, is_observed
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.outage_context import OutageContext

ELECTION_TIME: Seconds = 5.0
"""Time for which a leader key can stay free during a successful election."""


def find_unclaimed_key(context: OutageContext) -> Iterator[CauseFinding]:
    """Yield a blocker if only observers recorded the outage, and the key stayed free although the
    DCS responded and the cluster was not paused.
    """
    evidence = context.evidence
    if not is_observed(evidence):
        return
    for watcher in evidence.members:
        for span in evidence.overlapping(
            watcher, "leader", "nobody", context.writes_ended, context.end
        ):
            since, until = span.since, min(span.until or context.end, context.end)
            late = since + ELECTION_TIME
            if (
                until <= late
                or any(
                    evidence.overlapping(watcher, "store", "unreachable", late, until)
                )
                or any(evidence.overlapping(watcher, "paused", "paused", late, until))
            ):
                continue
            reasons = [
                _explain(context, name, since) for name in context.others_in_term
            ]
            yield CauseFinding(
                "no_eligible_candidate",
                detail=", ".join(reasons) or "there is no other member",
                certainty="probable",
                missing=("the logs of the other members' daemons from that time",),
                duration=until - since,
            )
            return


def _explain(context: OutageContext, member: MemberName, at: Timestamp) -> str:
    leader = context.evidence.last_status(context.member, at)
    status = context.evidence.last_status(member, at + ELECTION_TIME)
    limit = context.settings.get("maximum_lag_on_failover")
    if status is not None and status.state != "running":
        return f"the state of {member} was {status.state}"
    if leader and leader.lsn and status and status.lsn and isinstance(limit, int):
        lag = leader.lsn - status.lsn
        if 0 < limit < lag:
            return f"{member} was {lag} bytes behind, and the limit is {limit}"
    if is_synchronous(context.settings):
        return f"{member} may not have been a synchronous standby"
    return f"{member} did not take the free leader key"
