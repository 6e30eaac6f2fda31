"""Who may use each route of the REST API, under each kind of protection."""

import json
import logging
import socket
import subprocess
from contextlib import contextmanager
from dataclasses import replace
from itertools import product
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from regnal.bridges.citus.groups import GroupDirectory
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.http import auth
from regnal.bridges.http.endpoints import ENDPOINTS
from regnal.bridges.http.explain_endpoint import ExplainResult
from regnal.bridges.http.options import BasicCredentials
from regnal.bridges.tls_client import create_client_context
from regnal.cli.doctor.members import check_members
from regnal.messages.cluster import FailsafeMember, KnownMember, LeaderStatus
from regnal.messages.requests import RequestRejected
from regnal.runtime.dynamic_validation import dynamic_configuration_error
from tests.actors.builders import member, view
from tests.bridges.http.api_harness import (
    CLIENT,
    PLAIN,
    FixedJournal,
    primary,
    replica,
    respond_with,
    serving,
)
from tests.bridges.http.test_citus import NOTICE
from tests.bridges.http.test_requests import FAILSAFE
from tests.bridges.http.test_tls import certificate
from tests.servers.certificates import create_ca
from tests.servers.http_responder import http_responder
from tests.servers.network import (
    ADDRESS,
    needs_network_namespace,
    run_in_network_namespace,
)
from tests.waiting import wait_for

MEMBER, LISTED, STRANGER = "10.77.0.2", "10.77.0.3", "10.77.0.4"
ACCOUNT = BasicCredentials("admin", "pw")
EMPTY = BasicCredentials("admin", "")
SECRET = "Ar7chiveK3y"
CONFIG = {
    "ttl": 30,
    "postgresql": {
        "parameters": {"archive_command": f"KEY={SECRET} upload %p"},
        "pg_hba": [f"host all all all ldap ldapserver=x ldapbindpasswd={SECRET}"],
    },
}

PUBLIC = {
    *(name for (_, name), one in ENDPOINTS.items() if one.is_health_check),
    *("patroni", "cluster", "history", "config", "failsafe", "metrics", "progress"),
    *("incidents", "ui", "overview", "forecast", "trends", "openapi.json", "sources"),
}
"""What anyone may read. Every other route must be protected."""

ROUTES = [
    (method, name)
    for listed, name in ENDPOINTS
    for method in (("GET", "HEAD", "OPTIONS") if listed == "GET" else (listed,))
]

CALLERS = {
    "stranger": (STRANGER, {}),
    "listed": (LISTED, {}),
    "member": (MEMBER, {}),
    "loopback": ("127.0.0.1", {}),
    "own address": (ADDRESS, {}),
    "authenticated": (STRANGER, {"Authorization": ACCOUNT.authorization()}),
}

ADMITTED = {
    "none": {"member", "loopback", "own address"},
    "empty password": {"member", "loopback", "own address"},
    "password": {"authenticated"},
    "certificate": {"authenticated"},
    "allowlist": {"listed"},
    "members": {"member"},
    "allowlist and members": {"listed", "member"},
}


def in_namespace(work):
    def run():
        for address in (MEMBER, LISTED, STRANGER):
            subprocess.run(["ip", "addr", "add", address, "dev", "lo"], check=True)
        work()

    run_in_network_namespace(run)


def at(host, name="pg2"):
    return member(name, api_url=f"http://{host}:8008/patroni", conn_url=None)


@contextmanager
def listening(options=PLAIN, **arguments):
    arguments.setdefault("view", view(at(MEMBER)))
    options = replace(options, listen_host=ADDRESS)
    with serving(options, responder=respond_with(200, "done"), **arguments) as api:
        api.address = ADDRESS
        api.publish(primary(config=json.dumps(CONFIG)))
        yield api


def status_for(api, address, path="/reload", body=None):
    api.client_address = address
    return api.request("POST", path, body).status


def protected_by(protection, signer):
    tls = certificate(
        *signer.issue("pg1"), cafile=signer.certificate, verify_client="optional"
    )
    return replace(
        PLAIN,
        credentials={"password": ACCOUNT, "empty password": EMPTY}.get(protection),
        tls=tls if protection == "certificate" else None,
        allowlist=(LISTED,) if "allowlist" in protection else (),
        allowlist_include_members="members" in protection,
    )


