"""The status that this member publishes."""

import json

import pytest

from regnal.actors.dcs_watcher.member_document import build_member_content
from regnal.actors.facts import with_facts
from regnal.actors.facts_update import update_facts
from regnal.actors.shared.member_problems import describe_problem
from regnal.actors.shared.member_status import MemberStatus
from regnal.actors.shared.member_status_update import update
from regnal.bridges.dcs.member_values import parse_member
from regnal.messages.availability import (
    LoginChecked,
    OperationDelayed,
    ReloadChecked,
    ServiceObserved,
    StartDelayed,
    UpstreamLoginChecked,
)
from regnal.messages.base import Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.host import DiskSpace
from regnal.messages.operations import IntentDelayed, IntentFailed
from regnal.messages.postgres import PostgresStarted, PostmasterExited, SlotRefused
from regnal.messages.reasons import because
from regnal.messages.risks import RisksChecked
from tests.actors.builders import (
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    slot,
    standby,
)
from tests.actors.election.test_upgrade import FAILED, SWITCHING, config_of

FROZEN = ServiceObserved(silent_for=12.0, waits_for="commit")
EXITED = PostmasterExited(
    pid=1, exit_status=None, signal=3, expected=False, control=None
)

FULL = DiskSpace(path="/pgdata", free=0, size=1 << 30, free_files=None)


def after(*messages: Message) -> MemberStatus:
    own = MemberStatus("pg1")
    for message in messages:
        own = update(
            own, with_facts(own, update_facts(own, message, 0.0)), message, 0.0
        )
    return own


def test_frozen_standby_publishes_unknown_state() -> None:
    own = after(configured(), standby(), phase("standby"), FROZEN)
    assert own.published_state == "unknown"
    assert "commits do not complete" in (describe_problem(own) or "")


def test_a_frozen_primary_is_not_taken_for_one_that_has_stopped() -> None:
    """It may resume at any time."""
    own = after(configured(), primary(), phase("primary"), FROZEN)
    assert own.published_state == "running"
    assert describe_problem(own) is not None
    thawed = update(own, own, ServiceObserved(silent_for=0.0, waits_for=None), 0.0)
    assert describe_problem(thawed) is None


@pytest.mark.parametrize(("paused", "state"), [(True, "stopped"), (False, "crashed")])
def test_exit_while_paused_is_published_as_stopped(paused: bool, state: str) -> None:
    """PAUSE-02: maintenance tools wait for that state."""
    own = after(
        configured(paused=paused),
        standby(),
        phase("standby"),
        EXITED,
        phase("stopped", "standby", "crashed"),
    )
    assert own.published_state == state


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        pytest.param(EXITED, "POSTGRES_CRASHED", id="it ended"),
        pytest.param(
            EXITED.model_copy(update={"disks": (FULL,)}), "DISK_FULL", id="no room"
        ),
        pytest.param(ShutdownRequested(signal=15), "DAEMON_STOPS", id="a shutdown"),
    ],
)
def test_primary_publishes_reason_for_stopping(reason: Message, code: str) -> None:
    """KNOW-11: until it runs again; a standby has none."""
    own = after(configured(), primary(), phase("primary"), reason)
    assert own.last_words is not None
    assert own.last_words.code == code
    started = PostgresStarted(role="primary", postmaster_pid=2)
    assert update(own, own, started, 0.0).last_words is None
    assert after(configured(), standby(), phase("standby"), reason).last_words is None


def test_member_that_stepped_down_publishes_original_failure():
    """SBY-10: the failure's message contains the remedy."""
    failed = IntentFailed(intent="follow_leader", reason=because("DATA_DIRECTORY_GONE"))
    gave_way = CandidacyJudged(reason=because("GAVE_WAY"))
    assert "gave up leadership" in describe_problem(
        after(configured(), standby(), gave_way)
    )
    own = after(configured(), standby(), failed, gave_way)
    assert describe_problem(own) == str(failed.reason)


def test_a_stopped_member_says_that_its_data_directory_is_unreadable() -> None:
    unreadable = primary(process="absent", data_directory="unreadable")
    own = after(configured(), unreadable, phase("stopped"))
    assert describe_problem(own) == str(because("DATA_DIRECTORY_UNREADABLE"))


def test_an_intent_that_a_request_interrupted_is_no_trouble() -> None:
    reason = because("IN_PROGRESS", action="reinitialize_member")
    interrupted = IntentFailed(intent="follow_leader", reason=reason)
    assert describe_problem(after(configured(), standby(), interrupted)) is None


