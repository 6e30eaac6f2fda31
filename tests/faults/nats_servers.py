"""NATS servers with JetStream on hosts of the lab network."""

import json

import urllib3

from regnal.demo.cluster import DemoMember, Document
from tests.faults.dcs_servers import CLIENT_PORT, PEER_PORT, DCSOnHosts
from tests.faults.network import NetworkHost
from tests.servers.nats import BINARY

MONITORING_PORT = 8222


class NatsOnHosts(DCSOnHosts):
    """Three servers with default timing. Their leader is that of the members' bucket."""

    section_name = "nats_kv"

    def section(self, member: DemoMember) -> Document:
        return {"servers": [f"nats://{url}" for url in self.urls]}

    def _command(self, host: NetworkHost) -> list[str]:
        configuration = {
            "server_name": host.name,
            "listen": f"{host.address}:{CLIENT_PORT}",
            "http": f"{host.address}:{MONITORING_PORT}",
            "jetstream": {"store_dir": str(self._folder / host.name)},
            "cluster": {
                "name": "lab",
                "listen": f"{host.address}:{PEER_PORT}",
                "routes": [f"nats://{one.address}:{PEER_PORT}" for one in self.hosts],
            },
            **self._settings,
        }
        file = self._folder / f"{host.name}.conf"
        file.write_text(json.dumps(configuration, indent=1))
        return [str(BINARY), f"--config={file}"]

    def _is_leader(self, host: NetworkHost) -> bool:
        url = f"http://{host.address}:{MONITORING_PORT}/jsz?streams=true"
        (account,) = urllib3.request("GET", url, timeout=5).json()["account_details"]
        (bucket,) = account["stream_detail"]
        return bool(bucket["cluster"].get("leader") == host.name)