def become(api, caller, protection, signer):
    api.client_address, headers = CALLERS[caller]
    if protection == "empty password":
        headers = {"Authorization": EMPTY.authorization()}
    if protection == "certificate":
        api.tls = create_client_context(str(signer.certificate))
        api.tls.check_hostname = False
        if caller == "authenticated":
            api.tls.load_cert_chain(*signer.issue("ann"))
    return headers


def may_use(route, caller, protection):
    method, name = route
    if method in ("GET", "HEAD", "OPTIONS") and name in PUBLIC:
        return True
    if name == "failsafe" and protection in ("none", "empty password", "members"):
        return True
    if name in ("failsafe", "citus", "mpp") and "allowlist" in protection:
        return caller in ("listed", "member")
    return caller in ADMITTED[protection]


@needs_network_namespace
@pytest.mark.parametrize("protection", ADMITTED)
def test_each_route_admits_only_its_callers(protection, tmp_path):
    signer = create_ca(tmp_path)

    def check():
        with listening(protected_by(protection, signer)) as api:
            for caller in CALLERS:
                headers = become(api, caller, protection, signer)
                for method, name in ROUTES:
                    status = api.request(method, f"/{name}", headers=headers).status
                    expected = may_use((method, name), caller, protection)
                    assert (status not in (401, 403)) is expected, (
                        caller,
                        method,
                        name,
                    )
                config = api.request("GET", "/config", headers=headers)
                assert config.document["ttl"] == 30
                assert (SECRET in config.text) is (caller in ADMITTED[protection])

    in_namespace(check)


@needs_network_namespace
@pytest.mark.parametrize("protection", ADMITTED)
def test_page_of_another_site_cannot_use_an_admitted_browser(protection, tmp_path):
    signer = create_ca(tmp_path)
    pages = [{"Origin": "http://site.example"}, {"Origin": "null"}]
    if protection not in ("password", "empty password", "certificate"):
        # The site's name resolves to the member. A browser keeps passwords by name, and
        # compares the name with the certificate.
        pages += [
            {"Host": "site.example", "Origin": "http://site.example"},
            {"Host": "site.example", "Accept-Language": "en"},
        ]

    def check():
        options = replace(
            protected_by(protection, signer),
            http_extra_headers={"Access-Control-Allow-Origin": "*"},
        )
        with listening(options) as api:
            own = become(api, min(ADMITTED[protection]), protection, signer)
            for page, (method, name) in product(pages, ROUTES):
                reply = api.request(method, f"/{name}", headers=own | page)
                is_public = method in ("GET", "HEAD", "OPTIONS") and name in PUBLIC
                assert (reply.status != 403) is is_public, (page, method, name)
                assert SECRET not in reply.text

    in_namespace(check)


@pytest.mark.parametrize(
    "headers",
    [
        {"Host": "balancer.example:8008"},
        {"Host": "localhost:9", "Origin": "http://localhost:9"},
        {"Host": "[::1]:8008", "Origin": "http://[::1]:8008"},
        {"Host": "PG1.example:8008", "Origin": "http://pg1.example:8008"},
        {"Host": "proxy.example", "Origin": "https://proxy.example"},
    ],
)
def test_programs_and_the_members_own_pages_need_no_password(headers):
    options = replace(
        PLAIN,
        connect_host="pg1.example",
        http_extra_headers={"Access-Control-Allow-Origin": "https://proxy.example"},
    )
    with serving(options, responder=respond_with(200, "done")) as api:
        assert api.request("POST", "/reload", headers=headers).status == 200


def test_no_response_can_run_the_text_of_a_request():
    markup = "<b>x\r\nX-Extra: 1"
    queries = [f"{name}{quote(markup)}" for name in ("", "since=", "incident=", "lag=")]
    with serving(
        responder=respond_with(200, markup),
        journal=FixedJournal(lambda: iter(())),
        explain=lambda query, _: ExplainResult(404, query.incident.encode()),
    ) as api:
        for (method, name), query in product(ENDPOINTS, queries):
            reply = api.request(method, f"/{name}?{query}", {markup: markup})
            if reply.text:
                assert reply.headers["x-content-type-options"] == "nosniff"
                assert "default-src 'none'" in reply.headers["content-security-policy"]
                assert ("html" in reply.headers["content-type"]) is (name == "ui")
            assert "x-extra" not in reply.headers


