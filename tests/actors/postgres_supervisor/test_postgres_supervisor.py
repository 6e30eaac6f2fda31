"""The supervisor's transition table: intents, resulting commands, and outcomes."""

from dataclasses import dataclass
from typing import Any

import pytest

from regnal.actors.postgres_supervisor.actor import POSTGRES_SUPERVISOR
from regnal.actors.postgres_supervisor.transitions import TRANSITIONS
from regnal.messages.base import Message
from regnal.messages.cluster import SyncState
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    IntentDelayed,
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    PhaseChanged,
    ReinitializeMember,
    RestartInPlace,
    StartAsPrimary,
    StopForShutdown,
    UpgradeMember,
    UpgradePrimary,
)
from regnal.messages.postgres import (
    CancelOperation,
    CheckDivergence,
    CheckpointPostgres,
    ClonePostgres,
    CustomBootstrapProgressed,
    DivergenceChecked,
    FollowUpstream,
    ObservePostgres,
    PostgresObserved,
    PostgresReloaded,
    PostgresStatus,
    PostgresStopped,
    PostmasterExited,
    RecoverCrashed,
    ReloadPostgres,
    RemoveDataDirectory,
    RestartPostgres,
    StartPostgres,
    StopPostgres,
    Upstream,
)
from regnal.messages.reasons import because
from regnal.messages.settings import (
    DEFAULT_START_TIMEOUT,
    ReplicaMethod,
    StandbyCluster,
)
from regnal.messages.timers import SetTimer
from tests.actors.builders import cluster_observed, configured, start_actor
from tests.actors.election.test_upgrade import FAILED, NEW_SYSTEM, UNDONE, config_of
from tests.actors.operator_model import FakeServer, Outcome, control

REASON = because("SHUTDOWN")
PG2 = Upstream(member="pg2", host="pg2", port="5432", slot="pg1", is_leader=True)
PG3 = PG2.model_copy(update={"member": "pg3", "host": "pg3"})

PROMOTE = BecomePrimary(reason=REASON)
FOLLOW = FollowLeader(upstream=PG2, check_divergence=False, reason=REASON)
COMPARE = FollowLeader(upstream=PG2, check_divergence=True, reason=REASON)
ALONE = FollowLeader(upstream=None, check_divergence=True, reason=REASON)
SWITCH_OVER = DemotePostgres(mode="graceful", reason=REASON)
STEP_DOWN = DemotePostgres(mode="immediate", reason=REASON)
BOOTSTRAP = BootstrapCluster(reason=REASON)
CLONE = CloneMember(source=PG2, upstream=PG2, reason=REASON)
START = StartAsPrimary(timeout=300, reason=REASON)
STOP = StopForShutdown(reason=REASON)
RESTART = RestartInPlace(timeout=60, request="r1", reason=REASON)
REBUILD = ReinitializeMember(source=PG2, force=False, request="r2", reason=REASON)
UPGRADE = UpgradePrimary(new_version=18, above=1, expected=1.0, reason=REASON)
INSTALL = UpgradeMember(system_identifier="2", source=PG2, reason=REASON)

PRIMARY: dict[str, Any] = {"running": True, "role": "primary", "clean": False}
STANDBY: dict[str, Any] = {"running": True, "role": "standby", "clean": False}
STOPPED: dict[str, Any] = {"running": False, "role": "primary"}
CRASHED: dict[str, Any] = {**STOPPED, "clean": False}
STOPPED_STANDBY: dict[str, Any] = {"running": False, "role": "standby"}
ABSENT: dict[str, Any] = {"exists": False, "running": False}
INVALID: dict[str, Any] = {**ABSENT, "without_data": "invalid"}
DIVERGED: dict[str, Any] = {"verdict": "diverged"}


def machine(given: dict[str, Any], **settings: Any) -> FakeServer:
    """Return a fake server in the `given` state that its supervisor has already
    observed.
    """
    server = FakeServer(**given)
    server.receive(configured("pg1", **settings))
    server.observe()
    return server


@dataclass(frozen=True)
class Scenario:
    """An initial state, an intent (`when`), and the expected commands (`then`)."""

    given: dict[str, Any]
    when: Message
    then: str
    """The kinds of the expected commands, in order. A suffix sets the outcome: `!`
    fails, `~` times out, `?` is rejected, and `%` is interrupted.
    """

    phase: str
    fails: bool | None = False
    """True if the intent is expected to fail, False if it succeeds, and None if it is
    still in progress.
    """

    settings: tuple[tuple[str, Any], ...] = ()
    synchronous_standby: str | None = None
    """The standby that `sync` lists, or None if there is no such key."""

    def play(self) -> FakeServer:
        server = machine(self.given, **dict(self.settings))
        if self.synchronous_standby is not None:
            sync = SyncState(
                leader="pg2", standbys=(self.synchronous_standby,), quorum=0, revision=3
            )
            server.receive(cluster_observed("pg1", "pg2", leader="pg2", sync=sync))
        server.transitions.clear()
        server.receive(self.when)
        for expected in self.then.split():
            kind = server.queue[0].kind
            assert kind == expected.rstrip("!~?%"), f"{kind}, not {expected}"
            server.complete(OUTCOMES.get(expected[-1], "well"))
        return server


OUTCOMES: dict[str, Outcome] = {
    "!": "badly",
    "~": "late",
    "?": "refused",
    "%": "broken",
}

HOOK = (("callbacks", {"pre_promote": True}),)
REWIND = (("use_pg_rewind", True),)
REBUILD_DIVERGED = (("remove_data_directory_on_diverged_timelines", True),)
REBUILD_UNREWOUND = (
    ("use_pg_rewind", True),
    ("remove_data_directory_on_rewind_failure", True),
)

SYNCHRONOUS = (("synchronous_mode", "on"),)
FROM_BACKUP = (
    *SYNCHRONOUS,
    (
        "replica_methods",
        (ReplicaMethod(name="backup", needs_source=False, keep_data=False),),
    ),
)
REBUILD_STEPS = "check_clone stop_postgres check_clone remove_data_directory"

