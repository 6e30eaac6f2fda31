"""The state of one regnalctl invocation: its options, configuration and DCS clients,
each loaded on first use.
"""

import os
from collections.abc import Callable, MutableMapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, update_wrapper
from pathlib import Path
from typing import Any, NamedTuple, cast

import click

from regnal.bridges.dcs.read_timeout import DEFAULT_RETRY_TIMEOUT
from regnal.bridges.http.options import ClientOptions
from regnal.cli.ctl.dcs_connect import open_cluster_dcs
from regnal.cli.ctl.invocation import (
    DAEMON_CONFIG_FILE,
    DEFAULT_CONFIG_FILE,
    Invocation,
    print_hint,
)
from regnal.cli.ctl.unknown_cluster import (
    describe_unknown_cluster,
    describe_unknown_group,
)
from regnal.cli.dcs_url import parse_dcs_url
from regnal.cli.lazy_group import ARGUMENTS_KEY
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.local import LocalSource
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.settings import configured_group
from regnal.configuration.tree import Document
from regnal.messages.base import Seconds
from regnal.messages.settings import COORDINATOR_GROUP
from regnal.operations.dcs_client import ClusterDCSClient, DCSOpener
from regnal.operations.errors import CommandError
from regnal.operations.groups import Groups
from regnal.operations.session import ClusterHandle
from regnal.runtime.client_options import DCSOptions, ctl_options, dcs_options

_CREATING_COMMANDS = ("scaffold", "restore")
"""Commands for which a cluster need not exist yet."""


class _Overridden(NamedTuple):
    """The configuration with the command-line overrides applied."""

    document: Document


