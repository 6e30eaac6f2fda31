"""TLS for the members of a lab, as the tutorial sets it up."""

import subprocess
import sys
import tarfile
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from regnal.demo.cluster import DemoMember, Document
from tests.faults.network import NetworkHost


@dataclass(frozen=True)
class Certificates:
    """One certificate that is valid for all members, in the lab's directory."""

    directory: Path

    @classmethod
    def create(cls, directory: Path, hosts: Iterable[NetworkHost]) -> Self:
        names = "lab=" + ",".join(host.address for host in hosts)
        command = [sys.executable, "-m", "regnal", "certificates", names]
        subprocess.run(command, cwd=directory, capture_output=True, check=True)
        with tarfile.open(directory / "certificates" / "lab.tar") as archive:
            archive.extractall(directory)
        return cls(directory)

    @property
    def authority(self) -> Path:
        return self.directory / "tls" / "authority.crt"

    def amend(self, member: DemoMember, document: Document) -> None:
        authority, own = str(self.authority), str(self.directory / "tls" / "host.pem")
        document["restapi"].update(
            certfile=own, cafile=authority, verify_client="optional"
        )
        document["ctl"] = {"cacert": authority, "certfile": own}
        document["postgresql"]["parameters"].update(
            ssl="on", ssl_cert_file=own, ssl_key_file=own
        )