SCENARIOS = {
    # SYNC-24: a member that `sync` lists is not replaced with an older copy.
    "a listed standby is not rebuilt from a backup": Scenario(
        STANDBY,
        REBUILD,
        "check_clone stop_postgres check_clone",
        "stopped",
        fails=True,
        settings=FROM_BACKUP,
        synchronous_standby="pg1",
    ),
    "a listed member without data is not rebuilt from a standby": Scenario(
        ABSENT,
        ReinitializeMember(
            source=PG3.model_copy(update={"is_leader": False}),
            force=False,
            request=None,
            reason=because("DATA_DIRECTORY_GONE"),
        ),
        "",
        "absent",
        fails=True,
        settings=SYNCHRONOUS,
        synchronous_standby="pg1",
    ),
    "a listed standby is not overwritten with a backup": Scenario(
        {**STOPPED_STANDBY, "keeps_data": True},
        REBUILD,
        "check_clone",
        "stopped",
        fails=True,
        settings=FROM_BACKUP,
        synchronous_standby="pg1",
    ),
    "an automatic rebuild by a method with keep_data removes nothing": Scenario(
        {**STOPPED, **DIVERGED, "keeps_data": True},
        COMPARE,
        "check_divergence check_clone clone_postgres start_postgres",
        "standby",
        settings=REBUILD_DIVERGED,
    ),
    "a listed member that diverged is not overwritten with a backup": Scenario(
        {**STOPPED, **DIVERGED, "keeps_data": True},
        COMPARE,
        "check_divergence check_clone",
        "stopped",
        fails=True,
        settings=FROM_BACKUP + REBUILD_DIVERGED,
        synchronous_standby="pg1",
    ),
    "a listed member that diverged is not rebuilt from a backup": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence check_clone remove_data_directory",
        "absent",
        fails=True,
        settings=FROM_BACKUP + REBUILD_DIVERGED,
        synchronous_standby="pg1",
    ),
    "a listed standby is rebuilt from the leader": Scenario(
        STANDBY,
        REBUILD,
        f"{REBUILD_STEPS} clone_postgres start_postgres",
        "standby",
        settings=SYNCHRONOUS,
        synchronous_standby="pg1",
    ),
    "an unlisted standby is rebuilt from a backup": Scenario(
        STANDBY,
        REBUILD,
        f"{REBUILD_STEPS} clone_postgres start_postgres",
        "standby",
        settings=FROM_BACKUP,
        synchronous_standby="pg3",
    ),
    # BOOT-01, BOOT-19: a failed bootstrap is moved aside.
    "a new cluster": Scenario(ABSENT, BOOTSTRAP, "initialise_database", "primary"),
    "a new cluster fails": Scenario(
        ABSENT,
        BOOTSTRAP,
        "initialise_database! stop_postgres remove_data_directory",
        "absent",
        fails=True,
    ),
    # SYNC-22, RWD-21.
    "a standby that could not verify the history compares it and then follows": Scenario(
        STANDBY, FOLLOW, "follow_upstream? check_divergence follow_upstream", "standby"
    ),
    "a second refusal fails the intent": Scenario(
        STANDBY,
        FOLLOW,
        "follow_upstream? check_divergence follow_upstream?",
        "standby",
        fails=True,
    ),
    "a diverged standby stops before the upstream is ready for a rewind": Scenario(
        {**STANDBY, "verdict": "upstream_not_ready", "is_certain": True},
        FOLLOW,
        "follow_upstream? check_divergence stop_postgres check_divergence",
        "checking",
        fails=None,
    ),
    # REPL-01..09, BOOT-31.
    "a new member": Scenario(ABSENT, CLONE, "clone_postgres start_postgres", "standby"),
    "a clone fails": Scenario(ABSENT, CLONE, "clone_postgres!", "absent", fails=True),
    "a clone over a running server": Scenario(STANDBY, CLONE, "", "standby"),
    "a clone of a primary": Scenario(PRIMARY, CLONE, "", "standby"),
    "a clone over existing data": Scenario(
        STOPPED_STANDBY, CLONE, "start_postgres", "standby"
    ),
    # ELEC-11, P-ELEC-11.
    "the primary starts again": Scenario(CRASHED, START, "start_postgres", "primary"),
    "the primary does not start": Scenario(
        CRASHED, START, "start_postgres!", "stopped", fails=True
    ),
    "the primary runs": Scenario(PRIMARY, START, "", "primary"),
    # CB-08, RWD-07: the checkpoint after the promotion is not part of any intent.
    "a promotion": Scenario(
        STANDBY, PROMOTE, "promote_postgres checkpoint_postgres", "primary"
    ),
    # Invariant 1: the promotion may still happen, so only a stop is safe.
    "a promotion fails": Scenario(
        STANDBY, PROMOTE, "promote_postgres! stop_postgres", "stopped", fails=True
    ),
    "a promotion takes too long": Scenario(
        STANDBY, PROMOTE, "promote_postgres~ stop_postgres", "stopped", fails=True
    ),
    "a promotion that was ordered too late": Scenario(
        STANDBY, PROMOTE, "promote_postgres?", "standby", fails=True
    ),
    "a primary takes too long to start": Scenario(
        CRASHED, START, "start_postgres~ stop_postgres", "stopped", fails=True
    ),
    "a promotion after the hook": Scenario(
        STANDBY,
        PROMOTE,
        "run_pre_promote promote_postgres checkpoint_postgres",
        "primary",
        settings=HOOK,
    ),
    "the hook refuses": Scenario(
        STANDBY, PROMOTE, "run_pre_promote!", "standby", fails=True, settings=HOOK
    ),
    "a promotion of a primary": Scenario(
        PRIMARY, PROMOTE, "checkpoint_postgres", "primary"
    ),
    # ELEC-02, ELEC-15: demotion; a checkpoint shortens only a graceful stop.
    "a switchover": Scenario(
        PRIMARY, SWITCH_OVER, "checkpoint_postgres stop_postgres", "stopped"
    ),
    "a switchover after a long checkpoint": Scenario(
        {**PRIMARY, "checkpoint_takes": 2.0},
        SWITCH_OVER,
        "checkpoint_postgres checkpoint_postgres stop_postgres",
        "stopped",
    ),
    "a switchover whose checkpoint fails": Scenario(
        PRIMARY, SWITCH_OVER, "checkpoint_postgres! stop_postgres", "stopped"
    ),
    "a switchover whose stop fails": Scenario(
        PRIMARY,
        SWITCH_OVER,
        "checkpoint_postgres stop_postgres! stop_postgres",
        "stopped",
    ),
    "stepping down": Scenario(PRIMARY, STEP_DOWN, "stop_postgres", "stopped"),
    "stepping down as a standby": Scenario(STANDBY, STEP_DOWN, "", "standby"),
    "stepping down stopped": Scenario(STOPPED, STEP_DOWN, "", "stopped"),
    "stepping down without data": Scenario(ABSENT, STEP_DOWN, "", "absent"),
    # ELEC-16: the end of the daemon.
    "the end of a primary's daemon": Scenario(
        PRIMARY, STOP, "checkpoint_postgres stop_postgres", "stopped"
    ),
    "the end of a standby's daemon": Scenario(
        STANDBY, STOP, "stop_postgres", "stopped"
    ),
    "the end of a stopped one's": Scenario(STOPPED, STOP, "", "stopped"),
    "the end of an empty one's": Scenario(ABSENT, STOP, "", "absent"),
    # ELEC-13.
    "a restart of a primary": Scenario(PRIMARY, RESTART, "restart_postgres", "primary"),
    "a restart of a standby": Scenario(STANDBY, RESTART, "restart_postgres", "standby"),
    "a restart fails": Scenario(
        STANDBY, RESTART, "restart_postgres!", "stopped", fails=True
    ),
    "a restart of nothing": Scenario(STOPPED, RESTART, "", "stopped", fails=True),
    # BOOT-29, BOOT-32.
    "a rebuild": Scenario(
        STANDBY,
        REBUILD,
        "check_clone stop_postgres check_clone remove_data_directory clone_postgres "
        "start_postgres",
        "standby",
    ),
    "a rebuild by a method with keep_data removes nothing": Scenario(
        {**STANDBY, "keeps_data": True},
        REBUILD,
        "check_clone stop_postgres check_clone clone_postgres start_postgres",
        "standby",
    ),
    "a rebuild of a former primary": Scenario(
        PRIMARY,
        REBUILD,
        "check_clone stop_postgres check_clone remove_data_directory clone_postgres "
        "start_postgres",
        "standby",
    ),
    "a rebuild that cannot remove": Scenario(
        STOPPED, REBUILD, "check_clone remove_data_directory!", "stopped", fails=True
    ),
    "a rebuild that cannot clone": Scenario(
        ABSENT, REBUILD, "clone_postgres!", "absent", fails=True
    ),
    "a rebuild whose fast stop fails": Scenario(
        STANDBY,
        REBUILD,
        "check_clone stop_postgres! stop_postgres check_clone remove_data_directory "
        "clone_postgres start_postgres",
        "standby",
    ),
    # RWD-02, RWD-04: following another leader.
    "following": Scenario(STANDBY, FOLLOW, "follow_upstream", "standby"),
    "following fails": Scenario(
        STANDBY, FOLLOW, "follow_upstream!", "standby", fails=True
    ),
    "following after a comparison": Scenario(
        STANDBY, COMPARE, "check_divergence follow_upstream", "standby"
    ),
    "following, the comparison fails": Scenario(
        STANDBY, COMPARE, "check_divergence!", "standby", fails=True
    ),
    "following as a primary": Scenario(
        PRIMARY, COMPARE, "stop_postgres check_divergence start_postgres", "standby"
    ),
    "following with another history": Scenario(
        {**STANDBY, **DIVERGED},
        COMPARE,
        "check_divergence stop_postgres rewind_postgres start_postgres",
        "standby",
        settings=REWIND,
    ),
    "starting to follow": Scenario(
        STOPPED_STANDBY, COMPARE, "check_divergence start_postgres", "standby"
    ),
    "starting to follow fails": Scenario(
        STOPPED_STANDBY, FOLLOW, "start_postgres!", "stopped", fails=True
    ),
    "starting to follow, the comparison fails": Scenario(
        STOPPED_STANDBY, COMPARE, "check_divergence!", "stopped", fails=True
    ),
    "nothing to follow with": Scenario(
        ABSENT, FOLLOW, "clone_postgres start_postgres", "standby"
    ),
    # PG-30, PG-31, RWD-08: single-user recovery, once, where nothing else helps.  It adds
    # to the data's history: one that is not needed would keep them from following.
    "a crashed primary follows": Scenario(
        CRASHED, COMPARE, "check_divergence start_postgres", "standby"
    ),
    "a crashed primary follows, and could be rewound": Scenario(
        CRASHED,
        COMPARE,
        "check_divergence start_postgres",
        "standby",
        settings=REWIND,
    ),
    "a crashed primary whose end of WAL is unknown": Scenario(
        {**CRASHED, "wal_end_is_readable": False},
        COMPARE,
        "check_divergence recover_crashed check_divergence start_postgres",
        "standby",
    ),
    "recovery fails on a crashed primary whose end of WAL is unknown": Scenario(
        {**CRASHED, "wal_end_is_readable": False},
        COMPARE,
        "check_divergence recover_crashed! check_divergence",
        "checking",
        fails=None,
    ),
    "a crashed primary has another history": Scenario(
        {**CRASHED, **DIVERGED},
        COMPARE,
        "check_divergence rewind_postgres start_postgres",
        "standby",
        settings=REWIND,
    ),
    "a crashed primary without a leader": Scenario(
        CRASHED, ALONE, "start_postgres", "standby"
    ),
    # RWD-16, RWD-17: what may be done with a history of its own.
    "a former primary is rewound": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence rewind_postgres start_postgres",
        "standby",
        settings=REWIND,
    ),
    "the rewind fails": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence rewind_postgres?",
        "stopped",
        fails=True,
        settings=REWIND,
    ),
    "the rewind fails and a rebuild is allowed": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence rewind_postgres? check_clone remove_data_directory clone_postgres "
        "start_postgres",
        "standby",
        settings=REBUILD_UNREWOUND,
    ),
    # P-RWD-06: the directory is unusable, so it is removed regardless of settings.
    "the rewind breaks the directory": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence rewind_postgres% check_clone remove_data_directory clone_postgres "
        "start_postgres",
        "standby",
        settings=REWIND,
    ),
    "a former primary is rebuilt": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence check_clone remove_data_directory clone_postgres start_postgres",
        "standby",
        settings=REBUILD_DIVERGED,
    ),
    # Nothing is stopped, moved or removed without evidence.
    "a rewind that could not be tried": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence rewind_postgres!",
        "stopped",
        fails=True,
        settings=REBUILD_UNREWOUND + REBUILD_DIVERGED,
    ),
    "an automatic rebuild fails the clone check": Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        "check_divergence check_clone!",
        "stopped",
        fails=True,
        settings=REBUILD_DIVERGED,
    ),
    "a standby fails the clone check": Scenario(
        STANDBY, REBUILD, "check_clone!", "standby", fails=True
    ),
    "a primary fails the clone check": Scenario(
        PRIMARY, REBUILD, "check_clone!", "primary", fails=True
    ),
    "the clone check fails after the stop": Scenario(
        STANDBY,
        REBUILD,
        "check_clone stop_postgres check_clone!",
        "stopped",
        fails=True,
    ),
    "an invalid directory fails the clone check": Scenario(
        INVALID, REBUILD, "check_clone!", "absent", fails=True
    ),
    "an invalid directory is rebuilt": Scenario(
        INVALID, REBUILD, "check_clone clone_postgres start_postgres", "standby"
    ),
    "a vanished data directory reappears": Scenario(
        STOPPED_STANDBY,
        REBUILD.model_copy(update={"reason": because("DATA_DIRECTORY_GONE")}),
        "",
        "stopped",
    ),
    "a bootstrap finds existing data": Scenario(
        ABSENT, BOOTSTRAP, "initialise_database?", "absent", fails=True
    ),
    "a former primary cannot be repaired": Scenario(
        {**STOPPED, **DIVERGED}, COMPARE, "check_divergence", "stopped", fails=True
    ),
    "upgrade of the primary": Scenario(
        PRIMARY,
        UPGRADE,
        "prepare_upgrade checkpoint_postgres stop_postgres stage_upgrade",
        "stopped",
    ),
    "the primary keeps running if the new cluster cannot be created": Scenario(
        PRIMARY, UPGRADE, "prepare_upgrade!", "primary", fails=True
    ),
    "pg_upgrade fails": Scenario(
        STOPPED, UPGRADE, "stage_upgrade!", "stopped", fails=True
    ),
    "pg_upgrade does not run after an immediate stop": Scenario(
        PRIMARY,
        UPGRADE,
        "prepare_upgrade checkpoint_postgres stop_postgres! stop_postgres",
        "stopped",
        fails=True,
    ),
    "installation of upgraded data": Scenario(
        STOPPED_STANDBY, INSTALL, "install_upgrade", "stopped"
    ),
    "installation after the old data were moved out": Scenario(
        INVALID, INSTALL, "install_upgrade", "stopped"
    ),
}


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=list(SCENARIOS))
def test_intent_produces_expected_command_sequence(scenario: Scenario) -> None:
    server = scenario.play()
    assert server.queue == []
    assert server.phase == scenario.phase
    assert _failed(server) == scenario.fails


