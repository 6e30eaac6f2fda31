"""Configuration options and properties of the embedded Raft backend."""

from dataclasses import replace

from regnal.bridges.dcs.backend import PASSWORD, TEXT_LIST, BackendModule, DCSBackend
from regnal.bridges.schema.types import Option, Real, Section, Text

_SECONDS = Option(Real(minimum=0))


_OPTIONS = Section(
    {
        "self_addr": Option(
            Text(),
            description=(
                "This node's address, as `host:port`. If it is not set, the member does "
                "not vote."
            ),
        ),
        "partner_addrs": replace(
            TEXT_LIST,
            description="The other nodes. A new node needs only one that is running.",
        ),
        "bind_addr": Option(
            Text(),
            description=(
                "The address to listen on. Defaults to a loopback `self_addr`, or else to "
                "its port on all addresses."
            ),
        ),
        "data_dir": Option(
            Text(),
            description=(
                "The directory for the Raft log, which must survive a restart. Defaults "
                "to the working directory."
            ),
        ),
        "password": replace(
            PASSWORD,
            description=(
                "The password that encrypts Raft traffic. It must be the same on all nodes. "
                "Without it, a node accepts only the hosts of known nodes."
            ),
        ),
        "min_timeout": replace(
            _SECONDS,
            description=(
                "The minimum time before an unresponsive Raft leader is replaced."
            ),
        ),
        "max_timeout": replace(
            _SECONDS,
            description="The maximum time before an unresponsive Raft leader is replaced.",
        ),
        "connection_timeout": replace(
            _SECONDS,
            description="The time without traffic after which a connection is reestablished.",
        ),
        "append_entries_period": replace(
            _SECONDS,
            description=(
                "The Raft leader's heartbeat interval. It must be less than a third of "
                "`min_timeout`."
            ),
        ),
        "connection_retry_time": replace(
            _SECONDS, description="The delay between connection attempts."
        ),
        "leader_fallback_timeout": replace(
            _SECONDS,
            description="The time without a quorum after which the Raft leader steps down.",
        ),
    }
)


RAFT = DCSBackend(
    _OPTIONS,
    BackendModule(
        "regnal.bridges.dcs.raft.store", "raft", required_modules=("pysyncobj",)
    ),
    supports_takeover=True,
    addresses=("self_addr", "partner_addrs"),
)
