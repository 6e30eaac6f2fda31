"""A simulated coordinator: the Citus actor with a DCS, and a `pg_dist_node` that has the limits of
the real one.
"""

import heapq
import itertools

from regnal.actors.citus.actor import CITUS
from regnal.messages.citus import (
    AddNode,
    CheckGroup,
    CheckOriginal,
    CitusCheck,
    CitusFailed,
    CitusGroupsObserved,
    CitusGroupsUnavailable,
    CitusNode,
    CitusNotice,
    CitusNoticePosted,
    CitusObserved,
    CitusStatementsRun,
    CloseCitusSession,
    GroupMember,
    GroupStatus,
    NodeAddress,
    ObserveCitus,
    ReadCitusGroups,
    RecoverTransactions,
    RemoveSecondary,
    RunCitusStatements,
    UpdateNode,
    WriteAuthinfo,
)
from regnal.messages.requests import Caller, RequestAnswered
from regnal.messages.settings import CitusGroup
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import acquired, configured, envelope, phase, run_step

HOLD_TIMEOUT = 30.0
LATENCY = 0.01


class Rejected(Exception):
    """Citus rejects a statement."""


def address(host):
    return NodeAddress(host=host, port=5432)


def group_member(name, role="replica", state="running", host=None, **fields):
    url = f"postgres://{host or name}:5432/postgres"
    return GroupMember(name=name, conn_url=url, role=role, state=state, **fields)


def group(number, leader, *standbys, state="running"):
    """Return a group whose members' hosts have their names."""
    leaders = [group_member(leader, "primary", state)] if leader else []
    members = (*leaders, *(group_member(name) for name in standbys))
    return GroupStatus(group=number, leader=leader, members=members)


def nodes(*rows):
    """Return rows from triples of group, role and host."""
    return [
        CitusNode(id=index + 1, group=number, role=role, address=address(host))
        for index, (number, role, host) in enumerate(rows)
    ]


