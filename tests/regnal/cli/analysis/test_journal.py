"""Text and JSON output of the `regnal journal` commands."""

import json
import os
import re
import shutil
import subprocess
import sys
import threading
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from regnal.bridges.http.options import BasicCredentials
from regnal.cli.analysis.journal import journal_command
from regnal.journal.appender import ChainHead
from regnal.journal.options import JournalOptions
from regnal.journal.paths import acquire_writer_lock, list_segments
from regnal.journal.pins import pin
from regnal.journal.retention import compress
from regnal.journal.segment_input import segment_start_time
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from tests.bridges.http.api_harness import PLAIN
from tests.journal.builders import Member, records
from tests.journal.corruption import RECORDED_JOURNALS
from tests.journal.test_peer_attestation import write
from tests.replay.sources.cases import MEMBERS, small_journal
from tests.replay.sources.live import cluster, served_journal, url_of


@pytest.fixture
def journal(tmp_path: Path) -> Path:
    """Return a journal of two segments, the first compressed and pinned, with held
    cycles.
    """
    options = JournalOptions(quiet_bytes=3_000)
    member = Member(tmp_path / "pg1", options).open()
    member.deliver(StoreUnreachable(error="x" * 300, unanswered_for=1.0))
    member.ledger.rotate("asked")
    member.deliver(StoreAnswered())
    for _ in range(9):
        member.run_heartbeat()
    member.ledger.write()
    first = list_segments(tmp_path / "pg1")[0]
    compress(first.path)
    pin(list_segments(tmp_path / "pg1")[0], "reign-7")
    return tmp_path / "pg1"


def run(*arguments: str | Path) -> Result:
    return CliRunner().invoke(journal_command, [str(one) for one in arguments])


def test_ls_lists_the_segments_in_a_table(journal: Path) -> None:
    result = run("ls", journal.parent)
    assert result.exit_code == 0
    lines = result.output.splitlines()
    assert len({len(line) for line in lines}) == 1, "table rows have different widths"
    assert "compressed, pinned" in lines[3]
    assert "open" in lines[4]


def test_ls_json_lists_the_segments(journal: Path) -> None:
    first, second = json.loads(run("ls", journal, "--json").output)
    assert first["member"] == "pg1"
    assert first["first"] == 1
    assert second["begun"].startswith("2023-11-14 22:30:00")


def test_show_prints_a_line_for_each_record(journal: Path) -> None:
    result = run("show", journal)
    assert result.exit_code == 0
    lines = result.output.splitlines()
    assert len(lines) == len(records(journal, with_held=True))
    assert lines[0].split()[3:6] == ["journal", "#", "start"]
    assert "· store_unreachable" in lines[2]
    assert "x… unanswered_for=1.0" in lines[2], "long values are shortened"
    held = [line for line in lines if line.lstrip().startswith("~")]
    assert any(re.search(r"→ renew x\d ", line) for line in held)


def test_show_full_does_not_truncate_values(journal: Path) -> None:
    assert f"error={'x' * 300} " in run("show", journal, "--full").output


def test_show_json_prints_the_raw_journal_lines(journal: Path) -> None:
    lines = run("show", journal, "--json").output.splitlines()
    assert lines == [
        record.line.decode().rstrip("\n") for record in records(journal, with_held=True)
    ]


@pytest.mark.parametrize(
    ("options", "kinds"),
    [
        (["--kind", "start"], {"start"}),
        (["--kind", "start", "--kind", "seal"], {"start", "seal"}),
        (["--type", "store_answered"], {"message"}),
        (["--actor", "election"], {"snapshot", "step", "message"}),
        (["--trace", "pg1/1/1"], {"message"}),
        (["--after", "4", "--kind", "seal"], {"seal"}),
        (["--since", "2023-11-14T22:30:05Z", "--kind", "step"], {"step"}),
    ],
)
def test_show_filters_records(
    journal: Path, options: list[str], kinds: set[str]
) -> None:
    result = run("show", journal, "--json", *options)
    found = [json.loads(line) for line in result.output.splitlines()]
    assert {record["kind"] for record in found} == kinds


def test_show_limits_the_number_of_records(journal: Path) -> None:
    assert len(run("show", journal, "-n", "3").output.splitlines()) == 3


def test_tail_prints_the_last_records(journal: Path) -> None:
    everything = run("show", journal).output.splitlines()
    assert run("tail", journal, "-n", "4").output.splitlines() == everything[-4:]


