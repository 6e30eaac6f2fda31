"""What-if analyses of journals from simulated and real clusters."""

import re
import shutil
from pathlib import Path

import pytest

from regnal.journal.reader import scan
from regnal.messages.cluster import SyncState
from regnal.replay.explain.investigation import Investigation
from regnal.replay.what_if.external_state import DownMember, ExternalState
from regnal.replay.what_if.overrides import ConfigOverrides, parse_override
from regnal.replay.what_if.result import WhatIfResult
from regnal.replay.what_if.runner import WhatIfRunner
from regnal.replay.what_if.scenario_run import WhatIfScenario
from tests.actors.builders import view
from tests.replay.recorded_cluster import RecordedCluster
from tests.replay.what_if.analysis import (
    DEMO_JOURNALS,
    inferred_consequences,
    major_differences,
    proven_consequences,
    run_what_if,
)

pytestmark = pytest.mark.heavy


def rules(result: WhatIfResult) -> list[tuple[str, str | None, str | None]]:
    """Return (member, recorded rule, new rule) for each differing election decision."""
    return [
        (
            one.member,
            one.then.rule if one.then is not None else None,
            one.now.rule if one.now is not None else None,
        )
        for one in major_differences(result)
        if one.actor == "election"
    ]


def end_reasons(result: WhatIfResult) -> dict[str, str]:
    return {member.member: member.end.why for member in result.members}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fixture_name", "original"),
    [
        ("takeover", "ttl=30"),
        ("lagging", "ttl=30"),
        ("lost_store", "ttl=30"),
    ],
)
def test_unchanged_value_changes_no_decision(
    fixture_name: str, original: str, request: pytest.FixtureRequest
) -> None:
    """The closed-loop replay matches the recording step by step."""
    result = run_what_if(request.getfixturevalue(fixture_name), original)
    assert result.verdict == "unchanged"
    assert result.first is None
    assert result.end is None
    assert not major_differences(result)
    # Routine renewals are coalesced and missing from the journal.
    assert {one.command for one in result.assumed} <= {"renew_leader"}
    assert not result.consequences
    assert sum(member.steps for member in result.members) > 500
    assert set(end_reasons(result).values()) == {"recording"}


def test_setting_that_differs_only_after_the_end_of_the_rerun_is_a_change(
    takeover: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = WhatIfRunner.run

    def run_and_add_a_configuration(runner: WhatIfRunner) -> None:
        run(runner)
        known = runner.prescans["pg1"].configurations
        later = ConfigOverrides((parse_override("ttl=40"),))
        known.append(later.apply("pg1", known[-1])[0])

    monkeypatch.setattr(WhatIfRunner, "run", run_and_add_a_configuration)
    result = run_what_if(takeover, "ttl=30")
    assert result.verdict != "unchanged"
    assert result.members[0].settings["ttl"] == (40, 30)


def test_a_shorter_ttl_brings_an_earlier_takeover(takeover: Path) -> None:
    result = run_what_if(takeover, "ttl=20", "loop_wait=2", since=20, incident="latest")
    assert not major_differences(result)
    (text,) = inferred_consequences(result)
    assert "the lease of pg1" in text
    assert "10.0 s earlier" in text
    # Only the outcome states the outage, which can depend on more than the lease.
    assert "unavailable" not in text
    assert set(end_reasons(result).values()) == {"recording"}


@pytest.mark.slow
def test_change_takes_effect_at_the_given_time(
    takeover: Path,
) -> None:
    result = run_what_if(takeover, "synchronous_mode=true", since=20)
    first = result.first
    assert first is not None
    assert (first.member, first.actor) == ("pg1", "sync_standby_manager")
    assert first.now is not None
    assert first.now.rule == "claim_the_sync_key"
    assert result.since is not None
    assert first.moment == pytest.approx(result.since, abs=0.1)
    assumed = [(one.member, one.command) for one in result.assumed]
    assert assumed.count(("pg1", "write_sync")) == 2
    assert ("pg1", "set_synchronous_standbys") in assumed


@pytest.mark.slow
def test_in_synchronous_mode_the_other_standby_is_promoted(tmp_path: Path) -> None:
    """pg3 joins first, so it would be the synchronous standby, and not pg2."""
    cluster = RecordedCluster(tmp_path, ("pg1", "pg2", "pg3"), seed=1)
    cluster.start_traffic()
    for name in ("pg1", "pg3", "pg2"):
        cluster.start(name)
        cluster.run(15)
    cluster.kill_host("pg1")
    cluster.run(32)
    assert cluster.primaries == {"pg2"}
    cluster.close()

    result = run_what_if(tmp_path, "synchronous_mode=true", incident="latest")
    assert (
        "pg3",
        "leave_the_race_to_a_better_one",
        "acquire_as_the_best_candidate",
    ) in rules(result)
    assert any(
        "pg2 would not request the leader key" in text
        and "pg2 is not a synchronous standby" in text
        for text in proven_consequences(result)
    )
    assert any(
        "pg3 would lead" in text and "not pg2" in text
        for text in inferred_consequences(result)
    )
    assert result.end is not None
    assert (result.end.member, result.end.command) == ("pg3", "acquire_leader")


@pytest.mark.slow
def test_lagging_candidate_does_not_request_the_key(lagging: Path) -> None:
    result = run_what_if(lagging, "maximum_lag_on_failover=1000", since=40)
    (text, *_) = proven_consequences(result)
    assert "would not request the leader key" in text
    assert "bytes behind, and the limit is 1000" in text
    (summary,) = inferred_consequences(result)
    assert "no member with an available journal would request the key" in summary
    assert result.end is not None
    assert (result.end.why, result.end.command) == ("does_not_act", "acquire_leader")


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("pg2:tags.nofailover=true", "pg2 is tagged nofailover"),
        pytest.param(
            "pg3:tags.failover_priority=5",
            "pg2 has a lower failover_priority than pg3",
            marks=pytest.mark.slow,
        ),
    ],
)
def test_tags_make_another_the_best_candidate(
    takeover: Path, change: str, reason: str
) -> None:
    result = run_what_if(takeover, change, since=60)
    texts = proven_consequences(result)
    assert any("pg3 would request the leader key" in text for text in texts)
    assert any(reason in text for text in texts)
    assert end_reasons(result)["pg3"] == "acts"


