"""A member finds out why it cannot use another's real REST API, and publishes that."""

import json
from dataclasses import replace

import pytest

from regnal.actors.dcs_watcher.member_document import build_member_content
from regnal.actors.shared.member_status import MemberStatus
from regnal.bridges.contacts.members import MEMBERS_PER_ROUND, MemberContacts
from regnal.bridges.dcs.member_values import parse_member
from regnal.bridges.http.options import BasicCredentials
from regnal.messages.contacts import ContactsChecked
from tests.actors import builders
from tests.bridges.http.api_harness import CLIENT, PLAIN, primary, serving
from tests.bridges.http.test_prober import url
from tests.bridges.http.test_tls import certificate
from tests.regnal.console.clusters import etcd_on, unreachable
from tests.servers.certificates import create_ca
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT


def failures(contacts, *members):
    return {one.name: one.failure for one in contacts.check(members, 0.0, [TIMEOUT])}


def failure_of(server=PLAIN, client=CLIENT, name="pg1"):
    tls = server.tls
    with serving(server) as api:
        api.publish(primary(document=json.dumps({"patroni": {"name": "pg1"}})))
        address = url(api).replace("http:", "https:" if tls else "http:")
        contacts = MemberContacts(
            client, requires_certificate=server.requires_certificate
        )
        return failures(contacts, builders.member(name, api_url=address, hlc="1")).get(
            name
        )


def test_another_member_at_the_address_is_noticed():
    assert (failure_of(), failure_of(name="pg2")) == (None, "address")


@pytest.mark.parametrize(
    ("password", "failure"), [("right", None), ("old", "password")]
)
def test_a_rejected_password_is_noticed(password, failure):
    server = replace(PLAIN, credentials=BasicCredentials("admin", "right"))
    client = replace(CLIENT, credentials=BasicCredentials("admin", password))
    assert failure_of(server, client) == failure


def test_an_allowlist_for_administrators_is_no_failure():
    assert failure_of(replace(PLAIN, allowlist=("192.0.2.1",))) is None


@pytest.mark.parametrize("verify_client", ["optional", "required"])
def test_a_rejected_or_missing_certificate_is_noticed(verify_client, tmp_path):
    signer, stranger = create_ca(tmp_path), create_ca(tmp_path, "stranger")
    tls = certificate(
        *signer.issue("pg1"), verify_client=verify_client, cafile=signer.certificate
    )
    server, (certfile, keyfile) = replace(PLAIN, tls=tls), signer.issue("pg2")
    client = replace(
        CLIENT, certfile=certfile, keyfile=keyfile, cacert=signer.certificate
    )
    assert failure_of(server, client) is None
    assert (
        failure_of(server, replace(client, cacert=stranger.certificate))
        == "certificate"
    )
    assert (
        failure_of(server, replace(client, certfile=None, keyfile=None))
        == "certificate"
    )


def test_a_large_cluster_is_checked_in_turns():
    address = f"http://127.0.0.1:{free_port()}/patroni"
    members = [
        builders.member(f"m{n}", api_url=address) for n in range(MEMBERS_PER_ROUND + 1)
    ]
    contacts = MemberContacts(CLIENT, requires_certificate=False)
    assert len(failures(contacts, *members)) == MEMBERS_PER_ROUND
    assert failures(contacts, *members) == {one.name: "silent" for one in members}
    assert failures(contacts) == {}


def test_the_results_survive_the_member_key():
    checked = ContactsChecked(
        dcs_servers=etcd_on(("a", "b", "c"), ("c",)), unreachable=unreachable("pg2")
    )
    own = MemberStatus(
        member="pg1",
        settings=builders.settings(),
        postgres=builders.primary().status,
        contacts=checked,
    )
    read = parse_member("pg1", json.dumps(build_member_content(own)))
    assert (read.dcs_servers, read.unreachable) == (
        checked.dcs_servers,
        checked.unreachable,
    )


@pytest.mark.parametrize(
    "value",
    [
        7,
        [7],
        [{"name": "a", "failure": []}],
        {"product": "etcd", "servers": [{"name": "a"}, 7]},
    ],
)
def test_invalid_results_in_a_key_are_unknown(value):
    read = parse_member("pg1", json.dumps({"dcs_servers": value, "unreachable": value}))
    assert (read.dcs_servers, read.unreachable) == (None, ())
