"""Hand-built member tracks of a cluster, for tests of the conclusions drawn from them.

    scenario = Scenario("pg1", "pg2", "pg3")    # pg1 leads from second 5 on
    scenario.exit("pg1", 50.0, signal=9)
    scenario.leads("pg2", 52.0, timeline=2)
    evidence = scenario.evidence()

Times are seconds on each host's boot clock. All hosts share one boot unless a scenario
specifies otherwise.
"""

from dataclasses import replace
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

from regnal.messages.base import MemberName, Seconds, Value
from regnal.messages.cluster import FailoverRequest
from regnal.messages.registry import MESSAGE_TYPES
from regnal.replay.evidence.decoding import FACT_TYPES, decode_event
from regnal.replay.evidence.evidence import Evidence, build_evidence
from regnal.replay.evidence.incidents import DetectedIncident, find_incidents
from regnal.replay.evidence.member_history import (
    BootId,
    BootTime,
    DaemonRun,
    HistoryEvent,
    MemberHistory,
    ObservedLeaderKey,
    ObservedSettings,
    ObservedStamp,
    ObservedStandbyNames,
    ObservedStatus,
    RunEnd,
    StateVariable,
    WalSample,
)
from regnal.replay.evidence.outages import WriteOutage, find_outages
from regnal.replay.evidence.terms import find_terms

BOOT: BootId = "boot"
WALL = 1_800_000_000.0
"""The Unix time at which the boot clock started."""

END: Seconds = 200.0

SETTINGS: dict[str, Any] = {
    "ttl": 30.0,
    "loop_wait": 10.0,
    "retry_timeout": 10.0,
    "synchronous_mode": "off",
    "failsafe_mode": False,
    "primary_start_timeout": 300.0,
    "guard": True,
    "paused": False,
    "use_pg_rewind": True,
}


