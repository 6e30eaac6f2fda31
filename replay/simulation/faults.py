"""Fault kinds, fault schedules and their text format.

A schedule is a tuple of faults. Each fault has a one-line text form with which a user
can reproduce it:

    41.5 kill_host @primary 90          starts at second 41.5 and lasts 90 s
    60 cut_one_way pg1,pg2 20           packets from pg1 do not reach pg2
    75 slow_network store 30 0.9        adds 0.9 s of latency in each direction
    40:promote_postgres freeze_daemon @sender 25
                                        triggered: starts just before the first such
                                        command that a daemon sends after second 40

A target is a member name, `store` (the DCS), or a role that is resolved when the fault
starts: `@primary`, `@standby` and `@last` (the first and last standby by name), `@sync`
(the first synchronous standby), or, for a triggered fault, `@sender` (the member whose
daemon triggered it).
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from regnal.messages.base import Instant, Seconds

FaultKind: TypeAlias = str
"""A key of `KINDS`."""

PRIMARY, STANDBY, LAST, SYNC = "@primary", "@standby", "@last", "@sync"
SENDER = "@sender"
ROLE_TARGETS = (PRIMARY, STANDBY, LAST, SYNC, SENDER)

TRIGGER_TIMEOUT: Seconds = 45.0
"""How long a triggered fault waits for its trigger before it is discarded."""

TRIGGERS: dict[str, str] = {
    "acquire_leader": "a member requests the lease",
    "leader_acquired": "the response has arrived but is not handled yet",
    "renew_leader": "the leader renews the lease",
    "leader_renewed": "the response has arrived but is not handled yet",
    "release_leader": "the leader releases the lease",
    "hand_over_leader": "the leader transfers the lease to a candidate",
    "write_sync": "the sync key is about to change",
    "set_synchronous_standbys": "synchronous_standby_names is about to change",
    "stop_receiving": "a standby is about to disconnect from an unresponsive leader",
    "take_over_leader": "a standby is about to take over from an unresponsive leader",
    "probe_peers": "a member queries the status of the others",
    "start_postgres": "PostgreSQL is about to be started",
    "stop_postgres": "PostgreSQL is about to be stopped",
    "promote_postgres": "PostgreSQL is about to be promoted",
    "postgres_promoted": "PostgreSQL was promoted, and the daemon does not know yet",
    "check_divergence": "a former primary is about to be compared with the leader",
    "rewind_postgres": "a former primary is about to be rewound",
    "clone_postgres": "a member is about to be cloned",
    "prepare_upgrade": "the leader is about to create the cluster of a new version",
    "stage_upgrade": "pg_upgrade is about to run",
    "upgrade_staged": "pg_upgrade has succeeded, and the daemon does not know yet",
    "write_config": "the config key is about to change, as at the commit of an upgrade",
    "install_upgrade": "upgraded data are about to replace the old data",
    "upgrade_installed": "they have replaced them, and the daemon does not know yet",
    "confirm_initialize": "the initialize key is about to change",
}
"""The message kinds, commands or their responses, that can trigger a fault, each with a
description.
"""


class FaultSpec(NamedTuple):
    """The description and parameters of a fault kind."""

    about: str
    """The category: hosts, processes, PostgreSQL, clients, disks, network, store,
    clocks or operators.
    """

    what: str
    targets: int = 1
    """Number of targets that the fault takes."""

    lasts: bool = True
    """True if the fault ends after a duration, and False if it is a one-time event."""

    amount: str = ""
    """The unit of the fault's numeric parameter, or an empty string if it has none."""


