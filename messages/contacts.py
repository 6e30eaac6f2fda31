"""What only a daemon can find out for the verdict: which DCS servers and members it reaches.

No election reads this. It is published in the member key, so that every view judges the same facts.
"""

from collections.abc import Iterable
from typing import Literal

from regnal.messages.base import LogLine, MemberName, Observation, Value

ContactFailure = Literal["silent", "address", "certificate", "password"]
"""Why a member's REST API is unusable: it does not respond, something else responds at its
address, one side rejects the other's certificate, or it rejects the password.
"""


class DCSServer(Value):
    """A server that counts toward the majority of the DCS."""

    name: str
    """Its address or, if the DCS reports none, its name."""

    host: str | None
    """None if the DCS does not report it."""

    works: bool
    is_local: bool = False
    """True if it runs on the host of the member that reports it."""


class DCSServers(Value):
    product: str
    servers: tuple[DCSServer, ...]

    @property
    def down(self) -> tuple[DCSServer, ...]:
        return tuple(one for one in self.servers if not one.works)

    def keeps_majority(self, lost_count: int = 0) -> bool:
        """Return True if a majority remains after the loss of this many working servers."""
        return 2 * (len(self.servers) - len(self.down) - lost_count) > len(self.servers)


class UnreachableMember(Value):
    name: MemberName
    failure: ContactFailure
    error: str
    """The first error of this failure. Later ones are not published."""


class ContactsChecked(Observation):
    """The results have changed. They replace the previous ones."""

    kind: Literal["contacts_checked"] = "contacts_checked"
    dcs_servers: DCSServers | None = None
    """None if they are unknown, or if the leader reports them."""

    unreachable: tuple[UnreachableMember, ...] = ()

    def log_lines(self) -> Iterable[LogLine]:
        for server in self.dcs_servers.down if self.dcs_servers else ():
            yield LogLine("warning", f"the DCS server {server.name} does not work")
        for one in self.unreachable:
            text = f"could not use the REST API of {one.name}: {one.error}"
            yield LogLine("warning", text)
