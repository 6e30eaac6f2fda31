"""The local sources: a file, a directory, one variable, or many variables.

The control tool needs no more than this: it imports nothing heavy.
"""

import json
from collections.abc import MutableMapping
from dataclasses import replace
from pathlib import Path

from regnal.bridges.host.files import is_there
from regnal.configuration.checking import check
from regnal.configuration.consistency import (
    lost_guards,
    problems_of_daemon,
    remarks,
    unknown_guards,
    written_twice,
)
from regnal.configuration.environment import (
    WHOLE_CONFIGURATION,
    standard_telemetry,
    take_environment,
    take_own,
)
from regnal.configuration.layouts import modernise_local
from regnal.configuration.lookalikes import misreadings
from regnal.configuration.meaning import as_meant
from regnal.configuration.problems import ConfigurationError, NothingConfigured, Problem
from regnal.configuration.reading import read_path, read_yaml
from regnal.configuration.schema import LOCAL
from regnal.configuration.secret_files import (
    CREDENTIALS_DIRECTORY,
    Look,
    look_at,
    read_secret_files,
)
from regnal.configuration.tree import Document, Tree, overlay
from regnal.configuration.weighing import weigh
from regnal.messages.frozen import frozen


@frozen
class Local:
    """What is written on this host, checked, without defaults."""

    document: Document
    may_bootstrap: bool
    """Whether this member may make a new cluster: it has a `bootstrap` section that it
    understands."""

    bootstrap_config: str
    """`bootstrap.dcs` as JSON, with the keys that we do not know: it goes to the
    store, where others may."""

    written_tags: str
    """`tags` as JSON, each value as it was written: scripts and other members read them."""

    warnings: tuple[str, ...]


class LocalSource:
    """Reads the local sources; the environment only once."""

    def __init__(self, path: Path | None, environ: MutableMapping[str, str]) -> None:
        self._path = path
        self._environ = environ
        self._taken: _Taken | None = None
        self._below = Tree()
        self._secrets: dict[Path, Look] = {}
        """The files of secrets, as they were when they were read."""

    @property
    def has_new_secrets(self) -> bool:
        """Whether a file of one is another than was read."""
        return any(look_at(file) != look for file, look in self._secrets.items())

    def read(self, is_complete: bool = True, only_secrets: bool = False) -> Local:
        """All local sources together.

        With `is_complete` it is an error if something is missing that a daemon
        needs.  With `only_secrets` the rest is as it was read before: somebody may be in
        the middle of editing it.  Raises ConfigurationError.
        """
        if self._taken is None:
            self._taken = self._take()
        taken = self._taken
        if not only_secrets:
            self._below = read_path(taken.file) if taken.file else taken.instead
        below = self._below
        tree = overlay(below, taken.above)
        found: list[Problem] = []
        if "otel" in tree.data:
            try:
                tree = overlay(standard_telemetry(self._environ), tree)
            except ConfigurationError as error:
                found += [
                    replace(one, path="otel", reason=f"{one.path} {one.reason}")
                    for one in error.problems
                ]
        if is_complete and not tree.data:
            raise self._nothing()
        modernise_local(tree)
        found += self._read_secrets(tree, is_complete)
        checked = check(LOCAL, tree)
        found += [*checked.problems, *lost_guards(tree), *unknown_guards(tree)]
        if is_complete:
            broken = {problem.path for problem in found}
            found += [
                problem
                for problem in problems_of_daemon(checked.document)
                if problem.path not in broken  # it is not missing, it is wrong
            ]
        document, problems, may_bootstrap, warnings = weigh(checked.document, found)
        if problems and self._path and not (taken.file or below.data):
            raise self._nothing()  # what the variables lack was meant to be there
        if problems:
            raise ConfigurationError(*found)  # who mends one mends all at once
        return Local(
            document,
            may_bootstrap,
            json.dumps(tree.get("bootstrap", "dcs") or {}),
            _written_tags(tree),
            (
                *taken.warnings,
                *written_twice(tree),
                *misreadings(tree, checked.document),
                *warnings,
                *checked.warnings,
                *remarks(document),
            ),
        )

    def _read_secrets(self, tree: Tree, is_complete: bool) -> list[Problem]:
        """Who only looks at the cluster may be a user who must not read them."""
        directory = self._environ.get(CREDENTIALS_DIRECTORY)
        credentials = Path(directory) if directory else None
        self._secrets.clear()
        problems = read_secret_files(tree, LOCAL, credentials, self._secrets)
        return [replace(one, is_vital=is_complete) for one in problems]

    def _take(self) -> "_Taken":
        file = self._path if self._path and _exists(self._path) else None
        whole = "" if file else self._environ.pop(WHOLE_CONFIGURATION, "")
        if whole:
            # It is meant to be everything: the peer's other variables do not count.
            instead = read_yaml(whole, WHOLE_CONFIGURATION)
            return _Taken(None, instead, take_own(self._environ), ())
        above, warnings = take_environment(self._environ)
        return _Taken(file, Tree(), above, tuple(warnings))

    def _nothing(self) -> NothingConfigured:
        if self._taken is not None and self._taken.file is not None:
            reason, remedy = "is empty", "write the configuration into it"
        elif self._path is not None:
            reason = "does not exist"
            remedy = f"name a file or a directory, or set {WHOLE_CONFIGURATION}"
        else:
            reason = "is empty"
            remedy = f"name a file or a directory, or set {WHOLE_CONFIGURATION}"
        path = str(self._path) if self._path else "configuration"
        return NothingConfigured(Problem(path, reason, remedy))


def _written_tags(tree: Tree) -> str:
    written = as_meant(LOCAL.entries["tags"], tree.get("tags"))
    return json.dumps(written if isinstance(written, dict) else {})


@frozen
class _Taken:
    """What was found at the first reading."""

    file: Path | None
    """File or directory.  None: there was none."""

    instead: Tree
    """Stands in for the file."""

    above: Tree
    """The environment."""

    warnings: tuple[str, ...]


def _exists(path: Path) -> bool:
    try:
        return is_there(path)
    except (OSError, ValueError) as error:
        raise ConfigurationError(
            Problem(str(path), f"cannot be read: {error}", "check the path")
        ) from error
