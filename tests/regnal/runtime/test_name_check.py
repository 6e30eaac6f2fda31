"""The checks for a duplicate member name, at startup and afterward."""

from pathlib import Path

import pytest

from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.runtime import daemon
from regnal.runtime.namesakes import NamesakeDetector
from tests.actors.builders import configured, member, view


def test_a_slow_dcs_gets_retry_timeout_unless_postgres_is_running(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P-ELEC-14"""
    assert daemon.name_check_timeout(tmp_path, ReadTimeout(20)) == 20
    monkeypatch.setattr(daemon, "find_postmaster", lambda data_dir: object())
    assert daemon.name_check_timeout(tmp_path, ReadTimeout(20)) == 3


def exits(own_url: str, *keys: tuple[str, str]) -> bool:
    settings = configured().settings.model_copy(update={"api_url": own_url})
    messages: list[str] = []
    detector = NamesakeDetector(settings, messages.append)
    for url, role in keys:
        detector.observe(view(member(settings.name, api_url=url, role=role, hlc="1")))
    return bool(messages)


@pytest.mark.parametrize(
    ("role_of_a", "exiting"), [("replica", ["a"]), ("primary", ["b"])]
)
def test_one_of_two_daemons_with_the_same_name_exits(role_of_a, exiting) -> None:
    keys = [("a", role_of_a), ("b", "replica")] * 4
    assert [url for url in "ab" if exits(url, *keys)] == exiting


def test_key_of_an_earlier_run_at_another_address_is_no_conflict() -> None:
    own, earlier = ("a", "replica"), ("b", "replica")
    assert not exits("a", *[earlier] * 5, own, *[earlier] * 5, own)


def test_regnal_exits_if_its_namesake_is_patroni():
    settings = configured().settings.model_copy(update={"api_url": "a"})
    messages = []
    detector = NamesakeDetector(settings, messages.append)
    for _ in range(3):
        detector.observe(view(member(settings.name, api_url="a", role="primary")))
        detector.observe(view(member(settings.name, api_url="b")))
    assert messages
