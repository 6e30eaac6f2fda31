"""The coordinator keeps `pg_dist_node` equal to the DCS (P-CITUS-02, P-CITUS-03)."""

import random

import pytest

from regnal.messages.citus import (
    AddNode,
    CheckOriginal,
    CitusHoldEnded,
    CitusNodeChanged,
    CitusWritesHeld,
    DisconnectNode,
    EndOrphanedTransactions,
    GroupStatus,
    RecoverTransactions,
    RunCitusStatements,
    UpdateNode,
    WriteAuthinfo,
)
from regnal.messages.reasons import because
from regnal.messages.settings import CitusGroup
from tests.actors.builders import configured, phase
from tests.actors.citus.world import (
    HOLD_TIMEOUT,
    LATENCY,
    Coordinator,
    address,
    group,
    group_member,
    nodes,
)
from tests.examples import slow_after

GROUPS = (group(0, "c1", "c2"), group(1, "a1", "a2"), group(2, "b1", "b2"))
ROWS = {
    (number, role, f"{letter}{index}")
    for number, letter in enumerate("cab")
    for index, role in ((1, "primary"), (2, "secondary"))
}


@pytest.fixture
def world():
    """A coordinator whose table is right and that has nothing left to do."""
    coordinator = Coordinator(GROUPS, nodes(*sorted(ROWS))).run(20)
    coordinator.emitted.clear()
    return coordinator


def hold(world, number=1, leader="a1"):
    world.notify("before_demote", number, leader)
    return world.run(0.1)


def reasons(world):
    return [ended.reason.code for ended in world.of(CitusHoldEnded)]


def is_task(command, task):
    return isinstance(command, RunCitusStatements) and command.task == task


def test_new_cluster_is_registered_beginning_with_the_coordinator():
    world = Coordinator(GROUPS).run(1)
    assert world.rows == ROWS
    added = [one for one in world.statements() if isinstance(one, AddNode)]
    assert added[0] == AddNode(group=0, address=address("c1"), role="primary")


def test_correct_table_causes_no_statements(world):
    assert world.run(130).statements() == []
    routine = EndOrphanedTransactions(is_routine=True), RecoverTransactions()
    assert world.recoveries() == [routine] * 2
    assert world.problems == []


def test_switchover_holds_the_writes_until_the_new_primary_runs(world):
    world.duration = lambda command: 2 if is_task(command, "hold") else LATENCY
    assert hold(world).unanswered, "the worker must wait for the locks"
    assert not world.run(2).unanswered
    assert (world.rows, world.problems) == (ROWS, ["CITUS_HOLDING"])

    world.set(
        GroupStatus(group=1, leader="a2", members=(group_member("a2", "promoted"),))
    )
    world.notify("before_promote", 1, "a2")
    assert world.run(1).uncommitted is not None
    world.notify("after_promote", 1, "a2")  # its member key does not show that yet
    world.run(0.05)
    assert world.uncommitted is None
    assert [
        (one.role, one.old.host, one.new.host) for one in world.of(CitusNodeChanged)
    ][:2] == [
        ("primary", "a1", "a2"),
        ("secondary", "a2", "a1"),
    ]
    assert (reasons(world), world.problems) == (["CITUS_PRIMARY_READY"], [])
    assert world.recoveries() == [(EndOrphanedTransactions(), RecoverTransactions())]


def test_lost_notices_delay_the_end_of_a_hold_only_briefly(world):
    hold(world).set(group(1, "a2", "a1"))
    assert (1, "primary", "a2") in world.run(0.3).rows


def test_restart_releases_the_hold_without_changing_a_row(world):
    assert hold(world).run(5).uncommitted is not None, (
        "the old status must not end the hold"
    )
    world.notify("after_promote", 1, "a1")
    assert world.run(0.05).uncommitted is None
    assert (reasons(world), world.of(CitusNodeChanged)) == (["CITUS_PRIMARY_READY"], [])


@pytest.mark.parametrize("lock_wait", [LATENCY, 1000])
def test_hold_ends_at_its_deadline_if_the_group_stays_down(world, lock_wait):
    world.duration = lambda command: lock_wait if is_task(command, "hold") else LATENCY
    hold(world).set(group(1, None) if lock_wait < 1 else GROUPS[1])
    assert world.run(HOLD_TIMEOUT - 0.2).state.duty.hold is not None
    world.run(0.3)
    assert (world.state.duty.hold, world.uncommitted, world.unanswered) == (
        None,
        None,
        set(),
    )
    assert world.rows == ROWS
    assert world.problems == (["CITUS_NO_PRIMARY"] if lock_wait < 1 else [])