@pytest.mark.parametrize(
    ("given", "before", "may_replace"),
    [(INVALID, "check_clone", True), (ABSENT, "", False)],
)
def test_reinit_replaces_only_files_that_were_present_at_the_request(
    given: dict[str, Any], before: str, may_replace: bool
) -> None:
    server = Scenario(given, REBUILD, before, "cloning").play()
    (clone,) = (m for m in server.harness.all_emitted if isinstance(m, ClonePostgres))
    assert clone.replace_data == may_replace


@pytest.mark.parametrize("keeps_data", [False, True])
def test_vanished_data_is_not_replaced_because_pg_controldata_failed(
    keeps_data: bool,
) -> None:
    """BOOT-33: the bridge must check that the data is still missing."""
    server = machine({**STANDBY, "keeps_data": keeps_data})
    server.receive(
        REBUILD.model_copy(update={"reason": because("DATA_DIRECTORY_GONE")})
    )
    server.complete("well")
    server.queue.clear()
    server.receive(PostgresStopped(control=None))
    server.complete("well")
    command = only_command(server)
    if keeps_data:
        assert isinstance(command, ClonePostgres)
        assert not command.replace_data
    else:
        assert command == RemoveDataDirectory(move_aside=False, only_remains=True)


def test_data_of_another_version_are_removed_despite_keep_data() -> None:
    """UPG-06: their tablespace directories would prevent the next upgrade."""
    server = machine({**STOPPED_STANDBY, "keeps_data": True})
    found = server.harness.state.postgres
    assert found is not None
    upgraded = found.model_copy(update={"system_identifier": NEW_SYSTEM})
    server.receive(PostgresObserved(status=upgraded))
    server.receive(
        cluster_observed("pg1", "pg2", leader="pg2", config=config_of(UNDONE))
    )
    server.receive(REBUILD)
    server.complete("well")
    assert only_command(server) == RemoveDataDirectory(move_aside=False)


