"""The DCS backend for Kubernetes. Cluster keys are annotations on objects, and a member
key is an annotation on the member's pod.

An idle replica only checks the watch, as long as that shows that the lease is being
renewed. The leader updates the leader object in every `loop_wait` cycle.
"""

import logging
import random
import threading
import time
from collections.abc import Callable, Mapping

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.base import DCSWithTakeover
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
    DCSUnavailable,
    FailoverDraft,
    KeyResult,
    LeaseResult,
    SyncDraft,
)
from regnal.bridges.dcs.kubernetes.client import NOT_FOUND, KubernetesClient, Object
from regnal.bridges.dcs.kubernetes.groups import GroupReader
from regnal.bridges.dcs.kubernetes.leader_label import LeaderLabel
from regnal.bridges.dcs.kubernetes.lock import KubernetesLeaderKey
from regnal.bridges.dcs.kubernetes.object_store import ObjectStore
from regnal.bridges.dcs.kubernetes.objects import (
    Annotations,
    ObjectNames,
    ObjectRole,
    annotations_of,
    field_annotations,
    labels_of,
    revision_of,
    role_labels,
    status_annotations,
    stored_keys,
    sync_annotations,
)
from regnal.bridges.dcs.kubernetes.protection import EndpointsProtection
from regnal.bridges.dcs.kubernetes.reader import KubernetesReader
from regnal.bridges.dcs.kubernetes.settings import (
    KubernetesSettings,
    kubernetes_settings,
)
from regnal.bridges.dcs.leader_lock import LeaderLockWithTakeover
from regnal.bridges.dcs.member_warning import MemberWarningLog
from regnal.bridges.dcs.open_params import OpenParams
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    FailsafeMember,
    HistoryLine,
    LeaderStatus,
    Revision,
)

logger = logging.getLogger(__name__)

ATTEMPTS = 20
"""Maximum compare-and-swap attempts. Conflicts are expected, because several keys share
one object.
"""

BACK_OFF: Seconds = 0.02
"""Increase of the longest wait with each conflict on the lease."""


def open_dcs(request: OpenParams) -> DCS:
    is_member = request.member is not None
    return KubernetesDCS(
        kubernetes_settings(request.options, is_member=is_member), request
    )