@needs_network_namespace
def test_rejection_and_one_log_line_name_the_remedy(caplog):
    def logged():
        return [text for name, _, text in caplog.record_tuples if name == auth.__name__]

    def check():
        with listening() as api:
            api.client_address = STRANGER
            assert api.status("/config") == 200
            assert not logged()
            for _ in range(3):
                answer = api.request("POST", "/restart").text
            assert isinstance(api.daemon.next_message(), RequestRejected)
        (line,) = logged()
        for text, word in product(
            (answer, line), (STRANGER, "restapi.allowlist", "restapi.authentication")
        ):
            assert word in text

    caplog.set_level(logging.WARNING)
    in_namespace(check)


@needs_network_namespace
@pytest.mark.parametrize(
    "cluster",
    [
        view(member("pg2", api_url=None, conn_url=f"postgres://{MEMBER}/postgres")),
        view(failsafe=(FailsafeMember(name="pg2", api_url=at(MEMBER).api_url),)),
        view(
            status=LeaderStatus(
                optime=0, roster=(KnownMember(name="pg2", api_url=at(MEMBER).api_url),)
            )
        ),
    ],
    ids=["address of PostgreSQL", "in the failsafe key", "daemon stopped"],
)
def test_other_evidence_identifies_a_members_host(cluster):
    def check():
        with listening(view=cluster) as api:
            assert [status_for(api, one) for one in (MEMBER, STRANGER)] == [200, 403]

    in_namespace(check)


@needs_network_namespace
@pytest.mark.parametrize("cluster", [None, view(at(MEMBER)), view(at("pg2.invalid"))])
def test_notices_of_a_promotion_come_from_any_address(cluster):
    def check():
        with listening(view=cluster) as api:
            for kind in ("before_promote", "after_promote", "before_demote"):
                status = status_for(api, STRANGER, "/citus", NOTICE | {"type": kind})
                assert status == (403 if kind == "before_demote" else 200)

    in_namespace(check)


@needs_network_namespace
def test_unknown_address_gets_consent_only_for_a_running_leader_and_moves_no_slot():
    body = FAILSAFE | {"name": "pg2", "slots": {"cdc": 7}}

    def check():
        with serving(replace(PLAIN, listen_host=MEMBER, listen_port=8008)) as leader:
            leader.publish(primary())
            with listening() as api:
                for address, slots in ((MEMBER, (("cdc", 7),)), (STRANGER, ())):
                    assert status_for(api, address, "/failsafe", body) == 200
                    assert api.daemon.next_message().slots == slots
                assert status_for(api, STRANGER, "/failsafe", FAILSAFE) == 403
                leader.publish(replica())
                assert status_for(api, STRANGER, "/failsafe", body) == 403
        with listening() as api:
            assert status_for(api, STRANGER, "/failsafe", body) == 403
        with listening(view=None) as api:
            assert status_for(api, STRANGER, "/failsafe", body) == 200

    in_namespace(check)


@needs_network_namespace
def test_second_address_of_a_member_may_send_only_requests_between_members():
    def check():
        route = f"route replace local {ADDRESS} dev lo table local src {LISTED}"
        subprocess.run(["ip", *route.split()], check=True)
        options = replace(PLAIN, listen_host=MEMBER, listen_port=8008)
        with (
            serving(options, view=view(at(ADDRESS, "pg1"))),
            listening(
                replace(PLAIN, allowlist=(MEMBER,), allowlist_include_members=True)
            ) as api,
        ):
            wait_for(
                "the inquiry", lambda: status_for(api, "", "/failsafe", FAILSAFE) == 200
            )
            assert api.daemon.emitted.queue[-1].caller.address == LISTED
            assert status_for(api, STRANGER, "/failsafe", FAILSAFE) == 403
            assert status_for(api, LISTED, "/reload") == 403

    in_namespace(check)


