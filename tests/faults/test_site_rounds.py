"""A stretched cluster loses the leader's site."""

from pathlib import Path

import pytest

from tests.faults.network import needs_namespaces, needs_wirefilter
from tests.faults.site_rounds import running_sites
from tests.servers.etcd import needs_etcd

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    needs_wirefilter,
    needs_etcd,
]


def test_other_site_takes_over_and_loses_no_rows(tmp_path: Path) -> None:
    with running_sites("2+1", tmp_path) as run:
        run.move_leader_to("east")
        run.run_site_round("power", has_dcs_leader=False)
        run.run_site_round("isolation", has_dcs_leader=True)
        assert all(one.passed for one in run.rounds), run.rounds
