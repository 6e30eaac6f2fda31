"""Selecting the DCS backend by its configuration section."""

import json
import subprocess
import sys
import tomllib
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.backend import BackendModule
from regnal.bridges.dcs.interface import DCS, DCSMisconfigured
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.runtime import open_dcs as open_dcs_module
from regnal.runtime.open_dcs import open_dcs

BRIDGES = {name: dcs.bridge for name, dcs in DCS_TYPES.items()}

KUBECONFIG = """
current-context: a
contexts: [{name: a, context: {cluster: a, user: a}}]
clusters: [{name: a, cluster: {server: "https://127.0.0.1:1"}}]
users: [{name: a, user: {token: b}}]
"""


def open_section(section: str | None, options: dict[str, Any]) -> DCS:
    return open_dcs(
        section, options, namespace="service", scope="demo", member="a", ttl=30.0
    )


@pytest.mark.parametrize("section", ["mongodb", None, ""])
def test_an_unknown_section_lists_the_known_ones(section: str | None) -> None:
    with pytest.raises(DCSMisconfigured) as problem:
        open_section(section, {})
    assert all(name in str(problem.value) for name in BRIDGES)


@pytest.mark.heavy
@pytest.mark.parametrize("section", sorted(BRIDGES))
def test_only_the_chosen_dcs_backend_is_imported(
    section: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "kubeconfig").write_text(KUBECONFIG)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    options: dict[str, dict[str, Any]] = {
        "etcd": {"host": "127.0.0.1:1"},
        "etcd3": {"host": "127.0.0.1:1"},
        "exhibitor": {"hosts": ["127.0.0.1"]},
        "kubernetes": {"labels": {"application": "regnal"}},
        "nats_kv": {"servers": ["127.0.0.1:1"]},
        "raft": {"partner_addrs": ["127.0.0.1:1"]},
        "zookeeper": {"hosts": ["127.0.0.1:1"]},
    }
    program = f"""
import json, sys
from regnal.runtime.open_dcs import open_dcs
open_dcs({section!r}, {options.get(section, {})!r}, namespace="service",
    scope="demo", member="a", ttl=30.0).close()
print(json.dumps(sorted(sys.modules)))
"""
    result = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )
    loaded = json.loads(result.stdout)
    others = {bridge.module for name, bridge in BRIDGES.items() if name != section}
    assert BRIDGES[section].module in loaded
    assert others.isdisjoint(loaded)
    if section != "raft":
        assert "pysyncobj" not in loaded


def test_a_missing_library_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    bridge = BackendModule("nowhere", "raft", ("no_such_library",))
    backends = {"raft": replace(DCS_TYPES["raft"], bridge=bridge)}
    monkeypatch.setattr(open_dcs_module, "DCS_TYPES", backends)
    with pytest.raises(DCSMisconfigured, match=r"-m pip install .*'pysyncobj[<>]"):
        open_section("raft", {"partner_addrs": ["127.0.0.1:1"]})


@pytest.mark.parametrize(
    ("options", "expected_text"),
    [
        pytest.param({}, "etcd3: no etcd address is configured", id="nowhere"),
        pytest.param({"protocol": "ftp", "host": "h"}, "etcd3.protocol", id="protocol"),
        pytest.param({"hosts": {"a": 1}}, "etcd3.hosts", id="hosts not a list"),
        pytest.param({"host": "h:port"}, "etcd3.hosts", id="invalid port"),
        pytest.param({"url": "ftp://h:2379"}, "etcd3.url", id="invalid url"),
        pytest.param({"host": "h", "cacert": "/no/file"}, "etcd3.cacert", id="no ca"),
        pytest.param({"host": "h", "cert": "/no/file"}, "etcd3.cert", id="no cert"),
        pytest.param({"host": "h", "use_proxies": "maybe"}, "use_proxies", id="flag"),
    ],
)
def test_wrong_options_are_named(options: dict[str, Any], expected_text: str) -> None:
    with pytest.raises(DCSMisconfigured) as problem:
        open_section("etcd3", options)
    assert expected_text in str(problem.value)


def test_a_secret_in_a_url_is_not_repeated() -> None:
    with pytest.raises(DCSMisconfigured) as problem:
        open_section("etcd3", {"url": "ftp://me:secret@host:2379"})
    assert "secret" not in str(problem.value)


@pytest.mark.parametrize("section", sorted(BRIDGES))
def test_every_dcs_backend_has_a_package_extra(section: str) -> None:
    project = tomllib.loads(Path("pyproject.toml").read_text())["project"]
    assert BRIDGES[section].extra in project["optional-dependencies"]