@pytest.mark.parametrize(("number", "sender"), [(1, "a2"), (7, "a1"), (0, "c1")])
def test_notice_is_ignored_unless_the_dcs_names_its_sender_as_a_workers_leader(
    world, number, sender
):
    hold(world, number, sender)
    assert (world.statements(), world.unanswered) == ([], set())


def test_second_group_waits_for_its_hold_until_the_first_has_ended(world):
    hold(hold(world), 2, "b1")
    assert len(world.unanswered) == 1
    world.set(group(1, "a2", "a1"))
    assert not world.run(0.5).unanswered
    assert [held.group for held in world.of(CitusWritesHeld)] == [1, 2]


@pytest.mark.parametrize("delay", [0, 2])
def test_worker_outlasts_the_hold_of_a_stopped_group_and_gets_a_whole_one(world, delay):
    sent = Coordinator(GROUPS, own_group=1).state.build_notice("before_demote")
    assert sent.notice.timeout == HOLD_TIMEOUT
    world.notify("before_demote", 2, "b1")
    hold(world.run(delay)).set(group(2, None))
    assert not world.run(sent.wait - 0.1).unanswered
    assert [held.group for held in world.of(CitusWritesHeld)] == [2, 1]
    assert world.of(CitusWritesHeld)[1].limit > HOLD_TIMEOUT - 1
    assert world.run(HOLD_TIMEOUT).uncommitted is None


def test_long_hold_gives_way_to_the_failover_of_another_group(world):
    hold(world).set(group(2, "b2"))
    assert (2, "primary", "b2") in world.run(3.1).rows
    assert reasons(world) == ["CITUS_HOLD_PREEMPTED"]


def test_failover_cancels_the_addition_of_a_worker_which_is_then_repeated(world):
    world.duration = lambda command: (
        100 if AddNode in map(type, getattr(command, "statements", ())) else LATENCY
    )
    world.set(group(3, "d1"))
    world.run(15).set(group(1, "a2", "a1"))
    world.notify("after_promote", 1, "a2")
    assert (1, "primary", "a2") in world.run(0.1).rows
    assert (3, "primary", "d1") in world.run(120).rows


def test_connections_to_a_replaced_primary_are_closed_until_its_row_has_changed(world):
    world.duration = lambda command: 1 if is_task(command, "switch") else LATENCY
    world.set(group(1, "a2"))
    closed = world.run(20).of(DisconnectNode)
    assert {one.address.host for one in closed} == {"a1"}
    assert 3 < len(closed) < 10


@pytest.mark.parametrize("other", [group(2, None), group(2, "b2", state="starting")])
def test_failover_also_closes_the_connections_to_the_lost_primary_of_another_group(
    world, other
):
    """A backend that has locked a shard of one group can be waiting for the other."""
    world.set(other)
    assert world.run(20).of(DisconnectNode) == []
    world.set(group(1, "a2"))
    closed = world.run(20).of(DisconnectNode)
    assert {one.address.host for one in closed} == {"a1", "b1"}


def test_no_connection_is_closed_while_the_same_member_leads(world):
    """A new address or a restart is no evidence that transactions cannot commit."""
    world.set(group(1, "a1", "a2", state="starting"))
    world.notify("before_promote", 1, "a1")
    world.run(1).set(GROUPS[1])
    renamed = group_member("a1", "primary", host="a1.example")
    world.run(1).set(GroupStatus(group=1, leader="a1", members=(renamed,)))
    assert (1, "primary", "a1.example") in world.run(20).rows
    assert world.of(DisconnectNode) == []
    (switch,) = (one for one in world.emitted if is_task(one, "switch"))
    assert {one.cooldown for one in switch.statements[1:]} == {10}


@pytest.mark.parametrize(
    ("error", "closed"), [("lock timeout", {"a1"}), ("no route", set())]
)
def test_old_address_of_the_same_leader_is_disconnected_only_if_it_blocks_the_change(
    world, error, closed
):
    """The leader's host has vanished, and it has returned elsewhere without a notice."""
    world.error = lambda command: (
        error if is_task(command, "switch") and not world.of(DisconnectNode) else None
    )
    world.duration = lambda command: 1 if is_task(command, "switch") else LATENCY
    moved = group_member("a1", "primary", host="elsewhere")
    world.set(GroupStatus(group=1, leader="a1", members=(moved,)))
    assert {one.address.host for one in world.run(20).of(DisconnectNode)} == closed


