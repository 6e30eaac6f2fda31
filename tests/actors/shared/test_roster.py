"""The roster keeps a member until it is retired or replaced."""

from regnal.actors.shared.roster import MAX_ABSENT, updated_roster
from regnal.bridges.dcs.keys import status_document
from regnal.messages.cluster import KnownMember, LeaderStatus
from tests.actors.builders import member, view


def names_after(known, *present, retired=()):
    cluster = view(*present, status=LeaderStatus(optime=1, roster=tuple(known)))
    return [one.name for one in updated_roster(cluster, retired)]


def test_a_member_stays_until_it_is_retired():
    known = [KnownMember(name="pg1"), KnownMember(name="pg3")]
    assert names_after(known, "pg1", "pg2") == ["pg1", "pg2", "pg3"]
    assert names_after(known, "pg1", retired=["pg1", "pg3"]) == ["pg1"]


def test_a_renamed_member_is_not_absent():
    renamed = member("new")
    assert names_after([KnownMember(name="old", api_url=renamed.api_url)], renamed) == [
        "new"
    ]


def test_only_the_latest_losses_are_kept():
    known = [KnownMember(name=f"pod{n}") for n in range(2 * MAX_ABSENT)]
    assert names_after(known) == [one.name for one in known[:MAX_ABSENT]]


def test_the_status_key_has_no_empty_fields():
    status = LeaderStatus(optime=1, roster=(KnownMember(name="pg1"),))
    assert status_document(status) == '{"optime":1,"roster":[{"name":"pg1"}]}'
