"""The saved copy of the dynamic configuration is no evidence until the DCS confirms it."""

from pathlib import Path

from regnal.configuration.dynamic_cache_file import FILE_NAME
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope
from regnal.messages.settings import (
    ApplyDynamicConfiguration,
    ConfigurationApplied,
    KeepDynamicCopy,
    ReloadConfiguration,
)
from regnal.runtime.configuration_bridge import ConfigurationBridge
from regnal.runtime.options import daemon_postgres_options
from regnal.runtime.sd_notify import ServiceManager
from tests.actors.builders import envelope
from tests.regnal.configuration.builders import document, source

MODE_OFF = '{"synchronous_mode": false}'


class Outcomes:
    def __init__(self) -> None:
        self.applied: list[ConfigurationApplied] = []

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        assert isinstance(message, ConfigurationApplied)
        self.applied.append(message)


def test_synchronous_mode_is_known_to_be_off_only_from_the_dcs(tmp_path: Path) -> None:
    """SYNC-02: a reload before the confirmation keeps the standbys, and is repeated."""
    (tmp_path / FILE_NAME).write_text(MODE_OFF)
    local = document()
    local["postgresql"]["data_dir"] = str(tmp_path)
    given, outcomes, known = source(local, directory=tmp_path), Outcomes(), []
    bridge = ConfigurationBridge(
        given,
        given.load(),
        outcomes,
        lambda new: known.append(daemon_postgres_options(new).is_mode_known),
        ServiceManager(None),
    )
    confirm = ApplyDynamicConfiguration(document=MODE_OFF)

    bridge.start()
    for command in (ReloadConfiguration(), confirm, confirm, ReloadConfiguration()):
        bridge.perform(envelope(command))
    bridge.stop()

    assert all(one.dynamic == MODE_OFF for one in outcomes.applied)
    assert known == [False, False, True, True, True]
    assert [one.is_confirmed for one in outcomes.applied] == known
    reloads = [one.postgres_changed for one in outcomes.applied]
    assert reloads == [False, True, True, False, True]


def test_new_member_gets_the_last_valid_value_with_its_clone(tmp_path: Path) -> None:
    local = document(postgresql={"data_dir": str(tmp_path)})
    given, outcomes = source(local, directory=tmp_path), Outcomes()
    given.load()
    mistyped = '{"synchronous_mode_strict": "ture"}'
    bridge = ConfigurationBridge(
        given,
        given.with_dynamic(mistyped),
        outcomes,
        lambda _: None,
        ServiceManager(None),
    )
    (tmp_path / "global").mkdir()
    (tmp_path / "global/pg_control").touch()
    (tmp_path / FILE_NAME).write_text('{"synchronous_mode_strict": true}')

    bridge.start()
    bridge.perform(envelope(KeepDynamicCopy()))
    bridge.stop()

    before, after = outcomes.applied
    assert not before.settings.synchronous_mode_strict
    assert after.settings.synchronous_mode_strict
    assert (after.dynamic, after.is_confirmed) == (mistyped, True)
    assert "ture" not in (tmp_path / FILE_NAME).read_text()
