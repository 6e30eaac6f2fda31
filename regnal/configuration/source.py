"""Load the configuration from all its sources, and compute the effective configuration.

    source = ConfigurationSource(path, os.environ)
    effective = source.load()                    # at startup
    effective = source.with_dynamic(json_text)   # the `config` key changed
    effective = source.reload()                  # SIGHUP
    effective = source.with_new_secrets()        # a login failed

Each call can raise ConfigurationError, in which case the previous configuration remains
in effect.
"""

import json
import logging
from collections.abc import MutableMapping
from dataclasses import replace
from pathlib import Path

from regnal.configuration.dynamic import check_dynamic
from regnal.configuration.dynamic_cache_file import (
    FILE_NAME,
    is_initialized,
    read_cache_file,
    write_cache_file,
)
from regnal.configuration.local import LocalConfiguration, LocalSource
from regnal.configuration.merge import merge
from regnal.configuration.new_cluster import choose_new_cluster_mode
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.restart_only import keep_restart_only_options
from regnal.configuration.settings import make_settings
from regnal.configuration.tree import Document
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked
from regnal.messages.settings import Settings, SlotMatcher

SLOT_PROTECTIONS = (
    "slots",
    "ignore_slots",
    "member_slots_ttl",
    "pause",
    "postgresql.use_slots",
)
"""The options that can keep a replication slot from being dropped."""

logger = logging.getLogger(__name__)


@frozen
class EffectiveConfiguration:
    """The effective configuration, merged from all sources."""

    document: Document
    """All options, including defaults and secrets. It must not be modified."""

    settings: Settings
    masked: str
    """The document as JSON, with secrets masked."""

    dynamic: str | None
    """The dynamic configuration that was merged in. If None, none is known yet and
    `bootstrap.dcs` was used instead.
    """

    warnings: tuple[str, ...]
    """Warnings about values that are usable but questionable, or were ignored."""

    are_slot_options_known: bool = True
    """False if the options that protect replication slots are unknown or invalid."""

    is_confirmed: bool = False
    """True if `dynamic` came from the DCS. The saved copy may be out of date."""

    @property
    def settings_to_apply(self) -> Settings:
        """Return the settings on which the daemon acts.

        If the slot options could not be read, they might list any slot, so all slots
        are then treated as ignored.
        """
        if self.are_slot_options_known:
            return self.settings
        return self.settings.model_copy(update={"ignore_slots": (SlotMatcher(),)})


class ConfigurationSource:
    """The configuration sources of one daemon. This class is not thread-safe."""

    def __init__(self, path: Path | None, environ: MutableMapping[str, str]) -> None:
        """Create the source. The first `load` removes the configuration variables from
        `environ`.
        """
        self._local_source = LocalSource(path, environ)
        self._local: LocalConfiguration | None = None
        self._dynamic: str | None = None
        self._saved: str | None = None
        self._is_confirmed = False
        self._is_new = False
        """True if the daemon started without data, and may create a cluster."""

    def load(self) -> EffectiveConfiguration:
        """Read the local sources and the saved copy of the dynamic configuration.

        An unusable copy is ignored with a warning, because the DCS is authoritative.
        """
        local = self._local_source.read()
        self._is_new = local.may_bootstrap and not is_initialized(_data_dir(local))
        copy, warnings = _read_dynamic_copy(_data_dir(local))
        try:
            effective = _build_effective(local, copy, is_new=self._is_new)
        except ConfigurationError as error:
            if copy is None:
                raise
            warnings = (f"{_data_dir(local) / FILE_NAME} is ignored: {error}",)
            copy = None
            effective = _build_effective(local, None, is_new=self._is_new)
        self._local = local
        self._dynamic = self._saved = copy
        return replace(effective, warnings=(*warnings, *effective.warnings))

    @property
    def local_document(self) -> Document:
        """Return this host's configuration without defaults. Call `load` first."""
        assert self._local is not None, "load() comes first"
        return self._local.document

    def reload(self) -> EffectiveConfiguration:
        """Read the local files again. Environment variables and restart-only options
        keep their values from startup.
        """
        return self._apply_local(self._local_source.read())

    def with_new_secrets(self) -> EffectiveConfiguration | None:
        """Read only the secret files again. Return None if they have not changed."""
        if not self._local_source.has_new_secrets:
            return None
        return self._apply_local(self._local_source.read(only_secrets=True))

    def _apply_local(self, local: LocalConfiguration) -> EffectiveConfiguration:
        assert self._local is not None, "load() comes first"
        document, warnings = keep_restart_only_options(
            self._local.document, local.document
        )
        local = replace(local, document=document, warnings=(*local.warnings, *warnings))
        effective = _build_effective(local, self._dynamic, is_new=self._is_new)
        self._local = local
        self.save_dynamic_copy()  # the data directory may exist by now
        return replace(effective, is_confirmed=self._is_confirmed)

    def merged_with(self, document: str) -> EffectiveConfiguration:
        """Return the configuration that this dynamic configuration would produce,
        without applying it.
        """
        assert self._local is not None, "load() comes first"
        return _build_effective(self._local, document, is_new=self._is_new)

    def with_dynamic(self, document: str) -> EffectiveConfiguration:
        """Apply the DCS's dynamic configuration, and save a copy in the data directory."""
        effective = self.merged_with(document)
        self._dynamic, self._is_confirmed = document, True
        self.save_dynamic_copy()
        return replace(effective, is_confirmed=True)

    def save_dynamic_copy(self) -> None:
        """Save the dynamic configuration in the data directory, unless it is already
        saved or the directory is not initialized.

        A failure is only logged as a warning.
        """
        if self._local is None or self._dynamic is None or self._dynamic == self._saved:
            return
        data_dir = _data_dir(self._local)
        try:
            if write_cache_file(data_dir, self._dynamic):
                self._saved = self._dynamic
        except OSError as error:
            logger.warning("%s cannot be written: %s", data_dir / FILE_NAME, error)


