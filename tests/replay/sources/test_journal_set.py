"""Journals from any mix of sources are found, separated and opened as one case."""

import os
import shutil
import tempfile
from pathlib import Path
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.journal.encoding import encode_line
from regnal.journal.paths import list_segments, segment_path
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from regnal.journal.segment_input import segment_start_time
from regnal.journal.verification import verify
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.sources.problems import ProblemCode
from tests.examples import examples
from tests.journal.builders import damages, records
from tests.journal.corruption import (
    RECORDED_JOURNALS,
    contents_of,
    forgeries,
    multiple_corruptions,
    write,
)
from tests.replay.sources.cases import (
    MEMBERS,
    bundle_of,
    codes,
    copy_journals,
    has_problem,
    lines_in,
    names,
    small_journal,
)

SYSTEM_IDENTIFIER = "7713109121156472471"
"""The system identifier of the demo cluster."""


def test_parent_directory_yields_the_journals_of_all_members() -> None:
    with open_journals([str(RECORDED_JOURNALS)]) as case:
        assert names(case) == list(MEMBERS)
        assert case.expected == MEMBERS
        assert case.problems == ()
        assert case.missing == ()
        for journal in case.journals:
            assert journal.directory == RECORDED_JOURNALS / journal.member
            assert journal.origin == str(journal.directory)
            assert (journal.scope, journal.system_identifier) == (
                "demo",
                SYSTEM_IDENTIFIER,
            )
            assert journal.starts[0].incarnation == 1


def test_missing_member_journal_is_reported() -> None:
    with open_journals(
        [str(RECORDED_JOURNALS / "pg2"), str(RECORDED_JOURNALS / "pg1")]
    ) as case:
        assert names(case) == ["pg1", "pg2"]
        assert case.missing == ("pg3",)
        assert codes(case) == ["member_missing"]
        assert case.problems[0].subject == "pg3"


def test_bundle_is_read_like_its_source_directories(tmp_path: Path) -> None:
    bundle = bundle_of(
        tmp_path / "b.tar.gz", *(RECORDED_JOURNALS / name for name in MEMBERS)
    )
    with open_journals([str(bundle)]) as case:
        assert names(case) == list(MEMBERS)
        assert case.problems == ()
        for journal in case.journals:
            assert lines_in(journal.directory) == lines_in(
                RECORDED_JOURNALS / journal.member
            )
            assert journal.origin == str(bundle)
            assert journal.configuration is not None
            assert journal.attested_head is not None
            assert verify(journal.directory, [journal.attested_head]).is_intact
        unpacked = case.journals[0].directory
        assert unpacked.stat().st_mode & 0o777 == 0o700
    assert not unpacked.parent.parent.exists(), "temporary files were not removed"


def test_truncation_of_a_bundled_journal_is_detected(tmp_path: Path) -> None:
    """The manifest records the head of the hash chain."""
    bundle_of(tmp_path / "b.tar.gz", RECORDED_JOURNALS / "pg1")
    with open_journals([str(tmp_path / "b.tar.gz")]) as case:
        (journal,) = case.journals
        list_segments(journal.directory)[-1].path.unlink()
        assert verify(journal.directory).is_intact
        assert journal.attested_head is not None
        assert not verify(journal.directory, [journal.attested_head]).is_intact


def test_several_sources_form_one_case(tmp_path: Path) -> None:
    bundle = bundle_of(tmp_path / "b.tar.gz", RECORDED_JOURNALS / "pg3")
    with open_journals(
        [str(bundle), str(RECORDED_JOURNALS / "pg1"), str(RECORDED_JOURNALS / "pg2")]
    ) as case:
        assert names(case) == list(MEMBERS)
        assert case.problems == ()


def test_source_given_twice_is_read_once() -> None:
    again = RECORDED_JOURNALS / "pg1" / ".." / "pg1"
    with open_journals(
        [str(RECORDED_JOURNALS), str(again), str(RECORDED_JOURNALS / "pg1")]
    ) as case:
        assert names(case) == list(MEMBERS)
        assert case.problems == ()