def test_tail_follows(journal: Path) -> None:
    process = subprocess.Popen(
        [
            *(sys.executable, "-u", "-m", "regnal", "journal", "tail", journal),
            *("-n", "1", "-f", "--json", "--type", "store_answered"),
        ],
        stdout=subprocess.PIPE,
        text=True,
    )
    watchdog = threading.Timer(30, process.kill)
    watchdog.start()
    try:
        assert process.stdout is not None
        assert json.loads(process.stdout.readline())["id"].startswith("pg1/1/")
        member = Member(journal, incarnation=2).open()
        emitted = [member.enter(StoreAnswered()).id for _ in range(3)]
        member.ledger.write()
        seen = [json.loads(process.stdout.readline())["id"] for _ in emitted]
        assert seen == emitted
    finally:
        watchdog.cancel()
        process.kill()
        process.communicate()


def test_verify_reports_an_intact_journal(journal: Path) -> None:
    result = run("verify", journal)
    assert result.exit_code == 0
    assert result.output.startswith("pg1: unaltered, "), "it was not closed"


def cut_last_segment(journal: Path, *, extra_bytes: int) -> None:
    """Keep the first half of the last segment's records, and some bytes of the next."""
    path = list_segments(journal)[-1].path
    lines = path.read_bytes().splitlines(keepends=True)
    half = max(1, len(lines) // 2)
    path.write_bytes(b"".join(lines[:half]) + lines[half][:extra_bytes])


def test_verify_fails_for_a_cut_record_unless_it_is_being_written(
    journal: Path,
) -> None:
    cut_last_segment(journal, extra_bytes=20)
    result = run("verify", journal)
    assert (result.exit_code, result.output.split(",")[0]) == (1, "pg1: TRUNCATED")
    lock = acquire_writer_lock(journal)
    try:
        assert run("verify", journal).exit_code == 0
    finally:
        os.close(lock)


def test_verify_does_not_vouch_for_an_end_that_it_cannot_confirm(journal: Path) -> None:
    (journal / "quiet.jsonl").unlink()
    cut_last_segment(journal, extra_bytes=0)
    result = run("verify", journal)
    assert (result.exit_code, result.output.split(",")[0]) == (0, "pg1: unaltered")
    assert json.loads(run("verify", journal, "--json").output)[0]["end"] == "unknown"


def test_verify_detects_a_cut_between_records_from_the_held_ones(journal: Path) -> None:
    cut_last_segment(journal, extra_bytes=0)
    result = run("verify", journal)
    assert (result.exit_code, result.output.split(",")[0]) == (1, "pg1: TRUNCATED")


def test_verify_asks_for_other_journals_only_if_none_is_given(tmp_path: Path) -> None:
    journal = shutil.copytree(RECORDED_JOURNALS / "pg2", tmp_path / "pg2")
    (journal / "incarnation").write_text("99\n")
    assert "add the journals" in run("verify", journal).output
    output = run("verify", journal, RECORDED_JOURNALS / "pg1").output
    assert "pg2: unaltered, " in output
    assert "add the journals" not in output


def test_verify_reports_a_missing_first_segment(tmp_path):
    source = RECORDED_JOURNALS.with_name("0.1.0-fencing") / "pg2"
    journal = shutil.copytree(source, tmp_path / "pg2")
    assert "\n  start " not in run("verify", journal).output
    list_segments(journal)[0].path.unlink()
    output = run("verify", journal).output
    assert output.startswith("pg2: unaltered, ")
    assert "records 1 to 201 are missing" in output


def test_verify_trusts_only_the_seal_of_the_last_run(tmp_path: Path) -> None:
    journal = shutil.copytree(RECORDED_JOURNALS / "pg2", tmp_path / "pg2")
    assert run("verify", journal).output.startswith("pg2: whole, ")
    (journal / "incarnation").write_text("99\n")
    assert run("verify", journal).output.startswith("pg2: unaltered, ")


def test_verify_reports_the_location_of_damage(journal: Path) -> None:
    path = list_segments(journal)[1].path
    content = path.read_bytes()
    path.write_bytes(content.replace(b"store_answered", b"store_anwsered", 1))
    result = run("verify", journal)
    assert result.exit_code == 1
    assert "DAMAGED" in result.output
    assert f"changed    {path.name}, byte " in result.output
    (verdict,) = json.loads(run("verify", journal, "--json").output)
    assert not verdict["is_whole"]
    assert verdict["damages"][0]["what"] == "changed"


def test_verify_checks_the_chain_head_given_with_witness(journal: Path) -> None:
    head = json.loads(run("verify", journal, "--json").output)[0]["head"]
    assert run("verify", journal, "--witness", head).exit_code == 0
    forged = f"{head.partition(':')[0]}:{'0' * 32}"
    result = run("verify", journal, "--witness", forged)
    assert result.exit_code == 1
    assert f"the witness {forged} is not in this chain" in result.output


def test_verify_checks_chain_heads_recorded_by_other_members(tmp_path: Path) -> None:
    write(tmp_path, "pg1", {}, {})
    early = ChainHead(1, records(tmp_path / "pg1")[0].fields["hash"])
    head = write(tmp_path / "spare", "pg1", {}, {})
    write(tmp_path, "pg2", {"pg1": str(early)})
    whole = run("verify", tmp_path / "pg1", tmp_path / "pg2")
    assert whole.exit_code == 0, whole.output
    assert "seen     by pg2: 1 recorded heads are in this chain" in whole.output

    write(tmp_path, "pg3", {"pg1": str(head)})
    journals = [tmp_path / name for name in ("pg1", "pg2", "pg3")]
    forged = run("verify", *journals)
    assert forged.exit_code == 1
    assert f"denied   the witness {head} of pg3, at " in forged.output
    assert "is not in this chain" in forged.output
    verdict, *_ = json.loads(run("verify", *journals, "--json").output)
    assert (verdict["confirmed"], verdict["denied"]) == ([str(early)], [str(head)])


def test_verify_detects_truncation_from_a_later_chain_head(journal: Path) -> None:
    result = run("verify", journal, "--witness", f"4711:{'0' * 32}")
    assert result.exit_code == 1
    assert (
        "is beyond its end: the journal was truncated, or this copy is older"
        in result.output
    )


def test_show_continues_after_a_damaged_record(journal: Path) -> None:
    path = list_segments(journal)[1].path
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([*lines[:2], b"rubbish\n", *lines[3:]]))
    result = run("show", journal, "--json")
    assert result.exit_code == 0
    assert "cannot be read: rubbish" in result.stderr
    assert len(result.stdout.splitlines()) >= len(lines)


