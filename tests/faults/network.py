"""Test hosts as network namespaces on a bridge, which can be disconnected individually.

Packets are dropped by sending them to an unused MAC address. This needs no firewall,
reports no error, and affects one direction only. The test process can reach every host
that is not unplugged. Faults that affect only one protocol or port need nftables.
"""

import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterable
from itertools import count
from pathlib import Path
from types import TracebackType
from typing import Self

import pytest

from regnal.demo.binaries import User
from regnal.demo.cluster import DemoHost
from tests.faults.packet_loss import LossyLink
from tests.waiting import wait_for

UNUSED_MAC = "02:00:00:00:00:01"
"""A MAC address that no test host has."""

SITE_DELAY_MS = 10
"""The one-way delay between two sites. The test process is halfway between them."""

DEVICE = "eth0"
_numbers = count()


def _can_create_namespaces() -> bool:
    if os.geteuid() != 0 or shutil.which("ip") is None:
        return False
    name = f"regnal-try-{os.getpid()}"
    result = subprocess.run(
        ["ip", "netns", "add", name], capture_output=True, check=False
    )
    subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
    return result.returncode == 0


needs_namespaces = pytest.mark.skipif(
    not _can_create_namespaces(),
    reason="network namespaces need root, iproute2 and kernel support",
)

needs_wirefilter = pytest.mark.skipif(
    not (shutil.which("vde_switch") and shutil.which("wirefilter")),
    reason="delayed links need vde-switch and vde-wirefilter",
)


class NetworkHost:
    """One namespace with one address."""

    def __init__(self, name: str, namespace: str, address: str, outside: str) -> None:
        self.name = name
        self.address = address
        self._namespace = namespace
        self.namespace_file = Path("/run/netns", namespace)
        self._outside = outside
        """The bridge's end of the veth pair."""

        self._loss: LossyLink | None = None
        self._has_firewall = False

    def host(self, user: User) -> DemoHost:
        """Return this host for a demo cluster member that runs as `user`."""
        return DemoHost(self.address, self.enter(user))

    def enter(self, user: User | None = None) -> tuple[str, ...]:
        """Return the command prefix that runs a program in this namespace."""
        user_options: tuple[str, ...] = ()
        if user is not None and user.uid is not None:
            user_options = ("--setuid", str(user.uid), "--setgid", str(user.gid))
        return ("nsenter", f"--net={self.namespace_file}", *user_options, "--")

    def drop_packets_to(self, *others: NetworkHost) -> None:
        """Drop all packets from this host to the given hosts."""
        for other in others:
            self._ip(
                "neigh", "replace", other.address, "lladdr", UNUSED_MAC, "dev", DEVICE
            )

    def drop_incoming(self, match: str) -> None:
        """Drop the received packets that match this nftables expression."""
        self._add_rule("filter", "input", f"{match} drop")

    def drop_outgoing(self, match: str) -> None:
        """Drop the TCP packets that match, before they leave. A UDP sender would get an
        error.
        """
        self._add_rule("filter", "output", f"{match} drop")

    def translate_udp(self) -> None:
        """Give outgoing UDP flows another source address and a random source port."""
        prefix, _, number = self.address.rpartition(".")
        public = f"{prefix}.{100 + int(number)}"
        self._ip("addr", "replace", f"{public}/24", "dev", DEVICE)
        rule = f"oif {DEVICE} meta l4proto udp snat to {public}:40000-50000 random"
        self._add_rule("nat", "postrouting", rule)

    def _add_rule(self, kind: str, hook: str, rule: str) -> None:
        self._has_firewall = True
        chain = f"chain {hook} {{ type {kind} hook {hook} priority 0; {rule}; }}"
        _run(*self.enter(), "nft", f"table ip faults {{ {chain}; }}")

    def start_packet_loss(self, fraction: float) -> None:
        """Drop this fraction of the packets that this host sends."""
        self.stop_packet_loss()
        self._loss = LossyLink(self._outside, fraction)

    def stop_packet_loss(self) -> None:
        if self._loss is not None:
            self._loss.close()
            self._loss = None

    def unplug(self) -> None:
        """Silently disconnect this host in both directions."""
        _run("ip", "link", "set", self._outside, "down")

    def heal(self, others: Iterable[NetworkHost]) -> None:
        """Restore this host's connectivity."""
        self.stop_packet_loss()
        if self._has_firewall:
            _run(*self.enter(), "nft", "flush ruleset")
            self._has_firewall = False
        _run("ip", "link", "set", self._outside, "up")
        for other in others:
            with contextlib.suppress(subprocess.CalledProcessError):
                self._ip("neigh", "del", other.address, "dev", DEVICE)

    def _ip(self, *arguments: str) -> None:
        _run("ip", "-n", self._namespace, *arguments)


