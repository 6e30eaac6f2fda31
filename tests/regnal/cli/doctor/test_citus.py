"""Findings of `regnal doctor` for a Citus cluster."""

from pathlib import Path

from regnal.cli.doctor.citus import check_groups, check_library
from regnal.messages.cluster import ClusterView
from tests.bridges.postgres.servers import options_for
from tests.regnal.cli.ctl.runs import dcs_with


def group(
    leader: str | None = "n1", mode: str = "quorum", **fields: object
) -> ClusterView:
    dcs = dcs_with(
        {"n1": None}, leader=leader, config={"synchronous_mode": mode}, n1=fields
    )
    return dcs.read(0.0, consistent=True)


def findings(groups: dict[int, ClusterView], own: int = 1) -> list[tuple[str, str]]:
    return [(one.severity, one.subject) for one in check_groups(groups, own)]


def test_healthy_groups_have_no_findings() -> None:
    assert findings({0: group(), 1: group()}) == []


def test_a_missing_coordinator_is_critical_once_a_worker_exists() -> None:
    assert findings({1: group()}) == [("critical", "Citus")]
    assert findings({}) == [("note", "Citus")]
    assert findings({}, own=0) == []


def test_another_group_without_a_leader_is_critical() -> None:
    assert findings({0: group(None), 1: group(None)}) == [("critical", "Citus group 0")]


def test_an_asynchronous_group_is_a_warning() -> None:
    (found,) = check_groups({0: group(), 2: group(mode="off")}, 0)
    assert found.remedy == "regnalctl edit-config --group 2 -s synchronous_mode=quorum"


def test_the_problems_of_each_leader_are_reported() -> None:
    (found,) = check_groups({0: group(citus_problems=["row 2 is stale; wait"])}, 1)
    assert found[:3] == ("warning", "Citus group 0", "row 2 is stale; wait")


def test_the_library_is_searched_where_postgresql_searches(tmp_path: Path) -> None:
    options = options_for(tmp_path, bin_dir=tmp_path)

    def severities(**parameters: str) -> list[str]:
        return [one.severity for one in check_library(options, parameters)]

    assert severities() == ["note"]
    (tmp_path / "pg_config").write_text(f"#!/bin/sh\necho {tmp_path}/lib\n")
    (tmp_path / "pg_config").chmod(0o755)
    (tmp_path / "citus.so").touch()
    assert severities() == ["critical"]
    assert severities(dynamic_library_path=f"$libdir:{tmp_path}") == []
    (tmp_path / "lib").mkdir()
    (tmp_path / "lib" / "citus.so").touch()
    assert severities() == []
    control = tmp_path / "lib" / "extension" / "citus.control"
    control.parent.mkdir()
    for version, expected in (("9.5-1", ["critical"]), ("11.0-2", [])):
        control.write_text(f"# Citus extension\ndefault_version = '{version}'\n")
        assert severities() == expected