def test_next_candidate_requests_the_key_if_the_best_is_down(takeover: Path) -> None:
    result = run_what_if(takeover, downs={"pg2": 50}, since=45)
    assert rules(result) == [
        ("pg3", "leave_the_race_to_a_better_one", "acquire_as_the_best_candidate")
    ]
    first = result.first
    assert first is not None
    assert first.now is not None
    assert [message.kind for message in first.now.said] == ["acquire_leader"]
    assert end_reasons(result) == {"pg1": "recording", "pg2": "is_down", "pg3": "acts"}


def test_another_member_requests_the_key_if_the_leader_is_down(takeover: Path) -> None:
    result = run_what_if(takeover, downs={"pg1": 25})
    assert any(
        "pg2 would request the leader key" in text
        for text in proven_consequences(result)
    )
    assert end_reasons(result)["pg1"] == "is_down"
    assert any(one.command == "probe_peers" for one in result.assumed)


@pytest.mark.slow
def test_no_member_requests_the_key_if_all_candidates_are_down(takeover: Path) -> None:
    result = run_what_if(takeover, downs={"pg2": 50, "pg3": 50}, since=45)
    assert not any("would request" in text for text in proven_consequences(result))
    assert end_reasons(result) == {
        "pg1": "recording",
        "pg2": "is_down",
        "pg3": "is_down",
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "text"),
    [
        ("ttl=20", r"pg1 would demote PostgreSQL at 08:01:04\.\d+, 1.0 s earlier"),
        ("fencing.margin=2", r"pg1 would not demote PostgreSQL at 08:01:05\.\d+"),
    ],
)
def test_leader_without_the_dcs_steps_down_according_to_the_changed_lease(
    lost_store: Path, change: str, text: str
) -> None:
    result = run_what_if(lost_store, change, since=40)
    assert any(re.match(text, one) for one in proven_consequences(result))
    if change == "fencing.margin=2":
        later = r"stops accepting writes at 08:01:08\.\d+, 3.0 s later"
        assert any(re.search(later, one) for one in inferred_consequences(result))


def test_a_guard_that_was_off_is_armed_before_the_promotion(unguarded: Path) -> None:
    """WDOG-03: the guard's responses were not recorded, but promotion requires them."""
    result = run_what_if(unguarded, "fencing.guard=true", since=10)
    assumed = {(one.member, one.command, one.text) for one in result.assumed}
    assert ("pg1", "arm_guard", "the guard is armed") in assumed
    assert ("pg2", "arm_guard", "the guard is armed") in assumed
    assert not major_differences(result)
    assert set(end_reasons(result).values()) == {"recording"}


def test_disabling_the_guard_needs_no_assumed_responses(takeover: Path) -> None:
    result = run_what_if(takeover, "fencing.guard=false", since=65)
    assert not major_differences(result)
    assert not result.assumed
    assert set(end_reasons(result).values()) == {"recording"}


