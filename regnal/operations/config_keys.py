"""Update the entries that regnalctl stores in the dynamic configuration, such as the
record of a roll.

Both Regnal and Patroni members preserve these entries, and the journals record each
change.
"""

import json
from collections.abc import Callable
from typing import Any

from regnal.messages.cluster import ClusterView
from regnal.operations.errors import CommandError
from regnal.operations.session import ClusterHandle
from regnal.operations.settings import dynamic_configuration

MAXIMUM_ATTEMPTS = 5


def update_config_entry(
    cluster: ClusterHandle,
    key: str,
    change: Callable[[object], dict[str, Any] | None],
    precondition: Callable[[ClusterView], None] | None = None,
) -> None:
    """Update one entry of the dynamic configuration by compare-and-swap, retrying on
    conflict.

    `change` receives the current value, or None if there is none. It returns the new
    value, or None to remove the entry. `precondition` receives the snapshot that the
    write replaces, and raises an exception to prevent the write. Raise
    CommandError on failure.
    """
    for _ in range(MAXIMUM_ATTEMPTS):
        view = cluster.read()
        document = dynamic_configuration(view)
        if document is None:
            raise CommandError(
                f"The cluster {cluster.scope} has no configuration in the DCS"
            )
        if precondition is not None:
            precondition(view)
        changed = change(document.pop(key, None))
        if changed is not None:
            document[key] = changed
        text = json.dumps(document, separators=(",", ":"))
        if cluster.dcs.write_config(text, view.config_revision):
            return
    raise CommandError("The configuration is being changed concurrently: try again")