def test_new_coordinator_corrects_its_own_row_first():
    rows = nodes((1, "primary", "a2"), (0, "primary", "c2"), (0, "secondary", "c1"))
    world = Coordinator(GROUPS[:2], rows).run(1)
    assert [one.group for one in world.emitted if is_task(one, "switch")] == [0, 1]
    assert world.rows == {row for row in ROWS if row[0] < 2}


def test_demoted_coordinator_releases_its_hold_and_answers_every_request(world):
    hold(hold(world), 2, "b1").receive(phase("checkpointing", "primary"))
    assert (world.uncommitted, world.unanswered, world.problems) == (None, set(), [])
    world.emitted.clear()
    assert hold(world).run(60).statements() == []
    assert not world.unanswered


def test_secondaries_follow_the_running_standbys_that_take_reads(world):
    members = (
        group_member("a1", "primary"),
        group_member("a2", state="stopped"),
        group_member("a3"),
        group_member("a4", noloadbalance=True),
    )
    world.set(GroupStatus(group=1, leader="a1", members=members))
    world.set(group(2, "b1"))
    world.run(11)
    assert world.rows ^ ROWS == {
        (1, "secondary", "a2"),
        (1, "secondary", "a3"),
        (2, "secondary", "b2"),
    }
    assert type(world.statements()[0]) is UpdateNode, "a row is reused"


def test_nodes_are_not_added_while_a_primary_is_down(world):
    world.set(group(2, None, "b2"))
    world.set(group(3, "d1"))
    assert world.run(30).rows == ROWS
    assert world.problems == ["CITUS_NO_PRIMARY", "CITUS_CHANGE_WAITS"]
    world.set(GROUPS[2])
    assert (world.run(2).rows - ROWS, world.problems) == ({(3, "primary", "d1")}, [])


def test_failure_is_reported_and_delays_no_other_group(world):
    world.error = lambda command: (
        "no pg_hba.conf entry" if getattr(command, "group", 0) in (1, 3) else None
    )
    world.set(group(3, "d1"))
    world.set(group(4, "e1"))
    assert (4, "primary", "e1") in world.run(11).rows
    world.set(group(1, "a2", "a1"))
    stale, failed = map(str, world.run(11).state.problems)
    assert stale == (
        "pg_dist_node has a1:5432 as the primary of group 1, and could not be changed to "
        "a2:5432: no pg_hba.conf entry"
    )
    assert failed == "could not add d1:5432 as primary of group 3: no pg_hba.conf entry"


def test_worker_with_outdated_metadata_is_reported_once_citus_has_had_time(world):
    index = [(row.group, row.role) for row in world.committed].index((1, "primary"))
    world.committed[index] = world.committed[index].model_copy(
        update={"is_out_of_sync": True}
    )
    assert world.run(10).problems == []
    assert world.run(11).problems == ["CITUS_OUT_OF_SYNC"]


def test_worker_registered_under_another_number_keeps_its_row():
    """Renaming the row would make its shards unreachable."""
    rows = nodes((0, "primary", "c1"), (5, "primary", "a1"))
    world = Coordinator((group(0, "c1"), group(1, "a1")), rows).run(60)
    assert world.committed == rows
    assert world.problems == ["CITUS_ADDRESS_TAKEN", "CITUS_GROUP_UNMANAGED"]


def test_data_of_a_worker_are_not_managed_as_a_coordinator():
    world = Coordinator(GROUPS)
    world.local_group = 2
    assert (world.run(30).statements(), world.problems) == ([], ["CITUS_WRONG_GROUP"])


def test_nothing_changes_while_the_dcs_is_unavailable(world):
    world.is_dcs_down = True
    world.set(group(1, None))
    assert (world.run(60).statements(), world.problems) == (
        [],
        ["CITUS_GROUPS_UNKNOWN"],
    )


def test_password_is_stored_only_once_the_role_has_it(world):
    world.is_authinfo_current, world.password_differs = False, True
    assert (world.run(30).statements(), world.problems) == (
        [],
        ["CITUS_PASSWORD_DIFFERS"],
    )
    world.password_differs = False
    assert (world.run(2).statements(), world.problems) == ([WriteAuthinfo()], [])


def test_worker_resolves_its_prepared_transactions_but_ends_no_others():
    """It does not see the coordinator's backends, so all their transactions look orphaned."""
    world = Coordinator(GROUPS, nodes(*sorted(ROWS)), own_group=1).run(70)
    assert (world.statements(), world.recoveries()) == (
        [],
        [(RecoverTransactions(),)] * 4,
    )


