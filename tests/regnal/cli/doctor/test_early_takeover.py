"""`regnal doctor` suggests `takeover_after` if all members support it, and reports
blockers if it is set.
"""

import json
from pathlib import Path

import pytest

from regnal.cli.doctor.findings import DoctorFinding
from regnal.configuration.source import ConfigurationSource
from regnal.messages.cluster import ClusterView, MemberView, SyncState
from tests.actors.builders import member, view
from tests.regnal.cli.doctor.clusters import findings_of
from tests.regnal.configuration.builders import document

THREE_MEMBERS = [member(name, hlc="1") for name in ("pg1", "pg2", "pg3")]


def takeover_findings(
    cluster: ClusterView, dynamic: object, directory: Path
) -> list[DoctorFinding]:
    file = directory / "regnal.yml"
    file.write_text(json.dumps(document()))
    source = ConfigurationSource(file, {})
    source.load()
    merged = source.merged_with(json.dumps(dynamic))
    return [one for one in findings_of(cluster, merged) if one.subject == "takeover"]


@pytest.mark.parametrize(
    ("members", "dynamic", "remedy"),
    [
        (THREE_MEMBERS, {}, "-s synchronous_mode=quorum -s takeover_after=2"),
        (
            THREE_MEMBERS,
            {"synchronous_mode": True},
            "edit-config -s takeover_after=1.5",
        ),
        (THREE_MEMBERS, {"synchronous_mode": True, "takeover_after": 2}, None),
        (THREE_MEMBERS[:2], {}, None),
        ([*THREE_MEMBERS, member("patroni member")], {}, None),
    ],
)
def test_an_early_takeover_is_proposed(
    members: list[MemberView], dynamic: object, remedy: str | None, tmp_path: Path
) -> None:
    findings = takeover_findings(view(*members, leader=None), dynamic, tmp_path)
    assert [one.severity for one in findings] == (["note"] if remedy else [])
    assert all(remedy in one.remedy for one in findings if remedy)


@pytest.mark.parametrize(
    ("after", "is_reported"), [(2.0, False), (2.0, True), (None, True)]
)
def test_takeover_blocker_is_a_warning(
    after: float | None, is_reported: bool, tmp_path: Path
) -> None:
    sync = SyncState(
        leader="pg1", standbys=("pg2",), quorum=0, revision="5", takeover_after=after
    )
    leader = member("pg1", hlc="1", no_takeover="so" if is_reported else None)
    cluster = view(leader, "pg2", leader="pg1", sync=sync)
    config = {"synchronous_mode": "quorum", "takeover_after": 2}
    findings = takeover_findings(cluster, config, tmp_path)
    assert [one.severity for one in findings] == (["warning"] if is_reported else [])
    assert all(one.text.endswith(": so") for one in findings)
    assert takeover_findings(cluster, {**config, "pause": True}, tmp_path) == []
