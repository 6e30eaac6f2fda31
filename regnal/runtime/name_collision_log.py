"""Log warnings about ambiguous standby names.

In synchronous mode, PostgreSQL identifies the standbys for which a commit waits only by
name.
"""

import logging
from collections.abc import Collection

from regnal.messages.application_name import (
    count_foreign_senders,
    indistinguishable_names,
    sender_key,
)
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.postgres import PostgresStatus

logger = logging.getLogger(__name__)


class NameConflictLogger:
    """A logger of name conflicts that reports each conflict once while it lasts."""

    def __init__(self) -> None:
        self._ambiguous_groups: tuple[tuple[MemberName, ...], ...] = ()
        self._shared: Collection[str] = ()

    def check_members(self, view: ClusterView) -> None:
        found = indistinguishable_names(tuple(member.name for member in view.members))
        for group in found:
            if group not in self._ambiguous_groups:
                logger.warning(
                    "PostgreSQL cannot tell the members %s apart: it truncates names "
                    "to 63 bytes and replaces non-ASCII characters with ?. None of "
                    "them can be a synchronous standby; rename them",
                    " and ".join(group),
                )
        self._ambiguous_groups = found

    def check_senders(
        self, status: PostgresStatus, cluster: ClusterView | None
    ) -> None:
        """Warn about connections to the local primary that use a member's name but are
        not that standby.
        """
        shared = count_foreign_senders(status.senders)
        for member in (one.name for one in cluster.members) if cluster else ():
            name = sender_key(member)
            if name not in shared or name in self._shared:
                continue
            pids = [
                s.pid for s in status.senders if sender_key(s.application_name) == name
            ]
            logger.warning(
                "A client other than the standby %s is streaming WAL under its name "
                "(WAL senders %s), and PostgreSQL would count its confirmations as the "
                "standby's. %s cannot be a synchronous standby until that stops; give "
                "the client a different application_name",
                member,
                ", ".join(map(str, pids)),
                member,
            )
        self._shared = shared