def test_worker_cleans_up_after_a_primary_that_its_metadata_no_longer_lists():
    rows = nodes((1, "primary", "a1"), (2, "primary", "b1"))
    world = Coordinator(GROUPS, rows, own_group=1)
    before = len(world.run(15).recoveries())
    assert world.of(DisconnectNode) == []
    world.committed = nodes((1, "primary", "a1"), (2, "primary", "b2"))
    assert len(world.run(30).recoveries()) == before + 3
    assert world.of(DisconnectNode) == [DisconnectNode(address=address("b1"))]


def random_groups(generator):
    """Return the workers on hosts that may have belonged to another group, as pods' do."""
    hosts = generator.sample([f"h{index}" for index in range(8)], 8)
    for number, chosen in ((1, hosts[:3]), (2, hosts[3:6]), (3, hosts[6:])):
        yield group(number, *chosen[: generator.randint(1, len(chosen))])


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(range(40), 10))
def test_any_sequence_of_faults_ends_with_the_right_rows(seed):
    """Notices are lost, late or wrong; statements are slow or fail; the DCS comes and goes."""
    generator = random.Random(seed)
    world = Coordinator((GROUPS[0], *random_groups(generator)))
    world.duration = lambda command: generator.choice((LATENCY, LATENCY, 0.5, 4, 40))
    world.error = lambda command: (
        "deadlock detected" if generator.random() < 0.15 else None
    )
    primaries = {}
    for _ in range(80):
        status = world.groups[generator.randint(1, 3)]
        names = [member.name for member in status.members]
        generator.shuffle(names)
        match generator.randrange(8):
            case 0:
                for changed in random_groups(generator):
                    world.set(changed)
            case 1:
                world.set(
                    group(
                        status.group,
                        *names,
                        state=generator.choice(("running", "stopping")),
                    )
                )
            case 2:
                world.set(group(status.group, None, *names))
            case 3:
                world.is_dcs_down = generator.random() < 0.3
            case 4:
                world.receive(
                    phase(generator.choice(("primary", "primary", "restarting")))
                )
            case _:
                notice = generator.choice(
                    ("before_demote", "before_promote", "after_promote")
                )
                world.notify(notice, status.group, status.leader or names[0])
        world.run(generator.choice((0, 0.005, 0.3, 2, 12)))
        held = world.state.duty.hold
        assert world.uncommitted is None or world.now <= held.cause.deadline + 15
        for row in world.committed:
            if row.role == "primary":
                assert primaries.setdefault(row.group, row.id) == row.id

    world.duration, world.error, world.is_dcs_down = (
        lambda _: LATENCY,
        lambda _: None,
        False,
    )
    world.receive(phase("primary"))
    for status in random_groups(generator):
        world.set(status)
    assert world.run(120).rows == {
        (
            status.group,
            "primary" if member.name == status.leader else "secondary",
            member.name,
        )
        for status in world.groups.values()
        for member in status.members
    }
    assert (world.uncommitted, world.unanswered, world.problems) == (None, set(), [])


@pytest.mark.parametrize(
    "workers",
    [
        pytest.param([group(1, "b"), group(2, "a")], id="exchanged numbers"),
        pytest.param([group(1, "a"), group(2, None), group(3, "b")], id="new number"),
    ],
)
def test_server_whose_data_belong_to_another_group_changes_no_row(workers):
    rows = nodes((0, "primary", "c1"), (1, "primary", "a"), (2, "primary", "b"))
    world = Coordinator([group(0, "c1"), group(1, None), group(2, None)], rows)
    world.data_groups = {"a": 1, "b": 2}
    world.run(1)
    for status in workers:
        world.set(status)
    world.run(30)
    assert world.committed == rows
    assert not world.of(DisconnectNode)
    assert any("belong to another group" in str(one) for one in world.state.problems)


def test_copy_of_the_coordinator_changes_nothing_while_the_original_runs():
    rows = nodes((0, "primary", "o1"), (0, "secondary", "o2"), (1, "primary", "a"))
    world = Coordinator([group(0, "c1"), group(1, "b")], rows)
    world.original = address("o2")
    world.run(70)
    assert world.committed == rows
    first = {type(one.statements[0]) for one in world.of(RunCitusStatements)}
    assert first == {CheckOriginal}
    assert any("a copy" in str(one) for one in world.state.problems)
    world.original, world.original_nodes = None, (address("a"),)
    assert world.run(70).committed == rows
    world.original_nodes = ()
    assert world.run(20).rows == {(0, "primary", "c1"), (1, "primary", "b")}


@pytest.mark.parametrize("roles", [("primary", "secondary"), ("secondary", "primary")])
def test_former_member_in_another_scope_changes_nothing(roles):
    rows = nodes((0, roles[0], "c1"), (0, roles[1], "gone"), (1, "primary", "a"))
    world = Coordinator([group(0, "c1")], rows)
    world.original, world.original_nodes = address("newer"), (address("a"),)
    assert world.run(70).committed == rows
    assert any("a copy" in str(one) for one in world.state.problems)


