"""Bring the other members onto the restored timeline, by rewinding or reinitializing
them.
"""

import shlex
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.restore import RestoreRecord
from regnal.operations.frontend import notify
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.session import ClusterHandle, Session
from regnal.operations.settings import dynamic_configuration
from regnal.operations.timestamps import log_timestamp
from regnal.operations.waiting import wait_while

POLL_INTERVAL: Seconds = 1.0
REJOIN_TIMEOUT: Seconds = 300.0
"""Timeout for all members to start streaming or cloning. The cloning itself can take
hours and is not awaited.
"""

REINITIALIZE_AFTER: Seconds = 30.0
"""How long a member must be stopped and reporting a problem before it is reinitialized.
The delay lets it retry after failing to reach the new leader.
"""

ANNOUNCE_WAIT_AFTER: Seconds = 10.0

CLONING_STATE = "creating replica"

DELAY_SQL = """SELECT current_setting('recovery_min_apply_delay') FROM pg_stat_activity
 WHERE current_setting('primary_conninfo') <> '' AND wait_event = 'RecoveryApplyDelay'"""
"""Query for the delay of a standby that has an upstream, but is waiting to replay its own WAL.
PostgreSQL connects only after that.
"""


class OtherMembers:
    def __init__(
        self,
        session: Session,
        cluster: ClusterHandle,
        member: MemberName,
        query: Callable[[MemberView, str], Sequence[Any] | None],
    ) -> None:
        """Track all members except `member`, which performs the restore.

        `query` returns the first row of a statement on a member, or None if there is none or
        the statement fails.
        """
        self._query = query
        self._client = CtlMemberClient(session)
        self._cluster = cluster
        self._member = member
        self._reported: set[MemberName] = set()
        self._stuck_since: dict[MemberName, float] = {}

    def describe_rejoin_plan(
        self, view: ClusterView, *, is_same_system: bool
    ) -> Iterator[str]:
        """Yield one line of the restore plan for each other member, stating how it will
        rejoin. `is_same_system` is False if the restore replaces the database system.
        """
        postgresql = (dynamic_configuration(view) or {}).get("postgresql") or {}
        method = "reinitialized"
        if is_same_system and postgresql.get("use_pg_rewind"):
            method = "rewound, or reinitialized if its WAL does not reach back that far"
        for one in view.members:
            if one.name == self._member:
                continue
            yield f"{one.name} is {method}"

    def wait_until_rejoined(
        self, restore: RestoreRecord, known: Iterable[MemberView]
    ) -> list[MemberName]:
        """Wait until every other member is streaming, delayed or being cloned. Reinitialize
        those that cannot be rewound after `restore`. Return those that are not streaming,
        including the members of `known` that have left the DCS.
        """
        started, is_announced = time.monotonic(), False

        def find_pending() -> list[MemberName]:
            nonlocal is_announced
            pending = [one.name for one in self._pending_members(restore)]
            waited = time.monotonic() - started
            if pending and waited > ANNOUNCE_WAIT_AFTER and not is_announced:
                is_announced = True
                notify(
                    f"{log_timestamp()} Waiting up to {REJOIN_TIMEOUT:.0f} s for "
                    f"{', '.join(pending)} to stream from the leader"
                )
            return pending

        if names := wait_while(
            find_pending, timeout=REJOIN_TIMEOUT, interval=POLL_INTERVAL
        ):
            member = shlex.join([self._cluster.scope, names[0]])
            notify(
                f"{log_timestamp()} {', '.join(names)} has not rejoined yet: `regnalctl list` "
                f"shows why, and `regnalctl reinit {member}` reinitializes it"
            )
        view = self._cluster.read()
        states = {one.name: one.replication_state for one in view.members}
        others = {*states, *(one.name for one in known)}
        return sorted(
            name
            for name in others
            if name != view.leader_name and states.get(name) != "streaming"
        )

    def _pending_members(self, restore: RestoreRecord) -> list[MemberView]:
        view = self._cluster.read()
        # After a later change of leader, a stopped member can have the only copy of commits
        # that were made since the restore. The host's own promotion adds one timeline.
        leader = view.leader_member
        may_copy = (
            leader is not None
            and leader.name == restore.host
            and leader.timeline in (restore.timeline, restore.timeline + 1)
        )
        # Data of another database system can never be rewound.
        delay = REINITIALIZE_AFTER if restore.replaced is None else 0
        others = [one for one in view.members if one.name != view.leader_name]
        return [
            one for one in others if not self._check_rejoining(one, may_copy, delay)
        ]

    def _check_rejoining(
        self, member: MemberView, may_copy: bool, delay: Seconds
    ) -> bool:
        if member.state == CLONING_STATE:
            self._report_once(member, "is being copied")
            return True
        if member.is_running and member.replication_state == "streaming":
            self._report_once(member, "follows")
            return True
        if member.is_running and (row := self._query(member, DELAY_SQL)) is not None:
            self._report_once(
                member,
                "streams once it has replayed its own WAL, which recovery_min_apply_delay "
                f"postpones by up to {row[0]}",
            )
            return True
        if not member.has_failed or not may_copy:
            self._stuck_since.pop(member.name, None)
            return False
        now = time.monotonic()
        if now - self._stuck_since.setdefault(member.name, now) >= delay:
            self._reinitialize(member)
        return False

    def _reinitialize(self, member: MemberView) -> None:
        """Request the reinitialization of a member whose old data cannot be rewound.
        The member rejects the request while it is still trying.
        """
        with suppress(MemberUnreachable):  # retried at the next poll
            self._client.request(member, "POST", "reinitialize", {})

    def _report_once(self, member: MemberView, status: str) -> None:
        if member.name not in self._reported:
            self._reported.add(member.name)
            notify(f"{log_timestamp()} {member.name} {status}")