def _data_dir(local: LocalConfiguration) -> Path:
    return Path(local.document["postgresql"]["data_dir"])


def _read_dynamic_copy(data_dir: Path) -> tuple[str | None, tuple[str, ...]]:
    try:
        return read_cache_file(data_dir), ()
    except OSError as error:
        return None, (f"{data_dir / FILE_NAME} cannot be read: {error.strerror}",)


def _build_effective(
    local: LocalConfiguration, dynamic: str | None, *, is_new: bool
) -> EffectiveConfiguration:
    """Merge the local and the dynamic configuration. Raise ConfigurationError if the
    latter cannot be parsed.
    """
    document, warnings, are_slot_options_known = _dynamic_document(local, dynamic)
    mode = choose_new_cluster_mode(local.document) if local.may_bootstrap else None
    if dynamic is None and is_new and mode is not None:
        document = {**document, "synchronous_mode": mode}
    merged = merge(document, local.document)
    settings, corrections = make_settings(
        merged, local.bootstrap_config, local.raw_tags
    )
    settings = settings.model_copy(
        update={"may_bootstrap": local.may_bootstrap, "new_cluster_mode": mode}
    )
    return EffectiveConfiguration(
        document=merged,
        settings=settings,
        masked=json.dumps(masked(merged)),
        dynamic=dynamic,
        warnings=(*local.warnings, *warnings, *corrections),
        are_slot_options_known=are_slot_options_known,
    )


def _dynamic_document(
    local: LocalConfiguration, dynamic: str | None
) -> tuple[Document, list[str], bool]:
    """Return the document, its warnings, and whether the options that protect
    replication slots are known.
    """
    if dynamic is None:
        # `bootstrap.dcs` was validated with the local file. It may lack slots that were
        # added later.
        return local.document.get("bootstrap", {}).get("dcs", {}), [], False
    result = check_dynamic(dynamic)
    # One invalid value must not make a member ignore all others.
    warnings = [problem.as_warning for problem in result.problems]
    invalid = [
        problem.path for problem in result.problems if _affects_slots(problem.path)
    ]
    if invalid:
        warnings.append(
            f"unknown replication slots are not dropped until {', '.join(invalid)} is "
            "corrected; they retain WAL in the meantime"
        )
    return result.document, warnings + result.warnings, not invalid


def _affects_slots(path: str) -> bool:
    """Return True if `path` is an option that protects slots, a part of one, or its section."""
    prefix = path.replace("[", ".") + "."
    return any(
        prefix.startswith(f"{option}.") or option.startswith(prefix)
        for option in SLOT_PROTECTIONS
    )
