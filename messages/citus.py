"""Messages that keep the metadata of a Citus cluster equal to the state of its groups in the DCS.

The leader of a worker group sends notices to the coordinator's leader, which updates the table
`pg_dist_node`. docs/citus.md describes the protocol.
"""

from collections.abc import Iterable
from typing import Annotated, ClassVar, Literal

from pydantic import Field

from regnal.messages.base import (
    Command,
    Decision,
    Instant,
    LogLine,
    MemberName,
    Observation,
    Outcome,
    RequestId,
    Seconds,
    Value,
)
from regnal.messages.reasons import Reason
from regnal.messages.requests import Caller

NoticeType = Literal["before_demote", "before_promote", "after_promote"]


class CitusNotice(Value):
    """The body of `POST /citus`, by which a worker's leader announces a change of its primary."""

    type: NoticeType
    group: int
    leader: MemberName
    """The sender."""

    timeout: Seconds
    """Time after which the coordinator stops holding the group's writes."""

    cooldown: Seconds
    """Time after which the coordinator terminates a transaction that prevents the hold."""


class NotifyCoordinator(Command):
    """Send a notice to the coordinator's leader."""

    kind: Literal["notify_coordinator"] = "notify_coordinator"
    notice: CitusNotice
    wait: Seconds
    """Time to wait for the response."""


class CoordinatorNotified(Outcome):
    """The result of sending a notice. A coordinator also responds to a notice that it ignores."""

    kind: Literal["coordinator_notified"] = "coordinator_notified"
    type: NoticeType
    coordinator: MemberName | None
    """The coordinator's leader, or None if none is known."""

    error: str | None
    """The reason why there was no positive response, or None if there was one."""

    took: Seconds

    def log_lines(self) -> Iterable[LogLine]:
        if self.error is None:
            text = f"sent {self.type} to the Citus coordinator {self.coordinator}"
            yield LogLine("info", f"{text} in {self.took:.3f} s")
        else:
            text = f"could not send {self.type} to the Citus coordinator"
            yield LogLine("warning", f"{text}: {self.error}")


class CitusNoticePosted(Observation):
    """`POST /citus` or `POST /mpp`."""

    kind: Literal["citus_notice_posted"] = "citus_notice_posted"
    request: RequestId
    caller: Caller
    notice: CitusNotice | None
    """None if the type of the notice is unknown."""


class NodeAddress(Value):
    host: str
    port: int

    def __str__(self) -> str:
        return (
            f"[{self.host}]:{self.port}"
            if ":" in self.host
            else f"{self.host}:{self.port}"
        )


class GroupMember(Value):
    """The part of a member's status that determines its row in `pg_dist_node`."""

    name: MemberName
    conn_url: str | None
    role: str
    state: str
    noloadbalance: bool = False


class GroupStatus(Value):
    """The leader and the members of one group, according to the DCS."""

    group: int
    leader: MemberName | None
    members: tuple[GroupMember, ...]
    cannot_commit: bool = False
    """True if the group is in strict synchronous mode, and its `sync` key lists no standby."""


class ReadCitusGroups(Command):
    """Read all groups from the DCS."""

    kind: Literal["read_citus_groups"] = "read_citus_groups"
    is_noticed: ClassVar[bool] = False
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"deadline"})
    deadline: Instant


class CitusGroupsObserved(Outcome):
    kind: Literal["citus_groups_observed"] = "citus_groups_observed"
    routine: ClassVar[bool] = True
    groups: tuple[GroupStatus, ...]


class CitusGroupsUnavailable(Outcome):
    """The DCS did not respond to `ReadCitusGroups`."""

    kind: Literal["citus_groups_unavailable"] = "citus_groups_unavailable"
    routine: ClassVar[bool] = True
    error: str


class CitusNode(Value):
    """One row of `pg_dist_node`."""

    id: int
    group: int
    address: NodeAddress
    role: str
    """One of `primary`, `secondary` and `unavailable`."""

    cluster: str = "default"
    is_active: bool = True
    is_out_of_sync: bool = False
    """True if the node has a copy of the metadata that lacks the latest changes."""


class ObserveCitus(Command):
    """Read the metadata of Citus on the local primary."""

    kind: Literal["observe_citus"] = "observe_citus"
    is_noticed: ClassVar[bool] = False
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"deadline"})
    deadline: Instant