def test_export_and_unpack(journal: Path, tmp_path: Path) -> None:
    bundle = tmp_path / "bundle.tar.gz"
    result = run("export", journal.parent, "-o", bundle)
    assert result.exit_code == 0
    assert result.output.startswith("pg1: ")
    assert run("unpack", bundle, tmp_path / "out").exit_code == 0
    assert records(tmp_path / "out" / "0001") == records(journal)
    manifest = json.loads(run("export", journal, "-o", bundle, "--json").output)
    assert manifest["journals"][0]["is_whole"]


@pytest.mark.parametrize(
    ("extra_bytes", "state"), [(0, "unaltered"), (20, "truncated")]
)
def test_export_does_not_call_a_cut_journal_whole(
    journal: Path, tmp_path: Path, extra_bytes: int, state: str
) -> None:
    (journal / "quiet.jsonl").unlink()
    cut_last_segment(journal, extra_bytes=extra_bytes)
    result = run("export", journal, "-o", tmp_path / "bundle.tar.gz")
    assert f" records, {state}\n" in result.stdout


def test_a_bundle_is_shown_and_verified_like_a_directory(
    journal: Path, tmp_path: Path
) -> None:
    bundle = tmp_path / "bundle.tar.gz"
    assert run("export", journal, "-o", bundle).exit_code == 0
    assert run("show", bundle).output == run("show", journal).output
    result = run("verify", bundle)
    assert result.exit_code == 0
    assert (
        result.output.replace(str(bundle), str(journal))
        == run("verify", journal).output
    )
    content = bundle.read_bytes()
    bundle.write_bytes(content[:-100])
    result = run("verify", bundle)
    assert result.exit_code == 1
    assert "Warning: " in result.stderr
    assert "is not complete" in result.stderr


def test_until_limits_export_and_verify(tmp_path: Path) -> None:
    whole = small_journal(tmp_path / "pg1", segments=4)
    bundle = tmp_path / "bundle.tar.gz"
    until = segment_start_time(list_segments(whole)[2])
    assert until is not None
    result = run("export", whole, "-o", bundle, "--until", until, "--json")
    manifest = json.loads(result.output)
    assert manifest["until"] == until
    assert len(manifest["journals"][0]["files"]) == 2
    result = run("verify", whole, "--until", until)
    assert result.exit_code == 0
    assert "in 2 segments" in result.output


