"""The manual's recipe for Consul DNS leads every client to the new primary."""

import pytest

from tests.applications.host import missing_programs
from tests.applications.paths import CONSUL_DNS, running_applications
from tests.faults.consul_servers import ConsulOnHosts
from tests.faults.network import needs_namespaces
from tests.servers.consul import needs_consul

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    needs_consul,
    pytest.mark.skipif(
        bool(missing_programs()), reason=f"not installed: {missing_programs()}"
    ),
]


def test_no_client_hangs_after_a_silent_loss_of_the_leader():
    with running_applications(ConsulOnHosts) as applications:
        applications.wait_for_early_takeover()
        lost, since = applications.lose_leader()
        successor = applications.lab.scenario.wait_for_another_leader(lost)
        outages = applications.wait_for_commits(successor, since)
    assert (CONSUL_DNS, "waiting") in outages