class CitusObserved(Outcome):
    kind: Literal["citus_observed"] = "citus_observed"
    routine: ClassVar[bool] = True
    nodes: tuple[CitusNode, ...]
    local_group: int
    """The group in `pg_dist_local_group`, which is 0 until a worker has been added."""

    is_authinfo_current: bool
    """True if `pg_dist_authinfo` has the superuser's configured password and certificate."""

    password_differs: bool
    """True if the superuser role has another password than the configured one."""

    recovers_itself: bool = False
    """True if `citus.recover_2pc_interval` turns on the periodic recovery of Citus."""


class UpdateNode(Value):
    """Change the address of a node. For a primary, this first locks all of its shards."""

    action: Literal["update"] = "update"
    node: CitusNode
    address: NodeAddress
    cooldown: Seconds
    """Time after which transactions that hold conflicting locks are terminated."""

    def __str__(self) -> str:
        node = self.node
        return f"move the {node.role} of group {node.group} from {node.address} to {self.address}"


class CheckGroup(Value):
    """Fail unless the server at `address` responds, and its data belong to no other group and no
    other coordinator.
    """

    action: Literal["check_group"] = "check_group"
    group: int
    address: NodeAddress


class CheckOriginal(Value):
    """Fail if another server runs as the coordinator's primary at one of these addresses. The
    local data are then a copy, and the nodes in their `pg_dist_node` belong to the original.
    """

    action: Literal["check_original"] = "check_original"
    addresses: tuple[NodeAddress, ...]
    workers: tuple[NodeAddress, ...] = ()
    """Workers to ask for the address of the coordinator's primary, which is then checked too."""

    is_known_copy: bool = False
    """If True, fail if any server responds at one of the addresses."""


class AddNode(Value):
    action: Literal["add"] = "add"
    group: int
    address: NodeAddress
    role: Literal["primary", "secondary"]

    def __str__(self) -> str:
        return f"add {self.address} as {self.role} of group {self.group}"


class RemoveSecondary(Value):
    action: Literal["remove"] = "remove"
    node: CitusNode

    def __str__(self) -> str:
        return f"remove the secondary {self.node.address} of group {self.node.group}"


class EndOrphanedTransactions(Value):
    """Terminate the open transactions that a former primary has left on the other nodes."""

    action: Literal["end_orphans"] = "end_orphans"
    is_routine: bool = False
    """True if no primary has just changed. Only transactions of some age are then terminated."""

    def __str__(self) -> str:
        return "end orphaned transactions"


class RecoverTransactions(Value):
    """Commit or roll back the prepared transactions that began in this group."""

    action: Literal["recover"] = "recover"

    def __str__(self) -> str:
        return "resolve prepared transactions"


class WriteAuthinfo(Value):
    """Store the superuser's configured password and certificate in `pg_dist_authinfo`."""

    action: Literal["authinfo"] = "authinfo"

    def __str__(self) -> str:
        return "update pg_dist_authinfo"


CitusCheck = CheckGroup | CheckOriginal

CitusStatement = Annotated[
    UpdateNode
    | CheckGroup
    | CheckOriginal
    | AddNode
    | RemoveSecondary
    | EndOrphanedTransactions
    | RecoverTransactions
    | WriteAuthinfo,
    Field(discriminator="action"),
]

CitusTask = Literal["hold", "switch", "maintain"]
"""The purpose of a list of statements.

- `hold`: Begin a transaction whose locks make the writes to a group wait, and leave it open.
- `switch`: Change the address of a group's primary, in that transaction or in a new one, and
  commit.
- `maintain`: Run each statement in its own transaction, without waiting long for locks.
"""


class RunCitusStatements(Command):
    """Run statements on the local primary. A failure rolls back the open transaction."""

    kind: Literal["run_citus_statements"] = "run_citus_statements"
    task: CitusTask
    group: int | None
    """The group that the statements concern, or None if they concern no single group."""

    statements: tuple[CitusStatement, ...]
    deadline: Instant
    """For a hold, also the time at which PostgreSQL itself ends the transaction."""

    continues_hold: bool = False
    drain_timeout: Seconds = 0.0
    """For a hold, the time for which new transactions on all groups may be delayed, so that the
    running ones end without a deadlock.
    """

    def describe(self) -> str:
        return ", ".join(
            str(one) for one in self.statements if not isinstance(one, CitusCheck)
        )


