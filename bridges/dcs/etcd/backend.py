"""Configuration options and properties of the etcd backends (API v2 and v3)."""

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
from regnal.bridges.schema.types import Boolean, Choice, Integer, Option, Section, Text

_USERNAME = Option(Text(), description="The user name for authentication.")

_OPTIONS = Section(
    {
        "host": Option(
            Text(),
            description=(
                "One server, as `host:port`. One of `host`, `hosts`, `url`, `proxy` and `srv` "
                "is required."
            ),
        ),
        "hosts": replace(TEXT_LIST, description="The list of servers."),
        "port": Option(
            Integer(minimum=1, maximum=65535),
            description="The port for servers listed without one. Defaults to 2379.",
        ),
        "url": Option(Text(), description="One server, as a URL."),
        "proxy": Option(
            Text(), description="The URL of a proxy. No other servers are contacted."
        ),
        "srv": Option(
            Text(), description="A domain whose SRV records list the servers."
        ),
        "srv_suffix": Option(Text(), description="A suffix for the SRV service names."),
        "use_proxies": Option(
            Boolean(),
            default=False,
            description="Use only the configured servers, without discovering others.",
        ),
        "protocol": Option(
            Choice(("http", "https")),
            default="http",
            description="The protocol for servers that are not given as URLs.",
        ),
        "username": _USERNAME,
        "password": replace(PASSWORD, description="The password for authentication."),
        **TLS,
    }
)


def _build_backend(bridge: BackendModule) -> DCSBackend:
    """Return the backend description for one etcd API version, with the properties that
    v2 and v3 have in common.
    """
    return DCSBackend(
        _OPTIONS,
        bridge,
        is_observable=True,
        behavior=BackendBehavior(has_identity=True),
        addresses=("host", "hosts", "url", "proxy", "srv"),
        port=2379,
        files=tuple(TLS),
        reloadable=frozenset(_OPTIONS.entries),
        former_names={"discovery_srv": "srv", "srv_domain": "srv"},
    )


# API v2 uses basic authentication, in which a colon ends the user name.
_BASIC_USERNAME = replace(_USERNAME, kind=Text(forbidden=":"))

ETCD = replace(
    _build_backend(
        BackendModule(
            "regnal.bridges.dcs.etcd2.store", "etcd", required_modules=("etcd",)
        )
    ),
    section=Section({**_OPTIONS.entries, "username": _BASIC_USERNAME}),
    invalid_paths=InvalidPaths(
        r"/\.\.?/|^/members/_",
        "do not use . or .. as a name, and do not start a member's name with _",
    ),
)

ETCD3 = replace(
    _build_backend(BackendModule("regnal.bridges.dcs.etcd3.store", "etcd3")),
    supports_takeover=True,
    behavior=BackendBehavior(
        has_one_lease=True, restarts_leases=True, has_identity=True
    ),
)
