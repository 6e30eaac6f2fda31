"""The rights that follow from the stored term record and the one in the DCS."""

import pytest

from regnal.actors.shared.authority import authority, compare_records
from regnal.actors.shared.claim import Claim
from regnal.messages.cluster import HistoryLine, SyncState
from regnal.messages.term_record import TERM_PROTOCOL
from tests.actors.builders import member, successor_of, term, view

FIRST = term("pg1")
REWRITTEN = term("pg1", sequence=2)
SECOND = successor_of(FIRST, "pg2")
PROMOTED = (HistoryLine(timeline=1, lsn=1, reason="", leader="pg2"),)


def snapshot(record, *, protocol=TERM_PROTOCOL, named=None, **fields):
    key = SyncState(leader=named, standbys=(), quorum=0, revision=1, term=record)
    return view(member("pg1", protocol=protocol), sync=record and key, **fields)


@pytest.mark.parametrize(
    ("stored", "found", "standing"),
    [
        (FIRST, snapshot(FIRST), "current"),
        (FIRST, snapshot(REWRITTEN), "current"),
        (FIRST, snapshot(SECOND), "current"),
        (REWRITTEN, snapshot(FIRST), "rolled_back"),
        (SECOND, snapshot(FIRST), "rolled_back"),
        (FIRST, snapshot(None, initialize=None), "rolled_back"),
        (SECOND, snapshot(successor_of(FIRST, "pg3")), "forked"),
        (REWRITTEN, snapshot(SECOND), "forked"),
        (REWRITTEN, snapshot(SECOND, protocol=0), "forked"),
        (FIRST, snapshot(SECOND, protocol=TERM_PROTOCOL - 1), "foreign"),
        (FIRST, snapshot(None), "foreign"),
        (FIRST, snapshot(term("pg2")), "foreign"),
        (FIRST, snapshot(FIRST, named="pg2"), "foreign"),
        (FIRST, snapshot(FIRST, history=PROMOTED), "foreign"),
        (SECOND, snapshot(FIRST, history=PROMOTED), "rolled_back"),
        (SECOND, snapshot(REWRITTEN, history=PROMOTED), "forked"),
    ],
)
def test_standing(stored, found, standing):
    assert compare_records(snapshot(stored), found) == standing


@pytest.mark.parametrize(
    ("standing", "claim", "has_valid_lease", "granted"),
    [
        ("current", Claim(FIRST, is_confirmed=True), True, "holder"),
        ("current", Claim(FIRST, is_confirmed=True), False, "current"),
        ("current", Claim(FIRST, request="r"), True, "current"),
        ("current", Claim(term("pg2"), is_confirmed=True), True, "current"),
        ("rolled_back", Claim(FIRST, is_confirmed=True), True, "rolled_back"),
        ("forked", Claim(FIRST, is_confirmed=True), True, "forked"),
    ],
)
def test_holder_needs_a_lease_a_confirmed_claim_and_a_current_record(
    standing, claim, has_valid_lease, granted
):
    record = successor_of(FIRST, "pg3") if claim.term.holder == "pg2" else FIRST
    assert (
        authority(standing, record, claim, has_valid_lease=has_valid_lease) == granted
    )
