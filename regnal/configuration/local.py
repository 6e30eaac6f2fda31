"""Read the local configuration from a file, a directory, PATRONI_CONFIGURATION or
individual variables.

`regnalctl` needs only this module, which therefore avoids heavy imports.
"""

import json
from collections.abc import MutableMapping
from dataclasses import replace
from pathlib import Path

from regnal.actors.shared.saved_configuration import without_records
from regnal.bridges.host.files import path_exists
from regnal.configuration.coercion import coerce_structure
from regnal.configuration.cross_validation import (
    consistency_warnings,
    daemon_problems,
    duplicate_option_warnings,
    lost_security_options,
    unknown_security_options,
)
from regnal.configuration.environment import (
    CONFIGURATION_VARIABLE,
    consume_environment,
    consume_regnal_variables,
    read_otel_variables,
)
from regnal.configuration.legacy_names import convert_legacy_local
from regnal.configuration.problems import (
    ConfigurationError,
    ConfigurationProblem,
    NothingConfigured,
)
from regnal.configuration.schema import DYNAMIC_SCHEMA, LOCAL_SCHEMA
from regnal.configuration.secret_files import (
    CREDENTIALS_DIRECTORY,
    FileIdentity,
    file_identity,
    read_secret_files,
)
from regnal.configuration.severity import classify_problems
from regnal.configuration.tree import ConfigurationTree, Document, overlay
from regnal.configuration.validation import validate_tree
from regnal.configuration.yaml_loader import read_path, read_yaml
from regnal.configuration.yaml_pitfalls import misread_value_warnings
from regnal.messages.frozen import frozen


@frozen
class LocalConfiguration:
    """This host's validated configuration, without defaults."""

    document: Document
    may_bootstrap: bool
    """True if this member may create a new cluster, which requires a valid `bootstrap`
    section.
    """

    bootstrap_config: str
    """`bootstrap.dcs` as JSON. Unknown keys are preserved, because other programs may
    read them from the DCS.
    """

    raw_tags: str
    """`tags` as JSON, with the values unconverted, because scripts and other members
    read them.
    """

    warnings: tuple[str, ...]


