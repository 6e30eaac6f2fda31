"""Run programs as the owner of the data directory, even if root runs regnalctl."""

import os
import pwd
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypeAlias

from regnal.bridges.backups.interface import BackupToolFailed, ToolRunner, describe_exit
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.process.run import kill_group
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.workspace import work_directory
from regnal.messages.base import Seconds

Ownership: TypeAlias = Mapping[str, Any]
"""Keyword arguments that make `subprocess` run a program as the owner of the data
directory.
"""


def restore_staging_directory(data: Path) -> Path:
    """Return the directory that holds the restored data until the restore is accepted."""
    return work_directory(data, f"{data.name}.restored")


def verification_directory(data: Path) -> Path:
    """Return the directory of the temporary server of `backup --verify`."""
    return work_directory(data, f"{data.name}.verify")


def owner_of(data: Path) -> Ownership:
    """Return the `subprocess` arguments for running as the owner of `data`. They are
    empty unless the caller is root.

    Raise RestoreError if the directory cannot be accessed.
    """
    if os.geteuid() != 0:
        return {}
    restored = restore_staging_directory(data)
    # If `--accept` was killed between its two renames, only the restored directory
    # exists.
    existing = restored if path_exists(restored) and not path_exists(data) else data
    if not path_exists(existing):  # This is a new host.
        existing = data.parent
    try:
        owner = existing.stat()
    except OSError as error:
        raise RestoreError(f"postgresql.data_dir: {error}") from error
    account = pwd.getpwuid(owner.st_uid)
    return {
        "user": owner.st_uid,
        "group": owner.st_gid,
        "extra_groups": os.getgrouplist(account.pw_name, owner.st_gid),
        "cwd": "/",
        "env": {
            **os.environ,
            "HOME": account.pw_dir,
            "USER": account.pw_name,
            "LOGNAME": account.pw_name,
        },
    }


def command_runner(
    owner: Ownership, locks: Sequence[int] = (), timeout: Seconds | None = None
) -> ToolRunner:
    """Return a runner whose programs inherit the file descriptors in `locks`. A program that
    exceeds `timeout` is killed with its children.
    """

    def run(argv: Sequence[str], *, show_output: bool = False) -> str:
        stream = None if show_output else subprocess.PIPE
        try:
            process = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=stream,
                stderr=stream,
                text=True,
                errors="replace",
                start_new_session=timeout is not None,
                pass_fds=locks,
                **owner,
            )
        except OSError as error:
            raise BackupToolFailed(f"{argv[0]} cannot be run: {error}") from error
        with process:
            try:
                stdout, stderr = process.communicate(timeout=timeout)
            except subprocess.TimeoutExpired as error:
                text = f"it did not respond within {timeout:g} s"
                raise BackupToolFailed(text) from error
            finally:
                if timeout is not None and process.returncode is None:
                    kill_group(process.pid)
                process.kill()
        if process.returncode:
            output = (stderr or stdout or "").strip()
            raise BackupToolFailed(
                describe_exit(argv, process.returncode)
                + (f":\n{output}" if output else "")
            )
        return stdout or ""

    return run
