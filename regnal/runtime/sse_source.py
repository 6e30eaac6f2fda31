"""Serve `GET /events` for a daemon or observer of release 0.3.0 after a package upgrade.

That release imports this path on the first request. A current process never loads this
file; see `UPGRADE_ADAPTERS` in `regnal.deprecated_imports`.
"""

from regnal.isolated_imports import import_isolated

ServedEvents = import_isolated("regnal.runtime.event_frames").ServedEvents
