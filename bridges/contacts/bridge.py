"""Check the DCS servers and the other members once per `loop_wait`, and report each change.

The checks have their own thread, and nothing waits for them, not even the daemon's shutdown. A
failure counts only if it repeats with a longer timeout, because slow is not dead. The leader checks
the DCS servers. The others do so only while its key has no result, as under Patroni.
"""

import logging
import threading
from contextlib import suppress
from math import inf

from regnal.bridges.contacts.dcs_servers import check_dcs_servers
from regnal.bridges.contacts.members import MemberContacts
from regnal.bridges.dcs.interface import AlarmDCS, DCSUnavailable, InspectableDCS
from regnal.bridges.interface import Clock, Emitter
from regnal.messages.base import Command, Instant, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.contacts import ContactsChecked, DCSServers
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.settings import Settings

TIMEOUTS: tuple[Seconds, ...] = (2.0, 4.0)
"""The timeouts of a request and of its repetition."""

SETTLE_TIME: Seconds = 1.0
"""Delay of a round after a change of the members, so as not to compete with an election."""

ALARM_INTERVAL: Seconds = 60.0
"""Time between two requests for the DCS's alarms. Each makes every server write to disk."""

logger = logging.getLogger(__name__)


class ContactsBridge:
    name: PartName = "contacts"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        settings: Settings,
        members: MemberContacts,
        dcs: object,
        emitter: Emitter,
        clock: Clock,
    ) -> None:
        self._settings = settings
        self._members = members
        self._dcs = dcs
        self._emitter = emitter
        self._clock = clock
        self._view: ClusterView | None = None
        self._reported = ContactsChecked()
        self._alarms_due_at: Instant = -inf
        self._has_changed = threading.Event()
        self._stopping = threading.Event()
        self.write_blocker: str | None = None
        """The reason why the DCS rejects writes, or None if none is known. No key can show it."""

    def start(self) -> None:
        threading.Thread(target=self._run, name="contacts", daemon=True).start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(f"{self.name} performs no commands")

    def stop(self) -> None:
        self._stopping.set()
        self._has_changed.set()

    def reconfigure(self, settings: Settings, members: MemberContacts) -> None:
        self._settings, self._members = settings, members
        self._has_changed.set()

    def observe(self, view: ClusterView) -> None:
        """Note a snapshot, and bring the next round forward if a result may be obsolete."""
        before, self._view = self._view, view
        if before is None or _membership(before) != _membership(view):
            self._has_changed.set()

    def _run(self) -> None:
        while True:
            if self._has_changed.wait(self._settings.loop_wait):
                self._stopping.wait(SETTLE_TIME)
            self._has_changed.clear()
            if self._stopping.is_set():
                return
            try:
                self._check()
            except Exception:  # top level of the thread
                logger.exception("Could not check the DCS servers and the members.")
                self._report(ContactsChecked())

    def _check(self) -> None:
        view, own = self._view, self._settings.name
        if view is None:
            return
        others = [one for one in view.members if one.name != own and one.api_url]
        leader = view.leader_member
        is_reporter = leader is None or leader.name == own or not leader.dcs_servers
        servers = self._check_servers() if is_reporter else None
        self._report(self._reported.model_copy(update={"dcs_servers": servers}))
        unreachable = self._members.check(others, self._clock(), TIMEOUTS)
        self._report(ContactsChecked(dcs_servers=servers, unreachable=unreachable))
        self._check_alarms()

    def _check_servers(self) -> DCSServers | None:
        found = None
        if isinstance(self._dcs, InspectableDCS):
            known = self._reported.dcs_servers
            for timeout in TIMEOUTS:
                found = check_dcs_servers(self._dcs, timeout)
                if found == known or (found is not None and not found.down):
                    break
        return found

    def _check_alarms(self) -> None:
        now = self._clock()
        is_due = self.write_blocker is not None or now >= self._alarms_due_at
        if is_due and isinstance(self._dcs, AlarmDCS):
            self._alarms_due_at, blocker = now + ALARM_INTERVAL, None
            with suppress(DCSUnavailable):
                blocker = self._dcs.find_write_blocker(
                    now + self._settings.retry_timeout
                )
            self.write_blocker = blocker

    def _report(self, checked: ContactsChecked) -> None:
        if checked != self._reported and not self._stopping.is_set():
            self._reported = checked
            self._emitter.emit(checked)


def _membership(view: ClusterView) -> object:
    members = [(one.name, one.api_url, one.state) for one in view.members]
    return view.leader_name, members