@pytest.mark.parametrize(
    ("source", "code", "reason"),
    [
        ("nowhere", "place_unusable", "does not exist; specify a journal directory"),
        ("nul\0", "place_unusable", r"'nul\x00' does not exist"),
        ("x" * 5000, "place_unusable", "cannot be read"),
        ("ftp://u:secret@host/x", "place_unusable", "cannot be read from ftp://"),
        ("http://", "place_unusable", "use http://HOST:PORT"),
        ("http://[::1", "place_unusable", "use http://HOST:PORT"),
        ("nats://", "stream_unusable", "use nats://HOST:PORT/CLUSTER"),
        ("nats://host:port", "stream_unusable", "invalid URL"),
        ("empty", "no_journal", "it contains no journal"),
        ("text", "bundle_refused", "is neither a bundle"),
        ("pipe", "bundle_refused", "is not a regular file"),
        ("dangling", "place_unusable", "does not exist"),
        ("journal-000000000001.jsonl", "place_unusable", "specify its directory"),
    ],
)
def test_unusable_source_is_reported_and_the_rest_is_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, code: str, reason: str
) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "text").write_text("no bundle\n")
    (tmp_path / "dangling").symlink_to("nowhere")
    (tmp_path / "journal-000000000001.jsonl").write_text("{}\n")
    os.mkfifo(tmp_path / "pipe")
    monkeypatch.chdir(tmp_path)
    with open_journals([source, str(RECORDED_JOURNALS)]) as case:
        assert names(case) == list(MEMBERS)
        assert codes(case) == [code]
        assert reason in str(case.problems[0])
        assert "secret" not in str(case.problems[0])
    with open_journals([source]) as case:
        assert case.journals == ()
        assert codes(case) == [code]


