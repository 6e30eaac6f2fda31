"""Regnal knows every option that the installed Patroni's validator declares."""

import subprocess
from pathlib import Path

import pytest

from regnal.bridges.schema.types import Items, Node, Section
from regnal.configuration.schema import LOCAL_SCHEMA
from tests.contract.product import find_patroni

pytestmark = pytest.mark.heavy

PASSED_ON = (
    "postgresql.parameters.",
    "bootstrap.dcs.postgresql.parameters.",
    "kubernetes.ports.*.",
)
"""The sections whose keys Regnal passes to another program without declaring them."""


def is_declared(option: str) -> bool:
    """Return True if the schema names the option.

    A section's `others` does not count: `postgresql` takes any unknown key for the name of a
    replica creation method.
    """
    node: Node = LOCAL_SCHEMA
    for name in option.split("."):
        if isinstance(node, Items) and name == "*":
            node = node.item
        elif isinstance(node, Section) and name in node.entries:
            node = node.entries[name]
        else:
            return False
    return True


def test_every_option_of_patroni_is_declared() -> None:
    programs = find_patroni()
    if programs is None:
        pytest.skip("Patroni is not installed; run `make servers`")
    script = Path(__file__).with_name("validator_options.py")
    options = subprocess.check_output(
        [programs / "python", "-I", script], text=True
    ).split()
    # One option in each kind of container shows that the script still finds them.
    assert {
        "name",
        "restapi.listen",
        "etcd3.hosts",
        "bootstrap.dcs.ttl",
        "kubernetes.ports.*.port",
    } <= set(options)
    assert [
        option
        for option in options
        if not option.startswith(PASSED_ON) and not is_declared(option)
    ] == []