class Coordinator:
    def __init__(self, groups, rows=(), own_group=0):
        self.groups = {status.group: status for status in groups}
        self.committed = list(rows)
        self.uncommitted = None
        """The rows in the open transaction, or None if there is none."""

        self.local_group = own_group
        self.original = None
        """The address at which another server runs as the coordinator's primary."""

        self.original_nodes = ()
        self.data_groups = {}
        """The group to which the data on a host belong, where that is known."""

        self.is_authinfo_current, self.password_differs = True, False
        self.kept_records = ()
        self.is_dcs_down = False
        self.duration = lambda command: LATENCY
        self.error = lambda command: None
        self.now = 100.0
        self.emitted, self.unanswered = [], set()
        self.state = CITUS.initial("c1")
        self._events, self._numbers = [], itertools.count(100)
        self._timer = self._command = None
        citus = CitusGroup(group=own_group, database="app")
        self.receive(
            configured("c1", citus=citus), acquired(name="c1"), phase("primary")
        )

    @property
    def rows(self):
        return {(row.group, row.role, row.address.host) for row in self.committed}

    @property
    def problems(self):
        return [problem.code for problem in self.state.problems]

    def of(self, message_type):
        return [one for one in self.emitted if isinstance(one, message_type)]

    def recoveries(self):
        lists = (command.statements for command in self.of(RunCitusStatements))
        return [
            statements for statements in lists if RecoverTransactions() in statements
        ]

    def statements(self):
        """Return the statements of all commands except recoveries, without the checks."""
        lists = (command.statements for command in self.of(RunCitusStatements))
        return [
            one
            for each in lists
            if RecoverTransactions() not in each
            for one in each
            if not isinstance(one, CitusCheck)
        ]

    def set(self, status):
        self.groups[status.group] = status

    def notify(self, notice_type, number, leader):
        request = f"r{next(self._numbers)}"
        self.unanswered.add(request)
        notice = CitusNotice(
            type=notice_type,
            group=number,
            leader=leader,
            timeout=HOLD_TIMEOUT,
            cooldown=10,
        )
        caller = Caller(address="10.0.0.1", username=None, user_agent=None)
        self.receive(CitusNoticePosted(request=request, caller=caller, notice=notice))

    def receive(self, *messages):
        for message in messages:
            step = run_step(CITUS, self.state, envelope(message, self.now, "c1"))
            self.state = step.state
            self.emitted += step.emitted
            for command in step.emitted:
                self._perform(command)

    def run(self, seconds):
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            self.now, _, action = heapq.heappop(self._events)
            action()
        self.now = end
        return self

    def _at(self, time, action):
        heapq.heappush(self._events, (time, next(self._numbers), action))

    def _perform(self, command):
        match command:
            case SetTimer(name=name, at=at):
                self._timer = command
                fired = TimerFired(name=name, due_at=at)
                self._at(at, lambda: self._timer is command and self.receive(fired))
            case RequestAnswered(request=request):
                self.unanswered.remove(request)
            case ReadCitusGroups():
                groups = tuple(status for _, status in sorted(self.groups.items()))
                outcome = CitusGroupsObserved(groups=groups)
                if self.is_dcs_down:
                    outcome = CitusGroupsUnavailable(error="timed out")
                self._at(self.now + LATENCY, lambda: self.receive(outcome))
            case ObserveCitus() | RunCitusStatements():
                assert self._command is None, "the session runs one command at a time"
                self._command = command
                end = min(self.now + self.duration(command), command.deadline)
                self._at(
                    end, lambda: self._command is command and self._finish(command)
                )
            case CloseCitusSession():
                self.uncommitted = None
                if self._command is not None:
                    self._command = canceled = CitusFailed(error="canceled")
                    self._at(
                        self.now,
                        lambda: self._command is canceled and self._end(canceled),
                    )

    def _end(self, outcome):
        self._command = None
        self.receive(outcome)

    def _finish(self, command):
        try:
            if error := self.error(command) or (
                self.now >= command.deadline and "timeout"
            ):
                raise Rejected(error)
            outcome = (
                self._observe()
                if isinstance(command, ObserveCitus)
                else self._run(command)
            )
        except Rejected as rejected:
            self.uncommitted = None
            outcome = CitusFailed(
                error=str(rejected),
                is_copy="a copy" in str(rejected),
                is_blocked="lock timeout" in str(rejected),
            )
        self._end(outcome)

    def _observe(self):
        assert self.uncommitted is None
        return CitusObserved(
            nodes=tuple(self.committed),
            local_group=self.local_group,
            is_authinfo_current=self.is_authinfo_current,
            password_differs=self.password_differs,
        )

    def _run(self, command):
        assert command.continues_hold == (self.uncommitted is not None)
        rows = list(self.uncommitted or self.committed)
        for statement in command.statements:
            self._execute(rows, statement, command.task)
            assert len({row.address for row in rows}) == len(rows), (
                "addresses are unique"
            )
        self.uncommitted = rows if command.task == "hold" else None
        if command.task != "hold":
            self.committed = rows
        return CitusStatementsRun(nodes=tuple(rows), kept_records=self.kept_records)

    def _execute(self, rows, statement, task):
        match statement:
            case UpdateNode(node=node, address=new):
                index = [row.id for row in rows].index(node.id)
                rows[index] = rows[index].model_copy(update={"address": new})
            case CheckGroup(group=number, address=server):
                if self.data_groups.get(server.host, number) != number:
                    raise Rejected("the data belong to another group")
            case CheckOriginal(addresses=servers):
                responding = self.original_nodes if statement.is_known_copy else ()
                is_named_by_workers = self.original and statement.workers
                if is_named_by_workers or {self.original, *responding} & set(servers):
                    raise Rejected("these data are a copy")
            case AddNode(group=number, role=role, address=new):
                assert task == "maintain"
                assert ((number, "primary") in {(r.group, r.role) for r in rows}) == (
                    role != "primary"
                )
                rows.append(
                    CitusNode(
                        id=next(self._numbers), group=number, role=role, address=new
                    )
                )
            case RemoveSecondary(node=node):
                assert (task, node.role) == ("maintain", "secondary")
                rows[:] = [row for row in rows if row.id != node.id]
            case WriteAuthinfo():
                self.is_authinfo_current = True