def test_required_watchdog_that_does_not_work_makes_the_leader_step_down(
    takeover: Path,
) -> None:
    """WDOG-04: the journal records that pg1 found no device and ran without one."""
    result = run_what_if(takeover, "pg1:watchdog.mode=required", since=35)
    assert ("pg1", None, "step_down_without_fencing") in rules(result)
    assert "check_watchdog" in {one.command for one in result.assumed}
    assert end_reasons(result)["pg1"] == "acts"
    assert any(
        "pg1 would demote PostgreSQL at 08:00:40.0" in text
        for text in proven_consequences(result)
    )


def test_analysis_ends_at_a_watchdog_check_that_was_not_recorded(
    takeover: Path,
) -> None:
    result = run_what_if(takeover, "pg2:watchdog.mode=required", since=60)
    assert result.end is not None
    assert (result.end.member, result.end.command) == ("pg2", "check_watchdog")


def test_analysis_ends_at_a_failsafe_request_that_was_not_recorded(
    lost_store: Path,
) -> None:
    result = run_what_if(lost_store, "failsafe_mode=true", since=40)
    assert ("pg1", None, "ask_the_members_before_stepping_down") in rules(result)
    assert result.end is not None
    assert (result.end.member, result.end.command) == ("pg1", "ask_failsafe")


def test_analysis_works_without_the_journal_of_a_member(takeover: Path) -> None:
    """pg1's journal is missing, so the other members' observations of it are used."""
    result = run_what_if(takeover, downs={"pg2": 50}, since=45, without=("pg1",))
    assert [member.member for member in result.members] == ["pg2", "pg3"]
    assert any(
        "pg3 would request the leader key" in text
        for text in proven_consequences(result)
    )


def test_analysis_ends_at_a_probe_of_a_member_without_a_journal(
    takeover: Path,
) -> None:
    result = run_what_if(takeover, downs={"pg1": 25}, without=("pg3",))
    assert result.end is not None
    assert result.end.command == "probe_peers"
    assert "not every probed member has a journal" in result.end.text


@pytest.mark.slow
def test_truncated_journal_is_used_up_to_its_end(
    takeover: Path, tmp_path: Path
) -> None:
    copy = tmp_path / "cut"
    shutil.copytree(takeover, copy)
    (segment,) = (copy / "pg2").glob("journal-*.jsonl")
    content = segment.read_bytes()
    segment.write_bytes(content[: int(len(content) * 0.6)])
    result = run_what_if(copy, "ttl=20", "loop_wait=2", since=20)
    assert not major_differences(result)
    assert {member.member for member in result.members} == {"pg1", "pg2", "pg3"}


def test_damage_is_reported_and_the_rest_of_the_journal_is_used(
    takeover: Path, tmp_path: Path
) -> None:
    copy = tmp_path / "hurt"
    shutil.copytree(takeover, copy)
    (segment,) = (copy / "pg3").glob("journal-*.jsonl")
    lines = segment.read_bytes().splitlines(keepends=True)
    middle = len(lines) // 2
    lines[middle] = b"no record\n"
    segment.write_bytes(b"".join(lines))
    result = run_what_if(copy, "pg2:tags.nofailover=true", since=20)
    assert any(problem.code == "UNUSABLE" for problem in result.troubles)
    assert any(
        "pg2 is tagged nofailover" in text for text in proven_consequences(result)
    )


def test_journals_are_not_replayed_after_the_recording_stops_applying() -> None:
    directories = {name: DEMO_JOURNALS / name for name in ("pg1", "pg2", "pg3")}
    evidence = Investigation(directories).evidence
    scenario = WhatIfScenario(
        ConfigOverrides(()), tuple((name, None) for name in directories)
    )
    read: list[str] = []
    WhatIfRunner(
        directories, evidence, scenario, lambda text, *_: read.append(text)
    ).run()
    records = sum(1 for path in directories.values() for _ in scan(path))
    assert 0 < len(read) < records / 2


def test_member_that_is_down_writes_no_sync_key() -> None:
    external = ExternalState(downs={"pg2": DownMember("pg2", since=50)})
    before = view(
        sync=SyncState(leader="pg1", standbys=("pg2", "pg3"), quorum=0, revision=1)
    )
    claimed = view(sync=SyncState(leader="pg2", standbys=(), quorum=0, revision=2))
    external.record_view(before, 40)
    external.record_view(claimed, 60)

    assert external.rewrite_view(claimed, 60).sync == before.sync