def test_a_live_cluster_is_shown_verified_and_exported(tmp_path: Path) -> None:
    journals = {name: served_journal(RECORDED_JOURNALS / name) for name in MEMBERS}
    bundle = tmp_path / "incident.tar.gz"
    with cluster({**journals, "pg4": None}) as running:
        url = url_of(running["pg2"])
        shown = run("show", url, "--type", "leader_acquired")
        verified = run("verify", url)
        exported = run("export", url, "-o", bundle)
    assert shown.exit_code == 0
    assert "· leader_acquired" in shown.stdout
    assert verified.exit_code == 1, "pg4 could not be verified"
    assert len(re.findall(": (whole|unaltered), ", verified.stdout)) == 3
    assert "pg4 did not send its journal: 503" in verified.stderr
    assert exported.exit_code == 0
    result = run("verify", bundle)
    assert len(re.findall(": (whole|unaltered), ", result.stdout)) == 3
    assert "reports: pg4 did not send its journal" in result.stderr


def test_journal_directory_defaults_to_the_environment_variable(
    journal: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("REGNAL_JOURNAL_DIR", raising=False)
    result = run("verify")
    assert result.exit_code == 2
    assert "no PLACE is given: specify a journal directory" in result.output
    assert "REGNAL_JOURNAL_DIR" in result.output
    monkeypatch.setenv("REGNAL_JOURNAL_DIR", str(journal))
    assert run("verify").output == run("verify", journal).output


def test_credentials_come_from_a_configuration(tmp_path: Path) -> None:
    account = BasicCredentials(username="admin", password="s3cret")
    file = tmp_path / "regnal.yml"
    authentication = {"username": "admin", "password": "s3cret"}
    file.write_text(json.dumps({"ctl": {"authentication": authentication}}))
    options = replace(PLAIN, credentials=account)
    with cluster(
        {"pg1": served_journal(RECORDED_JOURNALS / "pg1")}, options=options
    ) as running:
        url = url_of(running["pg1"])
        rejected = run("verify", url)
        allowed = run("verify", url, "-c", file)
    assert rejected.exit_code == 2
    assert "give the credentials in ctl.authentication" in rejected.output
    assert allowed.exit_code == 0
    file.write_text("ctl: [")
    assert run("verify", url, "-c", file).exit_code == 1


def test_unpack_reports_an_incomplete_bundle(journal: Path, tmp_path: Path) -> None:
    bundle = tmp_path / "bundle.tar.gz"
    run("export", journal, "-o", bundle)
    bundle.write_bytes(bundle.read_bytes()[:-100])
    result = run("unpack", bundle, tmp_path / "out")
    assert result.exit_code == 1
    assert "is not complete" in result.stderr
    assert str(tmp_path / "out" / "0001") in result.stdout


def test_bad_directory_entries_are_listed_without_a_crash(journal: Path) -> None:
    (journal / "journal-000000000900.jsonl").mkdir()
    (journal / "journal-000000000901.jsonl").symlink_to("/nowhere")
    (journal / "journal-000000000902.jsonl.gz").write_bytes(b"rubbish")
    os.mkfifo(journal / "journal-000000000903.jsonl")
    for command in ("ls", "show", "tail", "verify"):
        result = run(command, journal)
        assert result.exception is None or isinstance(result.exception, SystemExit)
        assert result.exit_code in (0, 1)
    assert run("ls", journal).output.count("unreadable") == 3


@pytest.mark.parametrize("command", ["ls", "show", "tail", "verify"])
def test_missing_journal_is_reported(tmp_path: Path, command: str) -> None:
    result = run(command, tmp_path)
    assert result.exit_code == 2
    assert "no journal" in result.output


@pytest.mark.parametrize(
    "arguments",
    [
        ["show", ".", "--since", "soon"],
        ["verify", ".", "--witness", "1:2"],
        ["show", "/nowhere"],
        ["export", "."],
    ],
)
def test_invalid_option_is_a_usage_error(arguments: list[str]) -> None:
    result = run(*arguments)
    assert result.exit_code == 2
    assert "Error: " in result.output


def test_unpack_rejects_a_file_that_is_not_a_bundle(tmp_path: Path) -> None:
    (tmp_path / "bundle").write_bytes(b"rubbish")
    result = run("unpack", tmp_path / "bundle", tmp_path / "out")
    assert result.exit_code == 2
    assert "is not a bundle" in result.output


@pytest.mark.parametrize("command", sorted(journal_command.commands))
def test_every_command_gives_an_example(command: str) -> None:
    result = run(command, "--help")
    assert result.exit_code == 0
    assert "Example" in result.output
    assert f"regnal journal {command} " in result.output
