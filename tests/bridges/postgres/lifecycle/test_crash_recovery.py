"""Crash recovery of a data directory that was copied or moved since its last start."""

import os
import shutil
import signal
from pathlib import Path

import pytest

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.messages.postgres import CrashRecovered, RecoverCrashed
from tests.bridges.postgres.recorder import MemberFactory, MemberHarness

pytestmark = [pytest.mark.server, pytest.mark.slow]


def crash(member: MemberHarness) -> Path:
    os.kill(member.postmaster_pid(), signal.SIGQUIT)
    member.observe_until(lambda status: status.process == "absent", "ended")
    return member.options.data_dir


def is_recovered(options: PostgresOptions) -> bool:
    control = read_control_data(options)
    return control is not None and control.was_shut_down_cleanly


def test_recovery_of_a_copy_leaves_the_original_unchanged(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    original = crash(primary)
    with (original / "postgresql.conf").open("a") as file:
        file.write(f"data_directory = '{original}'\n")  # as with a config_dir
    copy = new_member.make("copy")
    shutil.copytree(original, copy.options.data_dir, dirs_exist_ok=True)

    copy.do(RecoverCrashed(timeout=60.0), CrashRecovered)

    assert is_recovered(copy.options)
    assert not is_recovered(primary.options)


def test_moved_directory_is_recovered(
    primary: MemberHarness, new_member: MemberFactory
) -> None:
    moved = new_member.make("moved")
    shutil.rmtree(moved.options.data_dir)
    crash(primary).rename(moved.options.data_dir)

    moved.do(RecoverCrashed(timeout=60.0), CrashRecovered)

    assert is_recovered(moved.options)