class KubernetesDCS(DCSWithTakeover):
    def __init__(self, settings: KubernetesSettings, request: OpenParams) -> None:
        key_space = request.key_space
        self._settings = settings
        self._client = client = KubernetesClient(settings, request.clock)
        self._names = names = ObjectNames(settings, key_space.scope, key_space.group)
        self._reader = reader = KubernetesReader(
            client, names, request.clock, request.read_timeout
        )
        self._groups = GroupReader(client, settings, key_space.scope, request.clock)
        self._objects = ObjectStore(client, names, request.member, lambda: reader.pods)
        key = KubernetesLeaderKey(self._objects, reader, request.clock)
        self._lock = LeaderLockWithTakeover("kubernetes", key, _back_off)
        self._leader_label = LeaderLabel(client, self._objects, request.clock)
        self._protection = EndpointsProtection(client, names, request.clock)
        self._clock = request.clock
        self._warning_log = MemberWarningLog(logger)
        self._not_renewing = threading.Event()
        self._not_renewing.set()

    def connect(self, deadline: Instant) -> None:
        self._objects.get("leader", deadline)
        self._client.discover_servers(deadline)

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        return self._reader.read(deadline, consistent)

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        self._reader.watch(report)

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        pod = self._reader.pods.get(member) if self._is_api_reachable() else None
        is_cached = pod is not None
        if pod is None:
            pod = self._read_pod(member, deadline)
        wanted, pods = role_labels(self._settings, document), self._reader.pods.values()
        labels = self._leader_label.claim(
            member, labels_of(pod), wanted, pods, deadline
        )
        if labels or annotations_of(pod).get("status") != document:
            change = {
                "metadata": {"labels": labels, "annotations": {"status": document}}
            }
            self._client.patch("pods", member, change, deadline)
            is_cached = False
        self._client.discover_servers(deadline)
        if self._settings.use_endpoints:
            self._protection.update(self._reader.objects, deadline)
        warning = None
        if missing := self._names.missing_labels(pod):
            # They are not restored, because they also decide which controller owns a pod.
            warning = f"is hidden from the cluster: add the labels {missing} to its pod"
        self._warning_log.update(member, warning)
        return KeyResult(True, is_cached=is_cached, warning=warning)

    def renew_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        self._not_renewing.clear()
        try:
            return super().renew_leader(member, ttl, deadline)
        finally:
            self._not_renewing.set()

    def take_initialize(self, value: str, deadline: Instant) -> KeyResult:
        may_be_own_write = False
        for _ in range(ATTEMPTS):
            found = self._objects.get("config", deadline)
            annotations = annotations_of(found.body)
            existing = annotations.get(keys.INITIALIZE)
            if existing is not None:
                if may_be_own_write and existing == value:
                    break
                revision = _revision("config", annotations, keys.INITIALIZE)
                return KeyResult(bool(value) and existing == value, revision)
            change = {keys.INITIALIZE: value}
            response = self._objects.change("config", found, change, deadline)
            if response.is_applied:
                return KeyResult(True, revision_of(value))
            may_be_own_write = may_be_own_write or not response.is_first
        raise DCSUnavailable(
            "kubernetes: the initialize key exists; an earlier attempt may have created it"
        )

    def confirm_initialize(
        self, value: str, deadline: Instant, replacing: str = ""
    ) -> KeyResult:
        for if_revision in (revision_of(replacing), "absent"):
            result = self._write(
                "config", keys.INITIALIZE, value, if_revision, deadline
            )
            if result.written:
                break
        return result

    def cancel_initialize(self, deadline: Instant) -> KeyResult:
        return self._change(
            "config",
            {keys.INITIALIZE: None},
            keys.INITIALIZE,
            revision_of(""),
            deadline,
        )

    def write_config(
        self, document: JsonText, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        return self._write("config", keys.CONFIG, document, if_revision, deadline)

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        change = field_annotations("failover", keys.failover_document(draft))
        return self._change("failover", change, keys.FAILOVER, if_revision, deadline)

    def write_sync(
        self, draft: SyncDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        change = sync_annotations(keys.sync_document(draft), if_revision)
        condition = "absent" if if_revision is None else if_revision
        return self._change("sync", change, keys.SYNC, condition, deadline)

    def delete_sync(self, if_revision: Revision | None, deadline: Instant) -> KeyResult:
        change = sync_annotations("{}", None)
        return self._change("sync", change, keys.SYNC, if_revision, deadline)

    def write_history(
        self, lines: tuple[HistoryLine, ...], deadline: Instant
    ) -> KeyResult:
        document = keys.history_document(lines)
        return self._write("config", keys.HISTORY, document, None, deadline)

    def write_status(
        self, status: LeaderStatus, include_optime: bool, deadline: Instant
    ) -> KeyResult:
        change = status_annotations(keys.status_document(status))
        return self._change("leader", change, keys.STATUS, None, deadline)

    def write_failsafe(
        self, members: tuple[FailsafeMember, ...], deadline: Instant
    ) -> KeyResult:
        document = keys.failsafe_document(members)
        return self._write("leader", keys.FAILSAFE, document, None, deadline)

    def list_scopes(self, deadline: Instant) -> set[str]:
        label = self._settings.scope_label
        labels = [f"{name}={value}" for name, value in self._settings.labels.items()]
        found = self._client.list(
            self._names.kind, ",".join([*labels, label]), deadline
        )
        return {
            item["metadata"]["labels"][label]
            for item in found.body.get("items") or ()
            if annotations_of(item).keys() & {keys.INITIALIZE, keys.CONFIG}
        }

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        return self._groups.read(deadline)

    def delete_cluster(self, deadline: Instant) -> None:
        """Delete the cluster's objects. The pods remain, but lose their `status`
        annotation.
        """
        self._client.delete(self._names.kind, self._names.selector, deadline)
        if self._settings.use_endpoints:
            try:
                self._client.delete("services", self._names.selector, deadline)
            except DCSDenied as error:
                logger.warning(
                    "Could not delete the cluster's service, which holds no keys: %s",
                    error,
                )
        for name, pod in self._reader.read_pods(deadline).items():
            if "status" in annotations_of(pod):
                change = {"metadata": {"annotations": {"status": None}}}
                self._client.patch("pods", name, change, deadline)

    def close(self) -> None:
        self._reader.close()

    def _is_api_reachable(self) -> bool:
        """Return True if the API is known to be reachable: a lease renewal was observed
        within `ttl`, and the last request got a response.
        """
        expires_at = self._reader.lease_observer.expires_at()
        is_lease_current = expires_at is not None and self._clock() < expires_at
        return is_lease_current and self._client.got_response

    def _read_pod(self, member: MemberName, deadline: Instant) -> Object:
        found = self._client.get("pods", member, deadline)
        if found.status == NOT_FOUND:
            raise DCSDenied(
                f"kubernetes: there is no pod {member!r} in the namespace "
                f"{self._settings.namespace}: the member name must match the pod name "
                "(set PATRONI_NAME from metadata.name)"
            )
        return found.body

    def _write(
        self,
        part: ObjectRole,
        key: str,
        value: str,
        if_revision: Revision | None,
        deadline: Instant,
    ) -> KeyResult:
        return self._change(part, {key: value}, key, if_revision, deadline)

    def _change(
        self,
        part: ObjectRole,
        change: Annotations,
        key: str,
        if_revision: Revision | None,
        deadline: Instant,
    ) -> KeyResult:
        """Apply `change` if `key` has `if_revision`.

        "absent" requires that the key does not exist, and None makes the change
        unconditional.
        """
        if part == "leader":
            # A renewal changes the same object. On a slow API server, the two requests
            # would overlap, and the conflict would cost one of them two more.
            self._not_renewing.wait(deadline - self._clock())
        found = None if if_revision else self._objects.last_written.pop(part, None)
        for _ in range(ATTEMPTS):
            if found is None or _is_applied(found.body, change):
                found = self._objects.get(part, deadline)
            annotations = annotations_of(found.body)
            known = _revision(part, annotations, key)
            if _is_applied(found.body, change):
                return KeyResult(True, known)
            if if_revision is not None and if_revision != (known or "absent"):
                return KeyResult(False, known)
            response = self._objects.change(part, found, change, deadline)
            if response.is_applied:
                return KeyResult(
                    True, _revision(part, annotations_of(response.body), key)
                )
            found = None
        raise DCSUnavailable(
            f"kubernetes: the object that holds {key} changed during every attempt"
        )


def _back_off(attempt: int) -> None:
    """Wait for a random time, because two candidates can cancel each other's takeovers.

    The first conflict is usually with an outdated copy of the object, and needs no wait.
    """
    time.sleep(random.uniform(0, BACK_OFF * attempt))  # noqa: S311 - not a secret


def _is_applied(body: Object, change: Annotations) -> bool:
    """Return True if the object already reflects `change`."""
    annotations = annotations_of(body)
    return all(annotations.get(name) == text for name, text in change.items())


def _revision(
    part: ObjectRole, annotations: Mapping[str, str], key: str
) -> Revision | None:
    stored = stored_keys(part, annotations).get(key)
    return stored and stored.revision
