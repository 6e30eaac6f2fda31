"""Tracking: makes a member's track of its journal, in one pass.

Read `Tracker._MARKED`: what is worth a mark by itself; the methods below keep the lanes.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from regnal.actors.election.table import UNEVENTFUL
from regnal.bridges.guard.record import fencing_in
from regnal.journal.chain_check import Damage
from regnal.journal.reader import EVERYTHING, Window
from regnal.messages.base import Seconds
from regnal.replay.evidence.reading import Entry, entries
from regnal.replay.evidence.server_tracking import (
    ServerTracker,
    mapping,
    note_position,
)
from regnal.replay.evidence.track import (
    KeySeen,
    LaneName,
    Life,
    Mark,
    SettingsSeen,
    Sign,
    Stamp,
    Track,
    When,
)
from regnal.replay.evidence.wall import wall_seconds

OWED = b"sync_standby_manager/watch_a_standby_that_owes"
"""The step that tells of standbys that confirm nothing."""

KEEP_STAMPS = 50_000
"""Stamps of a track; of more, every other is dropped."""

MARKED = frozenset(
    {
        # The daemon and its host.
        "daemon_started",
        "shutdown_requested",
        "shutdown_completed",
        "actor_failed",
        "actors_late",
        "stall_noticed",
        "clock_stepped",
        "clock_skew_seen",
        "exit_daemon",
        "daemons_asked",
        "server_stopping",
        # Fencing.
        "guard_fenced",
        "guard_failed",
        "guard_started",
        "fencing_judged",
        "watchdog_failed",
        "watchdog_activated",
        "watchdog_not_usable",
        # The lease and the store.
        "leader_acquired",
        "leader_released",
        "leader_handed_over",
        "lease_refused",
        "lease_unconfirmed",
        "release_leader",
        "withdraw_hand_over",
        "store_unreachable",
        "store_answered",
        "store_delayed",
        "store_went_back",
        "key_refused",
        "key_unconfirmed",
        "failsafe_answered",
        "peers_probed",
        # PostgreSQL.
        "postmaster_exited",
        "replication_ended",
        "leader_fell_silent",
        "leader_ended",
        "receiving_stopped",
        "takeover_due",
        "postgres_started",
        "postgres_stopped",
        "postgres_promoted",
        "postgres_rewound",
        "postgres_cloned",
        "crash_recovered",
        "data_directory_removed",
        "database_initialised",
        "divergence_checked",
        "pre_promote_ended",
        "hold_up_ended",
        "operation_failed",
        "stop_postgres",
        "demote_postgres",
        "become_primary",
        "intent_failed",
        "intent_refused",
        # Who is there, and who is synchronous.
        "leader_elected",
        "leader_lost",
        "member_joined",
        "member_left",
        "write_sync",
        "synchronous_standbys_set",
        # What people asked for.
        "switchover_requested",
        "switchover_cancel_requested",
        "restart_requested",
        "reinitialize_requested",
        "config_patch_requested",
        "config_replace_requested",
        "request_rejected",
        "request_answered",
        "configuration_rejected",
        # Incidents.
        "incident_opened",
        "incident_settled",
        "incident_acknowledged",
    }
)
"""Messages that are marks by themselves."""


def track_of(
    directory: Path,
    window: Window = EVERYTHING,
    progress: Callable[[int], None] = lambda size: None,
) -> Track:
    """The track of the journal in `directory`.  Raises OSError.

    `progress` is told of bytes read.
    """
    tracker = Tracker()
    for entry in entries(
        directory, window, wanted=tracker.wants, damaged=tracker.note_damage
    ):
        tracker.take(entry)
        progress(len(entry.record.line))
    tracker.take_what_the_guard_wrote(directory / GUARD_RECORD)
    return tracker.finish()


GUARD_RECORD = "guard.jsonl"
"""Beside the journal; a daemon that has come back tells of it in the journal itself."""


class Tracker:
    """Takes the entries of one journal in their order."""

    def __init__(self) -> None:
        self.track = Track(member="")
        self._boot = ""
        self._hlc_seen: dict[str, str] = {}
        self._documents: dict[str, Any] = {}
        """What each member published last."""

        self._misfits = 0
        self._sent: dict[str, When] = {}
        """Renewals of the lease that are not answered yet."""

        self._server = ServerTracker(self.track)
        self._renewals_trouble = False
        """Whether the last renewal was answered late, or not at all."""

        self._observers: Mapping[str, Callable[[Entry, When], None]] = {
            "cluster_observed": self._cluster,
            "configuration_applied": self._configuration,
            "postgres_observed": self._server.take,
            "phase_changed": self._phase,
            "service_observed": self._server.take_service,
            "touch_member": self._touched,
            "renew_leader": self._asked_to_renew,
            "leader_renewed": self._renewed,
            "observing_began": self._observing,
        }
        self._seen_types = {name.encode() for name in (*MARKED, *self._observers)}

    def wants(self, what: bytes) -> bool:
        """Whether records of this type, or of this `actor/rule`, are of use here."""
        actor, slash, rule = what.partition(b"/")
        if not slash:
            return what in self._seen_types
        if what == OWED:
            return True
        if actor != b"election" or not rule:
            return False
        return rule.decode() not in UNEVENTFUL

    def note_damage(self, damage: Damage) -> None:
        if damage.is_serious:
            self.track.troubles.append(str(damage))

    def take(self, entry: Entry) -> None:
        self.track.records += 1
        self._misfits += bool(entry.misfits)
        match entry.kind:
            case "start":
                self._begin(entry)
            case "seal":
                self._seal(entry)
            case "gap":
                self._gap(entry)
            case "snapshot" if not self.track.settings:
                self._snapshot(entry)
            case "message" | "step":
                self._live(entry)

    def take_what_the_guard_wrote(self, record: Path) -> None:
        """Fencings of which no daemon has told yet."""
        life = self._life()
        if life is None or life.end == "stopped" or not record.exists():
            return
        told = {mark.data.get("at") for mark in self.track.marked("guard_fenced")}
        for line in record.read_bytes().splitlines():
            fenced = fencing_in(line)
            if fenced is None or fenced.at in told or fenced.at < life.last.at:
                continue
            self.track.marks.append(
                Mark(
                    When(life.boot, fenced.at),
                    "guard_fenced",
                    fenced.model_dump(mode="json", exclude={"kind"}),
                    life.last_record,
                    "",
                    life.incarnation,
                )
            )

    def finish(self) -> Track:
        if self._misfits:
            self.track.troubles.append(
                f"{self._misfits} records say what no message of their type can say; "
                "that was left out"
            )
        return self.track

    # Lives.

    def _begin(self, entry: Entry) -> None:
        fields = entry.fields
        track = self.track
        track.member = track.member or str(fields.get("member", ""))
        boot = str(fields.get("boot", ""))
        life = self._life()
        if life is not None and life.incarnation == entry.incarnation:
            return  # another segment of the same life
        when = When(boot, entry.at)
        if life is not None and life.end == "open":
            life.end = "vanished"
            track.change("daemon", life.last, "absent", life.last_record)
        self._boot = boot
        self._documents.clear()
        versions = fields.get("versions")
        track.lives.append(
            Life(
                incarnation=entry.incarnation,
                boot=boot,
                began=when,
                last=when,
                wall_offset=wall_seconds(str(fields.get("wall", ""))) - entry.at,
                scope=str(fields.get("scope", "")),
                versions=versions if isinstance(versions, dict) else {},
                first_record=entry.number,
            )
        )
        track.change("daemon", when, "running", entry.number)
        for lane in FORGOTTEN:
            track.change(lane, when, "unknown", entry.number)

    def _seal(self, entry: Entry) -> None:
        life = self._life()
        if life is None or entry.fields.get("why") != "closed":
            return
        life.end = "stopped"
        life.last = When(self._boot, entry.at)
        self.track.change("daemon", life.last, "absent", entry.number)

    def _gap(self, entry: Entry) -> None:
        lost, why = entry.fields.get("lost"), entry.fields.get("why")
        self.track.troubles.append(
            f"{lost} records are missing before record {entry.number}: {why}"
        )

    def _snapshot(self, entry: Entry) -> None:
        """A journal that is read from its middle has the settings in actors' states."""
        values = mapping(mapping(entry.fields.get("state")).get("settings"))
        if values:
            when = When(self._boot, entry.at)
            self.track.settings.append(SettingsSeen(when, values, entry.number))

    def _live(self, entry: Entry) -> None:
        life = self._life()
        when = When(self._boot, entry.at)
        if life is not None:
            life.last, life.last_record = when, entry.number
            if when.at < life.began.at:
                life.began = when  # a slice begins with what had been held back
        if entry.kind == "step" and entry.rule == OWED.decode().partition("/")[2]:
            self._server.take_debts(entry, when)
            return
        if entry.kind == "step":
            self._mark(entry, when, f"election/{entry.rule}")
            return
        observer = self._observers.get(entry.type)
        if observer is not None:
            observer(entry, when)
        if entry.type in MARKED:
            self._mark(entry, when, entry.type)
            self._follow(entry, when)

    def _life(self) -> Life | None:
        return self.track.lives[-1] if self.track.lives else None

    def _mark(self, entry: Entry, when: When, what: str) -> None:
        fields = entry.fields
        is_step = entry.kind == "step"
        data = fields.get("facts") if is_step else entry.data
        self.track.marks.append(
            Mark(
                when=when,
                what=what,
                data=data if isinstance(data, dict) else {},
                record=entry.number,
                id=str(fields.get("heard" if is_step else "id", "")),
                incarnation=entry.incarnation,
            )
        )

    # Lanes.

    def _follow(self, entry: Entry, when: When) -> None:
        """What a mark changes in the lanes."""
        track, number = self.track, entry.number
        match entry.type:
            case "leader_acquired":
                track.change("lease", when, "held", number)
            case "leader_released" | "leader_handed_over":
                track.change("lease", when, "none", number)
            case "lease_refused" if entry.data.get("action") == "renew":
                track.change("lease", when, "lost", number)
            case "lease_unconfirmed" if entry.data.get("action") == "renew":
                self._renewals_trouble = True
            case "store_unreachable":
                track.change("store", when, "unreachable", number)
            case "store_answered":
                track.change("store", when, "reachable", number)
            case "replication_ended" | "receiving_stopped":
                track.change("replication", when, "ended", number)
            case "postmaster_exited":
                track.change("postgres", when, "absent", number)
            case "postgres_promoted":
                track.change("postgres", when, "primary", number)
                note_position(track.positions, when, entry.data.get("lsn"))
            case "stop_postgres" | "server_stopping":
                track.change("postgres", when, "stopping", number)
            case "synchronous_standbys_set":
                self._server.note_standby_names(
                    when,
                    entry.data.get("lsn"),
                    entry.data.get("value"),
                    commits_wait=entry.data.get("commits_wait") is not False,
                )
            case "daemon_started":
                life = self._life()
                if life is not None:
                    life.last_reset = entry.data.get("last_reset")
            case "clock_stepped":
                track.wall_steps.append((when, float(entry.data.get("step", 0.0))))

    def _phase(self, entry: Entry, when: When) -> None:
        phase = str(entry.data.get("phase", ""))
        self.track.change("phase", when, phase, entry.number)
        if phase in ("primary", "standby"):
            # One that restarts by itself after a crash keeps its phase meanwhile.
            if entry.data.get("state") != "starting":
                self.track.change("postgres", when, phase, entry.number)
        elif phase in ("stopped", "absent"):
            self.track.change("postgres", when, "absent", entry.number)

    def _observing(self, entry: Entry, when: When) -> None:
        self.track.is_observed = True
        self.track.sees_requests = entry.data.get("told_by") != "members"

    def _configuration(self, entry: Entry, when: When) -> None:
        values = mapping(entry.data.get("settings"))
        seen = self.track.settings
        if not seen or seen[-1].values != values:
            seen.append(SettingsSeen(when, values, entry.number))
        paused = "paused" if values.get("paused") else "automatic"
        self.track.change("paused", when, paused, entry.number)

    def _cluster(self, entry: Entry, when: When) -> None:
        view = mapping(entry.data.get("view"))
        leader = mapping(view.get("leader"))
        holder, revision = leader.get("name"), str(leader.get("revision", ""))
        members = [mapping(one) for one in view.get("members") or ()]
        seen = self.track.leader_keys
        request = view.get("failover")
        names = tuple(str(one.get("name")) for one in members)
        is_initialized = bool(view.get("initialize"))
        key = KeySeen(
            when, holder, revision, request, names, entry.number, is_initialized
        )
        if not seen or _without_place(seen[-1]) != _without_place(key):
            seen.append(key)
        for line in map(mapping, view.get("history") or ()):
            if isinstance(line.get("timeline"), int) and line.get("leader"):
                promoted = str(line["leader"]), wall_seconds(str(line.get("at")))
                self.track.promotions[line["timeline"] + 1] = promoted
        self.track.change("leader", when, str(holder or "nobody"), entry.number)
        self.track.change("store", when, "reachable", entry.number)
        for one in members:
            self._stamp(str(one.get("name")), one.get("hlc"), when)
            self._sign(one, when)

    def _sign(self, one: Mapping[str, Any], when: When) -> None:
        """Another member wrote its key anew, if it is not as before.  What is there when
        we begin to look may be old."""
        member, document = str(one.get("name")), one.get("document")
        before = self._documents.get(member)
        self._documents[member] = document
        if member == self.track.member or before in (None, document):
            return
        lsn, signs = one.get("xlog_location"), self.track.signs
        words = one.get("last_words")
        signs.append(
            Sign(
                member,
                when,
                str(one.get("role")),
                str(one.get("state")),
                lsn if isinstance(lsn, int) else None,
                words if isinstance(words, str) else None,
            )
        )
        if len(signs) > KEEP_STAMPS:
            del signs[::2]

    # The clocks.

    def _stamp(self, member: str, hlc: Any, when: When) -> None:
        if member == self.track.member or not isinstance(hlc, str):
            return
        if self._hlc_seen.get(member) != hlc:
            self._hlc_seen[member] = hlc
            self.track.seen.append(Stamp(member, hlc, when))
            if len(self.track.seen) > KEEP_STAMPS:
                del self.track.seen[::2]

    def _touched(self, entry: Entry, when: When) -> None:
        document = str(entry.data.get("document", ""))
        _, found, rest = document.partition('"hlc":"')
        if found:
            published = self.track.published
            published.setdefault(rest.partition('"')[0], when)
            if len(published) > KEEP_STAMPS:
                for stamp in list(published)[::2]:
                    del published[stamp]

    # The store's answers.

    def _asked_to_renew(self, entry: Entry, when: When) -> None:
        self._sent = {str(entry.fields.get("id")): when}

    def _renewed(self, entry: Entry, when: When) -> None:
        """A renewal that took long is a mark, and so is the first one after it, or after
        one without an answer, that did not; the others are not worth one."""
        self.track.change("lease", when, "held", entry.number)
        asked = self._sent.pop(str(entry.fields.get("cause")), None)
        if asked is None:
            return
        took = when.at - asked.at
        was_trouble = self._renewals_trouble
        self._renewals_trouble = took >= SLOW_ANSWER
        if self._renewals_trouble or was_trouble:
            self.track.marks.append(
                Mark(
                    when,
                    "slow_renewal" if self._renewals_trouble else "prompt_renewal",
                    {"took": took, **entry.data},
                    entry.number,
                    str(entry.fields.get("id")),
                    entry.incarnation,
                )
            )


def _without_place(key: KeySeen) -> tuple[object, ...]:
    """What makes another key of it."""
    return key.holder, key.revision, key.request, key.is_initialized


FORGOTTEN: tuple[LaneName, ...] = (
    "phase",
    "postgres",
    "replication",
    "lease",
    "store",
    "leader",
)
"""Lanes of which a daemon that has just started knows nothing."""

SLOW_ANSWER: Seconds = 1.0
"""From which on a renewal is worth a mark."""