def _failed(server: FakeServer) -> bool | None:
    ends = [
        m
        for m in server.harness.all_emitted
        if isinstance(m, IntentFulfilled | IntentFailed | IntentRefused)
    ]
    if server.pending_intents:
        return None
    assert len(ends) == 1
    assert not isinstance(ends[0], IntentRefused)
    return isinstance(ends[0], IntentFailed)


def waiting_for_upstream(
    given: dict[str, Any], verdict: str = "unknown"
) -> tuple[FakeServer, list[Message]]:
    """Return a server after ten undecided commands, and the commands other than checks."""
    server = machine({**given, "verdict": verdict})
    server.receive(COMPARE)
    commands: list[Message] = []
    for _ in range(10):
        if not server.queue:
            server.wake()
        if server.queue[0].kind != "check_divergence":
            commands.append(server.queue[0])
        server.complete("well")
    return server, commands


def reported_delays(server: FakeServer) -> list[str]:
    emitted = (*server.harness.emitted_before, *server.harness.emitted)
    return [one.reason.code for one in emitted if isinstance(one, IntentDelayed)]


def test_a_standby_serves_reads_while_its_upstream_cannot_be_queried() -> None:
    """CONN-05: it gets an upstream only after the histories have been compared."""
    server, commands = waiting_for_upstream(STOPPED_STANDBY)
    assert commands == [StartPostgres(role="standby", upstream=None, timeout=300)]
    assert server.harness.state.state == "running"
    assert reported_delays(server) == ["WAITING_FOR_UPSTREAM"]
    server.verdict = "can_follow"
    server.wake()
    server.complete("well")
    assert only_command(server) == FollowUpstream(upstream=PG2, timeout=60)


