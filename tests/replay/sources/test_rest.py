"""The journals of a live cluster, by the REST API of any of its members."""

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.bridges.http.options import BasicCredentials, ServerCertificate
from regnal.journal.bundle_archive import tar_header
from regnal.journal.bundle_output import Bundle, BundleInput
from regnal.journal.paths import list_segments
from regnal.journal.reader import JournalWindow
from regnal.journal.segment_input import segment_start_time
from regnal.messages.cluster import StoreAnswered
from regnal.replay.sources import rest
from regnal.replay.sources.journal_set import open_journals, open_member_journals
from tests.bridges.http.api_harness import CLIENT, PLAIN, FixedJournal
from tests.journal.builders import damages, records
from tests.journal.corruption import RECORDED_JOURNALS
from tests.journal.member_writer import speaking
from tests.replay.sources.cases import (
    BUNDLE_METADATA,
    MEMBERS,
    codes,
    has_problem,
    lines_in,
    names,
    small_journal,
)
from tests.replay.sources.live import cluster, served_journal, url_of
from tests.servers.certificates import create_ca
from tests.servers.fake_member import FakeMember
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT

ALL = {name: served_journal(RECORDED_JOURNALS / name) for name in MEMBERS}


def test_naming_one_member_fetches_the_journals_of_all() -> None:
    with cluster(ALL) as running, open_journals([url_of(running["pg2"])]) as case:
        assert names(case) == list(MEMBERS)
        assert case.problems == ()
        for journal in case.journals:
            assert lines_in(journal.directory) == lines_in(
                RECORDED_JOURNALS / journal.member
            )
            assert journal.origin == url_of(running[journal.member])
            assert journal.directory.stat().st_mode & 0o777 == 0o700


def test_each_member_is_queried_only_once(tmp_path: Path) -> None:
    queried: list[str] = []

    def counted(name: str) -> FixedJournal:
        def lines() -> Iterator[bytes]:
            queried.append(name)
            return Bundle(
                [BundleInput(RECORDED_JOURNALS / name)],
                BUNDLE_METADATA,
                verify_chains=False,
            ).chunks()

        return FixedJournal(lines)

    with cluster({name: counted(name) for name in MEMBERS}) as running:
        urls = [url_of(api) for api in running.values()]
        with open_journals([*urls, f"{urls[0]}/patroni"]) as case:
            assert names(case) == list(MEMBERS)
            assert case.problems == ()
    assert sorted(queried) == list(MEMBERS)


def test_member_list_can_be_given_directly() -> None:
    with cluster(ALL) as running:
        members = [(name, f"{url_of(api)}/patroni") for name, api in running.items()]
        members.append(("pg4", "nonsense"))
        with open_member_journals(members) as case:
            assert names(case) == list(MEMBERS)
            assert case.expected == (*MEMBERS, "pg4")
            assert codes(case) == ["member_unreachable"]


def test_journal_that_is_being_written_is_fetched_as_a_prefix(tmp_path: Path) -> None:
    with speaking(tmp_path / "live") as writer:
        for _ in range(50):
            writer.emit(StoreAnswered())
        with (
            cluster({"pg1": served_journal(tmp_path / "live")}) as running,
            open_journals([url_of(running["pg1"])]) as case,
        ):
            (journal,) = case.journals
            assert records(journal.directory, is_live=True)
            received = lines_in(journal.directory)
    assert len(received) > 50
    assert received == lines_in(tmp_path / "live")[: len(received)]


def test_since_fetches_whole_segments(
    tmp_path: Path,
) -> None:
    whole = small_journal(tmp_path / "pg1", segments=4)
    third = list_segments(whole)[2]
    started_at = segment_start_time(third)
    assert started_at is not None
    since = JournalWindow(since=started_at[:-1] + "Z").since
    with (
        cluster({"pg1": served_journal(whole)}) as running,
        open_journals([url_of(running["pg1"])], since=since) as case,
    ):
        (journal,) = case.journals
        received = [segment.path.name for segment in list_segments(journal.directory)]
        assert received == [segment.path.name for segment in list_segments(whole)][1:]
        assert damages(journal.directory) == []
        assert (
            lines_in(journal.directory)
            == lines_in(whole)[-len(lines_in(journal.directory)) :]
        )


def test_member_is_queried_at_the_given_address() -> None:
    """When it is reached through a tunnel, its published address is unreachable."""
    unreachable = f"http://127.0.0.1:{free_port()}"
    elsewhere = {"pg1": unreachable, "pg2": unreachable, "pg3": None}
    with (
        cluster({"pg1": ALL["pg1"]}, elsewhere=elsewhere) as running,
        open_journals([url_of(running["pg1"])]) as case,
    ):
        assert names(case) == ["pg1"]
        assert case.expected == MEMBERS
        assert codes(case) == ["member_unreachable", "member_unreachable"]
        assert has_problem(case, ["pg2 does not respond: Connection refused"])
        assert has_problem(case, ["pg3 publishes no usable address"])


