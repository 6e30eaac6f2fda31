"""Tests for parsing the `zookeeper` and `exhibitor` configuration sections."""

from typing import Any

import pytest

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.dcs.options import DCSSection
from regnal.bridges.dcs.zookeeper.exhibitor import exhibitor_settings, parse_servers
from regnal.bridges.dcs.zookeeper.options import zookeeper_settings


@pytest.mark.parametrize(
    ("hosts", "servers", "root"),
    [
        (["zk1:2181", "zk2:2182"], ["zk1:2181", "zk2:2182"], ""),
        ("zk1, zk2:2182", ["zk1:2181", "zk2:2182"], ""),
        ("'zk1:1','zk2:2'", ["zk1:1", "zk2:2"], ""),
        (["[fd00::1]:2181", "[fd00::2]"], ["[fd00::1]:2181", "[fd00::2]:2181"], ""),
        ("zk1:2181,zk2:2181/apps/db", ["zk1:2181", "zk2:2181"], "/apps/db"),
        (["zk1", "/apps/"], ["zk1:2181"], "/apps"),
    ],
)
def test_hosts_are_parsed_in_every_notation(
    hosts: Any, servers: list[str], root: str
) -> None:
    settings = zookeeper_settings({"hosts": hosts})
    assert [str(server) for server in settings.servers] == servers
    assert settings.root == root


@pytest.mark.parametrize(
    ("options", "expected_text"),
    [
        ({}, "zookeeper.hosts"),
        ({"hosts": ["zk:port"]}, "zookeeper.hosts: 'zk:port'"),
        ({"hosts": ["http://zk:1"]}, "zookeeper.hosts"),
        ({"use_ssl": "perhaps"}, "zookeeper.use_ssl"),
        ({"use_ssl": True, "cacert": "/no/file"}, "zookeeper.cacert: '/no/file'"),
        ({"use_ssl": True, "cert": "/no/file"}, "zookeeper.cert: '/no/file'"),
        ({"set_acls": ["CN=a"]}, "zookeeper.set_acls"),
        ({"set_acls": {"CN=a": ["EAT"]}}, "zookeeper.set_acls.CN=a: 'EAT'"),
        ({"auth_data": "digest"}, "zookeeper.auth_data"),
        ({"auth_data": {"sasl": "me"}}, "zookeeper.auth_data.sasl"),
    ],
)
def test_a_wrong_option_is_named(options: dict[str, Any], expected_text: str) -> None:
    with pytest.raises(DCSMisconfigured) as raised:
        zookeeper_settings({"hosts": ["zk"]} | options if options else {})
    assert str(raised.value).startswith(expected_text)


def test_credentials_are_not_shown() -> None:
    with pytest.raises(DCSMisconfigured) as raised:
        zookeeper_settings({"hosts": ["zk"], "auth_data": {"sasl": "mysecret"}})
    assert "mysecret" not in str(raised.value)
    settings = zookeeper_settings(
        {"hosts": ["zk"], "auth_data": {"digest": "me:mysecret"}}
    )
    assert settings.auth == (("digest", "me:mysecret"),)
    assert "mysecret" not in repr(settings)


@pytest.mark.parametrize(
    ("body", "servers"),
    [
        (b'{"servers": ["a", "b"], "port": 2182}', ["a:2182", "b:2182"]),
        (b'{"servers": ["a"]}', ["a:2181"]),
        (b'{"servers": [], "port": 2181}', []),
        (b'{"servers": "a"}', []),
        (b'["a"]', []),
        (b"<html>", []),
    ],
)
def test_exhibitor_response_is_parsed(body: bytes, servers: list[str]) -> None:
    assert [str(server) for server in parse_servers(body)] == servers


def test_exhibitor_requires_hosts_and_a_port() -> None:
    settings = exhibitor_settings(
        DCSSection("exhibitor", {"hosts": "a, b", "port": 8080})
    )
    assert [str(server) for server in settings.servers] == ["a:8080", "b:8080"]
    for options, expected_text in (
        ({}, "exhibitor.hosts"),
        ({"port": 0}, "exhibitor.port"),
    ):
        hosts = {"hosts": "a"} if options else {}
        with pytest.raises(DCSMisconfigured, match=expected_text):
            exhibitor_settings(DCSSection("exhibitor", hosts | options))
