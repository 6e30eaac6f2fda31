"""Tests for incomplete or unexpected output of backup tools (BACK-01)."""

import json
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.backups.barman import BarmanRepository
from regnal.bridges.backups.interface import (
    BackupRepository,
    BackupTool,
    BackupToolFailed,
    ToolRunner,
)
from regnal.bridges.backups.pgbackrest import PgBackRestRepository

PGBACKREST = PgBackRestRepository.for_stanza("main", None)
BARMAN = BarmanRepository("main", None)


def fake_runner(output: Any) -> ToolRunner:
    def run(arguments: Sequence[str], *, shown: bool = False) -> str:
        return output if isinstance(output, str) else json.dumps(output)

    return run


@pytest.mark.parametrize(
    ("repository", "output", "reason"),
    [
        (PGBACKREST, [], "select one with --stanza"),
        (PGBACKREST, "no JSON", "select one with --stanza"),
        (
            PGBACKREST,
            [{"name": "main", "backup": [], "status": {"code": 1}}],
            "pgbackrest --stanza=main stanza-create",
        ),
        (
            PGBACKREST,
            [{"name": "main", "backup": [{"label": "x"}], "status": {"code": 0}}],
            "could not parse",
        ),
        (BARMAN, {"other": []}, "no data for main"),
        (BARMAN, {"main": [{"backup_id": "x", "status": "DONE"}]}, "could not parse"),
    ],
)
def test_unusable_tool_output_is_reported(
    repository: BackupRepository, output: Any, reason: str
) -> None:
    with pytest.raises(BackupToolFailed, match=reason):
        repository.tool(fake_runner(output), "").backups()


def test_failed_backups_are_ignored() -> None:
    failed = {"main": [{"backup_id": "x", "status": "FAILED"}]}
    assert BARMAN.tool(fake_runner(failed), "").backups() == ()


def stanza_with(*statuses: tuple[str, int, str]) -> list[dict[str, Any]]:
    """Return the output of `pgbackrest info` for repositories with (cipher, code, message)."""
    repositories = [
        {"key": key, "cipher": cipher, "status": {"code": code, "message": message}}
        for key, (cipher, code, message) in enumerate(statuses, 1)
    ]
    return [
        {"name": "main", "backup": [], "repo": repositories, "status": {"code": 99}}
    ]


@pytest.mark.parametrize(
    ("cipher", "message", "reason"),
    [
        (
            "aes-256-cbc",
            "[CryptoError] unable to load info file 'x':\n",
            "passphrase is wrong",
        ),
        (
            "aes-256-cbc",
            "[FormatError] unable to load info file 'x':\n",
            "passphrase is wrong",
        ),
        (
            "none",
            "[FormatError] unable to load info file 'x':\nSalted__",
            "no passphrase",
        ),
        (
            "none",
            "[PathOpenError] unable to list file info",
            "could not read repo1: .PathOpen",
        ),
    ],
)
def test_unreadable_repository_is_not_taken_for_an_empty_one(
    cipher: str, message: str, reason: str
) -> None:
    with pytest.raises(BackupToolFailed, match=reason):
        PGBACKREST.tool(fake_runner(stanza_with((cipher, 99, message))), "").backups()


def test_one_unreadable_repository_among_several_is_a_warning() -> None:
    output = stanza_with(
        ("none", 2, "no valid backups"), ("none", 99, "[HostConnectError] no")
    )
    tool = PGBACKREST.tool(fake_runner(output), "")
    assert tool.backups() == ()
    assert tool.warnings() == (
        "pgBackRest could not read repo2: [HostConnectError] no",
    )


NEXT_SEGMENT = "000000010000000000000003"