def test_unreachable_address_does_not_affect_the_others() -> None:
    unreachable = f"http://someone:secret@127.0.0.1:{free_port()}"
    with (
        cluster(ALL) as running,
        open_journals([unreachable, url_of(running["pg3"])]) as case,
    ):
        assert names(case) == list(MEMBERS)
        assert codes(case) == ["member_unreachable"]
        assert has_problem(case, ["Connection refused", "specify another member"])
        assert "secret" not in str(case.problems)


def truncated_response() -> Iterator[bytes]:
    """Simulate a daemon that fails or is killed while sending."""
    bundle = Bundle(
        [BundleInput(RECORDED_JOURNALS / "pg2")], BUNDLE_METADATA, verify_chains=False
    )
    chunks = list(bundle.chunks())
    yield from chunks[: len(chunks) // 2]
    raise OSError("the disk is gone")


@pytest.mark.parametrize(
    ("journal", "code", "reason"),
    [
        (
            None,
            "member_refused",
            "did not send its journal: 503 'The journal cannot be read'",
        ),
        (
            FixedJournal(lambda: iter([b"{}\n"] * 1000)),
            "answer_cut_off",
            "invalid file header",
        ),
        (FixedJournal(truncated_response), "answer_cut_off", "is not complete"),
        (FixedJournal(lambda: iter([])), "answer_cut_off", "is not complete"),
    ],
)
def test_missing_or_truncated_response_does_not_affect_the_others(
    journal: FixedJournal | None, code: str, reason: str
) -> None:
    with (
        cluster({**ALL, "pg2": journal}) as running,
        open_journals([url_of(running["pg1"])]) as case,
    ):
        assert {"pg1", "pg3"} <= set(names(case))
        assert code in codes(case)
        assert has_problem(case, ["pg2", reason])
        assert "member_missing" not in codes(case), "the member was already reported"


def test_member_without_segments_is_reported(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    with (
        cluster({**ALL, "pg2": served_journal(tmp_path / "empty")}) as running,
        open_journals([url_of(running["pg1"])]) as case,
    ):
        assert names(case) == ["pg1", "pg3"]
        assert codes(case) == ["no_journal"]


def test_credentials_are_sent_when_required() -> None:
    account = BasicCredentials(username="admin", password="s3 cret")
    options = replace(PLAIN, credentials=account)
    with cluster(ALL, options=options) as running:
        url = url_of(running["pg1"])
        with open_journals([url]) as case:
            assert case.journals == ()
            assert codes(case) == ["member_refused"] * 3
            assert has_problem(case, ["401", "give the credentials"])
            # regnalctl and the Python API show the same text, and have other options.
            assert not has_problem(case, ["--"])
        with open_journals([url], client=replace(CLIENT, credentials=account)) as case:
            assert names(case) == list(MEMBERS)
        with open_journals([url.replace("//", "//admin:s3%20cret@")]) as case:
            assert names(case) == list(MEMBERS)
            assert "cret" not in case.journals[0].origin


def test_certificates_are_verified(tmp_path: Path) -> None:
    ca = create_ca(tmp_path)
    certfile, keyfile = ca.issue("pg1")
    tls = ServerCertificate(
        certfile=certfile,
        keyfile=keyfile,
        keyfile_password=None,
        cafile=None,
        ciphers=None,
        verify_client="none",
    )
    options = replace(PLAIN, tls=tls)
    with cluster(ALL, options=options, scheme="https") as running:
        url = f"https://127.0.0.1:{running['pg1'].port}"
        with open_journals([url]) as case:
            assert case.journals == ()
            assert has_problem(
                case, ["could not connect", "certificate verify failed", "ctl.cacert"]
            )
        with open_journals([url.replace("https:", "http:")]) as case:
            assert has_problem(case, ["if the member uses TLS, specify https://"])
        trusting = replace(CLIENT, cacert=ca.certificate)
        for client in (trusting, replace(CLIENT, insecure=True)):
            with open_journals([url], client=client) as case:
                assert names(case) == list(MEMBERS)
        broken = replace(CLIENT, cacert=tmp_path / "none.pem")
        with open_journals([url], client=broken) as case:
            assert has_problem(case, ["certificates of the ctl section cannot be used"])


def test_https_to_a_member_without_tls_names_the_remedy() -> None:
    with cluster(ALL) as running:
        url = url_of(running["pg1"]).replace("http:", "https:")
        with open_journals([url]) as case:
            assert has_problem(case, ["does not use TLS on this port; specify http://"])


@pytest.mark.parametrize("status", [404, 503])
def test_patroni_member_is_reported_as_having_no_journal(status: int) -> None:
    """In a mixed cluster, a Patroni member responds to GET /cluster but has no journal."""
    listed = {"members": [{"name": "old", "api_url": ""}, "nonsense", {"name": 7}]}
    responses = {
        "GET /patroni": (200, json.dumps({"patroni": {"name": "old"}})),
        "GET /cluster": (200, json.dumps(listed)),
        "GET /journal?whole=true": (status, json.dumps({"state": "running"})),
    }
    with closing(FakeMember(responses)) as peer, open_journals([peer.url]) as case:
        assert case.journals == ()
        assert codes(case) == ["member_refused"]
        assert has_problem(
            case, [f"old did not send its journal: {status}", "another product"]
        )


@pytest.mark.parametrize("body", ["", "[]", "{", "null", '{"members": 7}', "[" * 10**5])
def test_malformed_cluster_response_yields_no_members(body: str) -> None:
    responses = {"GET /patroni": (200, body), "GET /cluster": (200, body)}
    with closing(FakeMember(responses)) as peer, open_journals([peer.url]) as case:
        assert case.journals == ()
        assert codes(case) == ["member_refused"]


@contextmanager
def unresponsive_server() -> Iterator[str]:
    """Yield the URL of a server that accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        held: list[socket.socket] = []

        def accept() -> None:
            while True:
                try:
                    held.append(listener.accept()[0])
                except OSError:
                    return

        thread = threading.Thread(target=accept, daemon=True)
        thread.start()
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join(TIMEOUT)
            for one in held:
                one.close()


def test_unresponsive_member_times_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rest, "SHORT_READ_TIMEOUT", 0.2)
    monkeypatch.setattr(rest, "LONG_READ_TIMEOUT", 0.2)
    with unresponsive_server() as url:
        with open_journals([url]) as case:
            assert has_problem(case, ["does not respond", "timed out"])
        with open_member_journals([("pg1", url)]) as case:
            assert codes(case) == ["member_unreachable"]


def test_interrupt_does_not_wait_for_running_downloads() -> None:
    """Ctrl-C while two members send endlessly."""
    sending = threading.Barrier(2)
    raised = threading.Event()

    def endless() -> Iterator[bytes]:
        yield tar_header("0001/quiet.jsonl", 2**31)
        sending.wait(TIMEOUT)
        while True:
            yield bytes(1000)

    def interrupted(what: str, done: int, total: int | None) -> None:
        if done > 10_000 and not raised.is_set():
            raised.set()
            raise KeyboardInterrupt

    both = {name: FixedJournal(endless) for name in ("pg1", "pg2")}
    with (
        cluster(both) as running,
        pytest.raises(KeyboardInterrupt),
        open_journals([url_of(running["pg1"])], progress=interrupted),
    ):
        pass


def test_control_characters_in_member_names_are_replaced() -> None:
    unreachable = {"pg\x1b[2J": f"http://127.0.0.1:{free_port()}"}
    with (
        cluster({"pg1": ALL["pg1"]}, elsewhere=unreachable) as running,
        open_journals([url_of(running["pg1"])]) as case,
    ):
        assert has_problem(case, ["pg?[2J does not respond"])


def test_download_size_and_duration_are_limited(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rest, "MAX_JOURNAL_SIZE", 30_000)
    with cluster(ALL) as running, open_journals([url_of(running["pg1"])]) as case:
        assert codes(case).count("answer_cut_off") == 3
        assert has_problem(
            case, ["is larger than 30000 bytes; specify a later start time"]
        )
    monkeypatch.setattr(rest, "MAX_JOURNAL_SIZE", 10**9)
    monkeypatch.setattr(rest, "DOWNLOAD_TIMEOUT", 0.0)
    with cluster(ALL) as running, open_journals([url_of(running["pg1"])]) as case:
        assert has_problem(case, ["took longer than 0 s; specify a later start time"])


def test_progress_covers_all_members_together() -> None:
    reports: list[tuple[str, int, int | None]] = []

    def progress(what: str, done: int, total: int | None) -> None:
        reports.append((what, done, total))

    with (
        cluster(ALL) as running,
        open_journals([url_of(running["pg1"])], progress=progress) as case,
    ):
        assert names(case) == list(MEMBERS)
    fetched = [done for what, done, _ in reports if what == "fetching journals"]
    assert fetched == sorted(fetched)
    assert fetched[-1] > sum(
        segment.path.stat().st_size
        for name in MEMBERS
        for segment in list_segments(RECORDED_JOURNALS / name)
    )
