"""Keep kube-controller-manager from deleting the Endpoints that hold a cluster's keys.

Whenever it starts, it deletes every Endpoints object without a Service of the same name, unless
the object has the annotation of a leader election. That annotation also stops the object's
addresses from being mirrored to EndpointSlices, through which clients reach the primary. The
leader object therefore has it only while its Service is known to be missing.
"""

import logging
from collections.abc import Mapping
from math import inf

from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable
from regnal.bridges.dcs.kubernetes.client import KubernetesClient, Object
from regnal.bridges.dcs.kubernetes.objects import ObjectNames, annotations_of
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

logger = logging.getLogger(__name__)

SPARED = "control-plane.alpha.kubernetes.io/leader"
PROTECTION = {SPARED: "{}"}
"""The annotation. The controller ignores its value, which is an empty election record."""

TIMEOUT: Seconds = 2.0
"""Time for one round of requests, during which the member's other writes wait."""

RETRY_INTERVAL: Seconds = 60.0


def headless_service(name: str, names: ObjectNames) -> Object:
    return {
        "metadata": {"name": name, "labels": dict(names.labels)},
        "spec": {"clusterIP": "None"},
    }


class EndpointsProtection:
    """Maintains the annotation on objects that this member does not write, or whose Service
    can appear later. Every member does so, because the leader may run other software.
    """

    def __init__(
        self, client: KubernetesClient, names: ObjectNames, clock: Clock
    ) -> None:
        self._client = client
        self._names = names
        self._clock = clock
        self._retry_at: Instant = -inf
        self._routable_uid: str | None = None
        """The leader object that may have a Service. The two are deleted together."""

    def update(self, objects: Mapping[str, Object], deadline: Instant) -> None:
        """Correct the annotation of these objects. A failure is logged, and retried later."""
        if self._clock() < self._retry_at:
            return
        deadline = min(deadline, self._clock() + TIMEOUT)
        leader = self._names.name_for("leader")
        # The leader object is last, because only it needs a permission for Services.
        for name in sorted(objects, key=lambda name: name == leader):
            if self._names.part_of(name) is None:
                continue
            try:
                found = objects[name]
                is_needed = name != leader or self._lacks_service(found, deadline)
                if is_needed != (SPARED in annotations_of(found)):
                    annotations = PROTECTION if is_needed else {SPARED: None}
                    change = {"metadata": {"annotations": annotations}}
                    self._client.patch("endpoints", name, change, deadline)
            except (DCSDenied, DCSUnavailable) as error:
                self._note_failure(name, error)
                return

    def _lacks_service(self, leader: Object, deadline: Instant) -> bool:
        """Try to create the Service in a dry run, which needs no permission to read Services.

        A quota or a policy can reject that although the Service exists.
        """
        uid, name = str(leader["metadata"].get("uid")), self._names.name_for("leader")
        if uid == self._routable_uid:
            return False
        url = self._client.url("services", dryRun="All")
        service = headless_service(name, self._names)
        deadline = min(deadline, self._clock() + TIMEOUT / 2)
        try:
            if self._client.request("POST", url, deadline, service).is_applied:
                return True
        except (DCSDenied, DCSUnavailable) as error:
            logger.warning(
                "Could not check whether the Service %s exists; create it if it does not, or "
                "kube-controller-manager can delete its Endpoints: %s",
                name,
                error,
            )
        self._routable_uid = uid
        return False

    def _note_failure(self, name: str, error: Exception) -> None:
        logger.log(
            logging.WARNING if self._retry_at == -inf else logging.DEBUG,
            "Could not protect endpoints/%s, which kube-controller-manager deletes "
            "unless a Service of that name exists; will retry: %s",
            name,
            error,
        )
        self._retry_at = self._clock() + RETRY_INTERVAL