KINDS: dict[FaultKind, FaultSpec] = {
    "kill_host": FaultSpec("hosts", "the host loses power"),
    "kill_site": FaultSpec("hosts", "all hosts at the member's site lose power"),
    "replace_host": FaultSpec(
        "hosts", "the host is replaced by one with an empty disk"
    ),
    "suspend_host": FaultSpec("hosts", "the host is suspended, including its guard"),
    "kill_daemon": FaultSpec(
        "processes", "the daemon is killed, and restarted at the end"
    ),
    "kill_daemon_and_guard": FaultSpec(
        "processes", "daemon and guard are killed, PostgreSQL keeps running"
    ),
    "kill_container": FaultSpec(
        "processes", "daemon, guard and PostgreSQL are killed, and restarted at the end"
    ),
    "freeze_daemon": FaultSpec(
        "processes", "SIGSTOP to the daemon, SIGCONT at the end"
    ),
    "kill_postgres": FaultSpec("processes", "the postmaster crashes", lasts=False),
    "slow_start": FaultSpec("PostgreSQL", "starts take longer", amount="seconds"),
    "slow_stop": FaultSpec("PostgreSQL", "stops take longer", amount="seconds"),
    "slow_checkpoint": FaultSpec(
        "PostgreSQL", "checkpoints take longer", amount="seconds"
    ),
    "slow_follow": FaultSpec(
        "PostgreSQL", "changing a standby's upstream takes longer", amount="seconds"
    ),
    "late_promotion": FaultSpec(
        "PostgreSQL", "promotions take longer", amount="seconds"
    ),
    "slow_rewind": FaultSpec(
        "PostgreSQL", "rewinds and clones take longer", amount="seconds"
    ),
    "late_end": FaultSpec(
        "PostgreSQL", "a postmaster crash is reported late", amount="seconds"
    ),
    "long_recovery": FaultSpec(
        "PostgreSQL", "crash recovery takes this long", amount="seconds"
    ),
    "kill_backend": FaultSpec(
        "processes",
        "a backend is killed, and PostgreSQL runs crash recovery",
        lasts=False,
    ),
    "freeze_postgres": FaultSpec(
        "processes", "PostgreSQL hangs (SIGSTOP, a stalled disk)"
    ),
    "hold_replay": FaultSpec(
        "PostgreSQL",
        "a query blocks replay on a standby; catching up takes this long",
        amount="seconds",
    ),
    "hang_replay": FaultSpec(
        "PostgreSQL", "replay hangs on a standby, also after a restart"
    ),
    "failing_hook": FaultSpec("PostgreSQL", "the member's pre_promote command fails"),
    "unreadable_end": FaultSpec(
        "PostgreSQL",
        "from now on only crash recovery finds the end of WAL after a crash",
        lasts=False,
    ),
    "unchecked_upstream": FaultSpec(
        "PostgreSQL",
        "from now on the standby connects even to an upstream that it is ahead of",
        lasts=False,
    ),
    "heavy_load": FaultSpec(
        "clients", "clients write at this rate", targets=0, amount="MB/s"
    ),
    "bulk_load": FaultSpec(
        "clients",
        "a transaction writes WAL at this rate, and does not commit",
        targets=0,
        amount="MB/s",
    ),
    "local_commits": FaultSpec(
        "clients", "the sessions set synchronous_commit to local", targets=0
    ),
    "refuse_clients": FaultSpec("clients", "the server refuses every client"),
    "full_connections": FaultSpec(
        "clients", "max_connections is reached; open sessions continue"
    ),
    "slow_disk": FaultSpec("disks", "disk operations take longer", amount="times"),
    "unreadable_data": FaultSpec(
        "disks", "the data directory is unreadable: no login or start succeeds"
    ),
    "full_disk": FaultSpec("disks", "no space is left: a server that writes crashes"),
    "cut_from_store": FaultSpec("network", "a member is partitioned from the DCS"),
    "cut_from_peers": FaultSpec("network", "a member is partitioned from all others"),
    "cut_off": FaultSpec(
        "network", "a member is isolated from members, DCS and clients"
    ),
    "cut_off_site": FaultSpec(
        "network", "the member's site is isolated from other sites, DCS and clients"
    ),
    "cut_replication": FaultSpec("network", "only a member's replication is dropped"),
    "cut_pair": FaultSpec("network", "two members are partitioned", targets=2),
    "cut_one_way": FaultSpec(
        "network", "packets from the first to the second are dropped", targets=2
    ),
    "mute": FaultSpec("network", "all packets from a member are dropped"),
    "deafen": FaultSpec("network", "all packets to a member are dropped"),
    "slow_network": FaultSpec(
        "network", "latency is added in each direction", amount="seconds"
    ),
    "thin_link": FaultSpec(
        "network", "the member sends WAL at no more than this rate", amount="MB/s"
    ),
    "lossy_network": FaultSpec(
        "network", "packets are lost and retransmitted", amount="share"
    ),
    "store_down": FaultSpec("store", "the DCS has no leader or no quorum", targets=0),
    "stall_store": FaultSpec(
        "store",
        "the DCS's disks hang; leases expire, and requests apply late",
        targets=0,
    ),
    "store_unreachable": FaultSpec(
        "store", "no member reaches the DCS; leases expire", targets=0
    ),
    "lose_answers": FaultSpec(
        "store",
        "requests are lost, delayed or get no response",
        targets=0,
        amount="share",
    ),
    "late_request": FaultSpec(
        "store",
        "the member's next write is applied late and gets no response",
        lasts=False,
        amount="seconds",
    ),
    "stuck_store": FaultSpec(
        "store", "the member's DCS server confirms renewals that have no effect"
    ),
    "slow_watch": FaultSpec(
        "store", "watch notifications are delayed", targets=0, amount="seconds"
    ),
    "slow_reads": FaultSpec(
        "store",
        "read responses are delayed and arrive after newer data",
        targets=0,
        amount="seconds",
    ),
    "wipe_store": FaultSpec("store", "all keys are removed", targets=0, lasts=False),
    "empty_store": FaultSpec(
        "store", "the DCS goes down and returns without keys", targets=0
    ),
    "restore_store": FaultSpec(
        "store",
        "at the end, the DCS is down this long and returns with its initial keys",
        targets=0,
        amount="seconds",
    ),
    "end_session": FaultSpec("store", "a member key expires early", lasts=False),
    "delete_leader_key": FaultSpec(
        "operators", "the leader key is deleted manually", targets=0, lasts=False
    ),
    "delete_sync_key": FaultSpec(
        "store", "the `sync` key is deleted", targets=0, lasts=False
    ),
    "set_clock": FaultSpec(
        "clocks", "the wall clock is stepped", lasts=False, amount="seconds"
    ),
    "switchover": FaultSpec(
        "operators", "switchover to this member, or to any", lasts=False
    ),
    "failover": FaultSpec("operators", "manual failover to this member", lasts=False),
    "pause": FaultSpec("operators", "automatic failover is off", targets=0),
    "careless_pause": FaultSpec(
        "operators",
        "a pause that ends without a check of the primary's daemon",
        targets=0,
    ),
    "alter_system": FaultSpec(
        "operators", "ALTER SYSTEM SET synchronous_commit = local on the member"
    ),
    "drill": FaultSpec(
        "operators", "the member leads under an empty DCS of its own, and then returns"
    ),
    "drill_on_dcs_copy": FaultSpec(
        "operators", "the member leads under a copy of the DCS, and then returns"
    ),
    "drill_on_dcs_export": FaultSpec(
        "operators", "the member leads under a copy of the keys without their leases"
    ),
    "drill_on_snapshot": FaultSpec(
        "operators",
        "a snapshot of the member leads under a copy of the DCS, and then replaces it",
    ),
    "restore_disk": FaultSpec(
        "operators", "at the end, the member returns to a snapshot from the start"
    ),
    "restore_by_hand": FaultSpec(
        "operators",
        "at the end, the leader is restored in a pause from a backup from the start",
        targets=0,
    ),
    "under_patroni": FaultSpec(
        "operators",
        "all daemons are replaced by ones that keep no term record, and later restored",
        targets=0,
    ),
    "set_lease": FaultSpec(
        "operators", "the member's fencing.lease is set", lasts=False, amount="seconds"
    ),
    "stop_daemon": FaultSpec(
        "operators", "the daemon is shut down, and restarted at the end"
    ),
    "stop_postgres": FaultSpec(
        "operators", "PostgreSQL is shut down cleanly, outside the daemon", lasts=False
    ),
    "restart_postgres": FaultSpec(
        "operators", "a restart is requested through the REST API", lasts=False
    ),
    "reinitialize": FaultSpec(
        "operators", "a reinitialization is requested through the REST API", lasts=False
    ),
    "set_ttl": FaultSpec(
        "operators", "ttl is changed", targets=0, lasts=False, amount="seconds"
    ),
    "upgrade": FaultSpec(
        "operators",
        "a major version upgrade that holds back 0 or 1 standbys",
        targets=0,
        lasts=False,
        amount="standbys",
    ),
    "undo_upgrade": FaultSpec(
        "operators", "regnalctl upgrade --undo", targets=0, lasts=False
    ),
    "finish_upgrade": FaultSpec(
        "operators", "regnalctl upgrade --finish", targets=0, lasts=False
    ),
}


