"""A real Kubernetes API server on the loopback interface, backed by etcd, and its controller manager.

Pods exist as a StatefulSet would create them, but nothing runs them. Regnal uses the
service account of deploy/kubernetes/account.yml, with exactly its permissions.
"""

import contextlib
import json
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import pytest
import yaml

from regnal.bridges.tls_client import create_client_context
from tests.servers.certificates import make_certificates
from tests.servers.etcd import BINARY as ETCD
from tests.servers.etcd import EtcdCluster
from tests.servers.kubeconfig import CONTEXT, kubeconfig
from tests.servers.ports import free_port
from tests.servers.processes import ServerProcess
from tests.servers.programs import find_program
from tests.waiting import TIMEOUT, wait_for

BINARY = find_program("kube-apiserver")
CONTROLLER_MANAGER = find_program("kube-controller-manager")

needs_kubernetes = pytest.mark.skipif(
    None in (BINARY, CONTROLLER_MANAGER, ETCD), reason="no kube-apiserver is installed"
)

MANIFEST = Path(__file__).parents[2] / "deploy/kubernetes/account.yml"
ADMINISTRATOR = "administrators-token"
LABELS = {"application": "regnal"}

API_PREFIXES = {
    "Role": "/apis/rbac.authorization.k8s.io/v1",
    "RoleBinding": "/apis/rbac.authorization.k8s.io/v1",
}
"""API prefixes by kind. The default is /api/v1."""