class Scenario:
    """A healthy cluster to which a test adds events."""

    def __init__(
        self, *members: MemberName, leader: MemberName = "pg1", **settings: Any
    ) -> None:
        self.tracks = {name: MemberHistory(member=name) for name in members}
        self._numbers = dict.fromkeys(members, 0)
        self._revision = 10
        self._dead: set[MemberName] = set()
        for name in members:
            self._start_incarnation(name, BOOT, 0.0, 1)
            values = {**SETTINGS, **settings, "name": name}
            self.tracks[name].settings.append(
                ObservedSettings(self.when(1.0), values, 0)
            )
            self.lane(name, "store", 1.0, "reachable")
            self.lane(name, "paused", 1.0, "automatic")
        self.key(leader, 5.0)
        self.mark(leader, 5.0, "leader_acquired")
        self.lane(leader, "lease", 5.0, "held")
        self.lane(leader, "postgres", 5.0, "primary")
        for name in members:
            if name != leader:
                self.lane(name, "postgres", 6.0, "standby")
                self.lane(name, "replication", 6.0, "streaming")

    # Methods that build the scenario.

    def configures(self, at: Seconds, **settings: Any) -> Scenario:
        """Change these settings on all members."""
        for track in self.tracks.values():
            values = {**track.settings[-1].values, **settings}
            track.settings.append(ObservedSettings(self.when(at), values, 0))
        return self

    def when(self, at: Seconds, boot: BootId = BOOT) -> BootTime:
        return BootTime(boot, at)

    def mark(
        self, member: MemberName, at: Seconds, what: str, /, **data: Any
    ) -> Scenario:
        """Record a message of this type, or an `election/rule` decision with its facts."""
        data = _complete(MESSAGE_TYPES.get(what) or FACT_TYPES[what], data)
        content = decode_event(what, data)
        assert content is not None, (what, data)
        self._numbers[member] += 1
        number = self._numbers[member]
        run = self.tracks[member].runs[-1]
        self.tracks[member].events.append(
            HistoryEvent(
                BootTime(run.boot, at),
                what,
                data,
                content,
                number,
                f"{member}/{run.incarnation}/{number}",
                run.incarnation,
            )
        )
        return self

    def lane(
        self, member: MemberName, lane: StateVariable, at: Seconds, state: str
    ) -> Scenario:
        boot = self.tracks[member].runs[-1].boot
        self.tracks[member].record_change(lane, BootTime(boot, at), state, 0)
        return self

    def key(
        self,
        holder: MemberName | None,
        at: Seconds,
        request: dict[str, Any] | None = None,
        seen_by: tuple[MemberName, ...] | None = None,
    ) -> Scenario:
        """Make all running members, or those in `seen_by`, see this leader key."""
        parsed = request and FailoverRequest(**_complete(FailoverRequest, request))
        if holder is not None:
            self._revision += 1
        for name, track in self.tracks.items():
            sees = name not in self._dead if seen_by is None else name in seen_by
            if sees:
                when = BootTime(track.runs[-1].boot, at)
                revision = str(self._revision) if holder is not None else ""
                names = tuple(self.tracks)
                track.leader_keys.append(
                    ObservedLeaderKey(when, holder, revision, parsed, names, 0)
                )
                track.record_change("leader", when, holder or "nobody", 0)
        return self

    def exit(self, member: MemberName, at: Seconds, **data: Any) -> Scenario:
        """Record that the daemon observed an unexpected exit of its postmaster."""
        self.lane(member, "postgres", at, "absent")
        return self.mark(
            member,
            at,
            "postmaster_exited",
            **{
                "pid": 1,
                "exit_status": None,
                "signal": None,
                "expected": False,
                "oom_killed": False,
                **data,
            },
        )

    def vanish(self, member: MemberName, at: Seconds) -> Scenario:
        """End the daemon's journal at this time, without a shutdown."""
        run = self.tracks[member].runs[-1]
        run.last = BootTime(run.boot, at)
        run.end = "vanished"
        self.tracks[member].record_change("daemon", run.last, "absent", 0)
        self._dead.add(member)
        return self

    def start(
        self,
        member: MemberName,
        at: Seconds,
        *,
        boot: BootId = BOOT,
        last_reset: str | None = None,
    ) -> Scenario:
        """Start a new run of the member's daemon."""
        self._dead.discard(member)
        runs = self.tracks[member].runs
        self._start_incarnation(member, boot, at, runs[-1].incarnation + 1)
        runs[-1].last_reset = last_reset
        for lane in ("postgres", "replication", "lease", "store", "leader"):
            self.lane(member, lane, at, "unknown")
        self.lane(member, "store", at + 0.1, "reachable")
        return self

    def streams_end(self, at: Seconds, *members: MemberName) -> Scenario:
        """End replication on these standbys, or on all if none is given."""
        for name in members or self._standbys():
            self.lane(name, "replication", at, "ended")
            self.mark(name, at, "replication_ended", received_lsn=1000)
        return self

    def leads(
        self,
        member: MemberName,
        at: Seconds,
        *,
        timeline: int = 2,
        key_gone: Seconds = -1,
    ) -> Scenario:
        """The member acquires the lease and is promoted 0.1 seconds later."""
        if key_gone >= 0:
            self.key(None, key_gone)
        self.mark(member, at, "leader_acquired", member=member)
        self.lane(member, "lease", at, "held")
        self.key(member, at + 0.01)
        self.mark(
            member,
            at + 0.1,
            "postgres_promoted",
            timeline=timeline,
            lsn=1100,
            history=[{"timeline": timeline - 1, "lsn": 1000, "reason": "x"}],
        )
        self.lane(member, "replication", at + 0.1, "none")
        self.lane(member, "postgres", at + 0.1, "primary")
        for name in self._standbys():
            if name != member:
                self.lane(name, "replication", at + 0.5, "streaming")
                self.mark(
                    member,
                    at + 0.5,
                    "confirmation_changed",
                    standby=name,
                    state="confirming",
                )
        return self

    def restarts(self, member: MemberName, at: Seconds) -> Scenario:
        """The member's PostgreSQL accepts writes again."""
        self.mark(member, at, "postgres_started", role="primary")
        return self.lane(member, "postgres", at, "primary")

    def cut_from_dcs(
        self, member: MemberName, at: Seconds, until: Seconds | None = None
    ) -> Scenario:
        self.lane(member, "store", at, "unreachable")
        self.mark(member, at, "store_unreachable", error="timed out")
        if until is not None:
            self.lane(member, "store", until, "reachable")
        return self

    def steps_down(self, member: MemberName, at: Seconds, code: str) -> Scenario:
        """The member steps down immediately, with this reason code."""
        self.mark(
            member,
            at,
            "demote_postgres",
            mode="offline",
            reason={"code": code, "parameters": []},
        )
        return self.lane(member, "postgres", at + 0.05, "stopping")

    def position(self, member: MemberName, at: Seconds, lsn: int) -> Scenario:
        self.tracks[member].positions.append(WalSample(self.when(at), lsn))
        return self

    def waits_for(
        self,
        leader: MemberName,
        value: str,
        lsn: int = 0,
        *,
        waits: bool = True,
        at: Seconds = 6.0,
    ) -> Scenario:
        """Set the leader's synchronous_standby_names for commits from `lsn` onward."""
        seen = ObservedStandbyNames(self.when(at), lsn, value, waits)
        self.tracks[leader].standby_names.append(seen)
        return self

    def confirms(self, standby: MemberName, lsn: int, leader: MemberName) -> Scenario:
        """Record the standby's flush position as last seen by the leader."""
        known = self.tracks[leader].received.setdefault(standby, [])
        known.append(WalSample(self.when(45.0), lsn))
        return self

    def publishes(
        self,
        member: MemberName,
        *times: Seconds,
        role: str = "primary",
        state: str = "running",
        last_words: str | None = None,
        hangs: bool = False,
    ) -> Scenario:
        """The member writes its key at these times, and all other members see it."""
        for name, track in self.tracks.items():
            if name == member or name in self._dead:
                continue
            for at in times:
                when = BootTime(track.runs[-1].boot, at)
                lsn = int(at * 100)
                track.statuses.append(
                    ObservedStatus(member, when, role, state, lsn, last_words, hangs)
                )
        return self

    def history(self, timeline: int, member: MemberName, at: Seconds) -> Scenario:
        """Record in the cluster's history that this member started the timeline."""
        for track in self.tracks.values():
            track.promotions[timeline] = (member, WALL + at)
        return self

    def stamp(
        self, writer: MemberName, written: BootTime, reader: MemberName, seen: BootTime
    ) -> Scenario:
        """Record a hybrid timestamp that `writer` published and `reader` saw."""
        text = f"{writer}@{written.at}"
        self.tracks[writer].published[text] = written
        self.tracks[reader].observed_stamps.append(ObservedStamp(writer, text, seen))
        return self

    def without(self, *members: MemberName) -> Scenario:
        """Remove the journals of these members."""
        for name in members:
            del self.tracks[name]
        return self

    # Methods that query the scenario.

    def evidence(self) -> Evidence:
        return build_evidence(self.tracks.values())

    def incidents(self) -> tuple[DetectedIncident, ...]:
        return find_incidents(self.evidence())

    def gap(self) -> WriteOutage:
        """Return the first outage."""
        evidence = self.evidence()
        return next(find_outages(evidence, find_terms(evidence)))

    def _start_incarnation(
        self, member: MemberName, boot: BootId, at: Seconds, incarnation: int
    ) -> None:
        track = self.tracks[member]
        track.runs.append(
            DaemonRun(
                incarnation=incarnation,
                boot=boot,
                started=BootTime(boot, at),
                last=BootTime(boot, END),
                wall_offset=WALL,
                scope="demo",
                end="open",
                first_record=incarnation * 1000,
                last_record=incarnation * 1000 + 900,
            )
        )
        track.record_change("daemon", BootTime(boot, at), "running", 0)

    def _standbys(self) -> list[MemberName]:
        return [
            name
            for name, track in self.tracks.items()
            if name not in self._dead
            and track.changes_of("postgres")
            and track.changes_of("postgres")[-1].state == "standby"
        ]


def with_final_exit(scenario: Scenario, member: MemberName, end: RunEnd) -> Scenario:
    """Set how the last run of the member's daemon ended, and return the scenario."""
    runs = scenario.tracks[member].runs
    runs[-1] = replace(runs[-1], end=end)
    return scenario


def _complete(annotation: Any, value: Any = None) -> Any:
    """Return `value` with neutral values for the required fields that a test omits."""
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin in (Union, UnionType):
        is_absent = value is None and NoneType in arguments
        return None if is_absent else _complete(arguments[0], value)
    if origin is tuple:
        return [_complete(arguments[0], one) for one in value or ()]
    if isinstance(annotation, type) and issubclass(annotation, Value):
        given = value or {}
        return given | {
            name: _complete(field.annotation, given.get(name))
            for name, field in annotation.model_fields.items()
            if field.is_required() or name in given
        }
    if value is not None:
        return value
    return arguments[0] if origin is Literal else annotation()
