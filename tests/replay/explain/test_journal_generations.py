"""An observer's journal and a later daemon's journal form one cluster history."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from regnal.replay.explain.investigation import Investigation, NoSuchIncident
from regnal.replay.explain.journal_generations import CombinedInvestigation
from regnal.replay.sources.journal_set import open_journals

TESTS = Path(__file__).parents[2]
OBSERVER_JOURNALS = TESTS / "data" / "observed" / "host_lost.tar.gz"
DAEMON_JOURNALS = TESTS / "journals" / "0.1.0-demo"


@pytest.fixture(scope="module")
def generations() -> Iterator[CombinedInvestigation]:
    with ExitStack() as stack:
        cases = [
            stack.enter_context(open_journals([str(path)]))
            for path in (OBSERVER_JOURNALS, DAEMON_JOURNALS)
        ]
        past, now = (
            Investigation({one.member: one.directory for one in case.journals})
            for case in cases
        )
        yield CombinedInvestigation(past, now)


@pytest.mark.slow
def test_incidents_are_numbered_across_observer_and_daemon_journals(
    generations: CombinedInvestigation,
) -> None:
    names = [one.name for one in generations.list_incidents()]
    assert names[:2] == ["write-a-10", "reign-10"]
    assert len(names) > 2
    found = [
        generations.build_report(generations.find(str(number + 1))).name
        for number in range(len(names))
    ]
    assert found == names


@pytest.mark.slow
def test_incidents_are_found_by_name_and_the_latest_is_the_daemons(
    generations: CombinedInvestigation,
) -> None:
    assert generations.build_report(generations.find("write-a-10")).former == "a"
    assert generations.build_report(generations.find("latest")).former.startswith("pg")
    with pytest.raises(NoSuchIncident):
        generations.find("reign-999")
