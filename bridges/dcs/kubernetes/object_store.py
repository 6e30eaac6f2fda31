"""Read, create and update the four Kubernetes objects that hold a cluster's keys."""

import logging
from collections.abc import Callable, Mapping
from typing import Any

from regnal.bridges.dcs.interface import DCSDenied
from regnal.bridges.dcs.kubernetes.client import (
    NOT_FOUND,
    ApiResponse,
    KubernetesClient,
    Object,
)
from regnal.bridges.dcs.kubernetes.objects import (
    Annotations,
    ObjectNames,
    ObjectRole,
    address_of,
    version_of,
)
from regnal.bridges.dcs.kubernetes.protection import PROTECTION, headless_service
from regnal.messages.base import Instant, MemberName

logger = logging.getLogger(__name__)

DEFAULT_PORT = 5432


class ObjectStore:
    def __init__(
        self,
        client: KubernetesClient,
        names: ObjectNames,
        member: MemberName | None,
        watched_pods: Callable[[], Mapping[str, Object]],
    ) -> None:
        self._watched_pods = watched_pods
        self._client = client
        self._names = names
        self._settings = client.settings
        self._member = member
        self._is_leader = False
        """True if this process has acquired the lease and has not given it up."""

        self._address: Mapping[str, Any] | None = None
        """The Endpoints address of this member's pod, which is constant for the life of
        the process.
        """

        self.last_written: dict[ObjectRole, ApiResponse] = {}
        """Each object as this process last wrote it. A change based on an outdated copy
        is rejected, so using one is safe.
        """

    def get(self, part: ObjectRole, deadline: Instant) -> ApiResponse:
        """Read an object in order to change it. The body is empty if it does not exist.

        The leader restores its labels, without which the watch reports its keys as
        missing. Other members do so only when they write, because one that is configured with other
        labels would hide the object. The leader object gets them with the next renewal.
        """
        response = self._client.get(
            self._names.kind, self._names.name_for(part), deadline
        )
        if response.status == NOT_FOUND:
            return response._replace(body={})
        if (
            self._is_leader
            and part != "leader"
            and self._names.missing_labels(response.body)
        ):
            restored = self.change(part, response, {}, deadline)
            if restored.is_applied:
                return restored
        return response

    def change(
        self,
        part: ObjectRole,
        found: ApiResponse,
        annotations: Annotations,
        deadline: Instant,
        is_leader: bool | None = None,
    ) -> ApiResponse:
        """Create or patch an object, provided that it is unchanged since it was read as
        `found`.

        With Endpoints, `is_leader` sets the leader address to this pod (True), clears
        it (False) or leaves it unchanged (None).
        """
        if self._settings.use_endpoints and part != "leader":
            annotations = {**annotations, **PROTECTION}
        metadata: dict[str, Any] = {
            "labels": dict(self._names.labels),
            "annotations": dict(annotations),
        }
        body: dict[str, Any] = {"metadata": metadata}
        if is_leader is not None and self._settings.use_endpoints:
            subsets = self._subsets(deadline) if is_leader else []
            if (found.body.get("subsets") or []) != subsets:
                body["subsets"] = subsets
        name = self._names.name_for(part)
        if not found.body:
            written = {
                key: text for key, text in annotations.items() if text is not None
            }
            metadata |= {"name": name, "annotations": written}
            response = self._client.create(self._names.kind, body, deadline)
            if (
                response.is_applied
                and part == "config"
                and self._settings.use_endpoints
            ):
                self._create_headless_service(name, deadline)
        else:
            metadata["resourceVersion"] = version_of(found.body)
            response = self._client.patch(self._names.kind, name, body, deadline)
            missing = self._names.missing_labels(found.body)
            if missing and response.is_applied:
                logger.warning(
                    "Restored the labels %s of %s/%s, by which the members find it.",
                    missing,
                    self._names.kind,
                    name,
                )
        if response.is_applied:
            self.last_written[part] = response
            if is_leader is not None:
                self._is_leader = is_leader
        return response

    def _subsets(self, deadline: Instant) -> list[Mapping[str, Any]]:
        if self._address is None:
            name = self._member or ""
            pod = (
                self._watched_pods().get(name)
                or self._client.get("pods", name, deadline).body
            )
            self._address = address_of(pod, self._settings.pod_ip)
        ports = [
            {"protocol": "TCP", "port": DEFAULT_PORT, **port}
            for port in self._settings.ports
        ]
        return [{"addresses": [self._address], "ports": ports}]

    def _create_headless_service(self, name: str, deadline: Instant) -> None:
        """Create the headless service with which Patroni protects the config object."""
        service = headless_service(name, self._names)
        try:
            self._client.create("services", service, deadline)
        except DCSDenied as error:
            logger.warning("Could not create a service for %s: %s", name, error)