def test_a_failed_login_is_published_until_the_server_is_restarted() -> None:
    """CONN-03."""
    failed = LoginChecked(postmaster_pid=7, error="password authentication failed")
    history = (configured(), standby(postmaster_pid=7), phase("standby"), failed)
    assert "password authentication failed" in (describe_problem(after(*history)) or "")
    assert not after(*history).refuses_every_client
    assert describe_problem(after(*history, standby(postmaster_pid=8))) is None


def test_a_wraparound_blocks_writes_only_on_the_primary() -> None:
    """CHECK-04."""
    reason = because("WRAPAROUND", cause="a slot", remedy="drop it")
    history = (
        configured(protocol=6),
        primary(),
        phase("primary"),
        RisksChecked(wraparound=reason),
    )
    published = json.dumps(build_member_content(after(*history)))
    assert parse_member("pg1", published).blocks_writes
    assert describe_problem(after(*history, standby(), phase("standby"))) is None


def test_a_refusal_by_the_upstream_is_published_while_it_lasts() -> None:
    """CONN-05."""
    refused = UpstreamLoginChecked(upstream="pg2", error="no pg_hba.conf entry")
    history = (configured(), standby(), phase("standby"), refused)
    assert "no pg_hba.conf entry" in (describe_problem(after(*history)) or "")
    ended = UpstreamLoginChecked(upstream="pg2", error=None)
    assert describe_problem(after(*history, ended)) is None


def test_a_leader_that_runs_pg_upgrade_is_not_reported_as_unreachable() -> None:
    lost = UpstreamLoginChecked(
        upstream="pg2", error="refused", code="UPSTREAM_UNREACHABLE"
    )
    history = (configured(), standby(), phase("standby"), lost)
    during, abandoned = (
        after(
            *history,
            cluster_observed("pg1", "pg2", leader="pg2", config=config_of(one)),
        )
        for one in (SWITCHING, FAILED)
    )
    assert describe_problem(during) is None
    assert "cannot be reached" in (describe_problem(abandoned) or "")


def test_the_reason_for_a_slow_start_is_published_while_it_lasts() -> None:
    reason = because("START_LACKS_WAL", file="000000010000000000000003")
    history = (configured(), phase("starting"), StartDelayed(reason=reason))
    assert describe_problem(after(*history)) == str(reason)
    assert describe_problem(after(*history, phase("standby"))) is None


def test_an_ignored_reload_is_published_as_the_reason_for_a_slow_command() -> None:
    slow = OperationDelayed(reason=because("SLOW_CHECKPOINT"))
    error = ReloadChecked(error="postgresql.base.conf, line 3: syntax error")
    status = after(configured(), primary(), error, phase("checkpointing"), slow)
    assert describe_problem(status).endswith(f"correct {error.error}")


def test_a_slow_command_is_published_while_it_delays_the_member() -> None:
    slow = OperationDelayed(reason=because("SLOW_CHECKPOINT"))
    history = (configured(), primary(), phase("checkpointing"), slow)
    assert describe_problem(after(*history)) == str(slow.reason)
    assert describe_problem(after(*history, OperationDelayed(reason=None))) is None
    assert describe_problem(after(*history, phase("primary"))) is None


def test_a_failed_promotion_is_published_while_the_member_yields() -> None:
    refused = because("PRE_PROMOTE_REFUSED", status=3)
    failed = IntentFailed(intent="become_primary", reason=refused)
    gave_way = CandidacyJudged(reason=because("GAVE_WAY"))
    history = (configured(), standby(), failed, gave_way)
    assert "pre_promote exited with status 3" in (
        describe_problem(after(*history)) or ""
    )
    history += (CandidacyJudged(reason=None),)
    assert describe_problem(after(*history)) is None
    assert "pre_promote" not in (describe_problem(after(*history, gave_way)) or "")


def test_a_wait_for_the_upstream_is_published_while_it_lasts() -> None:
    """CONN-05."""
    reason = because("WAITING_FOR_UPSTREAM", upstream="pg2", why="max_wal_senders")
    delayed = IntentDelayed(intent="follow_leader", reason=reason)
    history = (configured(), standby(), delayed, phase("checking"))
    assert describe_problem(after(*history)) == str(reason)
    assert describe_problem(after(*history, phase("following"))) is None


def test_a_slot_that_cannot_be_created_is_published_while_its_member_waits() -> None:
    """CONN-05."""
    waiting = cluster_observed("pg1", member("pg2", replication_state=None))
    refused = SlotRefused(name="pg2", change="created", error="all slots are in use")
    history = (configured(), primary(), phase("primary"), waiting, refused)
    assert "of pg2: all slots are in use" in (describe_problem(after(*history)) or "")
    assert describe_problem(after(*history, primary(slots=(slot("pg2"),)))) is None
    assert describe_problem(after(*history, cluster_observed("pg1"))) is None
