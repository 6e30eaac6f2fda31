"""Maintain the list of incidents in an observer's journal, and refresh it after each
change.

The list comes from `regnal explain --list`, run in a separate process
(`explain_process.py`), so that the status page and the command line agree.
"""

import logging
import threading
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from pydantic_core import from_json

from regnal.messages.base import Command, Message, Seconds, WallTime
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.observer import StoreDelayed
from regnal.messages.settings import ConfigurationApplied
from regnal.runtime.explain_process import (
    EXPLAIN_COMMAND,
    lookback_start,
    run_low_priority,
)

logger = logging.getLogger(__name__)

REFRESH_DELAY: Seconds = 5.0
"""Delay before a refresh. Most events of an incident arrive within this time."""

MAXIMUM_LISTED = 100
"""Number of recent incidents that are listed. The journal retains all of them."""


class ObservedIncidents:
    """The bridge that keeps an observer's incident list current (see
    `bridges.interface.Bridge`).
    """

    name: PartName = "incident_list"
    performs: tuple[type[Command], ...] = ()

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._incidents: tuple[dict[str, Any], ...] = ()
        self._refreshed_at: WallTime | None = None
        self._cluster: object = None
        self._changed = threading.Event()
        self._changed.set()  # an earlier journal may exist
        self._stopping = threading.Event()
        self._thread = threading.Thread(
            target=self._run, name="incident-list", daemon=True
        )

    @property
    def incidents(self) -> tuple[dict[str, Any], ...]:
        """Return the incidents in the format of `regnal explain --list -f json`, newest
        first.
        """
        return self._incidents

    def start(self) -> None:
        self._thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def stop(self) -> None:
        self._stopping.set()
        self._changed.set()
        self._thread.join()

    def receive(
        self, part: PartName, envelope: Envelope[Message], step: object
    ) -> None:
        """Schedule a refresh if the message indicates a relevant change (see
        `regnal.runtime.bus.Listener`).
        """
        message = envelope.message
        if isinstance(message, ClusterObserved):
            older, self._cluster = self._cluster, _stable_part(message.view)
            if self._cluster == older:
                return
        elif isinstance(message, StoreDelayed | ConfigurationApplied):
            return
        self._changed.set()

    def _run(self) -> None:
        while self._changed.wait() and not self._stopping.wait(REFRESH_DELAY):
            self._changed.clear()
            try:
                self._refresh()
            except Exception:  # top level of the thread
                logger.exception(
                    "Could not list the incidents; will retry after the next change."
                )

    def _refresh(self) -> None:
        """Refresh the list, reading from shortly before the previous refresh or the
        latest incident, which may have continued.
        """
        refreshed_at = datetime.now(UTC).isoformat()
        last = self._incidents[0]["began"] if self._incidents else None
        start_times = [] if self._refreshed_at is None else [self._refreshed_at]
        if start_times and last is not None:
            start_times.append(datetime.fromtimestamp(last, UTC).isoformat())
        since = lookback_start(min(start_times)) if start_times else None
        result = run_low_priority(
            (
                *EXPLAIN_COMMAND,
                *("--list", "--format=json"),
                *(() if since is None else (f"--since={since}",)),
                str(self._directory),
            ),
            self._stopping,
            may_download=False,
        )
        if self._stopping.is_set():
            return
        if result.status != 0:
            logger.warning("The incidents could not be listed: %s", result.error)
            return
        found = from_json(result.output)
        names = {one["name"] for one in found}
        reread_from = (
            0.0 if since is None else datetime.fromisoformat(since).timestamp()
        )
        older = (
            one
            for one in self._incidents
            if one["began"] < reread_from and one["name"] not in names
        )
        known = sorted((*older, *found), key=lambda one: one["began"], reverse=True)
        self._incidents = tuple(known[:MAXIMUM_LISTED])
        self._refreshed_at = refreshed_at


def _stable_part(view: ClusterView) -> object:
    """Return the parts of a snapshot that stay constant in a stable cluster."""
    members = ((m.name, m.role, m.state, m.timeline) for m in view.members)
    return view.leader_name, view.failover, tuple(members)
