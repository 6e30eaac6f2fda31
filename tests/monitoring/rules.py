"""Evaluate the shipped alert rules on recorded series, with promtool."""

import json
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

ROOT = Path(__file__).parents[2]
ALERTS = ROOT / "deploy" / "prometheus" / "alerts.yml"
RECORDINGS = ROOT / "tests" / "data" / "prometheus"

SCRAPE_SECONDS = 5
EVALUATION = "15s"

needs_promtool = pytest.mark.skipif(
    shutil.which("promtool") is None, reason="Prometheus is not installed"
)


class Recording(NamedTuple):
    series: dict[str, str]
    """The values of each series, in promtool's notation."""

    checkpoints: list[int]
    """The second at which each lasting state ends."""


class Alert(NamedTuple):
    name: str
    summary: str
    labels: dict[str, str]


def assert_alerts(recording: Recording, expected: Sequence[Sequence[Alert]]) -> None:
    """Assert that exactly these alerts fire at each checkpoint, that each of them starts once,
    and that no other fires at any time.
    """
    (group,) = yaml.safe_load(ALERTS.read_text())["groups"]
    rules = {rule["alert"]: rule for rule in group["rules"] if "alert" in rule}

    def labels(alert):
        return alert.labels | rules[alert.name]["labels"]

    def describe(alert):
        annotations = rules[alert.name]["annotations"] | {"summary": alert.summary}
        return {"exp_labels": labels(alert), "exp_annotations": annotations}

    firing = 'ALERTS{alertstate="firing"}'
    end = f"{recording.checkpoints[-1]}s"
    starts = f"({firing} unless {firing} offset {EVALUATION})[{end}:{EVALUATION}]"
    distinct = {
        selector("", labels(one) | {"alertname": one.name, "alertstate": "firing"})
        for alerts in expected
        for one in alerts
    }
    test = {
        "interval": f"{SCRAPE_SECONDS}s",
        "input_series": [
            {"series": name, "values": values}
            for name, values in recording.series.items()
        ],
        "alert_rule_test": [
            {
                "alertname": name,
                "eval_time": f"{second}s",
                "exp_alerts": [describe(one) for one in alerts if one.name == name],
            }
            for second, alerts in zip(recording.checkpoints, expected, strict=True)
            for name in rules
        ],
        "promql_expr_test": [
            {
                "expr": f"count_over_time({starts})",
                "eval_time": end,
                "exp_samples": [{"labels": one, "value": 1} for one in distinct],
            }
        ],
    }
    document = {
        "rule_files": [str(ALERTS)],
        "evaluation_interval": EVALUATION,
        "tests": [test],
    }
    with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
        json.dump(document, file)
        file.flush()
        promtool("test", "rules", file.name)


def selector(metric: str, labels: dict[str, str]) -> str:
    pairs = (f"{name}={json.dumps(value)}" for name, value in sorted(labels.items()))
    return f"{metric}{{{','.join(pairs)}}}"


def promtool(*arguments: str | Path) -> None:
    done = subprocess.run(
        ["promtool", *arguments], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
