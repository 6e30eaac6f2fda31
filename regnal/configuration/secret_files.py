"""Read secrets from files, as in `password_file: /run/secrets/superuser`.

Every secret option has a `_file` variant. The file is read whenever the configuration
is loaded, so a reload applies a new password. It is also read again after a failed
login, if it has changed.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from regnal.bridges.schema.types import Items, Node, Option, Section
from regnal.configuration.legacy_names import split_credentials
from regnal.configuration.problems import ConfigurationProblem, OptionPath, format_path
from regnal.configuration.tree import FILE_SUFFIX, ConfigurationTree, Document, Origin

CREDENTIALS_DIRECTORY = "CREDENTIALS_DIRECTORY"
"""The variable in which systemd passes the directory of the `LoadCredential=` files."""

MAX_BYTES = 64 * 1024
"""Maximum size of a secret, far above that of any token or passphrase."""


FileIdentity: TypeAlias = tuple[int, ...] | None
"""A file's inode, size and modification time, used to detect changes. None if the file
is missing.
"""


def file_identity(file: Path) -> FileIdentity:
    try:
        found = file.stat()
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns


class _SecretReference(NamedTuple):
    """A secret option that is given as a file."""

    parent: Document
    section: OptionPath
    option: str
    """The name of the option whose value the file contains."""


def read_secret_files(
    tree: ConfigurationTree,
    schema: Section,
    credentials: Path | None,
    identities: dict[Path, FileIdentity],
) -> list[ConfigurationProblem]:
    """Replace each `_file` option in the tree with the secret from that file, and
    return any problems.

    Relative paths are resolved against `credentials`, if it is given. The identity of
    each file is recorded in `identities`.
    """
    problems = []
    for reference in list(_find_references(tree.data, schema, ())):
        problem = _read_secret(tree, reference, credentials, identities)
        if problem is not None:
            problems.append(problem)
    return problems


def secret_file_options(section: Section) -> Mapping[str, str]:
    """Return a mapping from each `_file` name in the section to the secret option that
    it sets.
    """
    return {
        name + FILE_SUFFIX: name
        for name, node in section.entries.items()
        if _is_secret(node)
    }


def _is_secret(node: Node) -> bool:
    """Return True for a secret option, or a section of only `username` and `password`,
    whose file holds `user:password`.
    """
    if isinstance(node, Section):
        return node.entries.keys() == {"username", "password"}
    return isinstance(node, Option) and node.secret


def _find_references(
    value: Any, node: Node | None, path: OptionPath
) -> Iterator[_SecretReference]:
    match node:
        case Section() if isinstance(value, dict):
            files = secret_file_options(node)
            for name, inner in value.items():
                if name in files:
                    yield _SecretReference(value, path, files[name])
                else:
                    child = node.entries.get(name) or node.others
                    yield from _find_references(inner, child, (*path, name))
        case Items() if isinstance(value, list):
            for number, inner in enumerate(value):
                yield from _find_references(inner, node.item, (*path, number))


def _read_secret(
    tree: ConfigurationTree,
    reference: _SecretReference,
    credentials: Path | None,
    identities: dict[Path, FileIdentity],
) -> ConfigurationProblem | None:
    parent, section, option = reference
    name = option + FILE_SUFFIX
    file_name = parent.pop(name)
    origin = tree.origins.pop((*section, name), None)
    if file_name is None:
        return None
    location = str(origin) if origin else ""

    def invalid(reason: str, remedy: str) -> ConfigurationProblem:
        return ConfigurationProblem(
            format_path((*section, name)), reason, remedy, location
        )

    if parent.get(option) is not None:
        return invalid(f"is set together with {option}", "set only one of them")
    if not isinstance(file_name, str) or "\0" in file_name:
        return invalid("is not a file name", "specify a path")
    file = Path(file_name)
    if credentials is not None and not file.is_absolute():
        file = credentials / file
    identities[file] = file_identity(
        file
    )  # before reading, so a concurrent change is seen
    try:
        with file.open("rb") as opened:
            content = opened.read(MAX_BYTES + 1)
        secret = content.decode()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or "it is not UTF-8 text"
        return invalid(
            f"{file} cannot be read: {reason}", "check the path and its permissions"
        )
    secret = secret.removeprefix("\ufeff").removesuffix("\n").removesuffix("\r")
    if not secret or len(content) > MAX_BYTES:
        size = "empty" if not secret else f"larger than {MAX_BYTES} bytes"
        return invalid(
            f"{file} is {size}", "write the secret into it, and nothing else"
        )
    if option == "authentication":
        if ":" not in secret:
            return invalid(f"{file} has no colon", "write user:password into it")
        parent[option] = split_credentials(secret)
    else:
        parent[option] = secret
        tree.origins[(*section, option)] = Origin(str(file), text=secret)
    return None
