"""`regnal events` reads from journals, from running members and from NATS."""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.bridges.http.event_listener import parse_frames
from regnal.cli.analysis.events import events_command, format_event, live_events
from regnal.cli.analysis.sources import SourceOptions
from regnal.events.cloudevents import CloudEvent, EventOrigin, Reporter, cloud_event
from regnal.events.leadership import LeaderElected
from regnal.journal.event_layout import STREAM, event_subject, message_id
from regnal.messages.dcs_changes import MemberJoined
from tests.bridges.http.api_harness import RunningApi, serving, snapshot
from tests.bridges.http.test_events import GrowingJournal
from tests.servers.nats import NatsServer, Published, needs_nats
from tests.waiting import TIMEOUT, wait_for

DEMO = Path(__file__).parent.parent.parent.parent / "journals" / "0.1.0-demo"


def run(*arguments: str, status: int = 0) -> str:
    done = CliRunner().invoke(events_command, list(arguments))
    assert done.exit_code == status, done.output
    return done.output


def election_event(
    leader: str = "pg2", revision: str = "33", reporter: str = "pg3"
) -> CloudEvent:
    return cloud_event(
        LeaderElected(leader=leader, previous="pg1", revision=revision),
        f"{leader}/{revision}",
        Reporter("demo", reporter),
        EventOrigin(f"{reporter}/1/7", "2026-11-23T07:31:02.114901Z"),
        "reign-10",
    )


def test_journal_events_are_deduplicated_and_sorted_by_time() -> None:
    lines = run(str(DEMO), "--json").splitlines()
    events = [CloudEvent.model_validate_json(line) for line in lines]
    assert [e.time for e in events] == sorted(e.time for e in events)
    assert len({e.key for e in events}) == len(events)
    assert {e.reporter for e in events} == {"pg1", "pg2", "pg3"}


def test_events_are_filtered_by_type_member_count_and_time() -> None:
    shown = run(str(DEMO), "--type", "postgres.*", "--member", "pg1")
    assert "postgres.rewound" in shown
    assert "leader" not in shown.replace("leader_timeline", "")
    assert "pg2" not in shown
    assert run(str(DEMO), "--type", "nothing") == (
        "Warning: 'nothing' matches no known event type\n"
    )
    assert len(run(str(DEMO), "-n", "3").splitlines()) == 3
    late = run(str(DEMO), "--since", "2026-11-28T06:43:08", "--type", "postgres.*")
    understood, _ = late.splitlines()
    assert understood.endswith("is read as 2026-11-28 06:43:08+00:00")


def test_text_line_is_readable_and_escapes_control_characters() -> None:
    assert format_event(election_event()).startswith(
        "2026-11-23 07:31:02.114  pg2           "
    )
    assert "(reported by pg3)" in format_event(election_event())
    hostile = election_event(leader="pg2", revision="\x1b[31m\n")
    assert "\n" not in format_event(hostile)
    assert "\x1b[31m" not in format_event(hostile).partition("revision")[2]


def test_colors_are_used_only_on_a_terminal() -> None:
    done = CliRunner().invoke(events_command, [str(DEMO)], color=True)
    assert "\x1b[" in done.output
    assert "\x1b[" not in run(str(DEMO))


def test_source_that_cannot_be_followed_is_reported(tmp_path: Path) -> None:
    assert "specify the directory of one member" in run("-f", str(tmp_path), status=1)
    assert "specify http://HOST:PORT" in run("-f", "127.0.0.1:8008", status=1)
    assert "use nats://" in run("nats:///demo", status=1)
    assert "not the address" in run("-f", "http://", status=1)


def test_server_sent_event_frames_are_parsed() -> None:
    lines = [":", "", "id:7", "event: t", "data: {}", "", ": beat", "", "data: x"]
    assert list(parse_frames(iter(lines))) == [{"id": "7", "event": "t", "data": "{}"}]


