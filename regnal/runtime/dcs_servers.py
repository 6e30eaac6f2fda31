"""Read from the configuration where the DCS servers are."""

from regnal.runtime.client_options import DCSOptions
from regnal.runtime.reachability import dcs_endpoints, dcs_ensemble
from regnal.verdict.model import DCSLayout

_PRODUCTS = {
    "consul": "Consul",
    "etcd": "etcd",
    "etcd3": "etcd",
    "nats_kv": "NATS",
    "raft": "Raft",
    "zookeeper": "ZooKeeper",
}


def dcs_layout(options: DCSOptions) -> DCSLayout:
    try:
        hosts, ensemble = dcs_endpoints(options), dcs_ensemble(options)
    except ValueError:
        return DCSLayout()  # the DCS client reports an invalid address
    return DCSLayout(
        _PRODUCTS.get(options.section, DCSLayout().product),
        tuple(one.host for one in hosts),
        tuple(one.host for one in ensemble),
    )
