"""Campaigns: random faults generated from a seed and simulated in separate runs."""

from dataclasses import replace

from hypothesis import example, given, settings
from hypothesis import strategies as st

from regnal.replay.simulation.campaign import (
    EPISODE_GAP,
    MAX_EPISODE_FAULTS,
    CampaignEpisode,
    draw_schedule,
    run_campaign,
    split_into_runs,
)
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.faults import KINDS, Fault, last_end, parse_fault
from regnal.replay.simulation.minimize import minimize
from regnal.replay.simulation.profiles import PROFILES, ZONES
from regnal.replay.simulation.report import (
    CampaignReport,
    format_campaign_report,
    quantile,
)
from regnal.replay.simulation.run import (
    SETUP_TIME,
    ClientOutage,
    RunResult,
    RunSpec,
    build_cluster,
)

NAMES = ("a", "b", "c")
CLUSTER = ClusterSpec(NAMES, {})
SUCCESS = RunResult(
    failure="",
    reason="",
    outages=(),
    stranded=(),
    promotions=0,
    ended_terms=0,
    simulated_seconds=60.0,
    acknowledged=10,
    lost=0,
)


@settings(max_examples=20)
@given(st.sampled_from(sorted(PROFILES)), st.integers(0, 10_000))
@example("surprises", 255)
def test_same_seed_generates_the_same_faults_and_all_can_be_parsed(
    name: str, seed: int
) -> None:
    hours = 60 / PROFILES[name].per_hour
    faults = draw_schedule(PROFILES[name], hours, NAMES, seed)
    assert faults == draw_schedule(PROFILES[name], hours, NAMES, seed)
    # The last scenario starts within the period, but its later faults may follow it.
    assert all(fault.at < hours * 3600 + 120 for fault in faults)
    for fault in faults:
        assert parse_fault(str(fault)).kind == fault.kind
        assert len(fault.targets) in (KINDS[fault.kind].targets, 0)


@settings(max_examples=20)
@given(st.sampled_from(["everything", "hell", "az-loss"]), st.integers(0, 10_000))
def test_runs_contain_every_fault_once_and_are_split_at_quiet_periods(
    name: str, seed: int
) -> None:
    faults = draw_schedule(PROFILES[name], 100 / PROFILES[name].per_hour, NAMES, seed)
    runs = list(split_into_runs(CLUSTER, faults, seed))
    assert sum(len(run.schedule) for run in runs) == len(faults)
    for run in runs:
        at = [fault.at for fault in run.schedule]
        assert SETUP_TIME <= at[0] < SETUP_TIME + 10
        assert at == sorted(at)
        for number in range(1, len(at)):
            assert at[number] <= last_end(run.schedule[:number]) + EPISODE_GAP + 0.02
        assert len(run.schedule) <= MAX_EPISODE_FAULTS + ZONES + 1


def test_a_zone_is_lost_with_all_its_members() -> None:
    names = tuple("abcde")
    faults = draw_schedule(PROFILES["az-loss"], 400, names, 5)
    world = build_cluster(ClusterSpec(names, {}).spread_over(ZONES).run(0, ()), None)
    lost = {world.members_at_site_of(name) for one in faults for name in one.targets}
    assert lost == {("a", "d"), ("b", "e"), ("c",)}


def test_results_are_returned_in_the_order_of_the_runs() -> None:
    todo = [RunSpec(("a",), seed, ()) for seed in range(3)]
    progress: list[tuple[int, int | None]] = []
    results = list(
        run_campaign(todo, 1, lambda what, done, total: progress.append((done, total)))
    )
    assert [result.spec for result in results] == todo
    assert progress == [(0, 3), (1, 3), (2, 3)]


def safety_violation(*kinds: str) -> RunResult:
    return replace(SUCCESS, failure="safety", reason=f"because of {kinds}")


def test_minimal_failing_set_of_faults_is_found() -> None:
    faults = tuple(
        Fault(float(number), kind, ("a",))
        for number, kind in enumerate(["kill_postgres"] * 5 + ["failover"] * 6)
    )
    culprits = {faults[1], faults[8]}

    def simulate(run: RunSpec) -> RunResult:
        return safety_violation("x") if culprits <= set(run.schedule) else SUCCESS

    run, result = minimize(RunSpec(NAMES, 1, faults), safety_violation("x"), simulate)
    assert set(run.schedule) == culprits
    assert result.has_failed


def test_minimization_ignores_a_different_kind_of_failure() -> None:
    faults = tuple(Fault(float(n), "kill_postgres", ("a",)) for n in range(4))

    def simulate(run: RunSpec) -> RunResult:
        return (
            replace(SUCCESS, failure="liveness") if len(run.schedule) < 4 else SUCCESS
        )

    run, _ = minimize(RunSpec(NAMES, 1, faults), safety_violation("x"), simulate)
    assert run.schedule == faults


def report_of(*durations: float) -> CampaignReport:
    outages = tuple(ClientOutage(40.0, d, "kill_host a") for d in durations)
    run = RunSpec(NAMES, 7, (Fault(40.0, "kill_host", ("a",), 60.0),))
    return CampaignReport(
        1000.0, (CampaignEpisode(run, replace(SUCCESS, outages=outages)),)
    )


def test_report_shows_frequency_and_duration_of_outages() -> None:
    text = format_campaign_report(report_of(1.5, 26.0, 29.0), lambda text, kind: text)
    assert "Writes stopped 3 times (3.0 in 1000 hours), 56 s in total" in text
    assert "20 to 30 s       2        55  ########################" in text
    assert "longest 29.0 s" in text
    assert "kill_host       1               3    26.0 s    29.0 s" in text
    assert "No safety invariant was violated" in text


def test_loss_is_called_permitted_only_in_a_run_that_passed() -> None:
    def describe(result):
        episode = CampaignEpisode(RunSpec(NAMES, 7, ()), replace(result, lost=3))
        report = CampaignReport(1.0, (episode,))
        return format_campaign_report(report, lambda text, kind: text)

    assert "were lost: asynchronous replication allows it" in describe(SUCCESS)
    assert "were lost.\n" in describe(safety_violation("x"))


def test_campaign_without_outages_is_reported_as_such() -> None:
    report = CampaignReport(5.0, ())
    text = format_campaign_report(report, lambda text, kind: text)
    assert "Writes never stopped" in text
    assert report.worst is None
    assert report.as_json()["writable"] == 1.0


def test_quantiles_are_values_that_occurred() -> None:
    assert quantile([3, 1, 2], 0.5) == 2
    assert quantile([3, 1, 2], 0.99) == 3
    assert quantile([], 0.5) == 0
