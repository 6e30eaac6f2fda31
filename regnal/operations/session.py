"""What an operation needs of its invocation: the local configuration and the cluster."""

from collections.abc import Callable
from typing import NamedTuple, Protocol

from regnal.bridges.http.options import ClientOptions
from regnal.configuration.tree import Document
from regnal.messages.cluster import ClusterView
from regnal.operations.dcs_client import ClusterDCSClient
from regnal.operations.groups import Groups


class Session(Protocol):
    """Each member raises CommandError if the configuration is unusable."""

    @property
    def document(self) -> Document:
        """The local configuration."""

    @property
    def own_group(self) -> int | None:
        """The configured Citus group, or None if there is none."""

    @property
    def client(self) -> ClientOptions:
        """The options for connecting to the members' REST API."""

    def scope(self, cluster_name: str | None) -> str:
        """Return `cluster_name`, or else the configured `scope`."""

    def cluster(self, scope: str, group: int | None = None) -> ClusterHandle:
        """Return a handle for the named cluster, without connecting to the DCS."""


class ClusterHandle(NamedTuple):
    """A cluster's name and the DCS client for its keys."""

    scope: str
    dcs: ClusterDCSClient
    on_absent: Callable[[ClusterHandle], None] = lambda cluster: None
    """A function that is called if the DCS has no such cluster."""

    @property
    def group(self) -> int | None:
        """The Citus group, or None if this is not a Citus cluster."""
        return self.dcs.options.group

    def read(self) -> ClusterView:
        """Return a snapshot of the cluster's keys, using a linearizable read."""
        view = self.dcs.read()
        if is_absent(view):
            self.on_absent(self)
        return view

    def as_groups(self, view: ClusterView) -> Groups:
        """Return a snapshot of this cluster together with its name and group."""
        return Groups(self.scope, {self.group: view}, self.dcs.options)


def is_absent(view: ClusterView) -> bool:
    """Return True if the snapshot shows no trace of a cluster."""
    keys = (view.initialize, view.config, view.leader)
    return not view.members and all(key is None for key in keys)
