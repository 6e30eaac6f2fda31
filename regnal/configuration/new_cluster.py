"""The synchronous mode of a cluster that Regnal creates.

The mode is written to the DCS with the first configuration, and is not the option's default.
A cluster that exists without the key therefore stays asynchronous, as it is under Patroni.
"""

from typing import Literal

from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.merge import merge
from regnal.configuration.settings import make_settings
from regnal.configuration.tree import Document


def choose_new_cluster_mode(local: Document) -> Literal["on", "quorum"] | None:
    """Return the mode, or None if the local configuration decides how commits wait."""
    initial = local.get("bootstrap", {}).get("dcs", {})
    settings, _ = make_settings(merge(initial, local), "{}", "{}")
    if "synchronous_mode" in initial or settings.synchronous_standby_names:
        return None
    dcs = selected_dcs(local)
    return DCS_TYPES[dcs].new_cluster_mode if dcs else "quorum"
