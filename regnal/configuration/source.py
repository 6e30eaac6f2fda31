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
from collections.abc import Iterable, MutableMapping
from dataclasses import replace
from pathlib import Path

from regnal.configuration.dynamic_cache_file import (
    FILE_NAME,
    is_initialized,
    read_cache_file,
    write_cache_file,
)
from regnal.configuration.last_valid import describe_invalid_values, keep_last_valid
from regnal.configuration.local import LocalConfiguration, LocalSource
from regnal.configuration.merge import merge
from regnal.configuration.new_cluster import choose_new_cluster_mode
from regnal.configuration.problems import ConfigurationError, ConfigurationProblem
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
        self._last_valid: str | None = None
        """`_dynamic` with the last valid value in place of each invalid one."""

        self._saved: str | None = None
        self._is_confirmed = False
        self._is_new = False
        """True if the daemon started without data, and may create a cluster."""

    def load(self) -> EffectiveConfiguration:
        """Read the local sources and the saved copy of the dynamic configuration.

        An unusable copy is ignored with a warning, because the DCS is authoritative.
        """
        local = self._local_source.read()
        self._is_new = local.may_bootstrap and _lacks_data(_data_dir(local))
        copy, warnings = _read_dynamic_copy(_data_dir(local))
        try:
            effective = self._build(local, copy)
        except ConfigurationError as error:
            if copy is None:
                raise
            warnings = (f"{_data_dir(local) / FILE_NAME} is ignored: {error}",)
            copy = None
            effective = self._build(local, None)
        self._local = local
        self._dynamic = self._last_valid = self._saved = copy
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
        effective = self._build(local, self._dynamic)
        self._local = local
        self.save_dynamic_copy()  # the data directory may exist by now
        return replace(effective, is_confirmed=self._is_confirmed)

    def merged_with(self, document: str) -> EffectiveConfiguration:
        """Return the configuration that this dynamic configuration would produce,
        without applying it.
        """
        assert self._local is not None, "load() comes first"
        return self._build(self._local, document)

    def with_dynamic(self, document: str) -> EffectiveConfiguration:
        """Apply the DCS's dynamic configuration, and save a copy in the data directory."""
        effective = self.merged_with(document)
        self._dynamic, self._is_confirmed = document, True
        self._last_valid = keep_last_valid(document, self._last_valid).text
        self.save_dynamic_copy()
        return replace(effective, is_confirmed=True)

    def with_cloned_copy(self) -> EffectiveConfiguration | None:
        """Take the last valid values that a new member has never seen from the copy that its
        clone has brought. Return None if that changes nothing.
        """
        if self._local is None or self._last_valid is None or self._saved is not None:
            return None
        copy, _ = _read_dynamic_copy(_data_dir(self._local))
        repaired = keep_last_valid(self._last_valid, copy)
        if not repaired.kept:
            return None
        self._last_valid = repaired.text
        effective = self._build(self._local, self._dynamic)
        return replace(effective, is_confirmed=self._is_confirmed)

    def save_dynamic_copy(self) -> None:
        """Save the dynamic configuration in the data directory, unless it is already
        saved or the directory is not initialized.

        A failure is only logged as a warning.
        """
        text = self._last_valid
        if self._local is None or text is None or text == self._saved:
            return
        data_dir = _data_dir(self._local)
        try:
            if write_cache_file(data_dir, text):
                self._saved = text
        except OSError as error:
            logger.warning("%s cannot be written: %s", data_dir / FILE_NAME, error)

    def _build(
        self, local: LocalConfiguration, dynamic: str | None
    ) -> EffectiveConfiguration:
        """Merge the local and the dynamic configuration. Raise ConfigurationError if the
        latter cannot be parsed.
        """
        mode = choose_new_cluster_mode(local.document) if local.may_bootstrap else None
        repaired = keep_last_valid(
            "{}" if dynamic is None else dynamic, self._last_valid
        )
        document = repaired.document
        if dynamic is None:
            document = _initial_document(local, mode if self._is_new else None)
        merged = merge(document, local.document)
        settings, corrections = make_settings(
            merged, local.bootstrap_config, local.raw_tags
        )
        shown, slot_warnings = masked(merged), _slot_warnings(repaired.found.problems)
        return EffectiveConfiguration(
            document=merged,
            settings=settings.model_copy(
                update={"may_bootstrap": local.may_bootstrap, "new_cluster_mode": mode}
            ),
            masked=json.dumps(shown),
            dynamic=dynamic,
            warnings=(
                *local.warnings,
                *describe_invalid_values(repaired, shown),
                *slot_warnings,
                *repaired.found.warnings,
                *corrections,
            ),
            # `bootstrap.dcs` may lack slots that were added later.
            are_slot_options_known=dynamic is not None and not slot_warnings,
        )


def _data_dir(local: LocalConfiguration) -> Path:
    return Path(local.document["postgresql"]["data_dir"])


def _lacks_data(data_dir: Path) -> bool:
    try:
        return not is_initialized(data_dir)
    except OSError:  # An unreadable directory may hold an existing cluster.
        return False


def _read_dynamic_copy(data_dir: Path) -> tuple[str | None, tuple[str, ...]]:
    try:
        return read_cache_file(data_dir), ()
    except OSError as error:
        return None, (f"{data_dir / FILE_NAME} cannot be read: {error.strerror}",)


def _initial_document(local: LocalConfiguration, mode: str | None) -> Document:
    """Return `bootstrap.dcs`, which was validated with the local file, with `mode` if given."""
    initial: Document = local.document.get("bootstrap", {}).get("dcs", {})
    return initial if mode is None else {**initial, "synchronous_mode": mode}


def _slot_warnings(problems: Iterable[ConfigurationProblem]) -> list[str]:
    invalid = ", ".join(one.path for one in problems if _affects_slots(one.path))
    warning = (
        f"unknown replication slots are not dropped until {invalid} is corrected; they "
        "retain WAL in the meantime"
    )
    return [warning] if invalid else []


def _affects_slots(path: str) -> bool:
    """Return True if `path` is an option that protects slots, a part of one, or its section."""
    prefix = path.replace("[", ".") + "."
    return any(
        prefix.startswith(f"{option}.") or option.startswith(prefix)
        for option in SLOT_PROTECTIONS
    )
