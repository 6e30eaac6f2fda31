"""Run the manual's callback for a virtual IP address on the hosts of a lab.

The test machine has no `sudo` for the database user. The members' callback therefore only
queues its arguments, and a root process on each host runs the manual's script with them.
"""

import contextlib
import subprocess
from pathlib import Path

import yaml

from regnal.demo.cluster import DemoMember, Document
from tests.faults.lab import Lab
from tests.pages import blocks_under

RELAY = 'sudo() { "$@"; }; while read -r call; do set -- $call; eval "$0"; done'


def queue_callbacks(member: DemoMember, document: Document) -> None:
    script = member.directory / "vip.sh"
    _queue(member).touch()
    script.write_text(f'#!/bin/sh\necho "$@" >>{_queue(member)}\n')
    script.chmod(0o755)
    (text,) = blocks_under("applications.md", "Virtual IP address", "yaml")
    recipe = yaml.safe_load(text.replace("/etc/regnal/vip.sh", str(script)))
    document["postgresql"] |= recipe["postgresql"]
    document["postgresql"]["listen"] = f"0.0.0.0:{member.postgres_port}"
    document["bootstrap"]["pg_hba"] += [
        f"host {database} all 127.0.0.1/32 scram-sha-256"
        for database in ("all", "replication")
    ]


def run_callbacks(lab: Lab, script: str, cleanup: contextlib.ExitStack) -> None:
    for member in lab.scenario.members:
        calls = subprocess.Popen(
            ["tail", "-n1", "-f", _queue(member)], stdout=subprocess.PIPE
        )
        cleanup.enter_context(calls)
        relay = subprocess.Popen(
            [*lab.hosts[member.name].enter(), "sh", "-c", RELAY, script],
            stdin=calls.stdout,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        cleanup.enter_context(relay)
        cleanup.callback(calls.terminate)


def forget_address(member: DemoMember) -> None:
    """Remove the address from a host that has lost power, as its next boot would."""
    with _queue(member).open("a") as calls:
        calls.write("on_stop\n")


def _queue(member: DemoMember) -> Path:
    """A process that names the member's directory would be killed with the member."""
    return member.directory.with_suffix(".callbacks")