class CitusStatementsRun(Outcome):
    kind: Literal["citus_statements_run"] = "citus_statements_run"
    nodes: tuple[CitusNode, ...]
    """The rows after the statements."""

    kept_records: tuple[Reason, ...] = ()
    """After a recovery, a reason for each group and database whose commit records were kept."""


class CitusFailed(Outcome):
    """`ObserveCitus` or `RunCitusStatements` failed or was canceled. No transaction is open."""

    kind: Literal["citus_failed"] = "citus_failed"
    routine: ClassVar[bool] = True
    error: str
    is_copy: bool = False
    """True if the local data were found to be a copy of a running node."""

    is_blocked: bool = False
    """True if all checks had passed, and the change of an address timed out."""


class CloseCitusSession(Command):
    """Cancel the command in progress and close the session, which releases its locks."""

    kind: Literal["close_citus_session"] = "close_citus_session"


class DisconnectNode(Command):
    """Shut down the local server's connections to a primary that has been replaced."""

    kind: Literal["disconnect_node"] = "disconnect_node"
    address: NodeAddress


class NodeDisconnected(Outcome):
    kind: Literal["node_disconnected"] = "node_disconnected"
    address: NodeAddress
    count: int
    error: str | None = None
    """The reason why existing connections could not be shut down, or None."""

    def log_lines(self) -> Iterable[LogLine]:
        former = f"the Citus node {self.address}"
        if self.error is not None:
            yield LogLine(
                "warning",
                f"could not close the connections to {former}: {self.error}; if its host is "
                "lost, they delay the failover until TCP gives up (see docs/citus.md)",
            )
        elif self.count:
            yield LogLine("info", f"closed {self.count} connection(s) to {former}")


class CitusWritesHeld(Decision):
    """Writes to a worker group now wait on the coordinator."""

    kind: Literal["citus_writes_held"] = "citus_writes_held"
    report_template: ClassVar[str] = "the coordinator holds the writes to group {group}"
    group: int
    leader: MemberName
    """The member that asked for the hold."""

    limit: Seconds
    """The remaining time until the deadline of the hold."""

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info",
            f"holding the writes to Citus group {self.group} for at most "
            f"{self.limit:.0f} s, as {self.leader} requested",
        )


class CitusHoldEnded(Decision):
    """The coordinator no longer holds, or tries to hold, the writes to a worker group."""

    kind: Literal["citus_hold_ended"] = "citus_hold_ended"
    report_template: ClassVar[str] = (
        "the coordinator stopped holding the writes to group {group}: {reason}"
    )
    group: int
    seconds: Seconds
    """Time since the coordinator requested the locks, from when on new writes had to wait."""

    reason: Reason

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info" if self.reason.code == "CITUS_PRIMARY_READY" else "warning",
            f"stopped holding the writes to Citus group {self.group} after "
            f"{self.seconds:.2f} s: {self.reason}",
        )


class CitusNodeChanged(Decision):
    """A change of `pg_dist_node` has been committed."""

    kind: Literal["citus_node_changed"] = "citus_node_changed"
    group: int
    role: str
    old: NodeAddress | None
    """None if the node was added."""

    new: NodeAddress | None
    """None if the node was removed."""

    def describe(self) -> str:
        node = f"{self.role} of group {self.group}"
        if self.old is None:
            return f"added {self.new} as {node}"
        if self.new is None:
            return f"removed {self.old} as {node}"
        return f"moved the {node} from {self.old} to {self.new}"

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("info", f"pg_dist_node: {self.describe()}")


class CitusProblemsChanged(Decision):
    """The problems that this member publishes about Citus have changed."""

    kind: Literal["citus_problems_changed"] = "citus_problems_changed"
    problems: tuple[Reason, ...]
    new: tuple[Reason, ...]
    """Those of `problems` that the previous message did not contain."""

    def log_lines(self) -> Iterable[LogLine]:
        for problem in self.new:
            if problem.code != "CITUS_HOLDING":  # CitusWritesHeld has its own line
                yield LogLine("warning", f"Citus: {problem}")
