"""The record in the dynamic configuration of where a bootstrap from a backup has ended."""

import json

from regnal.messages.cluster import ClusterView
from regnal.messages.postgres import BootstrapEnd

BOOTSTRAP_END_KEY = "bootstrap_end"


def parse_bootstrap_end(view: ClusterView | None) -> BootstrapEnd | None:
    """Return the record, or None if there is no valid one."""
    if view is None or view.config is None or BOOTSTRAP_END_KEY not in view.config:
        return None
    try:
        return BootstrapEnd.model_validate_json(
            json.dumps(json.loads(view.config)[BOOTSTRAP_END_KEY])
        )
    except ValueError, TypeError, KeyError, RecursionError:
        return None


def current_bootstrap_end(view: ClusterView | None) -> BootstrapEnd | None:
    """Return the record if it is about the cluster's present database system, or else None."""
    end = parse_bootstrap_end(view)
    return (
        end
        if view is not None and end is not None and end.system == view.initialize
        else None
    )
