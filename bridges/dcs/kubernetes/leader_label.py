"""Keep the leader's role label on the pod that holds the lease, and on no other (TAKE-27).

A lost pod cannot remove the label itself. Kubernetes considers it ready for most of a minute, and a
service that selects the label would send connections to it.
"""

import logging
from collections.abc import Iterable, Mapping

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.kubernetes.client import CONFLICT, KubernetesClient, Object
from regnal.bridges.dcs.kubernetes.object_store import ObjectStore
from regnal.bridges.dcs.kubernetes.objects import (
    annotations_of,
    labels_of,
    name_of,
    parse_holder,
    version_of,
)
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, MemberName, Seconds

logger = logging.getLogger(__name__)

Labels = Mapping[str, str | None]
"""Labels by name. In a change, None removes the label."""

REMOVAL_TIMEOUT: Seconds = 1.0
"""Longest time for which another pod delays the label and status of this one."""


class LeaderLabel:
    def __init__(
        self, client: KubernetesClient, objects: ObjectStore, clock: Clock
    ) -> None:
        self._client = client
        self._objects = objects
        self._clock = clock
        self._settings = settings = client.settings
        self._removal: Labels = dict.fromkeys(
            filter(None, (settings.role_label, settings.tmp_role_label))
        )
        self._reported: set[str] = set()
        """The pods whose label could not be removed at the last attempt."""

    def claim(
        self,
        member: MemberName,
        known: Labels,
        wanted: Labels,
        pods: Iterable[Object],
        deadline: Instant,
    ) -> Labels:
        """Return the change that `member` may make to get from the labels `known` to `wanted`.

        If it holds the lease, first remove the leader's label from the other members' pods.
        """
        # A cached pod can be outdated, so a label that seems right must not be set again.
        is_known = all(known.get(name) == text for name, text in wanted.items())
        change = {} if is_known else wanted
        former = [
            pod
            for pod in pods
            if name_of(pod) != member and self._is_leading_member(pod)
        ]
        if not self._is_leaders(wanted) or not (change or former):
            return change
        holder = parse_holder(
            annotations_of(self._objects.get("leader", deadline).body)
        )
        if holder is None:
            return change
        if holder.name != member:
            return {**change, **self._removal}
        for pod in former:
            self._try_to_remove(pod, min(deadline, self._clock() + REMOVAL_TIMEOUT))
        return change

    def _is_leaders(self, labels: Labels) -> bool:
        settings = self._settings
        values = {settings.leader_value, settings.standby_leader_value}
        return labels.get(settings.role_label) in values - {settings.follower_value}

    def _is_leading_member(self, pod: Object) -> bool:
        """Other pods, such as a pooler's, can have the cluster's labels too."""
        return "status" in annotations_of(pod) and self._is_leaders(labels_of(pod))

    def _try_to_remove(self, pod: Object, deadline: Instant) -> None:
        """The version is compared, because the pod may just have labeled itself a replica."""
        name = name_of(pod)
        try:
            while self._is_leading_member(pod):
                metadata = {"labels": self._removal, "resourceVersion": version_of(pod)}
                if (
                    self._client.patch(
                        "pods", name, {"metadata": metadata}, deadline
                    ).status
                    != CONFLICT
                ):
                    break
                pod = self._client.get("pods", name, deadline).body
            self._reported.discard(name)
        except DCSUnavailable as error:
            if name not in self._reported:
                logger.warning(
                    "Could not remove the leader's label from the pod %s, so a service may "
                    "still send connections to it; will retry: %s",
                    name,
                    error,
                )
            self._reported.add(name)