@pytest.mark.parametrize(
    ("given", "verdict", "code"),
    [
        (STOPPED, "unknown", "WAITING_FOR_UPSTREAM"),
        (STOPPED_STANDBY, "upstream_not_ready", "WAITING_FOR_CHECKPOINT"),
    ],
    ids=["former primary", "standby that is ahead"],
)
def test_data_that_probably_diverged_stay_down_with_a_reason(
    given: dict[str, Any], verdict: str, code: str
) -> None:
    """CONN-05."""
    server, commands = waiting_for_upstream(given, verdict)
    assert commands == []
    assert reported_delays(server) == [code]


def canceled_upgrade(completed: int) -> FakeServer:
    """Return a primary whose upgrade is canceled after `completed` commands."""
    server = Scenario(PRIMARY, UPGRADE, "prepare_upgrade " * completed, "").play()
    server.receive(cluster_observed("pg1", leader="pg1", config=config_of(FAILED)))
    server.complete("well")
    return server


@pytest.mark.parametrize("completed", [0, 1])
def test_upgrade_that_is_canceled_in_time_does_not_stop_the_primary(completed):
    """UPG-03."""
    server = canceled_upgrade(completed)
    assert not server.queue
    assert server.transitions[-1].endswith("[upgrade_is_abandoned]")


def test_scenarios_cover_every_transition() -> None:
    taken = {
        text for scenario in SCENARIOS.values() for text in scenario.play().transitions
    }
    taken.update(waiting_for_upstream(STOPPED_STANDBY)[0].transitions)
    taken.update(*(canceled_upgrade(count).transitions for count in (0, 1)))
    rows = {row.describe(phase) for row in TRANSITIONS for phase in row.phases}
    assert rows - taken == set()


def test_no_transition_is_shadowed() -> None:
    """Two transitions with the same phase and event must have different conditions."""
    keys = [(p, row.on, row.when) for row in TRANSITIONS for p in row.phases]
    assert len(keys) == len(set(keys))


# Command parameters.


def only_command(server: FakeServer) -> Message:
    assert len(server.queue) == 1
    return server.queue[0]


@pytest.mark.parametrize(
    ("settings", "kill_after"),
    [
        pytest.param({"primary_stop_timeout": 7}, None, id="asynchronous: never"),
        pytest.param(
            {"primary_stop_timeout": 7, "synchronous_mode": "on"}, 7, id="synchronous"
        ),
        pytest.param({"synchronous_mode": "on"}, None, id="no limit"),
    ],
)
def test_a_graceful_stop_is_cut_short_only_where_nothing_can_be_lost(
    settings: dict[str, Any], kill_after: float | None
) -> None:
    server = machine(PRIMARY, **settings)
    server.receive(SWITCH_OVER)
    server.complete("well")
    assert only_command(server) == StopPostgres(
        mode="fast", checkpoint_first=False, timeout=60, kill_after=kill_after
    )


def test_stepping_down_kills_before_the_lease_can_end() -> None:
    """Covers safety invariant 1."""
    server = machine(PRIMARY, lease_margin=5)
    server.receive(STEP_DOWN)
    stop = only_command(server)
    assert isinstance(stop, StopPostgres)
    assert stop.mode == "immediate"
    assert stop.kill_after is not None
    assert stop.kill_after < 5


def test_a_frozen_server_is_killed_at_once() -> None:
    """WAIT-05: it responds to no other signal."""
    server = machine(PRIMARY, lease_margin=5)
    server.receive(STEP_DOWN.model_copy(update={"mode": "frozen"}))
    stop = only_command(server)
    assert isinstance(stop, StopPostgres)
    assert (stop.mode, stop.kill_after) == ("immediate", 0.0)


@pytest.mark.parametrize("role", ["primary", "standby"])
def test_a_restart_keeps_the_role(role: str) -> None:
    """ELEC-13: the restart command also has the requested timeout."""
    server = machine({"running": True, "role": role})
    server.receive(RESTART)
    assert only_command(server) == RestartPostgres(role=role, upstream=None, timeout=60)  # type: ignore[arg-type]


def test_a_standby_cluster_clones_from_its_remote() -> None:
    remote = PG2.model_copy(update={"member": None, "host": "far", "is_leader": False})
    server = machine(ABSENT, standby_cluster=StandbyCluster(host="far"))
    server.receive(CloneMember(source=remote, upstream=remote, reason=REASON))
    assert only_command(server) == ClonePostgres(source=remote, remote=True)


def test_a_member_of_a_standby_cluster_clones_from_its_leader() -> None:
    server = machine(ABSENT, standby_cluster=StandbyCluster(host="far"))
    server.receive(CLONE)
    assert only_command(server) == ClonePostgres(source=PG2, remote=False)


@pytest.mark.parametrize(
    ("state", "recovers"),
    [
        ("in production", True),
        ("shutting down", True),
        ("in crash recovery", True),
        ("shut down", False),
        ("shut down in recovery", False),
        ("in archive recovery", False),
    ],
)
def test_only_a_primary_that_did_not_stop_cleanly_is_recovered(
    state: str, recovers: bool
) -> None:
    """PG-30, PG-31: crash recovery runs only after a normal start has failed."""
    server = machine(STOPPED)
    server.receive(FOLLOW)
    server.complete("badly")
    server.receive(
        PostgresObserved(
            status=PostgresStatus(
                process="absent", data_directory="valid", control=control(state)
            )
        )
    )
    server.receive(COMPARE)
    assert isinstance(only_command(server), RecoverCrashed) == recovers


def test_unresponsive_leader_does_not_trigger_crash_recovery() -> None:
    """PG-30: crash recovery writes WAL that the new leader would not have."""
    server = machine({**CRASHED, "verdict": "unknown"})
    server.receive(COMPARE)
    for _ in range(8):
        assert isinstance(only_command(server), CheckDivergence)
        server.complete("well")
        server.wake()


# Intent precedence.


