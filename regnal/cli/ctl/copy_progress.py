"""Ask a member for the progress of its clone or rewind."""

from typing import NamedTuple

from regnal.cli.ctl.backups.progress import describe_progress
from regnal.messages.base import Bytes, Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable

REQUEST_TIMEOUT: Seconds = 1.0


class CopyStatus(NamedTuple):
    operation: str
    done: Bytes
    total: Bytes
    """The expected size, or 0 if it is unknown. `done` can exceed it."""

    bytes_per_second: int

    def __str__(self) -> str:
        verb = "rewinding" if self.operation == "rewind" else "cloning"
        share = f"{100 * self.done // self.total}%, " if self.done < self.total else ""
        amount = describe_progress(self.done, self.total, self.bytes_per_second)
        return f"{verb}: {share}{amount}"


def ask_copy_status(client: CtlMemberClient, member: MemberView) -> CopyStatus | None:
    """Return None if the member is not copying, does not report it, or is unreachable."""
    if not member.protocol:  # Patroni
        return None
    try:
        response = client.request(member, "GET", "progress", timeout=REQUEST_TIMEOUT)
    except MemberUnreachable:
        return None
    match response.document():
        case {
            "operation": str(operation),
            "done_bytes": int(done),
            "total_bytes": int(total),
            "bytes_per_second": int(rate),
        } if done >= 0:
            return CopyStatus(operation, done, total, rate)
    return None
