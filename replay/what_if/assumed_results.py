"""Simulate the results of commands that are not in the recording but have only one
plausible result.
"""

from collections.abc import Callable

from regnal.bridges.dcs.key_commands import request_id_of
from regnal.messages.base import LSN, Instant, MemberName, Message
from regnal.messages.cluster import ClusterObserved, KeyRefused, KeyWritten, SyncState
from regnal.messages.dcs_commands import (
    DeleteSync,
    ReadCluster,
    WriteFailsafe,
    WriteSync,
)
from regnal.messages.envelope import Envelope, MessageId
from regnal.messages.fencing import (
    ActivateWatchdog,
    CheckWatchdog,
    GuardArmed,
    GuardFailed,
    WatchdogActivated,
    WatchdogFailed,
    WatchdogFound,
)
from regnal.messages.lease import LeaderRenewed, LeaseUnconfirmed, RenewLeader
from regnal.messages.postgres import (
    CheckDivergence,
    DivergenceChecked,
    ObservePostgres,
    PostgresObserved,
    SetSynchronousStandbys,
    SynchronousStandbysSet,
)
from regnal.messages.probes import PeersProbed, PeerStatus, ProbePeers
from regnal.replay.what_if.command_effects import LATENCY
from regnal.replay.what_if.external_state import ExternalState, SimulatedSyncKey
from regnal.replay.what_if.input_rewriter import InputRewriter
from regnal.replay.what_if.timers import ScheduledInput, WhatIfTimers

ProbeResponder = Callable[[ProbePeers, Instant], tuple[PeerStatus, ...] | None]
"""A function that returns the simulated responses to a peer probe, or None if the
response of any probed member cannot be determined.
"""


