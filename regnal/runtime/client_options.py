"""Convert the configuration to the options of the DCS client and the REST API client.

`regnalctl` needs only these, and so avoids importing the bridges that the other options use.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from regnal.bridges.http.options import (
    BasicCredentials,
    ClientOptions,
)
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.settings import configured_group
from regnal.configuration.tree import Document
from regnal.configuration.validation import with_defaults


class HasConfiguration(Protocol):
    """An object with a validated configuration document: `EffectiveConfiguration`, or `LocalConfiguration` in
    command-line tools.
    """

    @property
    def document(self) -> Document: ...


class DCSOptions(NamedTuple):
    """The DCS type, its options, and the location of the cluster's keys."""

    section: str
    """The name of the DCS section, such as `etcd3` or `raft`."""

    options: Mapping[str, Any]
    """The validated section, with defaults filled in (see docs/options.md)."""

    namespace: str
    """The key prefix, without leading or trailing slashes."""

    scope: str
    group: int | None = None
    """The Citus group, or None if the cluster is not part of a Citus cluster."""


def dcs_options(configuration: HasConfiguration) -> DCSOptions:
    """Return the options of the configured DCS, of which there must be at least one. If
    there are several, the first in alphabetical order is used, as in Patroni.
    """
    document = configuration.document
    section = selected_dcs(document)
    assert section is not None, "validation rejects a configuration without a DCS"
    kind = DCS_TYPES[section]
    namespace = document.get("namespace") or kind.namespace
    values = document[section]
    bare_namespace = namespace.removeprefix("/")
    if "namespace" in kind.section.entries and "/" not in bare_namespace:
        values = {"namespace": bare_namespace, **values}
    options = with_defaults(kind.section, values)
    group = configured_group(document)
    return DCSOptions(section, options, namespace.strip("/"), document["scope"], group)


def ctl_options(
    configuration: HasConfiguration, *, skip_verification: bool = False
) -> ClientOptions:
    """Return the options with which `regnalctl` and the daemon call the members' REST
    APIs.

    `skip_verification` is `--insecure`. Unlike `ctl.insecure`, it also overrides a configured
    CA, unless there is a client certificate.
    """
    ctl = configuration.document.get("ctl", {})
    restapi = configuration.document.get("restapi", {})
    cacert = ctl.get("cacert") or restapi.get("cafile")
    ignores_ca = skip_verification and not ctl.get("certfile")
    return ClientOptions(
        credentials=basic_credentials(ctl) or basic_credentials(restapi),
        insecure=skip_verification or ctl.get("insecure", False),
        cacert=None if ignores_ca else optional_path(cacert),
        certfile=optional_path(ctl.get("certfile")),
        keyfile=optional_path(ctl.get("keyfile")),
        keyfile_password=ctl.get("keyfile_password"),
    )


def basic_credentials(section: Mapping[str, Any]) -> BasicCredentials | None:
    account = section.get("authentication", {})
    if "username" not in account or "password" not in account:
        return None
    return BasicCredentials(account["username"], account["password"])


def absolute_path(path: str | Path) -> Path:
    """Return an absolute path, because child processes have a different working
    directory.
    """
    return Path(path).absolute()


def optional_path(text: str | None) -> Path | None:
    return absolute_path(text) if text else None
