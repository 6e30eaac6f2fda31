"""Damaged or forged journals always produce a report and never an exception."""

import json
import tempfile
from collections.abc import Mapping
from pathlib import Path

import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from regnal.cli.main import regnal
from regnal.events.spans.otlp_json import export_request
from regnal.journal.segment_input import MAXIMUM_LINE
from regnal.replay.explain.investigation import Investigation
from regnal.replay.rendering.html.page import render_html
from regnal.replay.rendering.markdown import render_markdown
from regnal.replay.rendering.text import render_incident_list, render_text
from regnal.replay.rendering.waterfall_svg import render_waterfall_svg
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.tracing import group_traces, read_spans
from tests.examples import examples
from tests.journal.corruption import (
    RECORDED_JOURNALS,
    Contents,
    as_newer_version,
    as_other_cluster,
    contents_of,
    forgeries,
    invalid_fields,
    multiple_corruptions,
    rewritten,
    write,
)

pytestmark = pytest.mark.heavy

MEMBERS = ("pg1", "pg2", "pg3")
REAL = {name: contents_of(RECORDED_JOURNALS / name) for name in MEMBERS}


def write_journals(journals: Mapping[str, Contents], directory: str) -> dict[str, Path]:
    return {
        name: write(contents, Path(directory) / name)
        for name, contents in journals.items()
    }


def render_all(directories: Mapping[str, Path]) -> Investigation:
    """Render the list and some reports in every format, and check that they encode as
    UTF-8.
    """
    found = Investigation(directories)
    render_incident_list(found.list_incidents(), width=80, style=plain).encode()
    for incident in found.incidents[1::2][:4]:
        report = found.build_report(incident)
        json.loads(report.model_dump_json())
        render_text(report, width=80, style=plain, is_full=True).encode()
        render_markdown(report, is_full=True).encode()
        page = render_html(report, is_full=True)
        assert "<script>alert" not in page
    return found


def plain(text: str, kind: str) -> str:
    return text


@given(data=st.data())
@examples(5)  # Each example analyzes three journals.
def test_damage_and_forgery_never_make_a_report_fail(data: st.DataObject) -> None:
    with tempfile.TemporaryDirectory() as name:
        damaged = {
            member: data.draw(
                invalid_fields(contents)
                | multiple_corruptions(contents)
                | forgeries(contents),
                label=member,
            ).contents
            for member, contents in REAL.items()
        }
        render_all(write_journals(damaged, name))


@given(data=st.data())
@examples(5)
def test_damage_and_forgery_never_make_a_trace_fail(data: st.DataObject) -> None:
    """Every trace can be rendered in every format."""
    with tempfile.TemporaryDirectory() as name:
        damaged = {
            member: data.draw(
                invalid_fields(contents)
                | multiple_corruptions(contents)
                | forgeries(contents),
                label=member,
            ).contents
            for member, contents in REAL.items()
        }
        write_journals(damaged, name)
        with open_journals([name]) as case:
            traces = group_traces(read_spans(case))
    for trace in traces:
        json.dumps(export_request(trace.spans)).encode()
        render_waterfall_svg(trace).encode()


COMMANDS = (
    *(("trace", "export", "-f", form) for form in ("json", "waterfall", "svg")),
    ("trace", "export", "--all"),
    ("trace", "export", "--list"),
    *(("explain", "-f", form) for form in ("text", "markdown", "json", "html")),
    *(("explain", "--list", "-f", form) for form in ("text", "json")),
    ("explain", "-i", "latest~1", "--full"),
    ("journal", "ls"),
    ("journal", "ls", "--json"),
    ("journal", "show"),
    ("journal", "show", "--json"),
    ("journal", "tail"),
    ("journal", "verify"),
    ("journal", "verify", "--json"),
    ("journal", "export", "-o", "bundle.tar.gz"),
)


@given(data=st.data())
@examples(5)
def test_no_command_ends_with_a_traceback(data: st.DataObject) -> None:
    """Unusable input is reported as an error, with a matching exit status."""
    damages = (
        invalid_fields(REAL["pg1"])
        | multiple_corruptions(REAL["pg1"])
        | forgeries(REAL["pg1"])
    )
    damage = data.draw(damages, label="harm")
    command = data.draw(st.sampled_from(COMMANDS), label="command")
    with tempfile.TemporaryDirectory() as name:
        directory = write(damage.contents, Path(name) / "pg1")
        arguments = [
            str(Path(name) / w) if w == "bundle.tar.gz" else w for w in command
        ]
        result = CliRunner().invoke(regnal, [*arguments, str(directory)])
    assert result.exception is None or isinstance(result.exception, SystemExit), (
        result.exc_info
    )
    assert result.exit_code in (0, 1, 2)
    assert "\x1b" not in result.output


@pytest.mark.slow
def test_messages_of_a_newer_version_yield_the_same_causes(
    tmp_path: Path,
) -> None:
    newer = {name: as_newer_version(contents) for name, contents in REAL.items()}
    found = render_all(write_journals(newer, str(tmp_path)))
    assert [one.cause for one in found.list_incidents()] == [
        one.cause
        for one in Investigation(
            {name: RECORDED_JOURNALS / name for name in MEMBERS}
        ).list_incidents()
    ]
    assert not [one for one in found.problems if "were ignored" in one.text]


def test_record_with_an_invalid_field_is_reported(tmp_path: Path) -> None:
    """Only the invalid field is dropped."""
    old, new = b'"in_recovery":', b'"in_recovery":"perhaps","x":'
    forged = rewritten(REAL["pg2"], lambda index, body: body.replace(old, new))
    found = render_all(write_journals({**REAL, "pg2": forged}, str(tmp_path)))
    (warning,) = (one.text for one in found.problems if "were ignored" in one.text)
    assert warning.startswith("pg2")
    assert "host_lost" in [one.cause for one in found.list_incidents()]


def test_journals_of_two_clusters_are_not_merged(tmp_path: Path) -> None:
    journals = {**REAL, "pg3": as_other_cluster(REAL["pg3"], "other")}
    write_journals(journals, str(tmp_path))
    result = CliRunner().invoke(regnal, ["explain", str(tmp_path)])
    assert result.exception is None or isinstance(result.exception, SystemExit)
    assert "other" in result.output


@pytest.mark.slow
def test_huge_record_does_not_prevent_a_report(tmp_path: Path) -> None:
    """One size fits within the journal's line limit; the other does not."""
    for size in (100_000, MAXIMUM_LINE):
        long = b'"error":"%b' % (b"x" * size)
        forged = rewritten(
            REAL["pg2"],
            lambda index, body, long=long: body.replace(b'"error":"', long),  # type: ignore[misc]
        )
        found = render_all(write_journals({"pg2": forged}, str(tmp_path / str(size))))
        assert found.incidents


@pytest.mark.parametrize("command", ["show", "verify"])
def test_unreadable_line_is_quoted_without_control_characters(tmp_path, command):
    (tmp_path / "journal-000000000001.jsonl").write_bytes(b'{"n":1,\x1bc}\n' * 2)
    result = CliRunner().invoke(regnal, ["journal", command, str(tmp_path)])
    assert '{"n":1,?c}' in result.output
    assert "\x1b" not in result.output
