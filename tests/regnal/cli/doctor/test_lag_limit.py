"""`regnal doctor` reports replicas beyond `maximum_lag_on_failover`, and a missing limit."""

import json

import pytest

from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.configuration.source import ConfigurationSource
from regnal.messages.cluster import LeaderStatus
from tests.actors.builders import member, view
from tests.regnal.cli.doctor.clusters import findings_of
from tests.regnal.configuration.builders import document


@pytest.fixture
def findings(tmp_path):
    file = tmp_path / "regnal.yml"
    file.write_text(json.dumps(document()))
    source = ConfigurationSource(file, {})
    source.load()
    return lambda cluster, dynamic: list(
        findings_of(cluster, source.merged_with(json.dumps(dynamic)))
    )


@pytest.mark.parametrize(
    ("change", "is_reported"),
    [
        ({}, False),
        ({"synchronous_mode": False}, True),
        ({"synchronous_mode": False, "maximum_lag_on_failover": "10GB"}, False),
        ({"synchronous_mode": False, "standby_cluster": {"host": "remote"}}, False),
    ],
)
def test_asynchronous_mode_without_a_limit_is_a_warning(findings, change, is_reported):
    found = findings(view("pg1", "pg2"), {**RECOMMENDED_SETTINGS, **change})
    severities = [one.severity for one in found if one.subject == "failover"]
    assert severities == (["warning"] if is_reported else [])


@pytest.mark.parametrize("lagging", [(), ("pg2",), ("pg2", "pg3")])
def test_only_replicas_that_report_their_lag_are_ineligible(findings, lagging):
    """TAKE-10: the LSNs in the keys were written at different times, and prove nothing."""
    replicas = [
        member(
            name,
            xlog_location=1,
            replication_state="streaming",
            no_failover="lags" if name in lagging else None,
        )
        for name in ("pg2", "pg3")
    ]
    found = findings(
        view(
            member("pg1", role="primary"),
            *replicas,
            status=LeaderStatus(optime=1 << 30),
        ),
        {},
    )
    assert tuple(one.subject for one in found if one.text.endswith(": lags")) == lagging
    assert any(one.severity == "critical" for one in found) == (len(lagging) == 2)
