"""Configuration options and properties of the ZooKeeper and Exhibitor backends."""

from dataclasses import replace

from regnal.bridges.dcs.backend import (
    PASSWORD,
    TEXT_LIST,
    TLS,
    BackendBehavior,
    BackendModule,
    DCSBackend,
    InvalidPaths,
)
from regnal.bridges.schema.types import Boolean, Integer, Option, Section

_ZOOKEEPER = Section(
    {
        "hosts": replace(
            TEXT_LIST, description="The list of servers, as `host:port`. Required."
        ),
        "use_ssl": Option(Boolean(), default=False, description="Connect with TLS."),
        **TLS,
        "key_password": replace(
            PASSWORD, description="The password of the private key."
        ),
        "verify": Option(
            Boolean(), default=True, description="Verify the servers' certificates."
        ),
        "set_acls": Section(
            others=TEXT_LIST,
            description="The permissions on the cluster's keys, by principal.",
        ),
        "auth_data": Section(
            others=PASSWORD, description="The credentials, by authentication scheme."
        ),
    }
)


_EXHIBITOR = Section(
    {
        "hosts": replace(
            TEXT_LIST,
            description="The Exhibitor hosts, which report the ZooKeeper servers. Required.",
        ),
        "port": Option(
            Integer(minimum=1, maximum=65535),
            description="The Exhibitor port. Defaults to 8181.",
        ),
        "poll_interval": Option(
            Integer(minimum=1),
            default=300,
            description="The interval for polling Exhibitor, in seconds.",
        ),
    },
    without_variable=frozenset({"poll_interval"}),
)


_INVALID_PATHS = InvalidPaths(
    r"/\.\.?/|[^ -~\xa0-\ud7ff\uf900-\uffef]",
    "do not use control characters or emoji, or . or .. as a name",
)

ZOOKEEPER = DCSBackend(
    _ZOOKEEPER,
    BackendModule(
        "regnal.bridges.dcs.zookeeper.factory", "zookeeper", required_modules=("kazoo",)
    ),
    is_observable=True,
    behavior=BackendBehavior(restarts_leases=True),
    supports_takeover=True,
    addresses=("hosts",),
    port=2181,
    invalid_paths=_INVALID_PATHS,
    options_from_url=lambda url: {"hosts": [str(url)]},
    files=tuple(TLS),
    reloadable=frozenset(
        {"hosts", "cacert", "cert", "key", "key_password", "auth_data"}
    ),
)

EXHIBITOR = DCSBackend(
    _EXHIBITOR,
    BackendModule(
        "regnal.bridges.dcs.zookeeper.exhibitor",
        "exhibitor",
        required_modules=("kazoo",),
    ),
    behavior=BackendBehavior(restarts_leases=True),
    supports_takeover=True,
    addresses=("hosts",),
    port=8181,
    invalid_paths=_INVALID_PATHS,
    options_from_url=lambda url: {"hosts": [url.host], "port": url.port},
)