class LocalSource:
    """A reader of the local configuration. It reads the environment only once."""

    def __init__(self, path: Path | None, environ: MutableMapping[str, str]) -> None:
        self._path = path
        self._environ = environ
        self._sources: _LocalSources | None = None
        self._base = ConfigurationTree()
        self._secrets: dict[Path, FileIdentity] = {}
        """The identity of each secret file when it was last read."""

    @property
    def has_new_secrets(self) -> bool:
        """Return True if a secret file has changed since it was read."""
        return any(
            file_identity(file) != identity for file, identity in self._secrets.items()
        )

    def read(
        self, is_complete: bool = True, only_secrets: bool = False
    ) -> LocalConfiguration:
        """Read, merge and validate all local sources.

        If `is_complete` is set, everything that a daemon needs must be present. If
        `only_secrets` is set, only the secret files are read again, because the other
        files may be in the middle of an edit. Raise ConfigurationError if the
        configuration is invalid.
        """
        if self._sources is None:
            self._sources = self._find_sources()
        sources = self._sources
        if not only_secrets:
            self._base = read_path(sources.file) if sources.file else sources.inline
        base = self._base
        tree = overlay(base, sources.overrides)
        found: list[ConfigurationProblem] = []
        if "otel" in tree.data:
            try:
                tree = overlay(read_otel_variables(self._environ), tree)
            except ConfigurationError as error:
                found += [
                    replace(one, path="otel", reason=f"{one.path} {one.reason}")
                    for one in error.problems
                ]
        if is_complete and not tree.data:
            raise self._nothing_configured_error()
        convert_legacy_local(tree)
        tree = _with_citus_defaults(tree)
        found += self._read_secrets(tree, is_complete)
        result = validate_tree(LOCAL_SCHEMA, tree)
        found += [
            *result.problems,
            *lost_security_options(tree),
            *unknown_security_options(tree),
        ]
        if is_complete:
            invalid_paths = {problem.path for problem in found}
            found += [
                problem
                for problem in daemon_problems(result.document)
                if problem.path not in invalid_paths  # already reported as invalid
            ]
        document, problems, may_bootstrap, warnings = classify_problems(
            result.document, found
        )
        if problems and self._path and not (sources.file or base.data):
            raise self._nothing_configured_error()  # the missing file is the real cause
        if problems:
            raise ConfigurationError(*found)  # report all problems at once
        return LocalConfiguration(
            document,
            may_bootstrap,
            _bootstrap_config(tree),
            _raw_tags(tree),
            (
                *sources.warnings,
                *duplicate_option_warnings(tree),
                *misread_value_warnings(tree, result.document),
                *warnings,
                *result.warnings,
                *consistency_warnings(document),
            ),
        )

    def _read_secrets(
        self, tree: ConfigurationTree, is_complete: bool
    ) -> list[ConfigurationProblem]:
        """Load the secret files. A failure is fatal only with `is_complete`, because a
        read-only tool's user may lack access to them.
        """
        directory = self._environ.get(CREDENTIALS_DIRECTORY)
        credentials = Path(directory) if directory else None
        self._secrets.clear()
        problems = read_secret_files(tree, LOCAL_SCHEMA, credentials, self._secrets)
        return [replace(one, is_fatal=is_complete) for one in problems]

    def _find_sources(self) -> _LocalSources:
        file = self._path if self._path and _exists(self._path) else None
        inline_text = "" if file else self._environ.pop(CONFIGURATION_VARIABLE, "")
        if inline_text:
            # This variable holds the whole configuration, so other PATRONI_* variables
            # are ignored.
            inline = read_yaml(inline_text, CONFIGURATION_VARIABLE)
            return _LocalSources(
                None, inline, consume_regnal_variables(self._environ), ()
            )
        overrides, warnings = consume_environment(self._environ)
        return _LocalSources(file, ConfigurationTree(), overrides, tuple(warnings))

    def _nothing_configured_error(self) -> NothingConfigured:
        if self._sources is not None and self._sources.file is not None:
            reason, remedy = "is empty", "write the configuration into it"
        elif self._path is not None:
            reason = "does not exist"
            remedy = f"specify a file or a directory, or set {CONFIGURATION_VARIABLE}"
        else:
            reason = "is empty"
            remedy = f"specify a file or a directory, or set {CONFIGURATION_VARIABLE}"
        path = str(self._path) if self._path else "configuration"
        return NothingConfigured(ConfigurationProblem(path, reason, remedy))


def _with_citus_defaults(tree: ConfigurationTree) -> ConfigurationTree:
    """Make quorum mode the default of a new Citus group, because a commit that a failover loses
    would leave a distributed transaction partly applied.
    """
    bootstrap = tree.get("bootstrap")
    if not tree.get("citus") or not isinstance(bootstrap, dict):
        return tree
    if bootstrap.get("dcs") is None:
        bootstrap.pop("dcs", None)
    defaults = {"bootstrap": {"dcs": {"synchronous_mode": "quorum"}}}
    return overlay(ConfigurationTree(defaults), tree)


def _bootstrap_config(tree: ConfigurationTree) -> str:
    initial = coerce_structure(DYNAMIC_SCHEMA, tree.get("bootstrap", "dcs"))
    return json.dumps(without_records(initial) if isinstance(initial, dict) else {})


def _raw_tags(tree: ConfigurationTree) -> str:
    tags = coerce_structure(LOCAL_SCHEMA.entries["tags"], tree.get("tags"))
    return json.dumps(tags if isinstance(tags, dict) else {})


@frozen
class _LocalSources:
    """The sources that the first read found, including the consumed environment
    variables.
    """

    file: Path | None
    """The configuration file or directory, or None if there was none."""

    inline: ConfigurationTree
    """The content of PATRONI_CONFIGURATION, which is used if there is no file."""

    overrides: ConfigurationTree
    """The options from environment variables, which override the file."""

    warnings: tuple[str, ...]


def _exists(path: Path) -> bool:
    try:
        return path_exists(path)
    except (OSError, ValueError) as error:
        raise ConfigurationError(
            ConfigurationProblem(
                str(path), f"cannot be read: {error}", "check the path"
            )
        ) from error
