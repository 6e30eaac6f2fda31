"""`regnal doctor` suggests a shorter lease based on the DCS pauses in the journal."""

import json
from pathlib import Path

import pytest

from regnal.cli.doctor.stalls import DAY, PauseHistory, check_lease_length, read_pauses
from regnal.configuration.source import ConfigurationSource
from regnal.messages.cluster import StoreUnreachable
from tests.journal.member_writer import OPTIONS, speaking
from tests.regnal.configuration.builders import document


@pytest.mark.parametrize(
    ("pauses", "dynamic", "lease"),
    [
        pytest.param(PauseHistory(14 * DAY, (0.5, 3.9)), {}, 8, id="short pauses"),
        pytest.param(PauseHistory(14 * DAY, ()), {}, 8, id="none"),
        pytest.param(PauseHistory(14 * DAY, (9.0,)), {}, 15, id="longer pause"),
        pytest.param(PauseHistory(14 * DAY, (14.0,)), {}, None, id="pause too long"),
        pytest.param(
            PauseHistory(14 * DAY, (600.0,)), {}, 8, id="pause longer than any lease"
        ),
        pytest.param(PauseHistory(DAY, ()), {}, None, id="too little history"),
        pytest.param(
            PauseHistory(14 * DAY, ()),
            {"synchronous_mode": "quorum"},
            None,
            id="synchronous",
        ),
    ],
)
def test_shortest_lease_that_survives_past_pauses_is_proposed(
    pauses: PauseHistory, dynamic: object, lease: int | None, tmp_path: Path
) -> None:
    file = tmp_path / "regnal.yml"
    file.write_text(json.dumps({**document(), "watchdog": {"mode": "off"}}))
    source = ConfigurationSource(file, {})
    source.load()
    findings = list(
        check_lease_length(pauses, source.merged_with(json.dumps(dynamic)).document)
    )
    assert len(findings) == (0 if lease is None else 1)
    assert all(f"fencing.lease: {lease} " in one.remedy for one in findings)


def test_pauses_are_found_in_the_journal(tmp_path: Path) -> None:
    with speaking(tmp_path, OPTIONS) as writer:
        unreachable = StoreUnreachable(error="no answer", unanswered_for=2.5)
        writer.dispatch(writer.emit(unreachable)[1])
    found = read_pauses(tmp_path)
    assert found.durations == (2.5,)
    assert found.period >= 0
    assert read_pauses(tmp_path / "none") == PauseHistory(0.0, ())
