"""The oracle catches reports that are deliberately wrong."""

from dataclasses import replace

import pytest

from regnal.replay.evidence import interruptions
from regnal.replay.explain import classify, data_loss, outage, outage_bounds, verdict
from tests.mutations.mutant import Patch, always, patched
from tests.oracle.checks import check_views
from tests.oracle.runs import NAMES, View, draw_views, parse_run
from tests.oracle.truth import observe

pytestmark = pytest.mark.heavy

LOST_HOST = "1 0 35 kill_host @primary 45"
ISOLATED_LEADER = "1 0 35 cut_off @primary 40"
LOST_STANDBY = "1 1 35 kill_host @sync 30; 35 kill_postgres @primary"


def changing_result(where, name, change):
    """Pass the result of a function through `change`."""
    return Patch(where, name, lambda real: lambda *arguments: change(real(*arguments)))


def as_full_disk(found):
    rule, root = found
    return rule, replace(
        root, code="disk_full"
    ) if root.certainty == "probable" else root


def longer_by_three_seconds(describe):
    return lambda one: describe(one.model_copy(update={"seconds": one.seconds + 3}))


MUTANTS = {
    "the successor is blamed": (
        Patch(
            verdict,
            "_find_subject",
            lambda _: lambda incident, _: incident.successor or "",
        ),
        LOST_HOST,
        "false blame",
    ),
    "every probable cause is a full disk": (
        changing_result(classify, "find_root_cause", as_full_disk),
        LOST_HOST,
        "false probable cause",
    ),
    **{
        f"every failover happens {circumstance}": (
            changing_result(
                verdict, "describe_successor", f"{{}} {circumstance}".format
            ),
            LOST_HOST,
            "invented circumstance",
        )
        for circumstance in ("during a pause", "after the leader was cut off")
    },
    "the loss is always unknown": (
        always(data_loss, "_find_divergence_check", None),
        LOST_HOST,
        "unknown loss",
    ),
    "only the text says that nothing was lost": (
        changing_result(
            verdict,
            "calculate_loss",
            lambda loss: (
                loss and loss.model_copy(update={"sentence": "nothing was lost"})
            ),
        ),
        ISOLATED_LEADER,
        "false loss",
    ),
    "the lost WAL is a thousand times too large": (
        changing_result(
            data_loss, "_measure_lost_wal", lambda size: size and 1000 * size
        ),
        ISOLATED_LEADER,
        "false loss",
    ),
    "a restarted primary is said to have older data": (
        always(data_loss, "_find_resumed_lsn", 1),
        "1 0 35 kill_postgres @primary",
        "false loss",
    ),
    "a printed upper bound is 3 s too long": (
        Patch(verdict, "describe_duration", longer_by_three_seconds),
        LOST_HOST,
        "other duration",
    ),
    "the printed duration is 3 s too long": (
        Patch(verdict, "describe_duration", longer_by_three_seconds),
        "1 0 35 kill_postgres @primary",
        "too long",
    ),
    "a wait for commits is 10 s too long": (
        Patch(
            verdict,
            "describe_standby_wait",
            lambda _: lambda _: ", including a 10.0 s commit wait",
        ),
        LOST_STANDBY,
        "long wait",
    ),
    "the leader's own journal makes the answer worse": (
        always(outage_bounds, "_find_earliest_stop", None),
        ISOLATED_LEADER,
        "worse answer",
    ),
    "a true lower bound is five times too small": (
        changing_result(
            outage,
            "find_bounds",
            lambda one: one._replace(
                seconds=one.seconds / 5, certainty="at_least", longest=None
            ),
        ),
        LOST_HOST,
        "weak bound",
    ),
    "a wait without a failover is omitted": (
        always(interruptions, "_is_notable", False),
        "1 1 35 refuse_clients @primary 8",
        "missed wait",
    ),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_wrong_report_is_caught(name, tmp_path):
    mutation, line, kind = MUTANTS[name]
    _, truth = observe(parse_run(line), tmp_path)
    views = [
        *draw_views(1, truth),
        *(View("one", (name,), truth.end) for name in NAMES),
    ]
    assert check_views(tmp_path, views, truth) == []
    with patched(mutation):
        assert kind in {one.kind for one in check_views(tmp_path, views, truth)}
