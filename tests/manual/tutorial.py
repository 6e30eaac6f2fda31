"""Set up the cluster and the client of docs/start.md with the commands of that page."""

import re
import subprocess
from pathlib import Path

from tests.manual.machines import Machine, MachineGroup, on_all
from tests.pages import blocks_under
from tests.waiting import wait_for

LIST = "regnalctl -c /etc/regnal/regnal.yml list"


def build_package(checkout: Path, folder: Path) -> Path:
    subprocess.run([checkout / "tools" / "build-packages", folder], check=True)
    (package,) = folder.glob("regnal_*.deb")
    return package


def members(group: MachineGroup) -> list[Machine]:
    return [group.machines[name] for name in ("pg1", "pg2", "pg3")]


def set_up(group: MachineGroup) -> None:
    """Run steps 1 to 4 of the tutorial. The client also serves as the build machine."""
    _, packages = blocks_under("start.md", "1. Packages")
    restart, health = blocks_under("start.md", "2. The etcd cluster")
    (etcd,) = blocks_under("start.md", "2. The etcd cluster", "ini")
    (file,) = blocks_under("start.md", "3. The configuration", "yaml")
    for password in ("change-me-1", "change-me-2"):
        file = file.replace("#FIXME", password, 1)
    owner, check = blocks_under("start.md", "3. The configuration")
    first, *others = members(group)
    on_all(members(group), lambda member: member.run(packages))
    install_certificates(group, blocks_under("start.md", "Certificates")[0])
    for member in members(group):
        member.write("/etc/default/etcd", etcd_of(member, group.localize(etcd)))
    on_all(members(group), lambda member: member.run(restart))
    assert first.run(group.localize(health)).count("is healthy") == len(members(group))
    for member in members(group):
        configuration = configuration_of(member, group.localize(file))
        member.write("/etc/regnal/regnal.yml", configuration)
        member.run(owner)
        assert member.run(check) == ""
    enable, listing = blocks_under("start.md", "4. The service")
    first.run(enable)
    for member in others:
        member.run(enable)
    wait_for("the standbys", lambda: first.run(listing).count("streaming") == 2)
    on_all(members(group), lambda member: member.run("systemctl enable etcd"))


def install_certificates(group: MachineGroup, make: str) -> None:
    build_host = group.machines["client"]
    build_host.run(group.localize(make).replace("./dist/", "/tmp/"))
    output_dir = build_host.root / "root" / "certificates"
    build_host.write("/etc/ssl/regnal.crt", (output_dir / "authority.crt").read_text())
    for member in members(group):
        member.receive(output_dir / f"{member.name}.tar")
        member.run(blocks_under("start.md", "Certificates")[1])


def etcd_of(member: Machine, text: str) -> str:
    """Adapt the name and the four URL lines of the etcd configuration to this member."""
    text = re.sub(r"^ETCD_NAME=pg1", f"ETCD_NAME={member.name}", text, flags=re.M)
    return re.sub(r"(_URLS=https://)[\d.]+", rf"\g<1>{member.address}", text)


def configuration_of(member: Machine, text: str) -> str:
    """Adapt `name` and both `connect_address` values to this member."""
    text = re.sub(r"^name: pg1", f"name: {member.name}", text, flags=re.M)
    return re.sub(r"(connect_address: )[\d.]+", rf"\g<1>{member.address}", text)


def member_with_role(group: MachineGroup, role: str) -> Machine:
    """Wait until `regnalctl list` shows a member with this role, and return it."""
    found: list[str] = []

    def is_listed() -> bool:
        listed = any_member(group).run(LIST)
        found[:] = re.findall(rf"\| (\w+) +\|[^|]+\| {role} ", listed)
        return bool(found)

    wait_for(f"a {role}", is_listed)
    return group.machines[found[0]]


def leader(group: MachineGroup) -> Machine:
    return member_with_role(group, "Leader")


def any_member(group: MachineGroup) -> Machine:
    return next(member for member in members(group) if member.is_on)


def wait_until_complete(group: MachineGroup) -> None:
    listing = "regnalctl -c /etc/regnal/regnal.yml list"
    wait_for(
        "one leader and two standbys",
        lambda: (
            (listed := any_member(group).run(listing)).count("streaming") == 2
            and " Leader " in listed
        ),
    )


class Client:
    """The tutorial's client, which inserts one row per second until the context exits."""

    def __init__(self, group: MachineGroup, folder: Path) -> None:
        heading = "5. A client that finds the primary"
        account, connect, loop, *_ = blocks_under("start.md", heading)
        leader(group).run(account)
        client = group.machines["client"]
        self._output = folder / "rows"
        self._process = client.run_in_background(
            group.localize(connect + loop), self._output
        )
        self.is_writing()

    def is_writing(self, to: Machine | None = None) -> None:
        """Wait for a new row to be written, on the given member if there is one."""
        before = len(self._rows())
        wait_for(
            "rows",
            lambda: any(
                to is None or row.endswith(to.address) for row in self._rows()[before:]
            ),
        )

    def _rows(self) -> list[str]:
        return re.findall(r"^2.*\|.*$", self._output.read_text(), re.M)

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait()


def with_exports(text: str) -> str:
    """Prefix the commands with the variables that steps 2 and 4 export."""
    (etcdctl,) = re.findall(
        r"^export .*$", blocks_under("start.md", "2. The etcd cluster")[1], re.M
    )
    ctl = "export PATRONICTL_CONFIG_FILE=/etc/regnal/regnal.yml"
    return f"{etcdctl}\n{ctl}\n{text}"
