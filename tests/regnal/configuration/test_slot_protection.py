"""If the options that protect slots cannot be read, every slot is left alone (SLOT-10)."""

from pathlib import Path

import pytest

from regnal.actors.slot_manager.desired import find_ignored
from tests.actors.builders import slot
from tests.regnal.configuration.builders import document, source

CDC = slot("cdc", type="logical", database="app", plugin="pgoutput")


@pytest.mark.parametrize(
    "invalid",
    [
        '{"slots": {"cdc": "logical"}}',
        '{"permanent_slots": "cdc"}',
        '{"ignore_slots": "cdc"}',
        '{"ignore_slots": ["cdc"]}',
        '{"member_slots_ttl": "two days"}',
        '{"postgresql": {"use_slots": "flase"}}',
        '{"postgresql": "use_slots: false"}',
    ],
)
def test_an_invalid_slot_option_protects_every_slot(
    invalid: str, tmp_path: Path
) -> None:
    configuration = source(document(), directory=tmp_path)
    configuration.load()
    effective = configuration.with_dynamic(invalid)
    assert find_ignored([CDC], effective.settings_to_apply)
    assert any("slots are not dropped" in warning for warning in effective.warnings)


def test_every_slot_is_protected_until_the_dynamic_configuration_is_known(
    tmp_path: Path,
) -> None:
    configuration = source(document(), directory=tmp_path)
    assert find_ignored([CDC], configuration.load().settings_to_apply)
    unrelated_mistake = '{"loop_wait": "many", "postgresql": {"use_pg_rewind": 7}}'
    assert not find_ignored(
        [CDC], configuration.with_dynamic(unrelated_mistake).settings_to_apply
    )
