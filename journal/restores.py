"""The steps that `regnalctl restore` has begun on a host, in a file of the member's journal.

The segments have one writer, the daemon, which need not run during a restore. This file is
therefore separate from them and from their hash chain.
"""

import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from pydantic import AwareDatetime, ValidationError

from regnal.journal.paths import sync_directory
from regnal.messages.base import Value

RESTORES_FILE = "restores.jsonl"


class JournaledStep(Value):
    at: AwareDatetime
    by: str
    action: str
    to: str
    """The recovery target, as displayed to the user."""

    evidence: dict[str, Any]
    """The record in the DCS, the observed files and any other facts that led to the step."""


def append_step(directory: Path, step: JournaledStep) -> None:
    """Append the step durably. The file gets the owner of the directory. Raises OSError."""
    flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
    descriptor = os.open(directory / RESTORES_FILE, flags, 0o600)
    with os.fdopen(descriptor, "ab") as file:
        if not file.tell():
            os.fchown(
                descriptor, directory.stat().st_uid if os.geteuid() == 0 else -1, -1
            )
        elif os.pread(descriptor, 1, file.tell() - 1) != b"\n":
            file.write(b"\n")  # A crash has torn the last line.
        file.write(f"{step.model_dump_json()}\n".encode())
        file.flush()
        os.fsync(descriptor)
    sync_directory(directory)


def copy_steps(directory: Path, target: Path) -> None:
    """Copy the file into the copy of a journal, unless it is missing or unreadable."""
    with suppress(OSError):
        shutil.copyfile(directory / RESTORES_FILE, target / RESTORES_FILE)


def read_steps(directory: Path) -> Iterator[JournaledStep]:
    """Yield the readable steps, oldest first."""
    with suppress(OSError):
        for line in (directory / RESTORES_FILE).read_bytes().splitlines():
            with suppress(ValidationError):
                yield JournaledStep.model_validate_json(line)
