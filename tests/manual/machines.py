"""Containers like the manual's hosts: each has systemd, a name, an address and a root shell.

Each is a systemd-nspawn container with a minimal Debian, on a private network. The first
machine's address replaces the manual's 10.0.0.11. Everything is removed afterward.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.faults.network import Network, NetworkHost, needs_namespaces
from tests.manual.debian import empty_debian
from tests.waiting import wait_for

needs_machines = (
    needs_namespaces,
    pytest.mark.skipif(
        not all(map(shutil.which, ("systemd-nspawn", "debootstrap", "dh"))),
        reason="needs systemd-container, debootstrap and debhelper",
    ),
)

# A container's systemd needs its own control group.
BOOT = """
name=$1
for groups in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
    [ -e "$groups/cgroup.procs" ] || continue
    mkdir -p "$groups/$name"
    echo $$ > "$groups/$name/cgroup.procs"
done
shift
exec systemd-nspawn --quiet --boot --register=no --keep-unit --console=pipe --machine="$name" --directory="$@"
"""
OVERLAY = "lowerdir={1},upperdir={0}/upper,workdir={0}/work"

ENVIRONMENT = {"HOME": "/root", "LANG": "C.UTF-8", "PATH": os.defpath + ":/usr/sbin"}


class Machine:
    """A machine that can be powered on and off, and keeps its disk until the test ends."""

    def __init__(
        self,
        name: str,
        host: NetworkHost,
        folder: Path,
        read_only_mounts: Sequence[Path],
    ) -> None:
        """`folder` holds the machine's disk. Its parent directory is shared by all machines."""
        self.name = name
        self._shared = folder.with_name("srv")
        self._read_only_mounts = read_only_mounts
        self.address = host.address
        self.root = folder / "root"
        self._host = host
        self._group = f"regnal-{os.getpid()}-{name}"
        self._console = folder / "console"
        self._process: subprocess.Popen[bytes] | None = None

    def switch_on(self) -> None:
        self._host.heal(())
        read_only_mounts = (f"--bind-ro={path}" for path in self._read_only_mounts)
        shared = f"--bind={self._shared}:/srv"
        python = f"--bind-ro={sys.base_prefix}:/opt/python"
        settings = (self._group, str(self.root), shared, python, *read_only_mounts)
        with self._console.open("ab") as console:
            self._process = subprocess.Popen(
                [*self._host.enter(), "sh", "-c", BOOT, "sh", *settings],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
            )
        wait_for(f"{self.name} to start", self._is_up)

    @property
    def is_on(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def lose_power(self) -> None:
        """Cut the power, without a shutdown."""
        self._host.unplug()
        if self._process is not None and self.is_on:
            os.kill(self._init_pid(), signal.SIGKILL)
            self._process.wait()

    def remove_cgroups(self) -> None:
        for groups in Path("/sys/fs/cgroup").glob(f"**/{self._group}"):
            wait_for(f"the end of {self.name}", lambda at=groups: _is_removed(at))

    def run(self, text: str) -> str:
        """Run the commands and return their output. Raise AssertionError if one fails."""
        done = subprocess.run(
            [*self._inside(), "bash", "-ec", text],
            env=ENVIRONMENT,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"{self.name}# {text}\n{done.stdout}"
        return done.stdout

    def run_in_background(self, text: str, output: Path) -> subprocess.Popen[bytes]:
        """Run the commands in a separate shell, in the background."""
        with output.open("wb") as file:
            return subprocess.Popen(
                [*self._inside(), "bash", "-c", text], env=ENVIRONMENT, stdout=file
            )

    def receive(self, file: Path) -> None:
        """Copy the file to the machine's private `/tmp`."""
        with file.open("rb") as content:
            command = [*self._inside(), "tee", f"/tmp/{file.name}"]
            subprocess.run(
                command, stdin=content, stdout=subprocess.DEVNULL, check=True
            )

    def write(self, path: str, text: str) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def _is_up(self) -> bool:
        assert self._process is not None
        assert self._process.poll() is None, self._console.read_text()
        with contextlib.suppress(AssertionError, IndexError):
            state = self.run("systemctl is-system-running || true").strip()
            return state in {"running", "degraded"}
        return False

    def _init_pid(self) -> int:
        """Return the machine's init process, whose exit terminates all its other processes."""
        assert self._process is not None
        pid = self._process.pid
        return int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])

    def _inside(self) -> list[str]:
        spaces = ("mount", "uts", "ipc", "net", "pid", "cgroup")
        options = [f"--{space}" for space in spaces]
        return [
            "nsenter",
            f"--target={self._init_pid()}",
            *options,
            "--root",
            "--wdns=/",
        ]


class MachineGroup:
    """All machines, and their network."""

    def __init__(self, network: Network, machines: Sequence[Machine]) -> None:
        self._network = network
        self.machines = {machine.name: machine for machine in machines}

    def localize(self, text: str) -> str:
        """Replace the manual's addresses with those of these machines."""
        prefix = self._network.subnet.removesuffix("0/24")
        return text.replace("10.0.0.1", prefix).replace("10.0.0.", prefix)


@contextlib.contextmanager
def site(
    folder: Path, *names: str, read_only_mounts: Sequence[Path] = ()
) -> Iterator[MachineGroup]:
    """Start the machines. Each can read the directories in `read_only_mounts` at their original paths,
    and all share `/srv`, as if it were on a file server."""
    debian = empty_debian()
    (folder / "srv").mkdir()
    with Network() as network, contextlib.ExitStack() as disks:
        machines = []
        for name in names:
            disk = folder / name
            disk.mkdir()
            disks.enter_context(_mounted("tmpfs", disk))
            for part in ("upper", "work", "root"):
                (disk / part).mkdir()
            layers = OVERLAY.format(disk, debian)
            disks.enter_context(_mounted("overlay", disk / "root", layers))
            machines.append(Machine(name, network.add(name), disk, read_only_mounts))
            machines[-1].write("/etc/hostname", name)
            python = disk / "root/usr/local/bin/python3.15"
            python.symlink_to("/opt/python/bin/python3.15")
        try:
            on_all(machines, Machine.switch_on)
            yield MachineGroup(network, machines)
        finally:
            for machine in machines:
                machine.lose_power()
                machine.remove_cgroups()


def on_all(machines: Sequence[Machine], what: Callable[[Machine], object]) -> None:
    """Run the commands on all of these machines concurrently."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(what, machines))


def _is_removed(groups: Path) -> bool:
    """Remove a control group, which is possible only after its last process has exited."""
    inner = sorted(path for path in groups.rglob("*") if path.is_dir())
    with contextlib.suppress(OSError):
        for group in (*reversed(inner), groups):
            group.rmdir()
    return not groups.exists()


@contextlib.contextmanager
def _mounted(kind: str, where: Path, options: str = "mode=755") -> Iterator[None]:
    subprocess.run(["mount", "-t", kind, kind, "-o", options, where], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", where], check=True)
