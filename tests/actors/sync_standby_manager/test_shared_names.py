"""PostgreSQL counts any connection that uses a standby's name; Regnal must not."""

from typing import Any

import pytest

from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.postgres import ObservePostgres, WalSender
from regnal.messages.timers import TimerFired
from tests.actors.builders import cluster_observed, configured, member, primary, sender
from tests.actors.sync_standby_manager.scenarios import (
    QUORUM,
    STRICT,
    changes,
    in_force,
    key,
    leading,
    sets,
    streams,
    writes,
    written,
)

COPY = sender("PG2", replay_lsn=None, pid=2)
"""A WAL sender that uses a standby's name but serves pg_receivewal, a base backup or a
logical consumer.
"""

TWIN = sender("pg2", pid=2)
"""Another standby that was given the same name, or an old connection of this one."""


def observed_with(*others: WalSender, value: str, **fields: Any) -> Message:
    """pg2 and pg3 stream, and so do others."""
    names = [sender(name, sync_state="sync") for name in ("pg2", "pg3")]
    return primary(senders=(*names, *others), synchronous_standby_names=value, **fields)


@pytest.mark.parametrize("other", [COPY, TWIN])
def test_each_standby_counts_once(other: WalSender) -> None:
    """SYNC-17: both connections of pg2 would be enough for `2 (pg2,pg3)`."""
    two = configured(synchronous_mode="on", synchronous_node_count=2)
    value = "2 (pg2,pg3)"
    harness = leading("pg2", "pg3", sync=key("pg2", "pg3"), value=value, settings=two)
    harness = harness.receive(observed_with(other, value=value))
    assert writes(harness) == ()
    harness = harness.receive(written())
    assert sets(harness) == "pg3"
    harness = harness.receive(in_force("pg3"))
    assert writes(harness) == ("pg3",)


def test_no_voter_counts_twice() -> None:
    value = "ANY 1 (pg2,pg3)"
    harness = leading(
        "pg2", "pg3", sync=key("pg2", "pg3", quorum=1), value=value, settings=QUORUM
    )
    harness = harness.receive(observed_with(COPY, value=value))
    assert writes(harness) == ()
    harness = harness.receive(written())
    assert sets(harness) == "ANY 1 (pg3)"
    harness = harness.receive(in_force("ANY 1 (pg3)"))
    assert (writes(harness), harness.of(WriteSync)[0].quorum) == (("pg3",), 0)


def test_sender_without_flush_lsn_is_ignored() -> None:
    """PostgreSQL does not count it either."""
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    idle = sender("pg2", flush_lsn=None, replay_lsn=None)
    assert changes(harness.receive(observed_with(idle, value="pg2"))) == ()


def test_a_standby_is_synchronous_again_with_all_that_was_confirmed_in_its_name() -> (
    None
):
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=STRICT)
    twice = (sender("pg2", 1000, sync_state="sync"), COPY)
    harness = harness.receive(
        primary(senders=twice, synchronous_standby_names="pg2", write_lsn=2000)
    )
    assert writes(harness) == ()
    harness = harness.receive(streams("pg2", value="pg2", lsn=1999), written())
    assert changes(harness) == ()
    assert writes(harness.receive(streams("pg2", value="pg2", lsn=2000))) == ("pg2",)


def test_in_strict_mode_nothing_else_confirms_for_a_standby_that_is_gone() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=STRICT)
    harness = harness.receive(primary(senders=(COPY,), synchronous_standby_names="pg2"))
    assert writes(harness) == ()
    harness = harness.receive(written())
    assert sets(harness) == PLACEHOLDER
    assert changes(harness.receive(in_force(PLACEHOLDER))) == ()


def test_sender_named_after_stopped_member_is_not_trusted() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    stopped = member("pg2", state="stopped")
    assert (
        writes(harness.receive(cluster_observed("pg1", stopped, sync=key("pg2")))) == ()
    )


def test_sender_sharing_name_of_only_standby_is_terminated() -> None:
    """SYNC-16, SYNC-17: setting the same value again terminates the other senders.
    Writes continue meanwhile, and no standby may take over.
    """
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=STRICT)
    twice = (sender("pg2", 2000, sync_state="sync"), COPY)
    shared = primary(senders=twice, synchronous_standby_names="pg2", write_lsn=2000)
    harness = harness.receive(shared)
    assert writes(harness) == ()
    harness = harness.receive(written())
    assert sets(harness) == "pg2"
    harness = harness.receive(in_force("pg2", lsn=2000))
    assert writes(harness.receive(streams("pg2", value="pg2", lsn=2000))) == ("pg2",)
    # A sender that survives is not terminated in a tight loop.
    assert changes(harness.receive(shared)) == ()
    assert sets(harness.receive(shared, at=harness.at + 0.5)) == "pg2"


def test_polling_continues_after_sender_is_terminated() -> None:
    """It reconnects within seconds and may confirm a commit before the next cycle."""
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = harness.receive(
        primary(senders=(sender("pg2"), COPY), synchronous_standby_names="pg2")
    )
    harness = harness.receive(
        written(), in_force("pg2"), streams("pg2", value="pg2"), written(3)
    )
    poll_timer = TimerFired(name="sync_standby_manager:look", due_at=0)
    for _ in range(3):
        harness = harness.receive(poll_timer, at=harness.at + 0.5)
        assert harness.of(ObservePostgres) == (ObservePostgres(),)
        harness = harness.receive(streams("pg2", value="pg2"))
    assert harness.receive(poll_timer, at=harness.at + 31).emitted == ()


@pytest.mark.parametrize(("state", "written_names"), [(None, ()), ("streaming", None)])
def test_sender_is_not_trusted_if_its_member_says_that_it_does_not_stream(
    state: str | None, written_names: tuple[str, ...] | None
) -> None:
    """SYNC-17: a copy of the standby has taken its slot."""
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=STRICT)
    own = member("pg2", protocol=4, xlog_location=900, replication_state=state)
    harness = harness.receive(cluster_observed("pg1", own, sync=key("pg2")))
    assert writes(harness) is None
    harness = harness.receive(streams("pg2", value="pg2"), at=harness.at + 6)
    assert writes(harness) == written_names
