"""List the sockets on which a test host listens."""

import subprocess


def listening_sockets(host, protocol):
    """Return the local addresses for `tcp`, `udp` or `unix`."""
    command = [*host.enter(), "ss", "--no-header", "--listening", "--numeric"]
    lines = subprocess.check_output([*command, f"--{protocol}"], text=True).splitlines()
    return {line.split()[4 if protocol == "unix" else 3] for line in lines}