@pytest.mark.parametrize("is_follower", [False, True])
def test_copy_with_its_own_workers_asks_those_of_the_original(is_follower):
    """The original's primary has changed since the copy was made."""
    rows = nodes(
        (0, "primary", "gone"),
        (1, "primary", "a"),
        (0, "secondary", "c1"),
        (1, "secondary", "b"),
    )
    followers = [one.model_copy(update={"cluster": "dr"}) for one in rows[2:]]
    rows = rows[:2] + (followers if is_follower else [])
    world = Coordinator([group(0, "c1"), group(1, "b")], rows)
    world.original, world.original_nodes = address("newer"), (address("a"),)
    assert world.run(70).committed == rows


def test_promoted_secondary_does_not_wait_for_the_former_coordinator():
    rows = nodes((0, "primary", "c2"), (0, "secondary", "c1"), (1, "primary", "a"))
    world = Coordinator([group(0, "c1"), group(1, "a")], rows).run(1)
    commands = world.of(RunCitusStatements)
    assert commands
    assert not any(isinstance(one.statements[0], CheckOriginal) for one in commands)


@pytest.mark.parametrize(("number", "lost"), [(3, "d1"), (2, "b1")])
def test_adding_a_worker_is_canceled_when_a_node_is_lost(world, number, lost):
    world.duration = lambda command: (
        3600
        if any(isinstance(one, AddNode) for one in getattr(command, "statements", ()))
        else LATENCY
    )
    world.set(group(3, "d1"))
    assert world.run(20).state.running is not None
    assert world.of(DisconnectNode) == []
    assert world.run(10).problems == ["CITUS_ADDITION_IS_SLOW"]
    world.set(group(number, None))
    assert world.run(13).state.running is None
    assert world.of(DisconnectNode).count(DisconnectNode(address=address(lost))) > 1


def test_removed_worker_is_not_added_again_from_an_earlier_read(world):
    world.run(30).set(group(2, None))
    world.committed = [row for row in world.committed if row.group != 2]
    citus = CitusGroup(group=0, database="app")
    world.receive(configured("c1", citus=citus))  # causes an observation
    assert {row[0] for row in world.run(30).rows} == {0, 1}


def test_no_node_is_changed_or_disconnected_while_a_worker_cannot_commit(world):
    """The change would be canceled, which also closes the clients' connections."""
    world.run(30).set(group(1, "a1").model_copy(update={"cannot_commit": True}))
    world.run(60)
    assert (1, "secondary", "a2") in world.rows
    assert world.of(DisconnectNode) == []
    assert world.problems == ["CITUS_CHANGE_NEEDS_STANDBY"]
    world.set(group(1, "a1"))
    assert (1, "secondary", "a2") not in world.run(30).rows


def test_worker_is_added_while_a_disabled_group_has_no_leader(world):
    world.duration = lambda command: (
        25 if AddNode in map(type, getattr(command, "statements", ())) else LATENCY
    )
    world.run(30).set(group(2, None))
    world.committed = [
        row.model_copy(update={"is_active": row.group != 2}) for row in world.committed
    ]
    world.set(group(3, "d1"))
    assert (3, "primary", "d1") in world.run(120).rows


def test_data_of_another_group_resolve_no_prepared_transaction(world):
    """They lack the commit records of that group's primary."""
    world.local_group = 2
    before = len(world.run(15).recoveries())
    assert len(world.run(130).recoveries()) == before


def test_addition_that_fails_late_is_rarely_repeated_and_always_reported(world):
    """Writes to reference tables wait during each attempt."""

    def adds(command):
        return AddNode in map(type, getattr(command, "statements", ()))

    world.duration = lambda command: 8 if adds(command) else LATENCY
    world.error = lambda command: "a view is in the way" if adds(command) else None
    world.set(group(3, "d1"))
    world.run(20)
    for _ in range(100):
        assert "a view is in the way" in str(
            list(map(str, world.run(2).state.problems))
        )
    assert sum(map(adds, world.of(RunCitusStatements))) == 3


def test_kept_commit_records_are_reported_unless_a_primary_has_just_changed(world):
    code = "CITUS_RECORDS_NEED_PRIMARY"
    world.kept_records = (because(code, group=2, database="app", address="b1:5432"),)
    world.notify("after_promote", 1, "a1")
    assert world.run(50).problems == []
    assert world.run(20).problems == [code]
    world.kept_records = ()
    assert world.run(61).problems == []
