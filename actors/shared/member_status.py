"""The state and role that this member publishes to other members and clients.

The values of `role` and `state` are those of docs/wire-contract.md, section 1.
`member_status_update.py` updates the status, and `member_problems.py` derives its problems.
"""

from dataclasses import field
from typing import Literal

from regnal.actors.facts import Facts
from regnal.actors.shared.member_service import ServiceReport
from regnal.messages.availability import (
    ClientOperation,
    LoginChecked,
)
from regnal.messages.backups import BackupsObserved
from regnal.messages.base import Bytes, JsonText, Timeline
from regnal.messages.contacts import ContactsChecked
from regnal.messages.frozen import frozen
from regnal.messages.operations import (
    Phase,
)
from regnal.messages.postgres import (
    PostgresStatus,
    SlotRefused,
    SynchronousStandbysRefused,
)
from regnal.messages.reasons import (
    Reason,
    because,
)
from regnal.messages.risks import RisksChecked
from regnal.messages.service import Obstacle
from regnal.messages.slots import SlotReadiness

LARGE_REPLAY_BACKLOG: Bytes = 16 << 20
"""Replay backlog that is considered large: one WAL segment, typically 0.1 s of replay."""

_WITHOUT_DATA: tuple[Phase, ...] = ("absent", "cloning", "bootstrapping", "removing")
_WITHOUT_OWN_WAL: tuple[Phase, ...] = (*_WITHOUT_DATA, "rewinding")
_RUNNING: tuple[Phase, ...] = (
    "unknown",
    "primary",
    "checkpointing",
    "stopping",
    "restarting",
    "promoting",
)


