"""A table is dropped by accident, and the cluster is restored to just before that."""

import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2

from regnal.demo.cluster import SCOPE, DemoMember
from tests.servers.members import TIMEOUT, ScenarioCluster


def start_restore(member: DemoMember, *arguments: str) -> subprocess.Popen[str]:
    """Start `regnalctl restore` on the member's host."""
    program = "from regnal.cli.ctl.commands import main; main()"
    command = [
        sys.executable,
        "-c",
        program,
        "-c",
        str(member.configuration),
        "restore",
    ]
    return subprocess.Popen(
        [*command, *arguments],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


def run_restore(member: DemoMember, *arguments: str, status: int = 0) -> str:
    process = start_restore(member, *arguments)
    output, _ = process.communicate(timeout=4 * TIMEOUT)
    assert process.returncode == status, output
    return output


def query_restored(
    member: DemoMember, statement: str, folder: Path | None = None
) -> Any:
    """Query the restored server. `folder` defaults to that of a whole-cluster restore."""
    folder = folder or member.data.with_name("data.restored")
    session = psycopg2.connect(host=str(folder), user="postgres", dbname="postgres")
    with closing(session), session.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall()[0][0]


class DroppedTable:
    """A table is dropped while clients keep writing."""

    def __init__(self, scenario: ScenarioCluster, *, drop_now: bool = True) -> None:
        leader, already_lost = scenario.leader(), set(scenario.writer.missing_rows())
        scenario.sql(leader, "DROP TABLE IF EXISTS precious")
        scenario.sql(
            leader, "CREATE TABLE precious AS SELECT generate_series(1, 100) AS i"
        )
        scenario.wait_for_commits()
        # Earlier restores have removed rows.
        self.before = set(scenario.writer.acknowledged) - already_lost
        ((self.target_time,),) = scenario.sql(leader, "SELECT clock_timestamp()::text")
        self.after: set[int] = set()
        if drop_now:
            self.drop_table(scenario)

    def drop_table(self, scenario: ScenarioCluster) -> None:
        last = scenario.writer.acknowledged[-1]
        scenario.sql(scenario.leader(), "DROP TABLE precious")
        scenario.wait_for_commits()
        # One row may have been in flight at that time, and another started.
        self.after = {row for row in scenario.writer.acknowledged if row > last + 3}

    def assert_undone(self, scenario: ScenarioCluster, member: DemoMember) -> None:
        present = {row for (row,) in scenario.sql(member, "SELECT id FROM regnal_demo")}
        assert self.before <= present, "rows acknowledged before the target are missing"
        assert not present & self.after, "rows written after the target exist"
        assert scenario.sql(member, "SELECT count(*) FROM precious") == [(100,)]


def preserved_directories(member: DemoMember) -> list[Path]:
    return sorted(member.directory.glob("data.before-*"))


def is_diagnosed(scenario: ScenarioCluster, name: str) -> bool:
    listed = json.loads(scenario.ctl("incidents", SCOPE, "--all", "--format", "json"))
    return any(one["Name"] == name and one.get("Cause") for one in listed)


def incidents(scenario: ScenarioCluster) -> set[str]:
    """Return the names of all incidents."""
    listed = json.loads(scenario.ctl("incidents", SCOPE, "--all", "--format", "json"))
    return {one["Name"] for one in listed}
