"""Sending a worker's notices to a stand-in for the coordinator."""

import base64
import json
import threading
from types import SimpleNamespace

import pytest

from regnal.actors.shared.citus_notices import build_notice
from regnal.bridges.citus.groups import GroupDirectory
from regnal.bridges.citus.notifier import Notifier
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.http.options import BasicCredentials, ClientOptions
from regnal.messages.settings import CitusGroup
from tests.actors.builders import member, settings, view
from tests.servers.http_responder import http_responder
from tests.waiting import TIMEOUT

WORKER = settings("w1", citus=CitusGroup(group=2, database="app"))
NOTICE = build_notice(WORKER, "before_demote").model_copy(update={"wait": TIMEOUT})


class Groups:
    """A DCS with a coordinator at `url`, or without a leader if that is None."""

    def __init__(self, url):
        self.url, self.is_down = url, False

    def read_groups(self, deadline):
        if self.is_down:
            raise DCSUnavailable("no quorum")
        leader = member("c1", api_url=f"{self.url}/patroni")
        return {0: view(leader, leader=self.url and "c1")}


def notifier(dcs):
    client = ClientOptions(
        BasicCredentials("admin", "pw"), False, None, None, None, None
    )
    hybrid_clock = SimpleNamespace(export=lambda: "stamp")
    return Notifier(GroupDirectory(dcs), lambda: client, boottime, hybrid_clock)


def test_notice_has_patronis_format_and_reaches_the_last_known_leader_without_the_dcs():
    requests = []
    with http_responder(lambda request: requests.append(request) or (200, "OK")) as url:
        dcs = Groups(url)
        sender = notifier(dcs)
        for dcs.is_down in (False, True):
            outcome = sender.send(NOTICE)
            assert (outcome.coordinator, outcome.error) == ("c1", None)
    assert [one.line for one in requests] == ["POST /citus"] * 2
    assert (
        requests[0].headers["authorization"]
        == f"Basic {base64.b64encode(b'admin:pw').decode()}"
    )
    assert json.loads(requests[0].body, parse_float=str) == {
        "type": "before_demote",
        "group": 2,
        "leader": "w1",
        "timeout": 30,
        "cooldown": 10,
    }


@pytest.mark.parametrize(
    ("is_down", "error"), [(False, "has no leader"), (True, "no quorum")]
)
def test_unknown_coordinator_is_reported(is_down, error):
    dcs = Groups(None)
    dcs.is_down = is_down
    assert error in notifier(dcs).send(NOTICE).error


def test_rejection_is_reported():
    with http_responder(lambda request: (401, "not authenticated")) as url:
        assert notifier(Groups(url)).send(NOTICE).error == "HTTP 401: not authenticated"


def test_silent_coordinator_does_not_block_the_worker():
    released = threading.Event()
    with http_responder(lambda request: (200, str(released.wait(TIMEOUT)))) as url:
        outcome = notifier(Groups(url)).send(NOTICE.model_copy(update={"wait": 0.1}))
        released.set()
    assert outcome.error.startswith("no response within")
