"""DCS access for regnalctl, in which every call has a timeout and every failure becomes
a readable error.
"""

import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import (
    AlarmDCS,
    DCSDenied,
    DCSMisconfigured,
    DCSUnavailable,
    DCSUnsupported,
    FailoverDraft,
    KeyResult,
    LeaseResult,
)
from regnal.bridges.dcs.read_timeout import DEFAULT_RETRY_TIMEOUT
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import ClusterView, FailsafeMember, LeaderStatus, Revision
from regnal.operations.errors import CommandError
from regnal.runtime.client_options import DCSOptions

CALL_TIMEOUT: Seconds = 10.0
"""Minimum timeout for one DCS call, within which the client tries all endpoints. It
covers a leader election within the DCS, or the four round trips of a first call to a
slow etcd.
"""

GRACE: Seconds = 2.0
"""Additional time after the timeout before a stuck DCS client is abandoned."""

ALARM_TIMEOUT: Seconds = 1.0
"""Timeout for the DCS's alarms, which only add to a result that is already known."""


class CtlDCS(Protocol):
    """The DCS operations that regnalctl needs. bridges/dcs/interface.py specifies them."""

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView: ...

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]: ...

    def write_config(
        self, document: JsonText, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult: ...

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult: ...

    def write_status(
        self, status: LeaderStatus, include_optime: bool, deadline: Instant
    ) -> KeyResult: ...

    def delete_cluster(self, deadline: Instant) -> None: ...

    def list_scopes(self, deadline: Instant) -> set[str]: ...

    def close(self) -> None: ...

    def take_initialize(self, value: str, deadline: Instant) -> KeyResult: ...

    def confirm_initialize(
        self, value: str, deadline: Instant, replacing: str = ""
    ) -> KeyResult: ...

    def write_failsafe(
        self, members: tuple[FailsafeMember, ...], deadline: Instant
    ) -> KeyResult: ...

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult: ...

    def acquire_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult: ...


DCSOpener = Callable[[DCSOptions], CtlDCS]


@dataclass
class ClusterDCSClient:
    """The DCS client for one cluster. It connects on first use and raises failures as
    CommandError.
    """

    options: DCSOptions
    opener: DCSOpener
    retry_timeout: Seconds = DEFAULT_RETRY_TIMEOUT
    """The time that the members allow the DCS. A call gets at least as long."""

    _dcs: CtlDCS | None = field(default=None, init=False)

    def read(self) -> ClusterView:
        """Return a snapshot of the cluster from a quorum read, which fails if the DCS
        has lost its quorum.
        """
        return self._call(lambda dcs, deadline: dcs.read(deadline, consistent=True))

    def read_groups(self) -> dict[int, ClusterView]:
        """Return a snapshot of each Citus group of the scope, ordered by group."""
        return self._call(lambda dcs, deadline: dcs.read_groups(deadline))

    def read_cluster_or_groups(self) -> dict[int | None, ClusterView]:
        """Return the snapshots by group. A scope without members of its own yields its Citus
        groups if it has any, unless the client is for one group.
        """
        group, view = self.options.group, self.read()
        groups = self.read_groups() if group is None and not view.members else {}
        return dict(groups.items()) or {group: view}

    def write_config(self, document: JsonText, if_revision: Revision | None) -> bool:
        """Write the `config` key by compare-and-swap. Return False if it was changed
        concurrently.
        """
        return self._call(
            lambda dcs, deadline: dcs.write_config(document, if_revision, deadline)
        ).written

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None
    ) -> bool:
        """Write the `failover` key by compare-and-swap. Return False if it was changed
        concurrently.
        """
        return self._call(
            lambda dcs, deadline: dcs.write_failover(draft, if_revision, deadline)
        ).written

    def write_status(self, status: LeaderStatus) -> None:
        """Overwrite the `status` key that the last leader published."""
        self._call(lambda dcs, deadline: dcs.write_status(status, False, deadline))

    def take_initialize(self, system_identifier: str) -> bool:
        """Create the `initialize` key. Return False if it already exists."""
        return self._call(
            lambda dcs, deadline: dcs.take_initialize(system_identifier, deadline)
        ).written

    def replace_initialize(self, system_identifier: str, replacing: str) -> bool:
        """Write the `initialize` key. Return False if it has neither of these values."""
        return self._call(
            lambda dcs, deadline: dcs.confirm_initialize(
                system_identifier, deadline, replacing
            )
        ).written

    def clear_failsafe(self) -> None:
        self._call(lambda dcs, deadline: dcs.write_failsafe((), deadline))

    def take_leader(self, name: MemberName, document: JsonText, ttl: Seconds) -> bool:
        """Write the member's key and acquire the leader key for it. Return False if
        another member is the leader.
        """
        self._call(
            lambda dcs, deadline: dcs.touch_member(name, document, ttl, deadline)
        )
        return self._call(
            lambda dcs, deadline: dcs.acquire_leader(name, ttl, deadline)
        ).granted

    def delete_cluster(self) -> None:
        self._call(lambda dcs, deadline: dcs.delete_cluster(deadline))

    def list_scopes(self) -> set[str]:
        """Return the names of all clusters in the namespace."""
        return self._call(lambda dcs, deadline: dcs.list_scopes(deadline))

    def find_write_blocker(self) -> str | None:
        """Return why the DCS rejects writes, or None if that is not known. Call this after
        `read`.
        """
        dcs: object = self._dcs
        if not isinstance(dcs, AlarmDCS):
            return None
        try:
            return dcs.find_write_blocker(boottime() + ALARM_TIMEOUT)
        except DCSUnavailable:
            return None

    def close(self) -> None:
        """Disconnect. A later call connects again."""
        if (dcs := self.detach()) is not None:
            dcs.close()

    def detach(self) -> CtlDCS | None:
        """Give up the connection, if there is one. The caller must close it."""
        dcs, self._dcs = self._dcs, None
        return dcs

    def _call[T](self, call: Callable[[CtlDCS, Instant], T]) -> T:
        timeout = max(CALL_TIMEOUT, self.retry_timeout)

        def work() -> T:
            if self._dcs is None:
                self._dcs = self.opener(self.options)
            return call(self._dcs, boottime() + timeout)

        try:
            return _run_with_timeout(work, timeout + GRACE)
        except (DCSMisconfigured, DCSUnsupported) as error:
            raise CommandError(str(error)) from error
        except DCSDenied as error:
            raise self._error(error, "check the credentials in that section") from error
        except DCSUnavailable as error:
            remedy = "check that it runs, and that this address is the right one"
            raise self._error(error, remedy) from error

    def _error(self, error: Exception, remedy: str) -> CommandError:
        section = self.options.section
        addresses = format_endpoints(self.options.options)
        return CommandError(
            f"No response from the DCS {section}{addresses}: {error}; {remedy}"
        )


def is_dcs_outage(error: CommandError) -> bool:
    """Return True if `ClusterDCSClient` raised `error` because the DCS did not respond."""
    return isinstance(error.__cause__, DCSUnavailable)


def _run_with_timeout[T](work: Callable[[], T], timeout: Seconds) -> T:
    """Run `work` in a daemon thread and return its result. If it times out, abandon the
    thread and raise DCSUnavailable.
    """
    outcome: list[T] = []
    failure: list[BaseException] = []

    def run() -> None:
        try:
            outcome.append(work())
        except BaseException as error:  # noqa: BLE001 - re-raised by the calling thread
            failure.append(error)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    thread.join(timeout)
    if failure:
        raise failure[0]
    if not outcome:
        raise DCSUnavailable(f"its client was stuck for {timeout:g} seconds")
    return outcome[0]


def format_endpoints(options: Mapping[str, Any]) -> str:
    """Return the section's endpoints as ` (host:port, ...)` for an error message, or an
    empty string if it lists none.
    """
    for name in ("hosts", "host", "url", "proxy", "srv", "partner_addrs", "self_addr"):
        value = options.get(name)
        if value:
            text = value if isinstance(value, str) else ", ".join(map(str, value))
            return f" ({text})"
    return ""