@dataclass
class CtlSession:
    invocation: Invocation
    open_dcs: DCSOpener
    _dcs_clients: dict[tuple[str, int | None], ClusterDCSClient] = field(
        default_factory=dict
    )
    _hinted: set[str] = field(default_factory=set)

    @cached_property
    def document(self) -> Document:
        """Return the local configuration, with its DCS section replaced if `--dcs-url`
        is given.
        """
        document = self._read()
        if self.invocation.dcs_url is not None:
            try:
                named = parse_dcs_url(self.invocation.dcs_url)
            except ValueError as error:
                raise CommandError(str(error)) from error
            document = {k: v for k, v in document.items() if k not in DCS_TYPES}
            document[named.section] = named.options
            if named.namespace is not None:
                document["namespace"] = named.namespace
        return document

    def _read(self) -> Document:
        if (given := self.invocation.config_file) is not None:
            if not os.access(Path(given), os.R_OK):
                raise CommandError(
                    f"Provided config file {given} not existing or no read rights. "
                    "Check the -c/--config-file parameter"
                )
            return _read_document(Path(given), os.environ)
        environment = dict(os.environ)  # reading removes the variables
        path = DEFAULT_CONFIG_FILE if os.access(DEFAULT_CONFIG_FILE, os.F_OK) else None
        document = _read_document(path, os.environ)
        if path or self.invocation.dcs_url or document.keys() & DCS_TYPES.keys():
            return document
        if os.access(DAEMON_CONFIG_FILE, os.R_OK):
            return _read_document(DAEMON_CONFIG_FILE, environment)
        print_hint(
            f"Hint: {DAEMON_CONFIG_FILE} is missing, or this user cannot read it. "
            "Name a configuration with -c FILE or PATRONICTL_CONFIG_FILE."
        )
        return document

    def scope(self, cluster_name: str | None) -> str:
        """Return `cluster_name`, or else the configured `scope`. Raise CommandError
        if neither is set.
        """
        scope = cluster_name or self.document.get("scope")
        if not scope:
            raise CommandError(
                "No cluster is named: give its name, or set `scope` in the configuration"
            )
        return str(scope)

    @property
    def is_citus(self) -> bool:
        """True if the configuration has a `citus` section."""
        return bool(self.document.get("citus"))

    @property
    def own_group(self) -> int | None:
        """The configured Citus group, or None if there is none."""
        return configured_group(self.document)

    def cluster(self, scope: str, group: int | None = None) -> ClusterHandle:
        """Return a handle for the named cluster, without connecting to the DCS. With Citus,
        the handle is for `group`, which defaults to the configured one.
        """
        if group is None and self.is_citus:
            group = self.own_group or COORDINATOR_GROUP
        if (scope, group) not in self._dcs_clients:
            # With embedded Raft, each open client is a node, so close those of other groups.
            for (other_scope, _), client in self._dcs_clients.items():
                if other_scope == scope:
                    client.close()
            self._dcs_clients[scope, group] = self.new_dcs_client(scope, group)
        dcs = self._dcs_clients[scope, group]
        return ClusterHandle(scope, dcs, self._hint_at_mistake)

    def groups(self, scope: str, group: int | None) -> GroupsHandle:
        """Return a handle for a command that applies to all Citus groups unless `group`
        names one. It needs one DCS connection, however many groups there are.
        """
        return GroupsHandle(self.cluster(scope, group), self.is_citus and group is None)

    def new_dcs_client(self, scope: str, group: int | None = None) -> ClusterDCSClient:
        """Return a client for the keys of a cluster, or of one of its Citus groups, that no
        other caller shares.
        """
        options = self._dcs_options(scope)._replace(group=group)
        return ClusterDCSClient(options, self.open_dcs, self._retry_timeout)

    def _hint_at_mistake(self, cluster: ClusterHandle) -> None:
        """Print a hint, once, if the DCS has no cluster of a name or group that the user gave."""
        context = click.get_current_context(silent=True)
        name, scope = cluster.scope, self.document.get("scope")
        if context is None or name in self._hinted:
            return
        self._hinted.add(name)
        command, program = context.info_name or "", context.find_root().info_name or ""
        if command in _CREATING_COMMANDS or context.resilient_parsing:
            return
        with suppress(CommandError):  # The command itself needs no other group.
            if groups := cluster.dcs.read_groups():
                print_hint(describe_unknown_group(name, cluster.group, list(groups)))
                return
        if name == scope:
            return
        found = self.groups(scope, None).read().members if scope else []
        members = [one.member.name for one in found]
        words = [program, *context.meta.get(ARGUMENTS_KEY, ())]
        print_hint(describe_unknown_cluster(name, scope, members, command, words))

    @property
    def _retry_timeout(self) -> Seconds:
        """Return the value in `bootstrap.dcs`, because the one in effect is in the DCS."""
        initial = self.document.get("bootstrap", {}).get("dcs", {})
        return float(initial.get("retry_timeout", DEFAULT_RETRY_TIMEOUT))

    def _dcs_options(self, scope: str) -> DCSOptions:
        if not any(section in self.document for section in DCS_TYPES):
            raise CommandError(
                "Can not find suitable configuration of distributed configuration store\n"
                f"Available implementations: {', '.join(sorted(DCS_TYPES))}; "
                "add one such section, or use --dcs-url"
            )
        return dcs_options(_Overridden({**self.document, "scope": scope}))

    @property
    def client(self) -> ClientOptions:
        """Return the options for connecting to the members' REST API."""
        return ctl_options(self, skip_verification=self.invocation.insecure)


class GroupsHandle(NamedTuple):
    """Read access to a cluster, to one of its Citus groups, or to all of them."""

    cluster: ClusterHandle
    """The only cluster or group, or else the group whose DCS client reads all groups."""

    spans_all: bool = False

    def read(self) -> Groups:
        cluster = self.cluster
        if not self.spans_all:
            return cluster.as_groups(cluster.read())
        views = cluster.dcs.read_groups()
        if not views:
            cluster.on_absent(cluster)
        return Groups(
            cluster.scope, dict(views.items()), cluster.dcs.options, spans_all=True
        )

    def find_write_blocker(self) -> str | None:
        return self.cluster.dcs.find_write_blocker()


def create_session(context: click.Context) -> CtlSession:
    """Create the session for this invocation. Its configuration is loaded on first use."""
    invocation = context.find_object(Invocation)
    assert invocation is not None
    return CtlSession(invocation, invocation.open_dcs or open_cluster_dcs)


def pass_session[F: Callable[..., Any]](command: F) -> F:
    """Decorate a command so that it receives the session as its first argument."""

    @click.pass_context
    def with_session(context: click.Context, *arguments: Any, **options: Any) -> Any:
        return context.invoke(command, create_session(context), *arguments, **options)

    return cast(F, update_wrapper(with_session, command))


def _read_document(
    path: Path | None, environment: MutableMapping[str, str]
) -> Document:
    try:
        return LocalSource(path, environment).read(is_complete=False).document
    except ConfigurationError as error:
        raise CommandError(str(error)) from error
