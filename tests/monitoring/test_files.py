"""The Grafana dashboard and the Prometheus alert rules."""

import itertools
import json
import re
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.http.metrics import (
    BACKUP_METRICS,
    BACKUPS_IN_ORDER,
    CITUS_PROBLEMS,
    LAST_FAILOVER_TIME,
    LOST_COMMITS,
    METRICS,
    SLOT_RETAINED_BYTES,
)
from regnal.console.verdict_outputs import FINDING, TAKEOVER_POSSIBLE, VERDICT
from regnal.messages.identity import MemberIdentity
from regnal.runtime.publishing_metrics import publisher_metrics
from regnal.runtime.telemetry import OtlpMetricsBridge, UnavailableExporter
from tests.monitoring.rules import ALERTS, RECORDINGS, ROOT, needs_promtool, promtool

DASHBOARD = ROOT / "deploy" / "grafana" / "regnal.json"


def exported_metrics() -> set[str]:
    publisher = OtlpMetricsBridge(("demo", "pg1"), list, UnavailableExporter(""), 1.0)
    special = (
        VERDICT,
        FINDING,
        TAKEOVER_POSSIBLE,
        BACKUPS_IN_ORDER,
        CITUS_PROBLEMS,
        LAST_FAILOVER_TIME,
        LOST_COMMITS,
        SLOT_RETAINED_BYTES,
        *BACKUP_METRICS,
    )
    return {metric.name for metric in (*METRICS, *special)} | {
        one.metric.name for one in publisher_metrics([publisher])
    }


@pytest.mark.parametrize("file", [ALERTS, DASHBOARD], ids=["alerts", "dashboard"])
def test_every_referenced_metric_exists(file: Path) -> None:
    used = set(re.findall(r"\b(?:patroni|regnal)_[a-z_]+\b", file.read_text()))
    assert len(used) > 10
    assert used <= exported_metrics()


def test_each_check_of_a_member_is_a_risk_of_its_own() -> None:
    """Otherwise a lasting one would hide the loss of that member, and the other way round."""
    (own,) = re.findall(r'code=~"(ARCHIVING_FAILS.*?)"', ALERTS.read_text())
    page = (ROOT / "docs" / "checks.md").read_text()
    cells = "".join(re.findall(r"^\| `.*? \|", page, re.MULTILINE))
    codes = re.findall(r"`([A-Z_]+)`", cells)
    assert len(codes) > 10
    assert [code for code in codes if not re.fullmatch(own, code)] == []


@needs_promtool
def test_alert_rules_pass_promtool_tests() -> None:
    promtool("test", "rules", RECORDINGS / "alerts.yml")


@needs_promtool
def test_dashboard_queries_are_valid_promql(tmp_path: Path) -> None:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    used = [one["expr"] for panel in panels for one in panel.get("targets", ())]
    rules = [
        {"record": f"panel:{number}", "expr": expr.replace("$__rate_interval", "5m")}
        for number, expr in enumerate(used)
    ]
    file = tmp_path / "rules.yml"
    file.write_text(json.dumps({"groups": [{"name": "panels", "rules": rules}]}))
    promtool("check", "rules", file)


def test_dashboard_panels_do_not_overlap() -> None:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels)
    for one, other in itertools.combinations(panels, 2):
        assert not _overlap(one["gridPos"], other["gridPos"]), one["title"]


def _overlap(one: dict[str, Any], other: dict[str, Any]) -> bool:
    return all(
        one[start] < other[start] + other[size]
        and other[start] < one[start] + one[size]
        for start, size in (("x", "w"), ("y", "h"))
    )


@pytest.mark.parametrize("file", [ALERTS, DASHBOARD], ids=["alerts", "dashboard"])
def test_no_query_combines_the_groups_of_a_citus_cluster(file: Path) -> None:
    assert not re.search(r"(?:by|on) \(scope\)", file.read_text())


def test_only_the_series_of_a_citus_group_have_its_label() -> None:
    assert MemberIdentity("demo", "pg1").labels == {"scope": "demo", "name": "pg1"}
    assert MemberIdentity("demo", "pg1", 0).labels["citus_group"] == "0"
