"""A Kubernetes API server on a host of the lab network. Each member's host stands for a pod."""

import contextlib
from pathlib import Path

from regnal.demo.cluster import DemoMember, Document
from tests.faults.dcs_servers import EtcdOnHosts
from tests.faults.network import NetworkHost
from tests.servers.kubeconfig import in_use
from tests.servers.kubernetes import KubernetesCluster


class KubernetesOnHosts(EtcdOnHosts):
    """One API server with three etcd servers, to which the faults of etcd apply."""

    section_name = "kubernetes"

    def __init__(
        self,
        folder: Path,
        hosts: list[NetworkHost],
        *,
        use_endpoints: bool,
        may_be_slow: bool,
    ) -> None:
        super().__init__(folder, hosts, may_be_slow=may_be_slow)
        self._use_endpoints = use_endpoints
        self._environment = contextlib.ExitStack()
        self.api = KubernetesCluster(
            folder,
            hosts[-1].address,
            command_prefix=hosts[-1].enter(),
            etcd_urls=[f"http://{url}" for url in self.urls],
        )

    def start(self) -> None:
        super().start()
        self.api.start()
        self.api.wait_until_ready()
        self.account = self.api.account("databases", use_endpoints=self._use_endpoints)
        self._environment.enter_context(in_use(self.account.kubeconfig))

    def section(self, member: DemoMember) -> Document:
        address = {"pod_ip": member.host} if self._use_endpoints else {}
        return self.account.section(member.name) | address

    def routed_to(self) -> set[str]:
        """Return the pods to which the primary's service sends new connections."""
        if not self._use_endpoints:
            pods = self.account.request_as_admin(
                "GET", "pods?labelSelector=role%3Dprimary"
            )
            return {pod["metadata"]["name"] for pod in pods["items"]}
        subsets = self.account.request_as_admin("GET", "endpoints/demo").get(
            "subsets", ()
        )
        return {
            one["targetRef"]["name"]
            for subset in subsets
            for one in subset["addresses"]
        }

    def clear_faults(self) -> None:
        super().clear_faults()
        if self.api.has_ended:
            self.api.start()

    def stop(self) -> None:
        self._environment.close()
        self.api.kill()
        super().stop()
