"""Serve `GET /events` for a daemon or observer of release 38cfe64 after a package upgrade.

That release imports this path on the first request. A current process never loads this
file; see `UPGRADE_ADAPTERS` in `regnal.deprecated_imports`.
"""

from regnal.isolated_imports import import_isolated

# The caller passes its arguments by position, and its query and frame classes have the
# same fields as the current ones.
ServedEvents = import_isolated("regnal.runtime.event_frames").ServedEvents
