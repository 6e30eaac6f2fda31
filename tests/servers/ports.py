"""Ports for servers that a test starts."""

from regnal.demo.ports import free_ports


def free_port() -> int:
    """A port of the loopback that nobody uses, and that no other test gets."""
    return free_ports(1)[0]
