"""Track whether this daemon has claimed the current term under its present lease.

The lease shows only that no other member leads now. A claim is a compare-and-swap of the term
record, and shows who led before. It is therefore repeated whenever the lease was interrupted.
"""

from regnal.actors.shared.lease import LEASE_CHANGE_MESSAGES
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterObserved, KeyWritten
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.frozen import frozen, replace
from regnal.messages.lease import (
    AcquireLeader,
    LeaderAcquired,
    LeaseLapsed,
    TakeOverLeader,
)
from regnal.messages.term_record import Term

TAKEOVER = "takeover"
"""`Claim.request` of a claim that is part of the request for the lease."""


@frozen
class Claim:
    """This daemon's most recent claim."""

    term: Term | None = None
    """The record that it has asked the DCS to write, or None if it has made no claim."""

    request: str | None = None
    """The ID of that request until it is confirmed or the lease is interrupted."""

    is_confirmed: bool = False
    """True if the DCS has accepted a claim of that term under the present lease."""

    def covers(self, record: Term | None) -> bool:
        """Return True if the claim is confirmed, and `record` is its term or precedes it."""
        term = self.term
        if term is None or not self.is_confirmed:
            return False
        if record is not None and term.id == record.id and not record.recovered:
            return True
        is_ahead = not term.ancestors if record is None else term.is_later_than(record)
        return is_ahead and self.request is None


def update_claim(claim: Claim, message: Message) -> Claim:
    """Return the claim updated for `message`; the same object if that has no effect."""
    match message:
        case WriteSync(purpose="claim", term=Term() as term):
            is_renewal = claim.term is not None and claim.term.id == term.id
            return replace(
                claim,
                term=term,
                request=message.request,
                is_confirmed=claim.is_confirmed and is_renewal,
            )
        case WriteSync(purpose="give_back"):
            return replace(claim, request=None, is_confirmed=False)
        case TakeOverLeader(term=Term() as term):
            return Claim(term, TAKEOVER)
        case AcquireLeader() if claim.request == TAKEOVER:
            return Claim(claim.term)
        case KeyWritten(request=str(request)) if request == claim.request:
            return replace(claim, request=None, is_confirmed=True)
        case ClusterObserved(view=view) if claim.request not in (None, TAKEOVER):
            if view.term != claim.term:
                return claim
            return replace(claim, request=None, is_confirmed=True)
        case LeaderAcquired():
            return Claim(claim.term, is_confirmed=claim.request == TAKEOVER)
        case _ if isinstance(message, (*LEASE_CHANGE_MESSAGES, LeaseLapsed)):
            return Claim(claim.term)
        case _:
            return claim
