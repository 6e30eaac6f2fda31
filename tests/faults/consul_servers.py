"""Consul servers on the members' hosts of the lab network, each also the host's agent."""

import json

import urllib3

from regnal.demo.cluster import DemoMember, Document
from tests.faults.certificates import Certificates
from tests.faults.dcs_servers import CLIENT_PORT, ELECTION_PORT, PEER_PORT, DCSOnHosts
from tests.faults.network import NetworkHost
from tests.servers.consul import BINARY

GOSSIP_PORT = ELECTION_PORT


class ConsulOnHosts(DCSOnHosts):
    """Three servers with Consul's default timing. They need `Variation.COLOCATED_DCS`."""

    section_name = "consul"

    def section(self, member: DemoMember) -> Document:
        return {"host": f"{member.host}:{CLIENT_PORT}"}

    def _command(self, host: NetworkHost) -> list[str]:
        configuration = {
            "server": True,
            "bootstrap_expect": len(self.hosts),
            "node_name": host.name,
            "data_dir": str(self._folder / host.name),
            "bind_addr": host.address,
            "client_addr": host.address,
            "ports": {
                "http": CLIENT_PORT,
                "server": PEER_PORT,
                "serf_lan": GOSSIP_PORT,
            },
            "retry_join": [f"{one.address}:{GOSSIP_PORT}" for one in self.hosts],
            "retry_interval": "200ms",
            "disable_update_check": True,
            **self._settings,
        }
        file = self._folder / f"{host.name}.json"
        file.write_text(json.dumps(configuration))
        # The agents check the members' REST APIs, which may use TLS.
        trust = f"SSL_CERT_FILE={Certificates(self._folder.parent).authority}"
        return ["env", trust, str(BINARY), "agent", f"-config-file={file}"]

    def _is_leader(self, host: NetworkHost) -> bool:
        url = f"http://{host.address}:{CLIENT_PORT}/v1/status/leader"
        leader: str = urllib3.request("GET", url, timeout=5).json()
        return leader == f"{host.address}:{PEER_PORT}"
