"""`--dry-run` changes nothing, in every mode of every command that accepts it."""

import json
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, NamedTuple

import click
import pytest

from regnal.cli.ctl.commands import ctl as regnalctl
from regnal.cli.main import regnal
from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.regnal.events.upgrades import upgrade_config
from tests.regnal.operations.backups.archives import ArchivedServer, archived_by
from tests.regnal.operations.restore.test_plan import FIRST
from tests.servers.fake_member import fake_members

ACCEPTED = replace(FIRST, host="n1", kept="data.before", reached=None)
RESTORED = {"restore": asdict(ACCEPTED)}
RESTORING = {"restore": asdict(replace(ACCEPTED, step="looking"))}
ROLLING = {"roll": {"action": "restart", "began": "today", "by": "alice", "done": []}}
UPGRADING = json.loads(upgrade_config("switching", leader="n1", held="n2"))
UPGRADED = json.loads(upgrade_config("upgraded", leader="n1", held="n2"))
HOLDING_N2 = {"upgrade": {**UPGRADED["upgrade"], "timeline": 99}}
UNDOING = json.loads(upgrade_config("undoing", leader="n1", held="n2"))


class Mode(NamedTuple):
    line: str
    """The arguments. DIR is the directory of the test server."""

    prints: str
    records: Mapping[str, Any] = {}
    exit_code: int = 0


MODES = [
    Mode("restore --latest --force", "goes back to"),
    Mode("restore --to name:point --force", "goes back to"),
    Mode("restore --latest --timeline 1 --force", "along timeline 1"),
    Mode("restore --latest --backup 1 --force", "goes back to"),
    Mode("restore --latest --repo 1 --force", "omit --repo", exit_code=1),
    Mode("restore --latest --stop-first --force", "goes back to"),
    Mode("restore --latest --force", "goes back to", RESTORING),
    Mode("restore --latest --beside DIR/new", "Would restore the backup"),
    Mode("restore --remove DIR/side", "would stop the server"),
    Mode("restore --accept", "Would accept", RESTORING),
    Mode("restore --accept --tablespace 7=DIR/space", "Would accept", RESTORING),
    Mode("restore --accept", "already accepted", RESTORED),
    Mode("restore --undo", "Would cancel", RESTORING),
    Mode("restore --undo --force", "goes back to", RESTORED),
    Mode("restore --undo", "Would remove the key", {"restore": {"host": "n1"}}),
    Mode("roll restart --force", "restart on n2"),
    Mode("roll restart --force", "restart on n2", ROLLING),
    Mode("roll restart --force --pending --hold must", "restart on n2"),
    Mode("roll restart --force --drain-timeout 0", "restart on n2"),
    Mode("roll reload --force", "reload on n2"),
    Mode("roll --force", "by hand on n2"),
    Mode("roll --force -- touch DIR/touched", "touched on n2"),
    Mode("roll --force --expect restart --allow-outage", "by hand on n2"),
    Mode("roll restart --force --take-over --ignore-missing n3", "on n2", ROLLING),
    Mode("roll --abandon", "Would abandon", ROLLING),
    Mode("roll restart --pending --abandon", "Would abandon", ROLLING),
    # The rehearsal of a new upgrade needs daemons: scenarios/test_upgrade_failures.py.
    Mode("upgrade --to 18 --hold-back n2 --force", "started the upgrade", UPGRADING),
    Mode("upgrade --to 18 --no-hold-back --force", "started the upgrade", UPGRADED),
    Mode("upgrade --undo --force", "loses no data", UPGRADING),
    Mode("upgrade --undo --force", "already been requested", UNDOING),
    Mode("upgrade --finish --force", "only marked finished", UPGRADED),
    Mode("upgrade --finish --force", "n2 will be upgraded", HOLDING_N2),
    Mode("upgrade --finish --force", "will be canceled", UNDOING),
]

SAME_MODE_AS = {
    "restore --before": "restore --to",
    "roll --group": "roll --force",
}
"""Options that only select the input of another mode."""


def commands(group: click.Group) -> Iterator[click.Command]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield command
        if isinstance(command, click.Group):
            yield from commands(command)