class InvalidFault(ValueError):
    """Raised for invalid fault text. The message gives the reason and the expected
    form.
    """


@dataclass(frozen=True, slots=True, order=True)
class Fault:
    """One fault. `at` is in seconds from the start of the simulation."""

    at: Instant
    kind: FaultKind
    targets: tuple[str, ...] = ()
    duration: Seconds = 0.0
    amount: float = 0.0
    trigger: str = ""
    """The trigger, a key of `TRIGGERS`: the first such message after `at` starts the
    fault. If empty, the fault starts at `at`.
    """

    @property
    def ends_at(self) -> Instant:
        """Return the latest time at which the fault can end."""
        return self.at + self.duration + (TRIGGER_TIMEOUT if self.trigger else 0.0)

    def __str__(self) -> str:
        kind = KINDS[self.kind]
        when = f"{self.at:g}:{self.trigger}" if self.trigger else f"{self.at:g}"
        words = [when, self.kind]
        if kind.targets:
            words.append(",".join(self.targets) or "-")
        if kind.lasts:
            words.append(f"{self.duration:g}")
        if kind.amount:
            words.append(f"{self.amount:g}")
        return " ".join(words)


Schedule: TypeAlias = tuple[Fault, ...]
FaultGroup: TypeAlias = list[Fault]
"""A group of related faults that a profile draws together."""