@frozen
class MemberStatus(Facts):
    """The published status of this member's PostgreSQL, and the requests that affect
    it.
    """

    postgres: PostgresStatus | None = None
    """The last observed status, updated with changes that are known to have happened
    since.
    """

    state: str | None = None
    """The state reported by the PostgreSQL supervisor, or None before its first report."""

    server: Literal["primary", "standby"] | None = None
    """The server's role, or its last role if it is stopped; None if unknown."""

    demoting: bool = False
    """True if the primary was asked to stop accepting writes and has not been started
    since.
    """

    checkpoint_due: Timeline | None = None
    """Timeline that needs a checkpoint before other members may rewind from this one."""

    scheduled_restart: JsonText | None = None
    barred: bool = False
    """True if the incident policy makes this member ineligible for promotion."""

    hold: Reason | None = None
    """The reason why automatic failover to this member is suspended, or None if it is not."""

    lags_too_far: bool = False
    """True if `maximum_lag_on_failover` rules out this standby (`dcs_watcher/own_lag.py`)."""

    fencing_failure: Reason | None = None
    """The reason why a primary could not be fenced here, or None if no problem is known."""

    failure: Reason | None = None
    """The reason why the last PostgreSQL operation failed, or None if none failed since the last
    success.
    """

    delay: Reason | None = None
    """The reason why the current PostgreSQL operation waits, or None if it does not."""

    slow_operation: Reason | None = None
    """What a long PostgreSQL command waits for, or None if no command takes long."""

    promotion_failure: Reason | None = None
    """The reason why the last promotion failed, or None if this member has not yielded
    leadership for that reason.
    """

    refused_slot: SlotRefused | None = None
    """The last failure to create a replication slot, or None if there was none."""

    refused_names: SynchronousStandbysRefused | None = None
    """The server's last failure to set synchronous_standby_names, or None if there is none
    or the value has taken effect since.
    """

    unfit: Reason | None = None
    """The reason why this member does not replace a leader that is gone."""

    leaving: bool = False
    """True if PostgreSQL is about to be stopped or restarted deliberately."""

    slots_at_risk: tuple[SlotReadiness, ...] = ()
    """Logical slots that would be lost or unusable if this member became the leader."""

    checks: RisksChecked | None = None
    """The results of the periodic checks, or None if they have never found anything."""

    contacts: ContactsChecked | None = None
    """The DCS servers and the unreachable members, or None if nothing was ever reported."""

    citus_problems: tuple[Reason, ...] = ()
    asks_to_be_replaced: bool = False
    """True if this standby is waiting to be replaced as a synchronous standby before it
    stops.
    """

    reinitialize_delay: Reason | None = None
    """The reason why a requested reinitialization has not started, or None."""

    last_words: Reason | None = None
    """The reason why the local primary is stopping or has exited; None if it is running normally.

    Other members record the reason, in case this member's journal is lost with its
    host.
    """

    service: ServiceReport = field(default_factory=ServiceReport)
    """What the clients of the local primary experience. A standby has no such record."""

    clients_miss: ClientOperation | None = None
    """The client operation (such as connecting or querying) that hangs on the local
    PostgreSQL, or None if clients are served.
    """

    login: LoginChecked | None = None
    """The last change in the result of the login check, or None if no login has failed."""

    reload_problem: Reason | None = None
    """The reason why PostgreSQL would ignore a reload, or None if none is known."""

    upstream_refusal: Reason | None = None
    """The reason why this standby cannot stream from its upstream, or None if none is known."""

    dcs_rejection: Reason | None = None
    """What the DCS rejected with the last write of the member key, or None."""

    lease_decides: Reason | None = None
    """The reason why an early takeover was impossible at the last check; None if possible or
    unchecked.
    """

    backups: BackupsObserved | None = None
    """The last observed backup status, or None if backups are not monitored or not yet
    polled.
    """

    @property
    def is_known(self) -> bool:
        """Return True once the settings and a PostgreSQL status are available for
        publishing.
        """
        return self.settings is not None and self.postgres is not None

    @property
    def refuses_every_client(self) -> bool:
        """Return True if no new client can log in to the running server."""
        recorded = self.service.obstructed
        if recorded is not None and recorded.refuses_every_client:
            return True
        # A standby has no record, and in that of a primary a stall hides a refusal.
        login = self.login if self.login_failure else None
        return login is not None and login.affects_every_client

    @property
    def obstacle(self) -> Obstacle | None:
        """Return why the primary is not known to serve its clients, or None if it is known to,
        the obstacle is too recent to report, or no primary runs.
        """
        if self.service.has_primary:
            recorded = self.service.obstructed
            return recorded.obstacle if recorded else None
        # The record begins with the first query that succeeds.
        is_silent = (
            self.postgres is not None and self.postgres.process == "unresponsive"
        )
        return "no_response" if self.phase == "primary" and is_silent else None

    @property
    def login_failure(self) -> Reason | None:
        login, found = self.login, self.postgres
        if login is None or found is None or found.process == "absent":
            return None
        reason = login.reason if login.postmaster_pid == found.postmaster_pid else None
        if reason and reason.code == "LOGIN_FAILED" and not found.is_accepting:
            return because("NO_SESSION", error=login.error or "")
        return reason

    @property
    def full_disk(self) -> str | None:
        """Return a directory of PostgreSQL whose volume is full, or None if there is none."""
        return self.postgres.full_disk if self.postgres is not None else None

    @property
    def has_data(self) -> bool:
        return self.postgres is not None and self.postgres.data_directory == "valid"

    @property
    def has_own_wal(self) -> bool:
        """Return True if the WAL on disk is intact and this member's, so that elections
        count it.
        """
        return self.has_data and self.phase not in _WITHOUT_OWN_WAL

    @property
    def stands_aside(self) -> bool:
        """Return True if this member has yielded leadership, so others need not wait
        for it.
        """
        return self.unfit is not None and self.unfit.code == "GAVE_WAY"

    @property
    def _has_replay_backlog(self) -> bool:
        """Return True if the standby has a large backlog to replay before it can be
        promoted.

        The replay can take minutes, during which the standby serves reads (WAIT-02).
        """
        status = self.postgres
        return (
            status is not None
            and status.is_accepting
            and status.is_standby
            and (status.replayed_lsn or 0) + LARGE_REPLAY_BACKLOG < status.position
        )

    @property
    def role(self) -> str:
        if (
            self.phase == "promoting"
            and self.server != "primary"
            and not self._has_replay_backlog
        ):
            return "promoted"
        if self.phase in _WITHOUT_DATA:
            return "uninitialized"
        if self.server is None:
            # The role of a valid data directory is not known yet; assume a replica.
            return "replica" if self.has_data else "uninitialized"
        if self.server == "primary":
            lost = not self.has_lease and self.phase not in _RUNNING
            return "demoted" if self.demoting or lost else "primary"
        assert self.settings is not None
        is_standby_leader = self.has_lease and self.settings.is_standby_cluster
        return "standby_leader" if is_standby_leader else "replica"

    @property
    def published_state(self) -> str:
        """Return the state to publish, from observations if the supervisor has reported
        none.
        """
        if self.clients_miss is not None and self.server == "standby":
            # A hung standby must not be chosen as a candidate, upstream or synchronous
            # standby. A hung primary can resume, so it must not appear stopped.
            return "unknown"
        if self.state == "crashed" and self.paused:
            # It is not restarted during a pause, and maintenance tools wait for this
            # state.
            return "stopped"
        if self.state is not None:
            return self.state
        match self.postgres.process if self.postgres else "absent":
            case "accepting" | "unresponsive":
                return "running"
            case "starting":
                return "starting"
            case _:
                return "stopped"
