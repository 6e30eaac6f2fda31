"""Whether this member holds the lease, according to the DCS responses."""

import pytest

from regnal.actors.shared.lease import OwnLease, failsafe_expiry, update_lease
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
    LeaseUnconfirmed,
)
from regnal.messages.probes import FailsafeAnswered, FailsafeVote
from tests.actors.builders import settings


@pytest.mark.parametrize(
    ("message", "until"),
    [
        (LeaderAcquired(member="pg1", valid_until=90), 90),
        (LeaderRenewed(member="pg1", valid_until=130), 130),
        # An answer to an earlier renewal came late.
        (LeaderRenewed(member="pg1", valid_until=90), 100),
        (LeaderReleased(member="pg1"), None),
        (LeaderHandedOver(to="pg2"), None),
        (LeaseRefused(action="renew", holder="pg2"), None),
        # A timeout is not a rejection, but a lease that may have been released is lost.
        (LeaseUnconfirmed(action="renew", error=""), 100),
        (LeaseUnconfirmed(action="acquire", error=""), 100),
        (LeaseUnconfirmed(action="release", error=""), None),
        (LeaseUnconfirmed(action="hand_over", error=""), None),
    ],
)
def test_lease_expiry_after_each_dcs_response(message, until):
    lease = update_lease(OwnLease(100), message, None)
    assert (lease.until if lease.is_held else None) == until


def test_shorter_ttl_shortens_lease():
    renewed = LeaderRenewed(member="pg1", valid_until=90, ttl=10)
    assert update_lease(OwnLease(100, ttl=30), renewed, None).until == 90


@pytest.mark.parametrize(
    ("votes", "until"), [((True, True), 110), ((True, False), None)]
)
def test_failsafe_extends_lease_only_if_all_members_accept(votes, until):
    failsafe_votes = tuple(
        FailsafeVote(name=str(n), accepted=yes) for n, yes in enumerate(votes)
    )
    response = FailsafeAnswered(votes=failsafe_votes, asked_at=90)
    assert failsafe_expiry(100, response, settings(ttl=20)) == until