class AssumedResults:
    """The source of assumed command results for one member."""

    def __init__(
        self,
        member: MemberName,
        external: ExternalState,
        inputs: InputRewriter,
        timers: WhatIfTimers,
        respond_to_probe: ProbeResponder,
    ) -> None:
        self._member = member
        self._external = external
        self._inputs = inputs
        self._timers = timers
        self._respond_to_probe = respond_to_probe

    def expect(self, command: Envelope[Message]) -> str | None:
        """Schedule the assumed result of `command`, and return a description of the
        assumption. Return None if no result can be assumed.
        """
        match command.message:
            case RenewLeader():
                return self._assume_renewal(command, command.message)
            case WriteSync() | DeleteSync():
                return self._assume_sync_write(command, command.message)
            case WriteFailsafe(members=members):
                self._external.failsafe = members
                self._external.register_change()
                return self._schedule_response(
                    command, "dcs", KeyWritten(key="failsafe", revision=None)
                )
            case SetSynchronousStandbys(value=value):
                self._external.standby_names[self._member] = value
                done = SynchronousStandbysSet(value=value, lsn=self._position)
                text = f"PostgreSQL applies synchronous_standby_names = '{value}'"
                return self._schedule_response(command, "postgres", done, text)
            case ProbePeers():
                return self._assume_probe(command, command.message)
            case CheckDivergence(upstream=upstream):
                return self._assume_divergence_check(command, upstream.member)
            case CheckWatchdog() | ActivateWatchdog():
                return self._assume_watchdog(command, command.message)
            case _:
                return None

    def arm(self, at: Instant, cause: MessageId) -> str:
        """Schedule the guard's response to an arm command given at `at`, and return a
        description of the assumption.
        """
        known = self._inputs.guard
        failed = isinstance(known, GuardFailed)
        response = known if known is not None else GuardArmed(guard_pid=0)
        self._timers.schedule(ScheduledInput(at + LATENCY, "guard", response, cause))
        return "the guard fails as it did before" if failed else "the guard is armed"

    def respond_to_read(self, command: Envelope[Message]) -> None:
        """Respond to a PostgreSQL or DCS read that is not in the recording with the
        most recent recorded observation, if there is one.
        """
        at = command.at + LATENCY
        timestamp = self._inputs.to_timestamp(at)
        status, view = self._inputs.status, self._inputs.view
        match command.message:
            case ObservePostgres() if status is not None:
                seen: Message = PostgresObserved(status=status)
                seen = self._external.rewrite_observation(seen, self._member, timestamp)
                self._timers.schedule(ScheduledInput(at, "postgres", seen, command.id))
            case ReadCluster() if view is not None and self._is_dcs_responsive(command):
                shown = ClusterObserved(
                    view=self._external.rewrite_view(view, timestamp)
                )
                self._timers.schedule(ScheduledInput(at, "dcs", shown, command.id))

    def withhold(self, command: Message) -> None:
        """Keep the previous value of a `sync` key or `synchronous_standby_names` write
        that the recording contains but the what-if run does not perform.
        """
        match command:
            case WriteSync() | DeleteSync():
                self._external.sync = SimulatedSyncKey(self._sync_key)
                self._external.register_change()
            case SetSynchronousStandbys():
                status = self._inputs.status
                names = status.synchronous_standby_names if status else None
                known = self._external.standby_names.get(self._member, names or "")
                self._external.standby_names[self._member] = known

    def _is_dcs_responsive(self, command: Envelope[Message]) -> bool:
        return self._timers.is_dcs_responsive(command.at)

    def _assume_watchdog(
        self, command: Envelope[Message], request: CheckWatchdog | ActivateWatchdog
    ) -> str | None:
        """Schedule the assumed response of the watchdog device, and return its
        description.

        The last recorded response is reused. If there is none and the watchdog is not
        required, assume a failure: a promotion waits for the response but proceeds
        either way. If there is none and the watchdog is required, return None.
        """
        response: Message
        known, settings = self._inputs.watchdog, self._inputs.settings
        text = "the watchdog device responds as it did before"
        if isinstance(known, WatchdogFailed):
            response = known
        elif known is not None:
            response = WatchdogFound()
            if isinstance(request, ActivateWatchdog):
                response = WatchdogActivated(timeout=request.timeout)
        elif settings is not None and settings.watchdog_mode != "required":
            text = "the watchdog device is unknown and treated as absent"
            response = WatchdogFailed(error="not known")
        else:
            return None
        return self._schedule_response(command, "watchdog_device", response, text)

    def _assume_divergence_check(
        self, command: Envelope[Message], upstream: str | None
    ) -> str | None:
        status, timestamp = self._inputs.status, self._inputs.to_timestamp(command.at)
        if status is None or upstream is None:
            return None
        if not self._external.is_down(upstream, timestamp):
            return None
        checked = DivergenceChecked(
            verdict="unknown",
            local_timeline=status.timeline,
            local_lsn=status.position,
            upstream_timeline=0,
            switch_lsn=None,
        )
        return self._schedule_response(
            command, "postgres", checked, f"{upstream} does not respond"
        )

    @property
    def _position(self) -> LSN:
        """Return the highest LSN that the primary has written and every streaming
        standby has flushed, or 0 if the status is unknown.

        A higher LSN cannot be used, because the recording does not show when the
        standbys would have reached it.
        """
        status = self._inputs.status
        if status is None:
            return 0
        flushed = [one.flush_lsn for one in status.senders if one.flush_lsn is not None]
        return min([status.write_lsn or 0, *flushed])

    def _assume_renewal(self, command: Envelope[Message], renew: RenewLeader) -> str:
        if not self._is_dcs_responsive(command):
            unconfirmed = LeaseUnconfirmed(action="renew", error="no response")
            self._timers.schedule(
                ScheduledInput(renew.deadline, "dcs", unconfirmed, command.id)
            )
            return "the DCS does not respond, as in the recording"
        until = command.at + renew.ttl
        self._external.leases[self._member] = self._inputs.to_timestamp(until)
        renewed = LeaderRenewed(member=self._member, valid_until=until, ttl=renew.ttl)
        return self._schedule_response(
            command, "dcs", renewed, "the DCS renews the lease"
        )

    def _assume_sync_write(
        self, command: Envelope[Message], request: WriteSync | DeleteSync
    ) -> str:
        key, request_id = self._sync_key, request_id_of(request)
        if request.if_revision != (key.revision if key is not None else None):
            refused = KeyRefused(key="sync", request=request_id)
            return self._schedule_response(
                command, "dcs", refused, "the sync key has changed"
            )
        if key is not None and _changes_only_the_term(request, key):
            # The other members' recorded decisions remain valid.
            written = KeyWritten(key="sync", revision=key.revision, request=request_id)
            return self._schedule_response(
                command, "dcs", written, "the DCS updates the term record"
            )
        revision = self._external.next_revision()
        self._external.sync = SimulatedSyncKey(
            None if isinstance(request, DeleteSync) else request.as_written(revision)
        )
        self._external.register_change()
        written = KeyWritten(key="sync", revision=revision, request=request_id)
        text = "the sync key is removed"
        if isinstance(request, WriteSync):
            names = ", ".join(request.standbys) or "none"
            text = f"the DCS writes the sync key: leader {request.leader or 'none'}, standbys {names}"
        return self._schedule_response(command, "dcs", written, text)

    @property
    def _sync_key(self) -> SyncState | None:
        if self._external.sync is not None:
            return self._external.sync.sync
        return self._inputs.view.sync if self._inputs.view is not None else None

    def _assume_probe(
        self, command: Envelope[Message], probe: ProbePeers
    ) -> str | None:
        peers = self._respond_to_probe(probe, command.at)
        if peers is None:
            return None
        outcome = PeersProbed(peers=peers, asked_at=command.at, request=probe.request)
        text = (
            "the members respond with the state that their journals show at that time"
        )
        return self._schedule_response(command, "http", outcome, text)

    def _schedule_response(
        self, command: Envelope[Message], sender: str, response: Message, text: str = ""
    ) -> str:
        self._timers.schedule(
            ScheduledInput(command.at + LATENCY, sender, response, command.id)
        )
        return text or "the command succeeds"


def _changes_only_the_term(request: WriteSync | DeleteSync, key: SyncState) -> bool:
    """Return True if the holder writes the key only to publish changed settings."""
    if isinstance(request, DeleteSync) or request.term is None or key.term is None:
        return False
    unchanged = key.model_copy(update={"term": request.term})
    return (
        request.term.id == key.term.id and request.as_written(key.revision) == unchanged
    )
