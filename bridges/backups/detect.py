"""Detect the backup tool from `archive_command`, so that no further configuration is
needed.
"""

import argparse
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import pairwise

from regnal.bridges.backups.barman import BarmanRepository
from regnal.bridges.backups.interface import BackupRepository
from regnal.bridges.backups.pgbackrest import PgBackRestRepository

SHARED_OPTION_PREFIXES = (
    "--config",
    "--stanza",
    "--repo",
    "--log-",
    "--no-config",
    "--no-repo",
    "--cmd-ssh",
)
"""Prefixes of the pgBackRest options that locate the backups or configure logging."""

SHELL_WORDS = ("if", "then", "else", "do", "exec", "{")
OPERATORS = re.compile(r"[;&|]+")
INCOMING = re.compile(r"(?:(?P<host>[\w.@-]+):)?/\S*/(?P<server>[^/\s]+)/incoming/%f")
"""Pattern for Barman's `incoming` directory as the target of rsync or cp."""


def detect_repository(archive_command: str) -> BackupRepository | None:
    """Return the backup location that `archive_command` uses, or None if the tool is
    not recognized.
    """
    incoming = INCOMING.search(archive_command)
    if incoming is not None:
        return BarmanRepository(incoming["server"], incoming["host"])
    for command in _simple_commands(archive_command):
        for index, word in enumerate(command):
            program = word.rpartition("/")[2]
            if program == "pgbackrest" and "archive-push" in command:
                program_words = list(_without_limits(command[: index + 1]))
                if program_words and "=" in program_words[0]:
                    program_words = ["env", *program_words]
                return PgBackRestRepository(
                    (*program_words, *_shared_options(command[index:]))
                )
            if program == "barman-wal-archive":
                return _parse_barman_wal_archive(command[index + 1 :])
    return None


def _without_limits(words: Sequence[str]) -> Iterator[str]:
    """Yield the words without the shell's own, and without `timeout` and `flock`, whose limits
    suit one segment only.
    """
    remaining = iter(words)
    for word in remaining:
        if word in SHELL_WORDS:
            continue
        if word.rpartition("/")[2] not in ("timeout", "flock"):
            yield word
            continue
        while (option := next(remaining, "")).startswith("-"):
            if option in ("-k", "-w", "-E") or (option == "-s" and "timeout" in word):
                next(remaining, "")


def _shared_options(words: Sequence[str]) -> Iterator[str]:
    """Yield the options of `archive-push` that other pgBackRest commands also need."""
    for word, following in pairwise((*words, "")):
        if word.startswith(SHARED_OPTION_PREFIXES):
            is_complete = "=" in word or following.startswith(
                ("--", "archive-push", "%p")
            )
            yield word if is_complete else f"{word}={following}"


def _simple_commands(text: str) -> list[list[str]]:
    """Split a shell command line into simple commands. Return an empty list if it
    cannot be parsed.
    """
    lexer = shlex.shlex(text, posix=True, punctuation_chars=";&|")
    lexer.whitespace_split = True
    lexer.commenters = ""
    commands: list[list[str]] = [[]]
    try:
        for word in lexer:
            if OPERATORS.fullmatch(word):
                commands.append([])
            else:
                commands[-1].append(word)
    except ValueError:
        return []
    return commands


def _parse_barman_wal_archive(arguments: Sequence[str]) -> BarmanRepository | None:
    parser = argparse.ArgumentParser(add_help=False, exit_on_error=False)
    parser.add_argument("-U", "--user", default="barman")
    parser.add_argument("--port")
    parser.add_argument("-c", "--config")
    parser.add_argument("--compression-level")
    parser.add_argument("host", nargs="?")
    parser.add_argument("server", nargs="?")
    try:
        found, _ = parser.parse_known_args(arguments)
    except argparse.ArgumentError:
        return None
    if found.server is None:
        return None
    return BarmanRepository(
        found.server, f"{found.user}@{found.host}", found.port, found.config
    )