@needs_network_namespace
@pytest.mark.parametrize(
    ("receiver", "is_admitted"), [("127.0.0.1", True), (LISTED, False)]
)
def test_private_address_of_a_translated_member_admits_no_namesake(
    receiver, is_admitted
):
    body = json.dumps([receiver, STRANGER])

    def check():
        with http_responder(lambda request: (200, body)) as url:
            other = member("pg2", api_url=url, conn_url=None)
            with listening(view=view(other)) as api:
                wait_for(
                    "the inquiry",
                    lambda: (
                        (status_for(api, STRANGER, "/citus", NOTICE) == 200)
                        is is_admitted
                    ),
                )

    in_namespace(check)


@pytest.mark.parametrize(
    ("changes", "severities"),
    [
        ({"credentials": ACCOUNT}, []),
        ({"credentials": BasicCredentials("admin", "other")}, ["warning"]),
        ({"allowlist": (LISTED,)}, ["note"]),
    ],
)
def test_doctor_reports_a_member_that_rejects_this_host(changes, severities):
    with serving(replace(PLAIN, **changes)) as api:
        url = f"http://127.0.0.1:{api.port}/patroni"
        cluster = view(member("pg1", api_url=url, conn_url=None))
        findings = check_members(cluster, replace(CLIENT, credentials=ACCOUNT))
        assert [one.severity for one in findings] == severities


@needs_network_namespace
def test_members_of_other_citus_groups_stay_known_while_the_dcs_is_down():
    reads = []

    def read_groups(deadline):
        reads.append(deadline)
        if len(reads) > 1:
            raise DCSUnavailable("no quorum")
        return {1: view(at(MEMBER))}

    def check():
        with listening(view=None) as api:
            groups = GroupDirectory(SimpleNamespace(read_groups=read_groups))
            api.bridge.set_citus_groups(groups)
            wait_for("the first read", lambda: status_for(api, MEMBER) == 200)
            wait_for(
                "the second read",
                lambda: status_for(api, STRANGER) == 403 and len(reads) > 1,
            )
            assert status_for(api, MEMBER) == 200
            assert status_for(api, MEMBER, "/citus", NOTICE) == 200

    in_namespace(check)


@pytest.mark.parametrize(
    ("error", "status"), [(socket.EAI_AGAIN, 200), (socket.EAI_NONAME, 403)]
)
def test_listed_name_keeps_its_address_unless_dns_denies_it(monkeypatch, error, status):
    name, resolve, lookups = f"leader{-error}.example", socket.getaddrinfo, []

    def look_up(host, *arguments, **options):
        if host == name:
            lookups.append(host)
            if len(lookups) > 1:
                raise socket.gaierror(error, "failed")
        return resolve("127.0.0.1", *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    options = replace(PLAIN, allowlist=(name,))
    with serving(options, responder=respond_with(200, "Accepted")) as api:
        wait_for("the lookup at startup", lambda: lookups)
        wait_for(
            "a request after DNS has failed",
            lambda: (
                api.request("POST", "/failsafe", FAILSAFE).status == status
                and len(lookups) > 1
            ),
        )


@pytest.mark.parametrize("method", ["PUT", "PATCH"])
def test_masked_configuration_cannot_be_written_back(method):
    options = replace(PLAIN, credentials=ACCOUNT)
    headers = {"Authorization": ACCOUNT.authorization()}
    with serving(
        options,
        responder=respond_with(200, "done"),
        refuse_config=dynamic_configuration_error,
    ) as api:
        api.publish(primary(config=json.dumps(CONFIG)))
        shown = api.request("GET", "/config").document
        reply = api.request(method, "/config", shown, headers)
        assert reply.status == 400
        assert "postgresql.parameters.archive_command: has the mask" in reply.text
        assert "postgresql.pg_hba: has the mask" in reply.text
        decorated = {"postgresql": {"parameters": {"log_line_prefix": "*** %m "}}}
        for document in (CONFIG, decorated):
            assert api.request(method, "/config", document, headers).status == 200
