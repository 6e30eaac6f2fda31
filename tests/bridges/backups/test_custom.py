"""Values reach a user's shell command literally, however the placeholder is quoted."""

import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from regnal.bridges.backups.custom import CustomTool, expand_quoted
from regnal.bridges.backups.interface import Backup
from regnal.bridges.postgres.restore.owner import command_runner


@pytest.mark.parametrize("value", ["/plain", "a b", "it's", '"$HOME" `id` \\ %p )'])
@pytest.mark.parametrize(
    "word",
    [
        "%p/x",
        '"%p/x"',
        "'%p/x'",
        '"$(printf %%s "%p")/x"',
        '"$(: \\"; printf %%s %p)"/x',
    ],
)
def test_value_is_one_literal_word(word: str, value: str) -> None:
    command = expand_quoted(f"printf '[%%s]' {word}", {"p": value})
    assert (
        subprocess.check_output(["/bin/sh", "-c", command], text=True) == f"[{value}/x]"
    )


def test_history_files_are_found_past_missing_ones(tmp_path: Path) -> None:
    (tmp_path / "00000004.history").write_text("3\t0/1000\treason\n")
    tool = CustomTool({"restore_command": f"cp {tmp_path}/%f %p"}, command_runner({}))
    backup = Backup("any", "", datetime.now(UTC), 0)
    assert tool.histories(backup) == {4: "3\t0/1000\treason\n"}