@pytest.mark.parametrize(
    ("first", "given", "then"),
    [
        pytest.param(PROMOTE, STANDBY, STEP_DOWN, id="promotion, stepping down"),
        pytest.param(PROMOTE, STANDBY, STOP, id="promotion, shutdown"),
        pytest.param(SWITCH_OVER, PRIMARY, STEP_DOWN, id="switchover, stepping down"),
        pytest.param(STOP, PRIMARY, STEP_DOWN, id="shutdown, stepping down"),
        pytest.param(CLONE, ABSENT, STOP, id="clone, shutdown"),
        pytest.param(COMPARE, STOPPED_STANDBY, PROMOTE, id="comparison, promotion"),
        pytest.param(RESTART, PRIMARY, STEP_DOWN, id="restart, stepping down"),
        pytest.param(
            START,
            CRASHED,
            ReinitializeMember(source=PG2, force=True, request="r", reason=REASON),
            id="start, forced rebuild",
        ),
    ],
)
def test_the_stronger_intent_interrupts(
    first: Message, given: dict[str, Any], then: Message
) -> None:
    """BOOT-30, ELEC-12, P-ELEC-16: it starts once the cancellation is confirmed."""
    server = machine(given)
    server.receive(first)
    server.receive(then)
    assert server.harness.of(CancelOperation)
    assert len(server.queue) == 1  # nothing is ordered before the answer
    server.complete("cancelled")
    server.settle()
    assert server.pending_intents == set()


@pytest.mark.parametrize(
    ("first", "given", "then"),
    [
        pytest.param(STEP_DOWN, PRIMARY, PROMOTE, id="stepping down, promotion"),
        pytest.param(STEP_DOWN, PRIMARY, STOP, id="stepping down, shutdown"),
        pytest.param(PROMOTE, STANDBY, FOLLOW, id="promotion, following"),
        pytest.param(RESTART, PRIMARY, REBUILD, id="restart, rebuild"),
        pytest.param(CLONE, ABSENT, FOLLOW, id="clone, following"),
    ],
)
def test_a_weaker_intent_is_refused(
    first: Message, given: dict[str, Any], then: Message
) -> None:
    """BOOT-30: the answer says which action is in progress."""
    server = machine(given)
    server.receive(first)
    busy_with = server.harness.state.intent
    server.receive(then)
    (refused,) = server.harness.emitted
    assert isinstance(refused, IntentRefused)
    assert refused.reason.code == "IN_PROGRESS"
    assert server.harness.state.intent == busy_with


def test_an_intent_that_waits_for_the_operator_is_replaced_by_a_stronger_one() -> None:
    """ELEC-02: the lease expires while a switchover's checkpoint is being canceled for
    a shutdown.
    """
    server = machine(PRIMARY)
    server.receive(SWITCH_OVER)
    server.receive(STOP)
    server.receive(STEP_DOWN)
    assert server.harness.emitted == (
        IntentFailed(
            intent="stop_for_shutdown",
            reason=because("IN_PROGRESS", action="demote_postgres"),
        ),
    )
    server.complete("cancelled")
    server.settle()
    assert server.phase == "stopped"


def test_an_intent_that_waits_for_the_operator_is_not_replaced_by_a_weaker_one() -> (
    None
):
    server = machine(STANDBY)
    server.receive(PROMOTE)
    server.receive(STEP_DOWN)
    server.receive(FOLLOW)
    assert server.harness.of(IntentRefused)
    assert len(server.queue) == 1


def test_immediate_demotion_silently_replaces_graceful_one() -> None:
    """Both are demotions: the election would take the failure of the first for that of
    the second and assume that PostgreSQL keeps running.
    """
    server = machine(PRIMARY)
    server.receive(SWITCH_OVER)
    server.receive(STEP_DOWN)
    assert not server.harness.of(IntentFailed)
    assert not server.harness.of(IntentRefused)


def test_rewind_failure_message_includes_remedy() -> None:
    server = machine({**STOPPED, **DIVERGED}, use_pg_rewind=True)
    server.receive(COMPARE)
    server.complete("well")
    server.complete("refused")
    (failed,) = server.harness.of(IntentFailed)
    assert "the rewind failed: " in str(failed.reason)
    assert "fix that, or reinitialize this member" in str(failed.reason)


@pytest.mark.parametrize(
    ("commits", "words"),
    [
        (0, "no rewind is possible; reinitialize this member"),
        (1, "the leader lacks 1 commit after that point: save the data"),
        (3, "the leader lacks 3 commits after that point: save the data"),
        (None, "the leader lacks any transactions committed after that point"),
    ],
)
def test_divergence_message_warns_about_unreplicated_commits(
    commits: int | None, words: str
) -> None:
    server = machine(STOPPED, use_pg_rewind=False)
    server.receive(COMPARE)
    server.queue.clear()
    server.receive(
        DivergenceChecked(
            verdict="diverged",
            local_timeline=1,
            local_lsn=2000,
            upstream_timeline=2,
            switch_lsn=1000,
            lost_commits=commits,
        )
    )
    (failed,) = server.harness.of(IntentFailed)
    assert words in str(failed.reason)


def test_a_rewind_is_not_cut_short_for_another_leader() -> None:
    """RWD-16: it would leave a directory that nothing can use."""
    server = machine({**STOPPED, **DIVERGED}, use_pg_rewind=True)
    server.receive(COMPARE)
    server.complete("well")
    assert server.phase == "rewinding"
    server.receive(COMPARE.model_copy(update={"upstream": PG3}))
    assert server.harness.of(IntentRefused)


def test_divergence_check_restarts_for_new_leader() -> None:
    server = machine(STOPPED_STANDBY)
    server.receive(COMPARE)
    server.receive(COMPARE.model_copy(update={"upstream": PG3}))
    assert server.harness.of(CancelOperation)
    server.complete("cancelled")
    server.observe()
    command = only_command(server)
    assert command.upstream == PG3  # type: ignore[attr-defined]


def test_checkpoint_after_promotion_blocks_no_intent() -> None:
    """RWD-07: any intent cancels it."""
    server = machine(STANDBY)
    server.receive(PROMOTE)
    server.complete("well")
    assert server.pending_intents == set()
    assert isinstance(only_command(server), CheckpointPostgres)
    server.receive(RESTART)
    assert server.harness.of(CancelOperation)
    server.complete("cancelled")
    assert isinstance(only_command(server), RestartPostgres)