@contextmanager
def following(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    program = [sys.executable, "-m", "regnal", "events", "-f", "--json", *arguments]
    process = subprocess.Popen(
        program, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    try:
        yield process
    finally:
        process.kill()
        process.wait()
        for pipe in (process.stdout, process.stderr):
            if pipe is not None:
                pipe.close()


def repeat_until_exit(
    description: str, process: subprocess.Popen[str], action: Callable[[], None]
) -> None:
    """Call `action` repeatedly until the process exits."""
    end = time.monotonic() + TIMEOUT
    while process.poll() is None:
        action()
        time.sleep(0.1)
        assert time.monotonic() < end, f"timed out waiting for {description}"


def test_all_members_of_a_cluster_are_discovered_and_followed(tmp_path: Path) -> None:
    one, two = GrowingJournal(tmp_path / "one"), GrowingJournal(tmp_path / "two")
    with serving(events=one.source) as first, serving(events=two.source) as second:
        for name, api in (("pg1", first), ("pg2", second)):
            publish_cluster(api, name, {"pg1": first, "pg2": second})
        count = iter(range(10_000))

        def emit_events() -> None:
            two.set_clock(time.time())
            one.record_joins(f"one{next(count)}")
            two.record_joins(f"two{next(count)}")

        def are_both_received() -> bool:
            emit_events()
            time.sleep(0.1)
            return names == {"one", "two"}

        names: set[str] = set()
        url = f"http://127.0.0.1:{first.port}"
        with following("--type", "member.joined", url) as process:
            reader = threading.Thread(target=collect_names, args=(process, names))
            reader.start()
            wait_for("events from both members", are_both_received)
            process.kill()
            reader.join()


@pytest.mark.parametrize("is_journal", [False, True])
def test_following_an_unknown_member_gets_a_warning(
    tmp_path: Path, is_journal: bool
) -> None:
    def interrupt(warning: str) -> None:
        raise InterruptedError(warning)

    with serving(events=GrowingJournal(tmp_path / "one").source) as api:
        publish_cluster(api, "pg3", {"pg3": api})
        place = str(DEMO / "pg3") if is_journal else f"http://127.0.0.1:{api.port}"
        sources = SourceOptions((place,), None, None, None, False)
        with pytest.raises(InterruptedError, match=r"shows no member pgg3, only .*pg3"):
            next(live_events(sources, interrupt, ["pg3", "pgg3"]))


def collect_names(process: subprocess.Popen[str], names: set[str]) -> None:
    """Collect the first three letters of each joining member's name until the process
    exits.
    """
    assert process.stdout is not None
    for line in process.stdout:
        names.add(json.loads(line)["data"]["member"][:3])


def publish_cluster(api: RunningApi, name: str, members: dict[str, RunningApi]) -> None:
    listed = [
        {"name": other, "api_url": f"http://127.0.0.1:{one.port}/patroni"}
        for other, one in members.items()
    ]
    api.publish(
        snapshot(
            document=json.dumps({"patroni": {"name": name, "scope": "demo"}}),
            cluster=json.dumps({"members": listed, "scope": "demo"}),
        )
    )


def published(event: CloudEvent) -> Published:
    subject = event_subject("regnal.events", "demo", event)
    return Published(subject, event.json_bytes(), message_id(event))


@pytest.mark.slow
@pytest.mark.server
@needs_nats
def test_a_stream_is_read_and_followed_across_a_restart(tmp_path: Path) -> None:
    with NatsServer(tmp_path) as server:
        url = f"{server.url}/demo"
        first = [published(election_event(revision=str(n))) for n in range(3)]
        server.publish(
            STREAM, ["regnal.events.*.>"], [*first, Published(first[0].subject, b"x")]
        )
        assert len(run(url, "--json").splitlines()) == 3
        assert run(f"{server.url}/other") == ""
        with following("-n", "5", "--since", "2026-01-01", url) as process:
            assert process.stdout is not None
            got = [process.stdout.readline() for _ in range(3)]
            server.__exit__()
            server.__enter__()
            later = [published(election_event(revision=str(n))) for n in (3, 4)]
            server.publish(STREAM, ["regnal.events.*.>"], later)
            repeat_until_exit("the remaining events", process, lambda: None)
            got += process.stdout.readlines()
        revisions = [json.loads(line)["data"]["revision"] for line in got]
        assert revisions == ["0", "1", "2", "3", "4"]


@pytest.mark.server
@needs_nats
def test_nats_credentials_come_from_the_configuration_file(tmp_path: Path) -> None:
    with NatsServer(tmp_path, account=("reader", "hunter2")) as server:
        server.publish(STREAM, ["regnal.events.*.>"], [published(election_event())])
        output = run(server.url, status=1)
        assert "uthorization" in output
        file = tmp_path / "regnal.yml"
        account = {"username": "reader", "password": "hunter2"}
        file.write_text(json.dumps({"nats": {"servers": [server.url], **account}}))
        assert "leader.elected" in run(server.url, "-c", str(file))


@pytest.mark.server
@pytest.mark.slow
@needs_nats
def test_live_events_are_received_without_jetstream(tmp_path: Path) -> None:
    with NatsServer(tmp_path, jetstream=False) as server:
        numbers = iter(range(10_000))
        with following("-n", "2", f"{server.url}/demo") as process:

            def emit_events() -> None:
                server.publish_core(
                    published(election_event(revision=str(next(numbers))))
                )

            repeat_until_exit("two events", process, emit_events)
            assert process.stdout is not None
            assert len(process.stdout.readlines()) == 2


@pytest.mark.heavy
def test_a_journal_on_this_host_is_followed(tmp_path: Path) -> None:
    live = GrowingJournal(tmp_path / "journal")
    live.member.enter(MemberJoined(member="before"))
    with following("-n", "2", str(tmp_path / "journal")) as process:
        repeat_until_exit("two events", process, lambda: live.record_joins("now"))
        assert process.stdout is not None
        events = [json.loads(line) for line in process.stdout]
    assert [e["data"] for e in events] == [{"member": "now"}] * 2
    assert events[0]["source"] == "/regnal/demo/pg1"
