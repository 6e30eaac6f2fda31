"""Configuration options and properties of the Kubernetes backend."""

import os
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from regnal.bridges.dcs.backend import (
    PASSWORD,
    TEXT,
    BackendBehavior,
    BackendModule,
    DCSBackend,
    InvalidPaths,
)
from regnal.bridges.schema.addresses import HostPort
from regnal.bridges.schema.types import (
    Anything,
    Boolean,
    Integer,
    Items,
    Option,
    Scalar,
    Section,
    Text,
)

_LABELS = Section(others=TEXT)


_OPTIONS = Section(
    {
        "labels": replace(
            _LABELS, description="Labels that all pods of the cluster have. Required."
        ),
        "namespace": Option(
            Text(),
            description=(
                "The Kubernetes namespace. Defaults to the top-level `namespace`, or "
                "otherwise to `default`."
            ),
        ),
        "scope_label": Option(
            Text(),
            default="cluster-name",
            description="The label that holds the cluster's name.",
        ),
        "role_label": Option(
            Text(), default="role", description="The label that holds a pod's role."
        ),
        "leader_label_value": Option(
            Text(),
            default="primary",
            description="The role label's value for the leader.",
        ),
        "follower_label_value": Option(
            Text(),
            default="replica",
            description="The role label's value for a replica.",
        ),
        "standby_leader_label_value": Option(
            Text(),
            default="primary",
            description="The role label's value for a standby leader.",
        ),
        "tmp_role_label": Option(
            Text(),
            description="A second role label, for migrating to different label values.",
        ),
        "bootstrap_labels": replace(
            _LABELS,
            description="Labels of a pod while its data directory is initialized or cloned.",
        ),
        "use_endpoints": Option(
            Boolean(),
            default=False,
            description=(
                "Use Endpoints instead of ConfigMaps. One of them then holds the "
                "primary's address."
            ),
        ),
        "pod_ip": Option(
            Text(), description="The pod's IP address. Required with `use_endpoints`."
        ),
        "ports": Items(
            Section(others=Option(Scalar())),
            default=({},),
            description="The ports of the primary's Endpoints object. Defaults to 5432.",
        ),
        "cacert": Option(
            Text(),
            description="The CA file for verifying the API server. Defaults to the pod's CA file.",
        ),
        "context": Option(
            Text(), description="The kubeconfig context, for use outside a pod."
        ),
        "bypass_api_service": Option(
            Boolean(),
            default=False,
            description=(
                "Connect to the API servers directly instead of through the "
                "`kubernetes` service."
            ),
        ),
        "heartbeat_secret": replace(
            PASSWORD,
            description=(
                "The secret that signs the heartbeats of an early takeover. It must be the same "
                "on all members. Defaults to the replication password."
            ),
        ),
        "retriable_http_codes": Items(
            Option(Integer()),
            default=(),
            from_text=True,
            description=("HTTP statuses to retry, in addition to 500, 503 and 504."),
        ),
    },
    others=Option(Anything()),
)


def _servers(_: Mapping[str, Any], __: int | None) -> list[HostPort]:
    """Return the API address from the pod's environment, if there is one."""
    host = os.environ.get("KUBERNETES_SERVICE_HOST")
    port = os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    return [HostPort(host, int(port))] if host and port.isdigit() else []


KUBERNETES = DCSBackend(
    _OPTIONS,
    BackendModule("regnal.bridges.dcs.kubernetes.store", "kubernetes"),
    is_observable=True,
    behavior=BackendBehavior(keeps_members=True),
    addresses=("labels",),
    servers=_servers,
    files=("cacert",),
    namespace="default",
    invalid_paths=InvalidPaths(r"[^A-Za-z0-9/._-]", "use only letters, digits and ._-"),
    supports_takeover=True,
    takeover_protocol=6,
    new_cluster_mode="on",  # operators parse the option as a Boolean
    secret_option="heartbeat_secret",  # noqa: S106 - the name of an option
)
