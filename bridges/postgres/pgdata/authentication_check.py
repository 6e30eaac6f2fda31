"""Ask PostgreSQL whether it can load a pg_hba.conf, pg_ident.conf or pg_hosts.conf file.

The view `pg_hba_file_rules` needs a running server and shows only the installed file. This
check needs neither. It starts a postmaster in a temporary directory that contains a copy of
`pg_control` and no data. The postmaster loads the files, reports their errors, and exits
because there is no WAL. It does not listen on TCP and cannot accept a session.
"""

import logging
import re
import shutil
import tempfile
from pathlib import Path
from typing import Literal, TypeAlias

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.guc.values import as_text
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conf_syntax import format_assignments
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)
from regnal.messages.base import Seconds
from regnal.messages.masking import masked_text
from regnal.messages.secret_patterns import secret_spans

FileName: TypeAlias = Literal["pg_hba.conf", "pg_ident.conf", "pg_hosts.conf"]

LOCATION_PARAMETERS: dict[FileName, str] = {
    "pg_hba.conf": "hba_file",
    "pg_ident.conf": "ident_file",
    "pg_hosts.conf": "hosts_file",
}
"""The server parameter that holds the location of each file."""

CHECK_TIMEOUT: Seconds = 5.0
"""Timeout for the temporary postmaster that checks an authentication file. The check
normally takes about 50 milliseconds.
"""

REJECT_ALL = "host all all all reject"

NOT_TEXT = "(not text)"
"""Placeholder for a configured line that is not a string. It makes the whole list
invalid.
"""

_SETTINGS = {
    "listen_addresses": "",
    "unix_socket_directories": ".",
    "shared_buffers": "1MB",
    "huge_pages": "off",
    "max_connections": "5",
    "max_wal_senders": "0",
    "min_wal_size": "2GB",  # at least twice the largest possible segment size
    "max_wal_size": "2GB",
    "restart_after_crash": "off",
    "log_line_prefix": "",
}
_MISSING_FILE = "regnal-end-of-check"
"""A file that the checked pg_hosts.conf includes last. PostgreSQL then reports all syntax
errors, but neither runs a passphrase command nor opens the certificates, whose paths can be
relative to the real data directory.
"""

_OAUTH = "oauth_validator_libraries"
"""The only server parameter on which the validity of a pg_hba.conf line depends."""

_MESSAGE = re.compile(r"^LOG:  .*(?:\n(?:DETAIL|HINT|CONTEXT):  .*|\n\t.*)*", re.M)
_WITHOUT_FILE_NAME = re.compile(
    "invalid regular expression|secondary authentication file|authentication file "
)
_LINE_NUMBER = re.compile(r"\bline (\d+)")
_QUOTED_TOKEN = re.compile(r'(?:: | (?="))(?P<token>.+)')
_SECRET = re.compile(
    r"(ldapbindpasswd|radiussecrets?|\w*(?:pass|pw|secret)\w*(?=\s*=)).*", re.I
)
"""Pattern for a password or secret option in a pg_hba.conf line, which is masked when
an error message quotes the line. It also matches misspelled option names, which are a
likely cause of such an error.
"""

_accepted: set[tuple[Path, int, FileName, str]] = set()
"""Cache of the files that PostgreSQL has accepted, each as the server binary, the
binary's modification time, the file name and the file's text.
"""

logger = logging.getLogger(__name__)


def loading_errors(
    options: PostgresOptions, name: FileName, text: str
) -> tuple[str, ...]:
    """Return PostgreSQL's errors for a file with this text.

    Return nothing if PostgreSQL loads the file, and also if it could not be asked: only
    PostgreSQL may reject a line.
    """
    if NOT_TEXT in text.split("\n"):
        return ("the value in the DCS is not a list of text lines",)
    try:
        binary = find_binary(options, "postgres")
        key = (binary, binary.stat().st_mtime_ns, name, text)
        if key in _accepted:
            return ()
        errors = _check(options, binary, name, text)
    except (OperationError, OSError) as error:
        logger.info("Could not check %s with PostgreSQL: %s", name, error)
        return ()
    if errors == () and not re.search("@|include|oauth", text):
        _accepted.add(key)  # the result depends on no other file or setting
    return errors or ()


