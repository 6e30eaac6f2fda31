"""The clone mark, a file which records that a replica creation method has started and
has not ended.

If the daemon is killed during a clone, the copy can have pg_control but lack other
files, and PostgreSQL does not always notice. The method can also outlive the daemon and
write into the next clone. The mark identifies both the copy and the method's processes.
It is a file next to the data directory, because methods delete or refuse unknown files
inside.

A bootstrap has the same mark until it is complete, because its data may be partly
copied or not yet recovered to the target.
"""

import contextlib
import json
import logging
import os
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    remove_file,
    replace_file,
)
from regnal.bridges.postgres.pgdata.linked_directories import PG_CONTROL
from regnal.bridges.postgres.pgdata.rewind_marker import fingerprint
from regnal.bridges.postgres.pgdata.volumes import device_of
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.process.processes import kill, processes_with_variable
from regnal.messages.base import Seconds
from regnal.messages.reasons import because

SUFFIX = ".cloning"
CLONE_ID_VARIABLE = "CLONE_ID_OF_REGNAL"
"""The environment variable that all processes of a method inherit."""

EXIT_TIMEOUT: Seconds = 5.0
POLL_INTERVAL: Seconds = 0.05

logger = logging.getLogger(__name__)


@contextlib.contextmanager
def marking_clone(options: PostgresOptions) -> Iterator[None]:
    """Mark the data directory while a method runs and cleans up after its failure.

    The mark of an earlier, interrupted clone remains until that copy is replaced.
    """
    was_partial = is_partial_clone(options)
    try:
        options.data_dir.parent.mkdir(parents=True, exist_ok=True)
        marker = {
            "id": uuid.uuid4().hex,
            "device": device_of(options.data_dir),
            "fingerprint": None if was_partial else _fingerprint(options),
        }
        replace_file(_path(options), json.dumps(marker), OWNER_ONLY)
    except OSError as error:
        logger.info(
            "An interruption of this clone or bootstrap will not be detected: %s.",
            error,
        )
    try:
        yield
    except BaseException:
        if not (was_partial and is_partial_clone(options)):
            _remove(options)
        raise
    _remove(options)


def renew_mark(options: PostgresOptions) -> None:
    """Update the modification time of the clone mark after a bootstrap has started a
    server. A mark that is older than the last server start is otherwise ignored.
    """
    with contextlib.suppress(OSError):  # the mark could not be written either
        os.utime(_path(options))


def method_environment(options: PostgresOptions) -> dict[str, str]:
    """Return the variable that identifies the processes of the running method."""
    marker = _read(options)
    return {CLONE_ID_VARIABLE: marker["id"]} if marker else {}


def is_partial_clone(options: PostgresOptions) -> bool:
    """Return True if the data directory has pg_control, but its clone has not ended."""
    return bool(_read_if_current(options)) and path_exists(
        options.data_dir / PG_CONTROL
    )


def reject_partial_clone(options: PostgresOptions) -> None:
    """Raise OperationError if the data directory holds an unfinished clone."""
    if is_partial_clone(options):
        raise OperationError(
            because("DATA_DIRECTORY_INVALID", directory=str(options.data_dir))
        )


def clean_up_interrupted_clone(options: PostgresOptions) -> None:
    """At daemon start, kill what remains of a method, and keep the mark only if the method
    left a partial copy that could be started.

    A server that outlived the daemon's bootstrap is adopted and may accept writes, so its
    data must not stay marked.
    """
    try:
        marker = _read_if_current(options)
        if marker:
            _kill_method(marker["id"])
        before = marker.get("fingerprint")
        if (
            is_partial_clone(options)
            and find_postmaster(options.data_dir) is None
            and not (before and before == _fingerprint(options))
        ):
            logger.warning(
                "A clone or bootstrap into %s was interrupted, so PostgreSQL is not "
                "started on it. It will be cloned again if the cluster exists; otherwise "
                "empty the directory and run regnalctl remove to repeat the bootstrap. If "
                "you have since restored the directory yourself, delete %s.",
                options.data_dir,
                _path(options),
            )
        else:
            _remove(options)
    except OSError as error:
        logger.warning("Could not examine an interrupted clone: %s.", error)


def _kill_method(identifier: str) -> None:
    deadline = time.monotonic() + EXIT_TIMEOUT
    while remaining := list(processes_with_variable(CLONE_ID_VARIABLE, identifier)):
        pids = ", ".join(str(process.pid) for process in remaining)
        if time.monotonic() > deadline:
            logger.warning(
                "Processes of an interrupted clone have not exited: %s.", pids
            )
            return
        for process in remaining:
            kill(process)
        time.sleep(POLL_INTERVAL)


def _read_if_current(options: PostgresOptions) -> dict[str, Any]:
    """Return the content of the clone mark, or an empty dict if it does not describe
    the present data: another volume has been mounted, or a server has been started in
    the directory since.
    """
    marker = _read(options)
    try:
        if not marker or marker["device"] != device_of(options.data_dir):
            return {}
        started = options.data_dir / "postmaster.opts"
        marked_at = _path(options).stat().st_mtime_ns
        return (
            {}
            if path_exists(started) and started.stat().st_mtime_ns > marked_at
            else marker
        )
    except OSError:
        return marker


def _read(options: PostgresOptions) -> dict[str, Any]:
    try:
        return dict(json.loads(_path(options).read_text()))
    except OSError, ValueError:
        return {}


def _fingerprint(options: PostgresOptions) -> str | None:
    try:
        return fingerprint(options.data_dir)
    except OSError:
        return None


def _remove(options: PostgresOptions) -> None:
    try:
        if path_exists(_path(options)):
            remove_file(_path(options))
    except OSError as error:
        logger.warning("Could not remove the clone marker file: %s.", error)


def _path(options: PostgresOptions) -> Path:
    return options.data_dir.with_name(options.data_dir.name + SUFFIX)