@pytest.mark.parametrize(
    "unusable",
    [
        "",
        f"{NEXT_SEGMENT}-{'0' * 40}.lz4.pgbackrest.tmp",
        f"{NEXT_SEGMENT}-{'0' * 40}\n{NEXT_SEGMENT}-{'1' * 40}",
    ],
    ids=["nothing else", "interrupted push", "two checksums"],
)
def test_only_usable_wal_of_the_same_database_system_counts(unusable: str) -> None:
    (stanza,) = stanza_with(("none", 0, "ok"))
    segments = {1: "000000010000000000000009", 2: "000000010000000000000002"}
    stanza["db"] = [
        {"id": one, "repo-key": 1, "system-id": 70 + one} for one in segments
    ]
    databases = {one: {"id": one, "repo-key": 1} for one in segments}
    stanza["archive"] = [
        {"database": databases[one], "id": f"15-{one}"} for one in segments
    ]
    stanza["backup"] = [
        {
            "label": str(one),
            "type": "full",
            "database": databases[one],
            "info": {"size": 1},
            "timestamp": {"stop": one},
            "archive": {"start": name, "stop": name},
        }
        for one, name in segments.items()
    ]

    def run(argv: Sequence[str], *, show_output: bool = False) -> str:
        if "info" in argv:
            return json.dumps([stanza])
        return f"{segments[int(argv[-1][-1])]}-{'0' * 40}.gz\n{unusable}"

    tool = PGBACKREST.tool(run, "")
    former, current = tool.backups()
    assert (former.is_of(None), former.is_of("72"), former.is_of("71")) == (
        False,
        False,
        True,
    )
    assert tool.wal_since(current) == (segments[2],)


def barman_with(catalog: Mapping[str, Any] | None, **config: Any) -> BackupTool:
    """Return a Barman with one backup that takes 10 bytes. `catalog` is its entry in the
    output of `sync-info`, which omits a backup that is waiting for WAL.
    """
    status = "WAITING_FOR_WALS" if catalog is None else "DONE"
    listed = {
        "backup_id": "x",
        "status": status,
        "end_time_timestamp": "1",
        "size_bytes": 10,
    }
    backups = {} if catalog is None else {"x": {"status": status, **catalog}}

    def run(argv: Sequence[str], *, show_output: bool = False) -> str:
        if "sync-info" in argv:
            return json.dumps({"backups": backups, "config": config})
        if "show-backup" in argv:
            segments = {"begin_wal": "0" * 23 + "1", "end_wal": "0" * 23 + "2"}
            return json.dumps({"main": {"base_backup_information": segments}})
        return json.dumps({"main": [listed]})

    return BARMAN.tool(run, "")


@pytest.mark.parametrize(
    ("catalog", "size"),
    [
        ({"compression": None, "deduplicated_size": 1}, 10),
        ({"compression": "gzip"}, 0),
        ({"compression": "gzip", "cluster_size": 90}, 90),
        ({"parent_backup_id": "w"}, 0),
        ({"parent_backup_id": "w", "cluster_size": 90}, 90),
        ({"snapshots_info": {"provider": "gcp"}}, 0),
        (None, 0),
    ],
)
def test_size_in_barmans_repository_counts_only_for_a_plain_copy(
    catalog: Mapping[str, Any] | None, size: int
) -> None:
    (backup,) = barman_with(catalog).backups()
    assert backup.size == size


@pytest.mark.parametrize(
    ("catalog", "config", "missing"),
    [
        ({}, {}, None),
        ({"compression": "gzip"}, {}, "recovery_staging_path"),
        ({"compression": "gzip"}, {"recovery_staging_path": "/x"}, None),
        ({"compression": "gzip"}, {"staging_path": "/x"}, None),
        ({"compression": "gzip"}, {"staging_path": None}, None),
        (
            {"parent_backup_id": "w"},
            {"staging_path": None, "recovery_staging_path": "/x"},
            "local_staging_path",
        ),
    ],
)
def test_missing_staging_directory_is_found_before_the_restore(
    catalog: Mapping[str, Any], config: Mapping[str, Any], missing: str | None
) -> None:
    tool = barman_with(catalog, **config)
    with pytest.raises(BackupToolFailed, match=missing) if missing else nullcontext():
        tool.check_restorable(*tool.backups())


def test_every_repository_gets_one_backup_after_an_upgrade() -> None:
    """UPG-09. The backup in the second repository predates an undo."""
    (stanza,) = stanza_with(*[("none", 0, "ok")] * 3)
    stanza["db"] = [{"id": 1, "repo-key": key, "system-id": 7} for key in (1, 2)]
    stanza["backup"] = [
        {
            "label": "F",
            "type": "full",
            "timestamp": {"stop": 0},
            "info": {"size": 0},
            "database": {"id": 1, "repo-key": key},
            "archive": dict.fromkeys(("start", "stop"), f"{timeline:08X}{1:016X}"),
        }
        for key, timeline in ((1, 3), (2, 1))
    ]
    backups = PGBACKREST.after_upgrade(Path("data")).backup
    assert backups is not None
    commands = backups.missing(fake_runner([stanza]), "7", 3)
    assert [argv[-2] for argv in commands] == ["--repo=2", "--repo=3"]