def parse_fault(text: str) -> Fault:
    """Parse the text form of a fault. Raises InvalidFault if the text is invalid."""
    words = text.split()
    if len(words) < 2 or words[1] not in KINDS:
        known = ", ".join(KINDS)
        raise InvalidFault(
            f"{text!r}: use `SECOND KIND ...`, with one of the kinds {known}"
        )
    name = words[1]
    kind = KINDS[name]
    usage = _format_usage(name)
    if len(words) != len(usage.split()):
        raise InvalidFault(f"{text!r}: use `{usage}`")
    rest = iter(words[2:])
    targets: tuple[str, ...] = ()
    if kind.targets:
        word = next(rest)
        targets = () if word == "-" else tuple(word.split(","))
        if len(targets) != kind.targets and not (name == "switchover" and not targets):
            raise InvalidFault(f"{text!r}: use `{usage}`")
    when, _, trigger = words[0].partition(":")
    at = _parse_number(when, text)
    if trigger and trigger not in TRIGGERS:
        raise InvalidFault(
            f"{text!r}: unknown MOMENT; use one of {', '.join(TRIGGERS)}"
        )
    if not trigger and SENDER in targets:
        raise InvalidFault(
            f"{text!r}: {SENDER} is valid only if a message starts the fault: use "
            f"`{when}:MOMENT {name} ...`, where MOMENT is one of {', '.join(TRIGGERS)}"
        )
    duration = _parse_number(next(rest), text) if kind.lasts else 0.0
    amount = _parse_number(next(rest), text) if kind.amount else 0.0
    if at < 0 or duration < 0:
        raise InvalidFault(
            f"{text!r}: the start time and the duration must not be negative"
        )
    return Fault(at, name, targets, duration, amount, trigger)


def _format_usage(name: FaultKind) -> str:
    kind = KINDS[name]
    words = ["SECOND", name]
    if kind.targets:
        words.append("MEMBER,MEMBER" if kind.targets == 2 else "MEMBER")
    if kind.lasts:
        words.append("DURATION")
    if kind.amount:
        words.append(kind.amount.upper())
    return " ".join(words)


def _parse_number(word: str, text: str) -> float:
    try:
        number = float(word)
    except ValueError:
        number = math.nan
    if not math.isfinite(number):
        raise InvalidFault(f"{text!r}: {word!r} is not a number")
    return number


def sort_faults(faults: Iterable[Fault]) -> Schedule:
    return tuple(sorted(faults))


def last_end(schedule: Schedule) -> Instant:
    """Return the latest end time of the faults, or 0 for an empty schedule."""
    return max((fault.ends_at for fault in schedule), default=0.0)
