"""Open the configured DCS as a client that is not a cluster member."""

from regnal.bridges.dcs.interface import DCS
from regnal.messages.base import Seconds
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.open_dcs import open_dcs

TTL: Seconds = 30.0
"""The TTL for keys that must be renewed. The DCS client requires a value, but regnalctl
does not use it.
"""


def open_cluster_dcs(options: DCSOptions) -> DCS:
    """Open the DCS without a member identity. Raise DCSMisconfigured if its options
    are invalid.
    """
    return open_dcs(
        options.section,
        options.options,
        namespace=options.namespace,
        scope=options.scope,
        group=options.group,
        member=None,
        ttl=TTL,
    )
