"""Run the programs of an upgrade, and the private servers that they work on."""

import contextlib
import os
import re
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conf_syntax import format_assignments
from regnal.bridges.postgres.process.run import (
    CancelToken,
    ProgramResult,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.process.versions import for_version
from regnal.bridges.postgres.upgrade.workspace import MARKER_VARIABLE
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.messages.reasons import because

TIMEOUT: Seconds = 300.0
"""Timeout for a program whose duration does not depend on the schema."""

MAX_ERROR_LENGTH = 1200

PORT = "50432"
"""The number in the name of a private server's socket. The server opens no TCP port."""

_KEPT_VARIABLES = re.compile(r"PG_|PGBACKREST_")
_ERROR_LINE = re.compile(r".*?((?:ERROR|FATAL|PANIC|error): .*|LOG: .*invalid .*)")


@frozen
class Programs:
    """Runs programs in `directory`, marked so that `stop_programs` can find them."""

    options: PostgresOptions
    directory: Path
    cancel: CancelToken

    def path(self, version: int, name: str) -> Path:
        return find_binary(for_version(self.options, version), name)

    def run(
        self,
        version: int,
        name: str,
        *arguments: str | Path,
        timeout: Seconds = TIMEOUT,
        env: Mapping[str, str] | None = None,
    ) -> ProgramResult:
        """Run a program of `version`. Raises OperationError and Cancelled.

        libpq's variables are removed, because they could redirect it to another server.
        """
        unset = [
            f"--unset={one}"
            for one in os.environ
            if one.startswith("PG")
            and not _KEPT_VARIABLES.match(one)
            and one not in (env or {})
        ]
        return run_program(
            ["env", *unset, self.path(version, name), *arguments],
            cancel=self.cancel,
            timeout=timeout,
            cwd=self.directory,
            env={
                MARKER_VARIABLE: str(self.directory),
                "LANGUAGE": "C",
                "LC_MESSAGES": "C",
                **(env or {}),
            },
        )

    def check(
        self,
        version: int,
        name: str,
        *arguments: str | Path,
        timeout: Seconds = TIMEOUT,
        env: Mapping[str, str] | None = None,
    ) -> None:
        """Like `run`, but also raise OperationError if the program fails."""
        result = self.run(version, name, *arguments, timeout=timeout, env=env)
        if result.exit_status:
            error = result.stderr.strip() or f"exit status {result.exit_status}"
            raise step_error(f"{name} of PostgreSQL {version}", error, result.output)

    @contextlib.contextmanager
    def server(
        self, version: int, data_dir: Path, settings: Mapping[str, str] | None = None
    ) -> Iterator[Path]:
        """Run a private server, and yield the directory of its socket.

        If the block raises an exception, the server is left to `stop_programs`.
        """
        with socket_directory() as sockets:
            file, log = data_dir / "postgresql.auto.conf", self.directory / "server.log"
            private = {
                "listen_addresses": "",
                "port": PORT,
                "unix_socket_directories": str(sockets),
                "fsync": "off",
                "max_worker_processes": "0",
            }
            file.write_text(format_assignments({**private, **(settings or {})}))
            log.write_text("")
            if self.run(
                version, "pg_ctl", "start", "-D", data_dir, "-l", log
            ).exit_status:
                text = log.read_text(errors="replace")
                error = " ".join(error_lines(text)) or text
                raise step_error(f"a trial start of PostgreSQL {version}", error)
            file.write_text("")
            yield sockets
            self.check(version, "pg_ctl", "stop", "-D", data_dir, "-t", "300")


@contextlib.contextmanager
def socket_directory() -> Iterator[Path]:
    """Yield a directory that only this user can enter, with a path short enough for a socket."""
    with tempfile.TemporaryDirectory(prefix="regnal-upgrade-") as name:
        yield Path(name)


def error_lines(log: str) -> list[str]:
    """Return the distinct error messages in a server's or a program's output."""
    matches = map(_ERROR_LINE.match, log.splitlines())
    return list(dict.fromkeys(match[1] for match in matches if match))


def step_error(step: str, error: str, output: str = "") -> OperationError:
    text = " ".join(error.split())[:MAX_ERROR_LENGTH]
    return OperationError(because("UPGRADE_STEP_FAILED", step=step, error=text), output)
