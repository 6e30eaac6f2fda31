"""Remove the leader's role label from the pod of a former leader.

A lost pod cannot do that itself. Kubernetes considers it ready for most of a minute, and a service
that selects the label would send connections to it.
"""

import logging
from collections.abc import Iterable, Mapping

from regnal.bridges.dcs.interface import DCSDenied
from regnal.bridges.dcs.kubernetes.client import CONFLICT, KubernetesClient, Object
from regnal.bridges.dcs.kubernetes.objects import labels_of, name_of, version_of
from regnal.bridges.dcs.kubernetes.settings import KubernetesSettings
from regnal.messages.base import Instant

logger = logging.getLogger(__name__)

Labels = Mapping[str, str | None]
"""Labels by name. In a change, None removes the label."""

ATTEMPTS = 3
"""Maximum compare-and-swap attempts for one pod. A pod that changes this often is not lost."""


def has_leader_label(settings: KubernetesSettings, labels: Labels) -> bool:
    values = {settings.leader_value, settings.standby_leader_value}
    return labels.get(settings.role_label) in values - {settings.follower_value}


def without_role(settings: KubernetesSettings) -> Labels:
    """Return the change that removes a pod's role labels."""
    return dict.fromkeys(filter(None, (settings.role_label, settings.tmp_role_label)))


def remove_leader_labels(
    client: KubernetesClient, pods: Iterable[Object], deadline: Instant
) -> None:
    """Remove the role labels of those pods that have the leader's. Raise DCSUnavailable."""
    for pod in pods:
        try:
            _remove_from(client, pod, deadline)
        except DCSDenied as error:
            logger.warning(
                "Could not remove the leader's label from the pod %s, so a service may "
                "still send connections to it: %s",
                name_of(pod),
                error,
            )


def _remove_from(client: KubernetesClient, pod: Object, deadline: Instant) -> None:
    """The version is compared, because the pod may just have labeled itself a replica."""
    name, labels = name_of(pod), without_role(client.settings)
    for _ in range(ATTEMPTS):
        if not has_leader_label(client.settings, labels_of(pod)):
            return
        change = {"metadata": {"labels": labels, "resourceVersion": version_of(pod)}}
        if client.patch("pods", name, change, deadline).status != CONFLICT:
            return
        pod = client.get("pods", name, deadline).body
