"""Check that every journal written by a test replays identically with the current
actors.

Journals of the test process are replayed when the test ends, and those of a cluster
when it stops. A test that writes steps which no actor produced must be marked
`invented_steps`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from regnal.actors.registry import ALL_ACTORS
from regnal.actors.step import ActorDefinition
from regnal.demo.cluster import DemoCluster
from regnal.journal.appender import JournalAppender
from regnal.journal.paths import list_segments
from regnal.replay.playback.verify import Verification, verify_journal
from regnal.replay.rendering.verify_diff import format_differences

_MAX_DIFFERENCES = 10

_written: dict[Path, Sequence[ActorDefinition[Any]]] = {}
"""The journals opened during the current test, with their actors."""

incremental_replays: dict[Path, Callable[[], Verification]] = {}
"""For each journal that a test already replays while it grows, a function that replays
the remainder.
"""


@pytest.fixture(scope="session", autouse=True)
def track_journals() -> Iterator[None]:
    init, stop = JournalAppender.__init__, DemoCluster.stop

    def init_and_register(
        ledger: JournalAppender,
        directory: Path,
        identity: Any,
        stamper: Any,
        actors: Sequence[ActorDefinition[Any]],
        *others: Any,
        **more: Any,
    ) -> None:
        _written[directory] = actors
        init(ledger, directory, identity, stamper, actors, *others, **more)

    def stop_and_replay(cluster: DemoCluster) -> None:
        stop(cluster)
        fail_if_any(differences(one.journal, ALL_ACTORS) for one in cluster.members)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(JournalAppender, "__init__", init_and_register)
        patch.setattr(DemoCluster, "stop", stop_and_replay)
        yield


@pytest.fixture(autouse=True)
def journals_replay(request: pytest.FixtureRequest) -> Iterator[None]:
    """Replay the test's journals when it ends."""
    if "tmp_path" in request.fixturenames:
        # Set up first, so that the directory is removed after the replay.
        request.getfixturevalue("tmp_path")
    _written.clear()
    yield
    if request.node.get_closest_marker("invented_steps") is None:
        fail_if_any(
            differences(journal, actors) for journal, actors in _written.items()
        )
    _written.clear()


def fail_if_any(diffs: Iterable[str]) -> None:
    found = [diff for diff in diffs if diff]
    if found:
        pytest.fail("\n".join(found), pytrace=False)


def differences(journal: Path, actors: Sequence[ActorDefinition[Any]]) -> str:
    """Return the replay differences as a diff; empty if there are none or there is no
    journal.
    """
    if not journal.is_dir() or not list_segments(journal):
        return ""
    replay_remainder = incremental_replays.pop(journal, None)
    result = replay_remainder() if replay_remainder else verify_journal(journal, actors)
    if result.is_same:
        return ""
    return f"{journal} replays differently:\n{format_differences(result.differences[:_MAX_DIFFERENCES])}"
