"""The verdict of a real cluster with etcd on each host, while one of the hosts is down."""

import pytest
import urllib3

from tests.faults.lab import running_lab
from tests.faults.network import needs_namespaces
from tests.servers.variations import Variation

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces]


def test_a_lost_member_is_absent_until_it_is_retired():
    def modify(member, document):
        document["bootstrap"]["dcs"] |= {"takeover_after": 2}

    with running_lab(
        modify=modify, synchronous=True, variations={Variation.COLOCATED_DCS}
    ) as lab:
        scenario, first = lab.scenario, lab.scenario.members[0]

        def reports(text):
            url = lab.cluster.url(scenario.leader(), "metrics")
            return text in urllib3.request("GET", url, timeout=5).data.decode()

        def is_safe():
            return not reports("regnal_cluster_finding")

        scenario.wait("a safe cluster", is_safe)
        assert "Verdict" not in scenario.ctl("list")
        lost = next(one for one in scenario.replicas() if one is not first)
        lab.lose_host(lost)
        scenario.wait("the absence", lambda: reports('code="MEMBER_ABSENT"'))
        scenario.wait("the lost majority", lambda: reports('code="DCS_MAJORITY"'))

        # The next leader's daemon starts after the member's key has gone.
        (standby,) = (
            one for one in scenario.members if one not in (lost, scenario.leader())
        )
        lab.cluster.stop_daemon(standby)
        lab.cluster.start(standby)
        scenario.wait("the standby", lambda: reports('code="DCS_MAJORITY"'))
        scenario.wait(
            "a switchover",
            lambda: lab.cluster.ctl("switchover", "--force").returncode == 0,
        )
        scenario.wait("the new leader", lambda: scenario.leader() is standby)
        scenario.wait_for_commits()
        scenario.wait("its report", lambda: reports('code="DCS_MAJORITY"'))
        listed = scenario.ctl("list")
        assert f" - {lost.name}: is absent" in listed
        assert "If the leader's host is lost: no automatic failover" in listed

        # etcd still counts the server of a retired member.
        scenario.ctl("edit-config", "--force", "-s", f"retired_members=[{lost.name}]")
        scenario.wait("the retirement", lambda: not reports('code="MEMBER_ABSENT"'))
        assert reports('code="DCS_SERVER_DOWN"')
        assert "host is lost: no automatic failover" in scenario.ctl("list")

        lab.network.heal()
        lab.servers.clear_faults()
        scenario.wait("a safe cluster", is_safe)
        assert lost.name not in scenario.ctl("list").partition("Last change")[0]