def _check(
    options: PostgresOptions, binary: Path, name: FileName, text: str
) -> tuple[str, ...] | None:
    """Return PostgreSQL's errors for an authentication file with this text, or None if
    the check is inconclusive. Raises OperationError and OSError.
    """
    installed = options.config_dir / name
    # `@file` and `include` are relative to the directory of the file that contains them.
    with tempfile.NamedTemporaryFile(prefix=f".{name}.", dir=installed.parent) as file:
        file.write(text.encode(errors="surrogateescape"))
        settings = {LOCATION_PARAMETERS[name]: file.name}
        if name == "pg_hosts.conf":
            file.write(f"\ninclude {_MISSING_FILE}\n".encode())
            settings |= {"ssl": "on", "ssl_sni": "on"}
        file.flush()
        output = _run_postmaster(options, binary, settings)
    is_rejected = re.search(r"^FATAL:  could not load (?!library)", output, re.M)
    is_hba_rejected = is_rejected and name != "pg_hosts.conf"
    if not is_rejected and "startup process" not in output:
        logger.info("Could not check %s with PostgreSQL: %s", name, output.strip())
        return None
    if name == "pg_hba.conf" and not is_hba_rejected:
        return ()
    errors = tuple(
        _append_source_line(message, file.name, text).replace(file.name, str(installed))
        for message in _MESSAGE.findall(output)
        if (file.name in message or _WITHOUT_FILE_NAME.search(message))
        and _MISSING_FILE not in message
        and "cannot match because" not in message  # a warning, such as for `ssl = off`
    )
    if _OAUTH in output and not _oauth_setting(options):
        return None  # it can be set in a file that this check does not read
    return errors or ((f"could not load {installed}",) if is_hba_rejected else ())


def _run_postmaster(
    options: PostgresOptions, binary: Path, extra: dict[str, str]
) -> str:
    """Return the log of a postmaster that has no data. Raises OperationError and OSError."""
    with (
        tempfile.TemporaryDirectory(
            prefix="regnal-", ignore_cleanup_errors=True
        ) as temporary,
        CancelToken() as cancel,
    ):
        directory = Path(temporary)
        for subdirectory in ("global", "pg_notify", "pg_tblspc"):
            (directory / subdirectory).mkdir()
        for copied in ("PG_VERSION", "global/pg_control"):
            shutil.copyfile(options.data_dir / copied, directory / copied)
        (directory / "pg_hba.conf").write_text(f"{REJECT_ALL}\n")
        (directory / "pg_ident.conf").touch()
        settings = format_assignments(_SETTINGS | _oauth_setting(options) | extra)
        (directory / "postgresql.conf").write_text(settings, errors="surrogateescape")
        return run_program(
            [binary, "-D", directory],
            cancel=cancel,
            timeout=CHECK_TIMEOUT,
            env={"LC_ALL": "C"},
        ).stderr


def _oauth_setting(options: PostgresOptions) -> dict[str, str]:
    configured = {name.lower(): value for name, value in options.parameters.items()}
    text = as_text(configured.get(_OAUTH))
    return {_OAUTH: text} if text else {}


def _append_source_line(message: str, path: str, text: str) -> str:
    """Return the message on one line, followed by the line of `text` that it refers to."""
    parts, lines = message.removeprefix("LOG:  ").split("\n"), text.split("\n")
    for part in parts:
        number = _LINE_NUMBER.search(part)
        if path in part and number and 0 < int(number[1]) <= len(lines):
            line = lines[int(number[1]) - 1]
            result = " ".join((_hide_quoted_secret(parts[0], line), *parts[1:]))
            shown = _SECRET.sub(r"\1=(hidden)", masked_text(line))
            return f"{result}: {shown}"
    return " ".join(parts)


def _hide_quoted_secret(message: str, line: str) -> str:
    """Hide the token that the message ends with, if it overlaps a secret in `line`.

    PostgreSQL takes the second word of an unquoted password for an option, and quotes it.
    """
    quoted = _QUOTED_TOKEN.search(message)
    if quoted is None:
        return message
    token = quoted["token"].replace('"', "")
    secrets = (line[start:end].replace('"', "") for start, end in secret_spans(line))
    if token and any(token in secret or secret in token for secret in secrets):
        return f"{message[: quoted.start('token')]}(hidden)"
    return message
