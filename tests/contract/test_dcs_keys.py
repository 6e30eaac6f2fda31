"""The DCS keys, as confd, vip-manager and Patroni members read them.

DCS-01, P-DCS, OPS-06: docs/wire-contract.md 2.
"""

import pytest

from tests.contract.comparison import assert_eventually_equal
from tests.contract.keys import documents
from tests.contract.product import SCOPE, ProductCluster
from tests.servers.etcd import EtcdCluster

pytestmark = pytest.mark.server


def test_dcs_keys_match_patroni(
    etcd: EtcdCluster, regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    def keys(side: ProductCluster) -> dict[str, object]:
        return documents(etcd.below(f"/{side.name}/{SCOPE}/"))

    assert_eventually_equal(lambda: (keys(regnal_cluster), keys(patroni_cluster)))
    expected = {"leader", "config", "initialize", "status", "members/a", "members/b"}
    assert expected <= set(keys(regnal_cluster))
