"""YAML output for `validate-config --print` and the configuration generators."""

import os
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
import yaml

from regnal.bridges.host.files import is_regular_file
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, save_original

_WIDTH = 1 << 30
"""An effectively unlimited line width, so that pg_hba.conf rules are not wrapped."""


def format_configuration(document: dict[str, Any]) -> str:
    """Return the configuration as YAML, preserving the key order and non-ASCII
    characters.
    """
    text: str = yaml.safe_dump(
        document, sort_keys=False, allow_unicode=True, width=_WIDTH
    )
    return text


def write_configuration(text: str, file: Path | None) -> None:
    """Write to standard output, or to a file that only its owner can read.

    An existing file is saved first, because it can be a member's live configuration.
    """
    if file is None:
        _make_redirected_output_private()
        click.echo(text, nl=False)
        return
    try:
        if is_regular_file(file):
            if copy := save_original(file, OWNER_ONLY):
                click.echo(f"Saved the previous {file} as {copy}.", err=True)
            file.chmod(OWNER_ONLY)
        # The file will contain passwords.
        descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with os.fdopen(descriptor, "w", encoding="utf-8") as stream:
            stream.write(text)
    except OSError as error:
        raise click.ClickException(f"{file}: {error.strerror}") from error


def _make_redirected_output_private() -> None:
    """Restrict the file that a shell has created for `> FILE`. A file with content is a log or
    similar, whose mode is not this command's to change.
    """
    with suppress(OSError):  # the output has no descriptor, or another user owns it
        status = os.fstat(sys.stdout.fileno())
        if stat.S_ISREG(status.st_mode) and not status.st_size:
            os.fchmod(sys.stdout.fileno(), OWNER_ONLY)