def test_a_bundle_that_was_cut_off_is_used_as_far_as_it_goes(tmp_path: Path) -> None:
    bundle = bundle_of(
        tmp_path / "b.tar.gz", RECORDED_JOURNALS / "pg1", RECORDED_JOURNALS / "pg2"
    )
    content = bundle.read_bytes()
    bundle.write_bytes(content[: len(content) * 2 // 3])
    with open_journals([str(bundle)]) as case:
        assert names(case)[0] == "pg1"
        assert lines_in(case.journals[0].directory) == lines_in(
            RECORDED_JOURNALS / "pg1"
        )
        assert codes(case)[0] == "bundle_flawed"
        assert "is not complete" in str(case.problems[0])


def test_the_journal_of_another_cluster_is_left_out(tmp_path: Path) -> None:
    small_journal(tmp_path / "other", "pg9", "billing")
    with open_journals([str(tmp_path), str(RECORDED_JOURNALS)]) as case:
        assert names(case) == list(MEMBERS)
        assert codes(case) == ["other_cluster"]
        assert has_problem(case, ["pg9", "the cluster billing", "the cluster demo"])
    with open_journals([str(tmp_path), str(RECORDED_JOURNALS)], unmerged=True) as case:
        assert names(case) == [*MEMBERS, "pg9"]
        assert case.problems == ()


def test_cluster_with_the_same_name_but_another_identifier_is_left_out(
    tmp_path: Path,
) -> None:
    """Staging and production can share a name; the system identifier distinguishes
    them.
    """
    copy_journals(tmp_path)
    pg3 = tmp_path / "pg3"
    contents = contents_of(pg3)
    shutil.rmtree(pg3)
    for name, content in contents.items():
        contents[name] = content.replace(
            SYSTEM_IDENTIFIER.encode(), b"7000000000000000001"
        )
    write(contents, pg3)
    with open_journals([str(tmp_path)]) as case:
        assert names(case) == ["pg1", "pg2"]
        assert codes(case)[0] == "other_cluster"
        assert has_problem(case, [SYSTEM_IDENTIFIER, "7000000000000000001"])


def test_first_named_of_two_equally_large_clusters_is_used(tmp_path: Path) -> None:
    small_journal(tmp_path / "a", "pg1", "billing")
    small_journal(tmp_path / "b", "pg1", "orders")
    with open_journals([str(tmp_path / "b"), str(tmp_path / "a")]) as case:
        assert [journal.scope for journal in case.journals] == ["orders"]


def test_a_bundle_and_the_live_tail_are_joined(tmp_path: Path) -> None:
    """The bundle ends halfway through the second segment. The directory has the end,
    but retention has removed its first segment.
    """
    whole = small_journal(tmp_path / "live")
    expected = lines_in(whole)
    first, second, _ = list_segments(whole)
    early = tmp_path / "early"
    shutil.copytree(whole, early)
    list_segments(early)[2].path.unlink()
    (early / "quiet.jsonl").unlink()
    cut = early / second.path.name
    cut.write_bytes(cut.read_bytes()[:-200])
    bundle = bundle_of(tmp_path / "b.tar.gz", early)
    first.path.unlink()
    for sources in ([bundle, whole], [whole, bundle]):
        with open_journals(list(map(str, sources))) as case:
            (journal,) = case.journals
            assert codes(case) == ["journal_joined"]
            assert lines_in(journal.directory) == expected
            assert damages(journal.directory) == []
            assert str(bundle) in journal.origin


def test_undamaged_segments_are_taken_from_two_copies(tmp_path: Path) -> None:
    for copy, damaged_one in (("a", 0), ("b", 1)):
        shutil.copytree(RECORDED_JOURNALS / "pg1", tmp_path / copy)
        path = list_segments(tmp_path / copy)[damaged_one].path
        content = bytearray(path.read_bytes())
        content[len(content) // 2] ^= 0xFF
        path.write_bytes(content)
    with open_journals([str(tmp_path / "a"), str(tmp_path / "b")]) as case:
        (journal,) = case.journals
        assert "journal_joined" in codes(case)
        assert lines_in(journal.directory) == lines_in(RECORDED_JOURNALS / "pg1")


def test_parts_that_follow_each_other_are_joined(tmp_path: Path) -> None:
    whole = small_journal(tmp_path / "early")
    expected = lines_in(whole)
    (tmp_path / "late").mkdir()
    for segment in list_segments(whole)[1:]:
        segment.path.rename(tmp_path / "late" / segment.path.name)
    (whole / "quiet.jsonl").rename(tmp_path / "late" / "quiet.jsonl")
    with open_journals([str(tmp_path / "late"), str(whole)]) as case:
        (journal,) = case.journals
        assert lines_in(journal.directory) == expected
        assert damages(journal.directory) == []


def test_newer_of_two_conflicting_journals_is_used(tmp_path: Path) -> None:
    """The journal was lost, and the daemon started a new one."""
    small_journal(tmp_path / "lost", started=1_000.0)
    small_journal(tmp_path / "new", started=50_000.0)
    for sources in (["lost", "new"], ["new", "lost"]):
        with open_journals([str(tmp_path / one) for one in sources]) as case:
            (journal,) = case.journals
            assert journal.directory == tmp_path / "new"
            assert codes(case) == ["journal_conflict"]
            assert has_problem(case, ["pg1", str(tmp_path / "lost"), "skipped"])


def test_segments_of_several_members_in_one_directory_are_separated(
    tmp_path: Path,
) -> None:
    mixed = small_journal(tmp_path / "mixed", "pg1")
    other = small_journal(tmp_path / "other", "pg2")
    last = list_segments(mixed)[-1].first
    for segment in list_segments(other):
        # Numbered after pg1's segments, as if pg2 had continued in the same directory.
        shutil.copy(segment.path, segment_path(mixed, last + 100 + segment.first))
    shutil.rmtree(other)
    with open_journals([str(mixed)]) as case:
        assert names(case) == ["pg1", "pg2"]
        assert codes(case) == ["journal_mixed"]
        assert has_problem(case, ["pg1 of demo, pg2 of demo"])
        for journal in case.journals:
            starts = [
                r for r in scan(journal.directory) if isinstance(r, JournalRecord)
            ]
            assert {r.fields["member"] for r in starts if r.kind == "start"} == {
                journal.member
            }


def test_journal_without_readable_records_is_reported(tmp_path: Path) -> None:
    (tmp_path / "journal-000000000001.jsonl").write_text("rubbish\n")
    with open_journals([str(tmp_path), str(RECORDED_JOURNALS)]) as case:
        assert names(case) == list(MEMBERS)
        assert codes(case) == ["journal_damaged"]
        assert has_problem(case, [str(tmp_path), "no record can be read"])
    with open_journals([str(tmp_path), str(RECORDED_JOURNALS)], unmerged=True) as case:
        assert names(case) == ["", *MEMBERS]


def test_journal_without_a_start_record_is_identified_by_its_timestamps(
    tmp_path: Path,
) -> None:
    copy_journals(tmp_path, "pg1", "pg2")
    first, *_, last = list_segments(tmp_path / "pg1")
    _, *rest = lines_in(tmp_path / "pg1")[:100]
    first.path.unlink()
    last.path.unlink()
    segment_path(tmp_path / "pg1", 2).write_bytes(b"".join(rest))
    with open_journals([str(tmp_path)]) as case:
        assert names(case) == ["pg1", "pg2"]
        assert codes(case) == ["member_missing"]
        assert lines_in(case.journals[0].directory) == rest[1:]


def test_newer_journal_format_is_reported(tmp_path: Path) -> None:
    whole = small_journal(tmp_path, segments=1)
    start, *rest = records(whole)
    body = start.line.partition(b",")[2].rpartition(b',"hash"')[0]
    text, _ = encode_line(1, body.replace(b'"format":2', b'"format":3'), "0" * 32)
    path = list_segments(whole)[0].path
    path.write_bytes(b"".join([text, *(record.line for record in rest)]))
    assert "reads up to 2" in str(damages(whole)[0])


def test_only_the_requested_time_range_is_read(tmp_path: Path) -> None:
    whole = small_journal(tmp_path / "a", segments=4)
    since = segment_start_time(list_segments(whole)[2])
    with open_journals([str(whole)], since=since) as case:
        (journal,) = case.journals
        assert journal.directory == whole
        window = JournalWindow(since=since)
        assert 0 < len(list(scan(journal.directory, window))) < len(records(whole))


def test_every_problem_code_is_documented() -> None:
    text = Path("docs/explain.md").read_text()
    for code in get_args(ProblemCode):
        assert f"| `{code}` | " in text


def test_temporary_files_are_removed_after_an_exception(tmp_path: Path) -> None:
    bundle = bundle_of(tmp_path / "b.tar.gz", RECORDED_JOURNALS / "pg1")
    seen: list[Path] = []

    def fail() -> None:
        with open_journals([str(bundle)]) as case:
            seen.append(case.journals[0].directory)
            raise RuntimeError

    with pytest.raises(RuntimeError):
        fail()
    assert not seen[0].parent.parent.exists()


CONTENTS = {name: contents_of(RECORDED_JOURNALS / name) for name in MEMBERS}


@given(data=st.data())
@examples(12)
def test_no_damage_prevents_opening_a_case(
    data: st.DataObject,
) -> None:
    """Truncated, flipped, dropped, duplicated, swapped or forged; in directories or
    bundles.
    """
    with tempfile.TemporaryDirectory() as name:
        sources = []
        for member, contents in CONTENTS.items():
            damage = data.draw(
                multiple_corruptions(contents) | forgeries(contents), label=member
            )
            sources.append(str(write(damage.contents, Path(name) / member)))
        if data.draw(st.booleans(), label="bundled"):
            bundle = bundle_of(Path(name) / "bundle", *map(Path, sources))
            sources = [str(bundle)]
        with open_journals(sources) as case:
            assert len(case.journals) <= len(CONTENTS)
            for journal in case.journals:
                for item in scan(journal.directory, with_held=True):
                    assert isinstance(item, JournalRecord) or str(item)
