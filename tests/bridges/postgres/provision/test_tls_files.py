"""A rewind or a rebuild keeps the member's own TLS files, on real servers (RWD-22)."""

import dataclasses
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.data_directory import examine
from regnal.bridges.postgres.pgdata.rewind_marker import (
    MARKER_PIPE,
    recover_from_interruption,
    write_rewind_marker,
)
from regnal.bridges.postgres.pgdata.staging import stage_cluster
from regnal.bridges.postgres.provision.saved_files import (
    recover_saved_files,
    saving_kept_files,
)
from regnal.bridges.postgres.provision.tls_files import mark_tls_files
from regnal.messages.postgres import (
    CheckClone,
    CheckpointDone,
    ClonePostgres,
    DataDirectoryRemoved,
    OperationFailed,
    PostgresCloned,
    PostgresRewound,
    PostgresStarted,
    RemoveDataDirectory,
)
from tests.bridges.postgres.provision.test_bootstrap import write_script
from tests.bridges.postgres.provision.test_divergence import (
    CHECKPOINT,
    diverge,
    rewind_command,
)
from tests.bridges.postgres.provision.test_evidence import give_to_root
from tests.bridges.postgres.recorder import (
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import options_for
from tests.servers.postgres import postgres_major

pytestmark = pytest.mark.server

OWN = ("server.crt", "server.key", "ssl/ca.pem", "dh.pem", "rest.pem", "ssl/2027.pem")
ONLY_ON_THE_SOURCE = "ssl/revoked.crl"
UNNAMED = "ssl/notes"
REMOVE = RemoveDataDirectory(move_aside=False)

Description = dict[str, tuple[str, int, int, int]]


def write_files(directory: Path, text: str, *names: str) -> None:
    (directory / "ssl").mkdir(exist_ok=True)
    for name in names:
        (directory / name).write_text(text)


def give_tls_files(member: MemberHarness, *sources: Path) -> Description:
    """Give the member files that are named in every possible way, and the sources others."""
    data_dir = member.options.data_dir
    write_files(data_dir, "own", *OWN, UNNAMED)
    (data_dir / "client.pem").symlink_to("ssl/2027.pem")
    (data_dir / "server.crt").chmod(0o400)
    (data_dir / "server.key").chmod(0o644)
    if os.getresuid()[2] == 0:
        give_to_root(data_dir / "server.key")
    with (data_dir / "postgresql.auto.conf").open("a") as file:
        file.write(
            f"ssl_ca_file = 'ssl/ca.pem'\nssl_crl_file = '{ONLY_ON_THE_SOURCE}'\n"
        )
    member.options = dataclasses.replace(
        member.with_parameters(ssl_dh_params_file=str(data_dir / "dh.pem")),
        daemon_tls_files=(
            data_dir / "rest.pem",
            data_dir / "client.pem",
            Path("/root/ctl.key"),
        ),
    )
    member.bridge.reconfigure(member.options)
    for source in sources:
        write_files(source, "source", *OWN, "client.pem", ONLY_ON_THE_SOURCE, UNNAMED)
    return describe(data_dir)


def describe(data_dir: Path) -> Description:
    return {
        name: (
            (data_dir / name).read_text(),
            status.st_mode,
            status.st_uid,
            status.st_gid,
        )
        for name in (*OWN, "client.pem")
        for status in [(data_dir / name).lstat()]
    }


def use_custom_method(
    member: MemberHarness, sandbox: Path, script: str, **flags: bool
) -> None:
    section = {"command": write_script(sandbox, "restore", script), **flags}
    member.bridge.reconfigure(
        dataclasses.replace(
            member.options,
            create_replica_methods=("custom",),
            replica_methods={"custom": section},
        )
    )


def assert_kept(member: MemberHarness, source: MemberHarness, own: Description) -> None:
    data_dir = member.options.data_dir
    assert describe(data_dir) == own
    assert (data_dir / ONLY_ON_THE_SOURCE).read_text() == "source"
    assert (data_dir / UNNAMED).read_text() == "source"
    member.do(start_standby(source), PostgresStarted)
    member.observe_until(is_streaming, "streamed")
    assert not [*data_dir.glob(".regnal-keep-*"), *data_dir.parent.glob("*.tls")]


def test_rewind_keeps_the_tls_files(pair: tuple[MemberHarness, MemberHarness]) -> None:
    old, new = pair
    diverge(old, new)
    new.do(CHECKPOINT, CheckpointDone)
    own = give_tls_files(old, new.options.data_dir)

    old.do(rewind_command(new), PostgresRewound)

    assert_kept(old, new, own)


@pytest.mark.slow_cases
@pytest.mark.parametrize("method", ["basebackup", "custom", "keep_data"])
def test_rebuild_keeps_the_tls_files(
    primary: MemberHarness, new_member: MemberFactory, sandbox: Path, method: str
) -> None:
    """The first attempt fails, after the configuration that names the files was deleted."""
    member = new_member.copy(primary, "pg2")
    data_dir = member.options.data_dir
    backup = shutil.copytree(data_dir, sandbox / "backups" / "last")
    own = give_tls_files(member, primary.options.data_dir, backup)
    command = ClonePostgres(source=upstream_of(primary), replace_data=True)
    if method == "keep_data":
        script = f"test -f {data_dir}/server.key; rm -r {data_dir}; cp -a {backup} {data_dir}"
        use_custom_method(member, sandbox, script, keep_data=True)
    else:
        member.do(REMOVE, DataDirectoryRemoved)
        use_custom_method(member, sandbox, "exit 1")
        member.do(command, OperationFailed)
        assert examine(member.options) == "empty"
        assert describe(data_dir) == own
        use_custom_method(
            member, sandbox, f"test ! -e {data_dir}; cp -a {backup} {data_dir}"
        )
    if method == "basebackup":
        member.bridge.reconfigure(member.options)

    member.do(command, PostgresCloned)

    assert_kept(member, primary, own)


@pytest.mark.slow
def test_clone_after_a_killed_rewind_keeps_only_the_members_own_files(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    member = new_member.copy(primary, "pg2")
    own = give_tls_files(member, primary.options.data_dir)
    options = member.options
    mark_tls_files(options)
    write_rewind_marker(options)
    staged = stage_cluster(
        options.data_dir, postgres_major() * 10000, [options.data_dir / MARKER_PIPE]
    )
    # pg_rewind truncates the files before it fetches them.
    write_files(staged, "", *OWN, ONLY_ON_THE_SOURCE, "base/1/pg_filenode.map")

    recover_from_interruption(options)
    member.do(ClonePostgres(source=upstream_of(primary)), PostgresCloned)

    assert_kept(member, primary, own)


@pytest.fixture
def other_volume(sandbox: Path) -> Iterator[Path]:
    """A directory that is not on the volume of the sandbox, unless that is in memory too."""
    with tempfile.TemporaryDirectory(dir="/dev/shm") as name:
        yield Path(name)


@pytest.fixture
def in_read_only_parent(sandbox: Path, other_volume: Path) -> Iterator[PostgresOptions]:
    data_dir = sandbox / "mnt" / "data"
    (data_dir / "revoked").mkdir(parents=True)
    (data_dir / "revoked" / "1.r0").write_text("own")
    (data_dir / "server.key").write_text("own")
    (data_dir / "server.key").chmod(0o440)
    data_dir.parent.chmod(0o555)
    options = options_for(
        sandbox, "pg1", data_dir=data_dir, pgpass=other_volume / "pgpass"
    )
    yield dataclasses.replace(options, parameters={"ssl_crl_dir": "revoked"})
    data_dir.parent.chmod(0o755)


def test_files_are_put_back_only_once_their_daemon_is_gone(
    in_read_only_parent: PostgresOptions, other_volume: Path
) -> None:
    options = in_read_only_parent
    key, revoked = options.data_dir / "server.key", options.data_dir / "revoked"
    mark_tls_files(options)
    with saving_kept_files(options, leaves_copies=False):
        recover_saved_files(options)
        assert list(options.data_dir.iterdir()) == []
        (saved,) = other_volume.iterdir()
        left_by_a_kill = shutil.copytree(saved, other_volume / "copy")
    left_by_a_kill.rename(saved)
    key.unlink()
    for path in (key, revoked / "2.r0"):
        path.write_text("source")

    recover_saved_files(options)

    assert (key.read_text(), key.stat().st_mode & 0o777) == ("own", 0o440)
    assert [one.name for one in revoked.iterdir()] == ["1.r0"]
    assert not saved.exists()


@pytest.mark.slow
def test_custom_method_is_rejected_without_a_place_for_the_files(
    in_read_only_parent: PostgresOptions,
) -> None:
    options = dataclasses.replace(
        in_read_only_parent,
        pgpass=in_read_only_parent.data_dir / "pgpass",
        create_replica_methods=("true",),
        replica_methods={"true": {"no_leader": True}},
    )
    member = MemberHarness(options)
    try:
        reason = member.do(CheckClone(source=None), OperationFailed).reason
    finally:
        member.close()
    assert "data.tls" in str(reason)