def test_every_option_of_every_command_with_dry_run_is_covered() -> None:
    """A new command or option fails this test until it is added to MODES."""
    offered = {
        f"{command.name} {option.opts[0]}"
        for group in (regnal, regnalctl)
        for command in commands(group)
        if any("--dry-run" in option.opts for option in command.params)
        for option in command.params
        if isinstance(option, click.Option)
    }
    covered = {
        f"{mode.line.split()[0]} {word}"
        for mode in MODES
        for word in (*mode.line.split(), "--dry-run")
    }
    assert "restore --accept" in offered
    assert {SAME_MODE_AS.get(one, one) for one in offered} - covered == set()


def cluster(
    archived: ArchivedServer,
    directory: Path,
    records: Mapping[str, Any],
    **members: Any,
) -> Ctl:
    leader = {"conn_url": f"postgres://127.0.0.1:{archived.port}/postgres", "hlc": "1"}
    standby = {"hlc": "1", "pending_restart": True, "xlog_location": 1}
    config = {"backup": archived.section, **records}
    system = archived.dcs(config).value("initialize")
    if "upgrade" in records:
        config["upgrade"] = {**records["upgrade"], "new_system": system}
    dcs = dcs_with(members, config=config, n1=leader, n2=standby)
    dcs.put("initialize", system)
    ctl = Ctl(directory, dcs)
    account = {"username": SUPERUSER.username, "password": SUPERUSER.password}
    postgresql = {
        "data_dir": str(archived.folder / "data"),
        "bin_dir": str(BIN_DIR),
        "authentication": {"superuser": account},
    }
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    return ctl


@pytest.fixture(scope="module")
def archived(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ArchivedServer]:
    """A primary, a running side instance, and the directories of a restore."""
    with archived_by("commands") as server:
        ctl = cluster(server, tmp_path_factory.mktemp("ctl"), {}, n1=None)
        side = str(server.folder / "side")
        made = ctl("restore", "--latest", "--beside", side)
        assert made.exit_code == 0, made.output
        links = server.folder / "data.restored" / "data" / "pg_tblspc"
        links.mkdir(parents=True)
        (links / "7").symlink_to(server.folder / "elsewhere")
        shutil.copytree(server.folder / "base" / "1", server.folder / "data.before")
        try:
            yield server
        finally:
            ctl("restore", "--remove", side)


def local_state(archived: ArchivedServer) -> object:
    """The directories, the postmasters, and the WAL segment that the primary writes."""
    folder = archived.folder
    entries = [*folder.glob("*"), *folder.glob("data.*/*"), *folder.glob("side/*")]
    return (
        {path: path.stat().st_ino for path in entries},
        {path: path.read_text() for path in folder.glob("**/postmaster.pid")},
        archived.sql("SELECT pg_walfile_name(pg_current_wal_insert_lsn())"),
    )


@pytest.mark.server
@pytest.mark.parametrize(
    "mode", MODES, ids=lambda mode: " ".join([mode.line, *mode.records])
)
def test_dry_run_changes_nothing(
    archived: ArchivedServer, tmp_path: Path, mode: Mode
) -> None:
    command, *arguments = mode.line.replace("DIR", str(archived.folder)).split()
    with fake_members("n1", "n2") as members:
        ctl = cluster(archived, tmp_path, mode.records, **members)
        before = ctl.store.read(0.0, consistent=True), local_state(archived)
        result = ctl(command, "--dry-run", *arguments)
        assert (ctl.store.read(0.0, consistent=True), local_state(archived)) == before
        requests = [one for member in members.values() for one in member.requests]
    assert [one for one in requests if one.method != "GET"] == []
    assert result.exit_code == mode.exit_code, result.output
    assert mode.prints in result.output


@pytest.mark.parametrize(
    "line",
    [
        "restore --accept --beside side",
        "restore --undo --beside side",
        "restore --remove . --beside side",
        "roll --abandon --take-over",
        "roll reload --expect restart",
    ],
)
def test_an_option_without_effect_is_rejected(tmp_path: Path, line: str) -> None:
    dcs = dcs_with({"n1": None}, config=ROLLING | RESTORING)
    result = Ctl(tmp_path, dcs)(*line.split())
    assert result.exit_code == 2
    assert "cannot be used with" in result.output
    assert json.loads(dcs.value("config") or "") == ROLLING | RESTORING