def test_zero_primary_start_timeout_does_not_apply_to_standby() -> None:
    """ELEC-11: 0 only says that the crash of a primary is a failover."""
    server = machine(STOPPED_STANDBY, primary_start_timeout=0)
    server.receive(FOLLOW)
    start = only_command(server)
    assert isinstance(start, StartPostgres)
    assert start.timeout == DEFAULT_START_TIMEOUT


# Unknown states and unexpected events.


def test_an_upstream_that_is_not_ready_is_queried_again() -> None:
    server = machine({**STOPPED_STANDBY, "verdict": "upstream_not_ready"})
    server.receive(COMPARE)
    server.complete("well")
    (timer,) = server.harness.of(SetTimer)
    assert server.now < timer.at <= server.now + 1
    assert server.queue == []
    server.verdict = "can_follow"
    server.wake()
    server.complete("well")
    assert isinstance(only_command(server), StartPostgres)


def test_divergence_check_stops_when_data_directory_is_gone() -> None:
    server = machine({**STOPPED_STANDBY, "verdict": "unknown"})
    server.receive(COMPARE)
    server.complete("well")
    server.exists = False
    server.observe()
    assert server.harness.of(PhaseChanged)[0].phase == "absent"
    assert server.harness.of(IntentFailed)[0].reason.code == "DATA_DIRECTORY_GONE"
    server.wake()
    assert server.queue == []


def test_stale_retry_timer_does_not_duplicate_check() -> None:
    server = machine({**STOPPED_STANDBY, "verdict": "unknown"})
    server.receive(COMPARE)
    server.complete("well")
    server.receive(COMPARE.model_copy(update={"upstream": PG3}))
    assert len(server.queue) == 1
    server.wake()
    assert len(server.queue) == 1


def test_a_crash_recovery_that_failed_is_tried_again_when_nothing_else_helps() -> None:
    """PG-30: the end of WAL is unknown until the cause of the failure is fixed."""
    server = machine({**CRASHED, "wal_end_is_readable": False})
    server.receive(COMPARE)
    server.complete("well")
    recovery = only_command(server)
    assert isinstance(recovery, RecoverCrashed)
    assert recovery.timeout == 0  # an interrupted recovery would start over
    server.complete("badly")
    for _ in range(4):
        assert isinstance(only_command(server), CheckDivergence)
        server.complete("well")
        server.wake()
    assert isinstance(only_command(server), RecoverCrashed)
    server.complete("well")
    assert isinstance(only_command(server), CheckDivergence)
    server.complete("well")
    assert isinstance(only_command(server), StartPostgres)


@pytest.mark.parametrize("may_rebuild", [True, False])
def test_histories_of_one_timeline_that_differ_are_not_rewound(
    may_rebuild: bool,
) -> None:
    """RWD-03: pg_rewind would find nothing to do."""
    server = diverged_on_one_timeline(
        None, remove_data_directory_on_rewind_failure=may_rebuild
    )
    if may_rebuild:
        server.complete("well")
        assert isinstance(only_command(server), RemoveDataDirectory)
    else:
        assert server.queue == []
        assert server.harness.of(IntentFailed)[0].reason.code == "DIVERGED_WITH_ROWS"


def test_two_histories_of_one_timeline_are_a_divergence_without_a_rewind() -> None:
    server = diverged_on_one_timeline(
        1000, remove_data_directory_on_diverged_timelines=True
    )
    server.complete("well")
    assert isinstance(only_command(server), RemoveDataDirectory)


def diverged_on_one_timeline(switch_lsn: int | None, **settings: bool) -> FakeServer:
    server = machine(STOPPED_STANDBY, use_pg_rewind=True, **settings)
    server.receive(COMPARE)
    server.queue.clear()
    server.receive(
        DivergenceChecked(
            verdict="diverged",
            local_timeline=2,
            local_lsn=2000,
            upstream_timeline=2,
            switch_lsn=switch_lsn,
        )
    )
    return server


def test_supervisor_polls_before_first_command() -> None:
    """P-ELEC-22: a daemon starts beside a PostgreSQL that may run."""
    server = FakeServer(**PRIMARY)
    server.receive(configured("pg1"))
    server.receive(STEP_DOWN)
    assert server.harness.of(ObservePostgres)
    assert server.queue == []
    server.observe()
    assert isinstance(only_command(server), StopPostgres)


def test_stronger_intent_replaces_one_waiting_for_first_poll() -> None:
    server = FakeServer(**PRIMARY)
    server.receive(configured("pg1"))
    server.receive(FOLLOW)
    server.receive(STOP)
    assert server.harness.of(IntentFailed)
    server.observe()
    assert isinstance(only_command(server), CheckpointPostgres)


@pytest.mark.parametrize(
    ("given", "phase"),
    [(PRIMARY, "primary"), (STANDBY, "standby"), (STOPPED, "stopped")],
)
def test_a_postgres_that_is_found_is_adopted_as_it_is(
    given: dict[str, Any], phase: str
) -> None:
    """A daemon that starts does not restart a running PostgreSQL."""
    server = machine(given)
    assert server.phase == phase
    assert server.queue == []


def test_crash_is_reported_immediately() -> None:
    server = machine(PRIMARY)
    server.crash()
    (changed,) = server.harness.of(PhaseChanged)
    assert (changed.phase, changed.state) == ("stopped", "crashed")
    assert changed.control is not None
    assert changed.control.state == "in production"


def test_each_step_of_a_new_cluster_is_published() -> None:
    """PG-11: the steps of a custom bootstrap are published too, and so is its failure."""
    server = machine(ABSENT)
    server.receive(BOOTSTRAP)
    server.receive(CustomBootstrapProgressed(stage="running"))
    server.receive(CustomBootstrapProgressed(stage="starting"))
    server.complete("badly")
    while server.queue:
        server.complete("well")

    emitted = (*server.harness.emitted_before, *server.harness.emitted)
    states = [message.state for message in emitted if isinstance(message, PhaseChanged)]
    assert list(dict.fromkeys(states)) == [
        "stopped",
        "initializing new cluster",
        "running custom bootstrap script",
        "starting after custom bootstrap",
        "custom bootstrap failed",
    ]


