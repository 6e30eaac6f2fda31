"""Measure the outage that clients see on each path of docs/applications.md."""

from collections.abc import Iterator

from benchmarks.comparison_table import DATABASE, Figure, path_figure
from benchmarks.lost_host import lose_primary, make_primary
from tests.applications.paths import CONSUL_DNS, running_applications
from tests.applications.virtual_ip import forget_address
from tests.faults.consul_servers import ConsulOnHosts
from tests.faults.dcs_servers import DCSOnHosts


def measure_paths(
    dcs: type[DCSOnHosts], program: str | None
) -> Iterator[tuple[Figure, float]]:
    """Run one round on a new cluster. On Consul, only the path through its DNS is reported.

    The lost host is the first in the connection strings, which is libpq's worst case. It does
    not lead the DCS; `lost_dcs_leader` measures that case.
    """
    with running_applications(dcs, program) as applications:
        lab = applications.lab
        first = lab.scenario.members[0]
        lab.servers.move_leader_from(lab.hosts[first.name])
        make_primary(lab, first)
        applications.wait_until_connected(first)
        since, outage = lose_primary(lab, first)
        forget_address(first)
        successor = lab.scenario.wait_for_another_leader(first)
        outages = applications.wait_for_commits(successor, since)
    if dcs is not ConsulOnHosts:
        yield DATABASE, outage
    for (path, kind), seconds in outages.items():
        if (path == CONSUL_DNS) == (dcs is ConsulOnHosts):
            yield path_figure(path, kind), seconds
