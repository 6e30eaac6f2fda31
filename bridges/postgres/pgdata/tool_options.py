"""Parse the options for initdb, pg_basebackup and pg_rewind from the YAML
configuration.

They are either a mapping (`{encoding: UTF8, data-checksums: true}`) or a list of names
and mappings (`[{encoding: UTF8}, data-checksums]`).
"""

from collections.abc import Iterable, Iterator, Mapping

from regnal.bridges.postgres.guc.values import parse_boolean
from regnal.messages.frozen import frozen

INITDB_FORBIDDEN = ("pgdata", "nosync", "pwfile", "sync-only", "version")
"""initdb options that users may not set, because they change its target or its purpose."""

BASEBACKUP_FORBIDDEN = (
    "pgdata",
    "format",
    "wal-method",
    "xlog-method",
    "gzip",
    "version",
    "dbname",
    "host",
    "port",
    "username",
    "password",
)

REWIND_FORBIDDEN = (
    "target-pgdata",
    "source-pgdata",
    "source-server",
    "write-recovery-conf",
    "dry-run",
    "restore-target-wal",
    "config-file",
    "no-ensure-shutdown",
    "version",
    "help",
)


class InvalidOptions(ValueError):
    """The section is neither a mapping nor a list of names and mappings."""


@frozen
class ToolOption:
    name: str
    value: str | None
    """The option's value, or None for a flag."""

    is_enabled: bool = True

    @property
    def argument(self) -> str:
        return f"--{self.name}" if self.value is None else f"--{self.name}={self.value}"


def read_tool_options(section: object) -> tuple[ToolOption, ...]:
    """Parse a configuration section into options. Raises InvalidOptions."""
    return tuple(option for option in _read(section) if option.is_enabled)


def read_disabled_options(section: object) -> tuple[ToolOption, ...]:
    """Return the flags that the section sets to false. Raises InvalidOptions."""
    return tuple(option for option in _read(section) if not option.is_enabled)


def is_one_of(option: ToolOption, forbidden: Iterable[str]) -> bool:
    """Return True if the option is in `forbidden`, even in an abbreviated form that
    getopt_long accepts.
    """
    return any(name.startswith(option.name) for name in forbidden)


def is_allowed_for_basebackup(option: ToolOption, version: int) -> bool:
    """Return True if the option is allowed for this version of pg_basebackup.

    Server-side compression (15 and later) is allowed because it still produces a plain
    directory. Client-side compression does not.
    """
    if option.name and "compress".startswith(option.name):
        is_server_side = (option.value or "").startswith("server")
        return version >= 150000 and is_server_side
    return not is_one_of(option, BASEBACKUP_FORBIDDEN)


def as_argument(name: str, value: object) -> str:
    """Format an argument for an administrator's script. Values use Python's notation,
    as scripts written for Patroni expect.
    """
    return f"--{name}={value}"


def is_true(value: object) -> bool:
    """Return True if a flag in a method's configuration section is enabled."""
    return parse_boolean(str(value)) is True


def _read(section: object) -> Iterator[ToolOption]:
    match section:
        case None:
            return
        case Mapping():
            for name, value in section.items():
                yield _from_pair(str(name), value)
        case list() | tuple():
            for element in section:
                if isinstance(element, str):
                    yield _from_text(element)
                elif isinstance(element, Mapping):
                    yield from _read(element)
                else:
                    raise InvalidOptions(
                        f"has an element that is not an option: {element}"
                    )
        case _:
            raise InvalidOptions("must be a mapping or a list of options")


def _from_text(text: str) -> ToolOption:
    name, equals, value = text.strip().lstrip("-").partition("=")
    return ToolOption(name.strip(), value if equals else None)


def _from_pair(name: str, value: object) -> ToolOption:
    name = name.strip().lstrip("-")
    if value is None or value is True:
        return ToolOption(name, None)
    if value is False:
        return ToolOption(name, None, is_enabled=False)
    if isinstance(value, Mapping | list | tuple):
        raise InvalidOptions(f"has an invalid value for {name}")
    return ToolOption(name, str(value))