class NetworkSite:
    """A bridge with a delayed uplink. A fault affects all its hosts at the same time.

    wirefilter delays the packets, because not every kernel has netem.
    """

    def __init__(self, tag: str, backbone: str, cleanup: contextlib.ExitStack) -> None:
        self.hosts: list[NetworkHost] = []
        self.bridge, inner, self._uplink = f"rs{tag}", f"rt{tag}", f"ru{tag}"
        self._table = f"table bridge {self.bridge}"
        _run("ip", "link", "add", self.bridge, "up", "type", "bridge")
        cleanup.callback(_run, "ip", "link", "del", self.bridge, check=False)
        for tap, bridge in ((inner, self.bridge), (self._uplink, backbone)):
            _run("ip", "tuntap", "add", tap, "mode", "tap")
            cleanup.callback(_run, "ip", "link", "del", tap, check=False)
            _run("ip", "link", "set", tap, "master", bridge, "up")
        cleanup.callback(self.heal)

        def start(*command: str) -> None:
            # Both programs exit when their standard input is closed.
            process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.STDOUT,
            )
            cleanup.enter_context(process)
            cleanup.callback(process.terminate)

        hub = Path(cleanup.enter_context(tempfile.TemporaryDirectory())) / "hub"
        start("vde_switch", "--hub", "--tap", inner, "--sock", str(hub))
        wait_for("vde_switch", lambda: _is_listening(hub / "ctl"))
        delay = str(SITE_DELAY_MS / 2)
        start("wirefilter", "-v", f"{hub}:tap://{self._uplink}", "-d", delay)
        carrier = Path("/sys/class/net", self._uplink, "carrier")
        wait_for("wirefilter", lambda: carrier.read_text() == "1\n")

    def isolate(self) -> None:
        """Disconnect this site from the others. The test process still reaches it."""
        self._drop_in("forward")

    def unplug(self) -> None:
        """Disconnect this site from the others and from the test process."""
        self._drop_in("forward", "input", "output")

    def _drop_in(self, *hooks: str) -> None:
        rules = f"iifname {self._uplink} drop; oifname {self._uplink} drop;"
        chains = " ".join(
            f"chain {hook} {{ type filter hook {hook} priority 0; {rules} }};"
            for hook in hooks
        )
        _run("nft", f"{self._table} {{ {chains} }}")

    def heal(self) -> None:
        _run("nft", f"add {self._table}; delete {self._table}")


class Network:
    """A bridge with hosts. Leaving the context removes all of them."""

    def __init__(self) -> None:
        number = next(_numbers)
        self._tag = f"{os.getpid() % 100000}n{number}"
        self._prefix = _free_prefix(number)
        self._bridge = f"rb{self._tag}"
        self._site_cleanup = contextlib.ExitStack()
        self.hosts: list[NetworkHost] = []
        self.sites: dict[str, NetworkSite] = {}

    @property
    def subnet(self) -> str:
        return f"{self._prefix}.0/24"

    def __enter__(self) -> Self:
        _run("ip", "link", "add", self._bridge, "type", "bridge")
        _run("ip", "addr", "add", f"{self._prefix}.254/24", "dev", self._bridge)
        _run("ip", "link", "set", self._bridge, "up")
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for host in self.hosts:
            _run("ip", "netns", "del", host._namespace, check=False)
        _run("ip", "link", "del", self._bridge, check=False)
        self._site_cleanup.close()

    def add(self, name: str) -> NetworkHost:
        """Add a host to the bridge."""
        number = len(self.hosts) + 1
        namespace = f"regnal-{self._tag}-{name}"
        inside, outside = f"ri{self._tag}x{number}", f"ro{self._tag}x{number}"
        address = f"{self._prefix}.{number}"
        _run("ip", "netns", "add", namespace)
        host = NetworkHost(name, namespace, address, outside)
        self.hosts.append(host)
        _run("ip", "link", "add", outside, "type", "veth", "peer", "name", inside)
        _run("ip", "link", "set", inside, "netns", namespace)
        _run("ip", "link", "set", outside, "master", self._bridge, "up")
        inner = ("ip", "-n", namespace)
        _run(*inner, "link", "set", inside, "name", DEVICE)
        _run(*inner, "addr", "add", f"{address}/24", "dev", DEVICE)
        _run(*inner, "link", "set", DEVICE, "up")
        _run(*inner, "link", "set", "lo", "up")
        return host

    def move_to_site(self, host: NetworkHost, name: str) -> None:
        """Connect the host to this site, which is created if necessary."""
        if name not in self.sites:
            tag = f"{self._tag}x{len(self.sites)}"
            self.sites[name] = NetworkSite(tag, self._bridge, self._site_cleanup)
        self.sites[name].hosts.append(host)
        _run("ip", "link", "set", host._outside, "master", self.sites[name].bridge)

    def cut(self, host: NetworkHost, *others: NetworkHost) -> None:
        """Drop packets in both directions between `host` and each of `others`."""
        host.drop_packets_to(*others)
        for other in others:
            other.drop_packets_to(host)

    def heal(self) -> None:
        for site in self.sites.values():
            site.heal()
        for host in self.hosts:
            host.heal(other for other in self.hosts if other is not host)


def _is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


def _free_prefix(number: int) -> str:
    """Return a /24 prefix for which this machine has no route yet."""
    routes = subprocess.run(
        ["ip", "route"], capture_output=True, text=True, check=True
    ).stdout
    for attempt in range(250):
        prefix = f"10.{200 + number % 50}.{(os.getpid() + attempt) % 250}"
        if f"{prefix}.0/24" not in routes:
            return prefix
    raise AssertionError("no free subnet was found")


def _run(*arguments: str, check: bool = True) -> None:
    done = subprocess.run(arguments, capture_output=True, text=True, check=False)
    if check and done.returncode != 0:
        raise subprocess.CalledProcessError(
            done.returncode, arguments, done.stdout, done.stderr
        )