class KubernetesCluster(ServerProcess):
    """A Kubernetes API server with its etcd. Process operations apply to the API
    server.
    """

    def __init__(
        self,
        folder: Path,
        address: str = "127.0.0.1",
        *,
        command_prefix: Sequence[str] = (),
        etcd_urls: Sequence[str] = (),
    ) -> None:
        """The API server listens on `address`, and advertises it unless it is
        127.0.0.1. With `etcd_urls`, it has no etcd of its own; call `start` and `kill` then.
        """
        assert BINARY is not None, "guard the test with needs_kubernetes"
        self._address = address
        self.port = free_port()
        self.url = f"https://{address}:{self.port}"
        self.log = folder / "kube-apiserver.log"
        self.certificates = make_certificates(
            folder, is_strict=True, addresses=("127.0.0.1", address)
        )
        self._command_prefix, self._etcd_urls = command_prefix, etcd_urls
        self._folder = folder
        self._etcd = EtcdCluster(folder, size=1)
        self._tls = create_client_context(str(self.certificates.ca))

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as cleanup:
            cleanup.push(self)
            self._etcd.__enter__()
            self.start()
            self.wait_until_ready()
            cleanup.pop_all()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.kill()
        self._etcd.__exit__(kind, error, trace)

    def start(self) -> None:
        """Start or restart the API server, keeping its data."""
        tokens = self._folder / "tokens.csv"
        tokens.write_text(f'{ADMINISTRATOR},administrator,1,"system:masters"\n')
        certificate, key = self.certificates.server
        # The reconciler would reject a loopback address.
        reconciler = "none" if self._address == "127.0.0.1" else "lease"
        command = [
            *self._command_prefix,
            str(BINARY),
            f"--bind-address={self._address}",
            f"--advertise-address={self._address}",
            f"--endpoint-reconciler-type={reconciler}",
            f"--secure-port={self.port}",
            f"--etcd-servers={','.join(self._etcd_urls) or self._etcd.servers[0].url}",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
            "--service-cluster-ip-range=10.96.0.0/24",
        ]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def wait_until_ready(self) -> None:
        assert self.process is not None
        end = time.monotonic() + TIMEOUT
        while True:
            try:
                self.request_as_admin("GET", "/readyz")
                return
            except OSError:
                words = self.log.read_text()[-2000:]
                assert self.process.poll() is None, words
                assert time.monotonic() < end, f"the API server is not ready: {words}"
                time.sleep(0.1)

    @contextlib.contextmanager
    def controller_manager(self) -> Iterator[None]:
        """Run the controllers of Endpoints, and wait until they have deleted one without a Service.

        They look for such objects in all namespaces, but only when they start.
        """
        path = "/api/v1/namespaces/default/endpoints"
        self.request_as_admin("POST", path, {"metadata": {"name": "leftover"}})
        access = self._folder / "controller-manager.kubeconfig"
        access.write_text(kubeconfig(self.url, ADMINISTRATOR, self.certificates.ca))
        command = [
            *self._command_prefix,
            str(CONTROLLER_MANAGER),
            f"--kubeconfig={access}",
            "--controllers=endpoints-controller,endpointslice-mirroring-controller",
            "--leader-elect=false",
            "--secure-port=0",
        ]

        def is_deleted() -> bool:
            found = self.request_as_admin("GET", path)["items"]
            return all(one["metadata"]["name"] != "leftover" for one in found)

        manager = ServerProcess()
        with (self._folder / "kube-controller-manager.log").open("ab") as log:
            manager.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        try:
            wait_for("the deletion of the leftover Endpoints", is_deleted)
            yield
        finally:
            manager.kill()

    def account(self, namespace: str, *, use_endpoints: bool = False) -> ServiceAccount:
        """Create an account in a new namespace, with the permissions for
        `use_endpoints` if set.
        """
        self.request_as_admin(
            "POST", "/api/v1/namespaces", {"metadata": {"name": namespace}}
        )
        return ServiceAccount(self, namespace, use_endpoints)

    def request_as_admin(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request as the administrator. Raises urllib.error.HTTPError."""
        request = urllib.request.Request(self.url + path, method=method)
        request.add_header("Authorization", f"Bearer {ADMINISTRATOR}")
        if body is not None:
            request.data = json.dumps(body).encode()
            kind = "merge-patch+json" if method == "PATCH" else "json"
            request.add_header("Content-Type", f"application/{kind}")
        try:
            with urllib.request.urlopen(request, timeout=10, context=self._tls) as body:
                text = body.read()
        except urllib.error.HTTPError as error:
            error.close()
            raise
        return json.loads(text) if text.startswith(b"{") else text.decode()


class ServiceAccount:
    """The service account of the daemons, and their pods, in a namespace."""

    def __init__(
        self, cluster: KubernetesCluster, namespace: str, use_endpoints: bool
    ) -> None:
        self.cluster = cluster
        self.namespace = namespace
        self._use_endpoints = use_endpoints
        manifest = MANIFEST.read_text()
        if use_endpoints:
            manifest = manifest.replace("configmaps", "endpoints").replace("  # ", "  ")
        for each in yaml.safe_load_all(manifest):
            kind = each["kind"]
            prefix = API_PREFIXES.get(kind, "/api/v1")
            path = f"{prefix}/namespaces/{namespace}/{kind.lower()}s"
            cluster.request_as_admin("POST", path, each)
        self.token = self.new_token()

    def new_token(self) -> str:
        response = self.request_as_admin(
            "POST", "serviceaccounts/regnal/token", {"spec": {}}
        )
        token: str = response["status"]["token"]
        return token

    def allow_reading_api_endpoints(self) -> None:
        """Grant the permission that `bypass_api_service` needs."""
        prefix = f"{API_PREFIXES['Role']}/namespaces/default"
        name = {"name": f"{self.namespace}-sees-servers"}
        rule = {
            "apiGroups": [""],
            "resources": ["endpoints"],
            "resourceNames": ["kubernetes"],
            "verbs": ["get"],
        }
        self.cluster.request_as_admin(
            "POST", f"{prefix}/roles", {"metadata": name, "rules": [rule]}
        )
        binding = {
            "metadata": name,
            "roleRef": {
                "apiGroup": "rbac.authorization.k8s.io",
                "kind": "Role",
                **name,
            },
            "subjects": [
                {
                    "kind": "ServiceAccount",
                    "name": "regnal",
                    "namespace": self.namespace,
                }
            ],
        }
        self.cluster.request_as_admin("POST", f"{prefix}/rolebindings", binding)

    @property
    def servers(self) -> tuple[KubernetesCluster, ...]:
        return (self.cluster,)

    @property
    def kubeconfig(self) -> str:
        """A kubeconfig that authenticates as this account."""
        ca = self.cluster.certificates.ca
        return kubeconfig(self.cluster.url, self.token, ca)

    def section(self, member: str, scope: str = "demo") -> dict[str, Any]:
        """Create the member's pod and return its DCS section."""
        self.add_pod(member, {**LABELS, "cluster-name": scope})
        section: dict[str, Any] = {
            "context": CONTEXT,  # Patroni does not take the current one
            "namespace": self.namespace,
            "labels": LABELS,
        }
        if self._use_endpoints:
            section |= {"use_endpoints": True, "pod_ip": "10.0.0.7"}
        return section

    def add_pod(self, name: str, labels: Mapping[str, str]) -> None:
        """Create a pod with these labels, replacing a pod of the same name that has
        different labels.
        """
        try:
            current_labels = self.request_as_admin("GET", f"pods/{name}")["metadata"][
                "labels"
            ]
            if labels.items() <= current_labels.items():
                return
            self.request_as_admin("DELETE", f"pods/{name}", {"gracePeriodSeconds": 0})
        except urllib.error.HTTPError as error:
            if error.code != 404:
                raise
        container = {"name": "postgresql", "image": "regnal"}
        specification = {
            "hostname": name[:63],
            "subdomain": "postgresql",
            "serviceAccountName": "regnal",
            "containers": [container],
        }
        identity = {"statefulset.kubernetes.io/pod-name": name[:63]}
        metadata = {"name": name, "labels": {**labels, **identity}}
        self.request_as_admin(
            "POST", "pods", {"metadata": metadata, "spec": specification}
        )

    def request_as_admin(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request in this namespace as the administrator. Raises
        urllib.error.HTTPError.
        """
        full_path = f"/api/v1/namespaces/{self.namespace}/{path}"
        return self.cluster.request_as_admin(method, full_path, body)
