"""A clone while the volume of a tablespace is not mounted, on real servers."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.bridges.postgres.pgdata import volumes
from regnal.messages.postgres import (
    CheckClone,
    CloneChecked,
    ClonePostgres,
    DataDirectoryRemoved,
    OperationFailed,
    PostgresCloned,
    RemoveDataDirectory,
)
from tests.bridges.postgres.pgdata.test_missing_tablespaces import unmount
from tests.bridges.postgres.provision.test_evidence import rejection_code
from tests.bridges.postgres.recorder import MemberHarness, upstream_of
from tests.bridges.postgres.servers import options_for, sql

pytestmark = pytest.mark.server


@pytest.fixture
def mount_point(sandbox: Path) -> Path:
    (sandbox / "fast disk").mkdir()
    return sandbox / "fast disk"


@pytest.fixture
def member(
    primary: MemberHarness, sandbox: Path, mount_point: Path
) -> Iterator[MemberHarness]:
    """A member without data, which maps the primary's tablespace below `mount_point`."""
    location = sandbox / "space"
    location.mkdir()
    sql(primary.options, f"CREATE TABLESPACE s LOCATION '{location}'")
    methods = {"basebackup": {"tablespace-mapping": f"{location}={mount_point}/s"}}
    options = options_for(sandbox, "pg2", replica_methods=methods)
    with contextlib.closing(MemberHarness(options)) as harness:
        yield harness


@pytest.mark.slow
def test_reinit_waits_for_the_volume_of_a_tablespace(
    primary: MemberHarness, member: MemberHarness, mount_point: Path, volume: Path
) -> None:
    clone = ClonePostgres(source=upstream_of(primary), replace_data=True)
    check = CheckClone(source=clone.source)
    member.do(clone, PostgresCloned)
    unmount(mount_point)

    delta = {"delta": {"command": "true", "keep_data": True}}
    custom = {"create_replica_methods": ("delta",), "replica_methods": delta}
    for command in (check, clone):
        assert rejection_code(member, command) == "TABLESPACE_VANISHED"
        assert rejection_code(member, command, **custom) == "TABLESPACE_VANISHED"
    assert not any(mount_point.iterdir())

    (mount_point / "s").symlink_to(volume)
    member.do(check, CloneChecked)
    (mount_point / "s").unlink()

    (member.options.data_dir / "global" / "pg_control").unlink()
    member.do(check, CloneChecked)
    member.do(clone, PostgresCloned)


def test_clone_waits_for_a_volume_in_fstab(
    primary: MemberHarness,
    member: MemberHarness,
    mount_point: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    fstab = mount_point.with_name("fstab")
    monkeypatch.setattr(volumes, "FSTAB", fstab)
    escaped = str(mount_point).replace(" ", r"\040")
    entry = f"LABEL=fast\t{escaped}/ ext4 nofail 0 2\n"
    others = "/dev/a / ext4\n/dev/b none swap\n\n/dev/c /media/cdrom udf noauto\n"
    fstab.write_text(others + entry)
    clone = ClonePostgres(source=upstream_of(primary))

    reason = member.do(clone, OperationFailed).reason

    assert reason.code == "VOLUME_NOT_MOUNTED"
    assert f"the volume {mount_point}," in str(reason)
    assert not any(mount_point.iterdir())
    fstab.write_text(f"{others}#{entry}")
    member.do(clone, PostgresCloned)

    wal, link = mount_point.with_name("wal"), member.options.data_dir / "pg_wal"
    shutil.rmtree(link)
    wal.mkdir()
    link.symlink_to(wal)
    fstab.write_text(f"LABEL=wal {wal} xfs\n")
    check = CheckClone(source=clone.source)
    assert rejection_code(member, check) == "VOLUME_NOT_MOUNTED"
    member.do(RemoveDataDirectory(move_aside=False), DataDirectoryRemoved)
    assert member.do(clone, OperationFailed).reason.code == "VOLUME_NOT_MOUNTED"
