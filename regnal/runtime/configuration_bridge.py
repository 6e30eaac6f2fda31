"""The bridge that loads the configuration from files, the environment and the DCS.

A valid configuration is applied to the other bridges before it is reported to the
actors, so that no command reaches a bridge that still has the old settings.
"""

import logging
import queue
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Literal

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.options import PostgresOptions
from regnal.configuration.dcs_cache_file import ClusterCacheFile
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.source import ConfigurationSource, EffectiveConfiguration
from regnal.messages.base import Command, Message
from regnal.messages.dcs_cache import ClusterRecalled, KeepClusterMemory
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.settings import (
    ApplyDynamicConfiguration,
    ConfigurationApplied,
    ConfigurationRejected,
    KeepDynamicCopy,
    ReloadConfiguration,
)
from regnal.runtime.client_options import dcs_options
from regnal.runtime.options import postgres_options
from regnal.runtime.sd_notify import ServiceManager

logger = logging.getLogger(__name__)

Reconfigure = Callable[[EffectiveConfiguration], None]


class ConfigurationBridge:
    """The bridge that applies configuration changes and saves local copies of DCS data
    (see `bridges.interface.Bridge`).
    """

    name: PartName = "configuration_files"
    performs: tuple[type[Command], ...] = (
        ReloadConfiguration,
        ApplyDynamicConfiguration,
        KeepDynamicCopy,
        KeepClusterMemory,
    )

    def __init__(
        self,
        source: ConfigurationSource,
        effective: EffectiveConfiguration,
        emitter: Emitter,
        reconfigure: Reconfigure,
        service_manager: ServiceManager,
    ) -> None:
        self._source = source
        self._emitter = emitter
        self._reconfigure = reconfigure
        self._service_manager = service_manager
        self._effective = effective
        dcs = dcs_options(effective)
        self._cluster_cache = ClusterCacheFile(
            Path(effective.document["postgresql"]["data_dir"]),
            (dcs.section, dcs.namespace, dcs.scope),
        )
        self._postgres: PostgresOptions | None = None
        self._has_reloaded_unconfirmed = False
        """True if PostgreSQL was reloaded before the DCS confirmed the configuration. That
        reload kept `synchronous_standby_names`, so it is repeated after the confirmation.
        """

        self._commands: queue.SimpleQueue[
            Envelope[Command] | Literal["new secrets"] | None
        ] = queue.SimpleQueue()
        self._thread = threading.Thread(
            target=self._run, name="configuration", daemon=True
        )

    def start(self) -> None:
        """Emit the saved copy of the DCS keys, if there is one, and the configuration."""
        cached = self._cluster_cache.read()
        if cached is not None:
            self._emitter.emit(ClusterRecalled(view=cached))
        self._apply(self._effective, None, forced=False)
        self._thread.start()

    def stop(self) -> None:
        self._commands.put(None)
        self._thread.join()

    def perform(self, envelope: Envelope[Command]) -> None:
        self._commands.put(envelope)

    def check_secret_files(self) -> None:
        """Schedule a check for changed secret files after a failed login. Safe to call
        from any thread.
        """
        if self._commands.empty():
            self._commands.put("new secrets")

    def _run(self) -> None:
        while (command := self._commands.get()) is not None:
            if command == "new secrets":
                self._apply_new_secrets()
            else:
                self._perform(command)

    def _apply_new_secrets(self) -> None:
        try:
            effective = self._source.with_new_secrets()
        except ConfigurationError as error:
            logger.error(
                "Could not apply the new secrets; keeping the old ones: %s", error
            )
            return
        if effective is not None:
            logger.info("Reloaded the changed secret files.")
            self._apply(effective, None, forced=False)

    def _perform(self, command: Envelope[Command]) -> None:
        match command.message:
            case KeepDynamicCopy():
                if (effective := self._source.with_cloned_copy()) is not None:
                    self._apply(effective, command, forced=False)
                self._source.save_dynamic_copy()
                self._cluster_cache.rewrite()
            case KeepClusterMemory(view=view):
                self._cluster_cache.save(view)
            case ReloadConfiguration():
                # `systemctl reload` waits for both notifications, so send them even if
                # the files are invalid. The old configuration then stays in effect, and
                # the error is logged.
                self._service_manager.reloading()
                self._load(command)
                self._service_manager.ready()
            case _:
                self._load(command)

    def _load(self, command: Envelope[Command]) -> None:
        source: Literal["file", "dynamic"]
        match command.message:
            case ReloadConfiguration():
                source, load = "file", self._source.reload
            case ApplyDynamicConfiguration(document=document):
                source, load = "dynamic", lambda: self._source.with_dynamic(document)
            case _:
                raise AssertionError(command.message)
        try:
            effective = load()
        except ConfigurationError as error:
            logger.error(
                "Could not apply the new configuration; keeping the old one: %s", error
            )
            self._emitter.emit(
                ConfigurationRejected(source=source, error=str(error)), command
            )
            return
        # An explicit reload always reloads PostgreSQL too, because its other
        # configuration files may have been edited (CFG-14).
        self._apply(effective, command, forced=source == "file")

    def _apply(
        self,
        effective: EffectiveConfiguration,
        cause: Envelope[Message] | None,
        *,
        forced: bool,
    ) -> None:
        for warning in effective.warnings:
            if warning not in self._effective.warnings or self._postgres is None:
                logger.warning("%s", warning)
        options = postgres_options(effective)
        before = self._postgres
        changed = before is not None and not options.has_same_files(before)
        must_reload = changed or forced or self._has_reloaded_unconfirmed
        self._has_reloaded_unconfirmed = must_reload and not effective.is_confirmed
        self._postgres = options
        self._effective = effective
        self._reconfigure(effective)
        self._emitter.emit(
            ConfigurationApplied(
                settings=effective.settings_to_apply,
                document=effective.masked,
                postgres_changed=must_reload,
                dynamic=effective.dynamic,
                is_confirmed=effective.is_confirmed,
            ),
            cause,
        )
