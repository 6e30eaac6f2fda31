"""Check that the running server puts commits on disk before it confirms them."""

from collections.abc import Iterator, Mapping

from regnal.messages.cluster import MemberRisk


def check_durability(
    settings: Mapping[str, str], *, is_synchronous: bool
) -> Iterator[MemberRisk]:
    if settings["fsync"] == "off":
        yield MemberRisk(
            code="FSYNC_OFF",
            text="its PostgreSQL runs with fsync = off, so a crash of its host can lose "
            "commits and corrupt its data",
            remedy="set fsync to on",
        )
    may_wait = is_synchronous or settings["synchronous_standby_names"]
    if may_wait and settings["synchronous_commit"] == "remote_write":
        yield MemberRisk(
            code="REMOTE_WRITE",
            text="its PostgreSQL runs with synchronous_commit = remote_write, so its commits "
            "do not wait for a standby's disk, and a power failure can lose them",
            remedy="set synchronous_commit to on",
        )