def test_manual_stop_is_not_reported_as_crash() -> None:
    """PAUSE-10: reported as stopped."""
    server = machine(PRIMARY)
    server.running, server.clean = False, True
    server.receive(
        PostmasterExited(
            pid=1, exit_status=0, signal=None, expected=False, control=server.control()
        )
    )
    (changed,) = server.harness.of(PhaseChanged)
    assert changed.state == "stopped"


def test_exit_of_previous_postmaster_is_ignored() -> None:
    """Invariant 1: the exit is reported only after its children are gone, and
    PostgreSQL was restarted meanwhile.
    """
    server = machine(CRASHED)
    server.poll()
    server.receive(START)
    server.complete("well")
    assert server.phase == "primary"
    server.receive(
        PostmasterExited(
            pid=99, exit_status=None, signal=9, expected=False, control=None
        )
    )
    assert server.phase == "primary"
    assert not server.harness.of(PhaseChanged)
    server.crash()
    assert server.phase == "stopped"


def test_stale_observation_does_not_override_command_in_progress() -> None:
    """P-ELEC-07: observed before the start and delivered during it."""
    server = machine(CRASHED)
    server.poll()
    server.receive(START)
    server.observe()
    assert server.phase == "starting"
    server.complete("well")
    assert server.phase == "primary"


def test_changed_settings_reach_postgres_when_nothing_else_is_under_way() -> None:
    """The configuration is reloaded only after the running command has completed."""
    changed = configured("pg1").model_copy(update={"postgres_changed": True})
    server = machine(STANDBY)
    server.receive(FOLLOW)
    server.receive(changed)
    assert not server.harness.of(ReloadPostgres)
    server.complete("well")
    assert server.harness.of(ReloadPostgres)


def test_changed_settings_do_not_reach_a_server_that_is_being_created() -> None:
    """P-CFG-17: a custom method may be recovering it with settings of its own."""
    changed = configured("pg1").model_copy(update={"postgres_changed": True})
    server = machine(ABSENT)
    server.receive(BOOTSTRAP)
    server.receive(changed)
    server.observe()
    assert not server.harness.of(ReloadPostgres)
    server.complete("well")
    assert server.phase == "primary"
    assert server.harness.of(ReloadPostgres)


def test_reload_result_does_not_complete_another_command() -> None:
    """It is queued before the demotion's stop, and may be ended with it."""
    changed = configured("pg1").model_copy(update={"postgres_changed": True})
    server = machine(PRIMARY)
    server.receive(changed)
    server.receive(STEP_DOWN)
    kinds = [command.kind for command in server.queue]
    assert kinds == ["reload_postgres", "stop_postgres"]
    server.receive(PostgresReloaded())
    assert server.phase == "stopping"


def test_unexpected_outcome_is_ignored() -> None:
    idle = start_actor(POSTGRES_SUPERVISOR, configured("pg1"))
    assert idle.receive(PostgresReloaded()).emitted == ()


def test_forced_reinitialization_replaces_a_running_one() -> None:
    server = machine(ABSENT)
    server.receive(REBUILD.model_copy(update={"force": True}))
    server.receive(REBUILD.model_copy(update={"request": "r3"}))
    assert not server.harness.of(CancelOperation)

    server.receive(REBUILD.model_copy(update={"force": True, "request": "r4"}))

    assert server.harness.of(CancelOperation)
    assert [one.request for one in server.harness.of(IntentRefused)] == ["r2"]
    server.complete("cancelled")
    server.settle()
    assert server.harness.all_emitted.count(
        IntentFulfilled(intent=REBUILD.kind, request="r4")
    )


@pytest.mark.parametrize("use_pg_rewind", [False, True])
def test_removal_on_rewind_failure_requires_use_pg_rewind(use_pg_rewind: bool) -> None:
    """RWD-16: pg_rewind cannot detect a divergence between timelines with one number."""
    server = machine(
        STOPPED,
        use_pg_rewind=use_pg_rewind,
        remove_data_directory_on_rewind_failure=True,
    )
    server.receive(COMPARE)
    server.queue.clear()

    server.receive(
        DivergenceChecked(
            verdict="diverged",
            local_timeline=2,
            local_lsn=1000,
            upstream_timeline=2,
            switch_lsn=900,
        )
    )
    server.settle()

    was_removed = RemoveDataDirectory(move_aside=False) in server.harness.all_emitted
    assert was_removed == use_pg_rewind


@pytest.mark.parametrize(
    ("settings", "commands"),
    [
        (REWIND, "rewind_postgres start_postgres!"),
        (REBUILD_DIVERGED, "check_clone remove_data_directory clone_postgres!"),
    ],
)
def test_divergence_is_not_reported_once_the_diverged_data_is_gone(
    settings: tuple[tuple[str, Any], ...], commands: str
) -> None:
    server = Scenario(
        {**STOPPED, **DIVERGED},
        COMPARE,
        f"check_divergence {commands}",
        "stopped",
        settings=settings,
    ).play()

    (failed,) = server.harness.of(IntentFailed)
    assert failed.reason.code == "PROGRAM_FAILED"


@pytest.mark.parametrize("role", ["primary", "standby", None])
def test_a_server_that_cannot_be_queried_is_adopted_in_its_role_on_disk(
    role: Any,
) -> None:
    """CONN-03: while the phase is unknown, the lease is not renewed."""
    status = PostgresStatus(
        process="unresponsive", data_directory="valid", role_on_disk=role
    )
    harness = start_actor(POSTGRES_SUPERVISOR).receive(
        configured("pg1"), PostgresObserved(status=status)
    )
    assert harness.state.phase == (role or "unknown")


@pytest.mark.parametrize(
    "durations", [(0.2,), (0.8, 0.1), (12.0, 3.0, 0.8, 0.2), (4.0, 1.5, 1.2)]
)
def test_checkpoints_precede_a_switchover_while_they_get_much_shorter(
    durations: tuple[float, ...],
) -> None:
    server = FakeServer(**PRIMARY)
    server.receive(configured("pg1"))
    server.observe()
    server.settle()
    server.receive(DemotePostgres(mode="graceful", reason=REASON, successor="pg2"))

    for index, duration in enumerate(durations):
        (command,) = server.queue
        assert isinstance(command, CheckpointPostgres)
        assert command.successor == (None if index else "pg2")
        server.checkpoint_takes = duration
        server.complete("well")

    assert [command.kind for command in server.queue] == ["stop_postgres"]
