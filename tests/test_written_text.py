"""User text reaches every format unchanged or escaped, or validation names its option."""

import json
import logging
import os
import pty
import re
import shlex
import subprocess
import sys
from urllib.parse import urlsplit

import click
import pytest
import yaml
from click.testing import CliRunner
from hypothesis import example, given
from hypothesis import strategies as st

from regnal.bridges.dcs.interface import SyncDraft
from regnal.bridges.dcs.keys import SYNC, StoredKey, cluster_view, sync_document
from regnal.bridges.postgres.pgdata.connection_string import parse
from regnal.cli.lazy_group import LazyGroup
from regnal.cli.table import column, format_table
from regnal.cli.terminal import CLEAR_LINE, styled
from regnal.configuration.log_format import LogFormatOptions, make_formatter
from regnal.configuration.problems import ConfigurationError
from regnal.messages.cluster import KnownMember
from regnal.messages.reasons import because
from regnal.replay.rendering.markdown import render_markdown
from regnal.replay.rendering.text import render_text
from regnal.verdict.members import absence_findings
from tests.actors.builders import settings
from tests.examples import examples
from tests.regnal.configuration.builders import document, load_config
from tests.replay.rendering.reports import demo_report

HOSTILE = "a\tb\r\n\x1b[2J\x1b]0;c\x07\x9b\x7f"
TEXTS = st.text(st.sampled_from(" \t\r\n\x07\x1b\x85\x9b,:/\\'\"`$%#?*[]é2C0a"))
NAMES = TEXTS.map(lambda text: re.sub("[/\n]", "", text)).filter(str.strip)
CONTROL = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f]")
"""Pattern for every control character except the newline."""


def accounts(**account):
    return {"postgresql": {"authentication": account}}


def only(dcs, **options):
    return {"etcd3": None, dcs: options}


@pytest.mark.parametrize(
    ("sections", "option"),
    [
        (accounts(replication={"password": "hidden\nb"}), "replication.password"),
        (accounts(rewind={"password": "hidden\rb"}), "rewind.password"),
        (accounts(rewind={"username": "a\nb"}), "rewind.username"),
        (accounts(rewind={"sslpassword": "hidden\nhost=b"}), "rewind.sslpassword"),
        ({"postgresql": {"data_dir": "/a\nb"}}, "postgresql.data_dir"),
        ({"name": "*"}, "name"),
        (only("consul", token="hidden\r\nX: 1"), "consul.token"),
        (only("etcd", host="h", username="a:b", password="p"), "etcd.username"),
        ({**only("etcd", host="h"), "name": "_a"}, "name"),
        ({**only("consul", host="h"), "scope": ".."}, "scope"),
        ({**only("zookeeper", hosts="h"), "name": "a\tb"}, "name"),
        ({**only("zookeeper", hosts="h"), "namespace": "/a/./b"}, "namespace"),
        ({**only("kubernetes", labels={"a": "b"}), "scope": "a,b=c"}, "scope"),
    ],
)
def test_text_that_a_format_cannot_carry_is_refused(sections, option, tmp_path):
    with pytest.raises(ConfigurationError) as raised:
        load_config(document(**sections), directory=tmp_path)
    (problem,) = raised.value.problems
    assert problem.path.endswith(option)
    assert "hidden" not in str(problem)


@pytest.mark.parametrize(
    "sections",
    [
        {"name": "_a,\tb\r", "scope": ".."},
        {"etcd3": {"username": "a:b", "password": "a\nb"}},
        {"restapi": {"authentication": {"username": "a:b", "password": "a\nb"}}},
        accounts(superuser={"password": "a\nb\n"}),
        {**only("zookeeper", hosts="h"), "name": "a.é,b", "namespace": "/a/b/"},
    ],
)
def test_text_that_every_format_can_carry_is_kept(sections, tmp_path):
    def contains(actual, expected):
        if not isinstance(expected, dict):
            return expected is None or actual in (expected, [expected])
        return all(contains(actual.get(key), expected[key]) for key in expected)

    loaded = load_config(document(**sections), directory=tmp_path)
    assert contains(loaded.document, sections)


@pytest.mark.parametrize("option", ["http_extra_headers", "https_extra_headers"])
@pytest.mark.parametrize(
    "invalid",
    [{"X-A": "1\r\nX-B: 2"}, {"X-A": "\x1b"}, {"X-A": "€"}, {"X-A: 1\r\nX-B": "2"}],
)
def test_invalid_response_header_is_reported_and_not_sent(option, invalid, tmp_path):
    headers = {"X-Block": "a\tb\n", "X-Empty": "", **invalid}
    loaded = load_config(document(restapi={option: headers}), directory=tmp_path)
    assert loaded.document["restapi"][option] == {"X-Block": "a\tb", "X-Empty": ""}
    (warning,) = (one for one in loaded.warnings if f"restapi.{option}.X-A" in one)
    assert warning.isprintable()


def test_final_newline_is_not_part_of_an_account_url_or_token(tmp_path):
    webhook = {"url": "http://h/a\n", "token": "t\n"}
    otel = {"endpoint": "http://h\n", "headers": {"key": "k\n"}}
    sections = accounts(replication={"username": "r\n", "password": "p\r\n"})
    content = document(webhooks=[webhook], otel=otel, **sections)
    loaded = load_config(content, directory=tmp_path).document
    assert "\\n" not in json.dumps([loaded["webhooks"], loaded["otel"]])
    account = loaded["postgresql"]["authentication"]["replication"]
    assert account == {"username": "r", "password": "p"}


def test_webhook_token_with_a_line_break_disables_webhooks(tmp_path):
    webhook = {"url": "http://h/a", "token": "t\nX: 1"}
    loaded = load_config(document(webhooks=[webhook]), directory=tmp_path)
    assert "webhooks" not in loaded.document
    assert any("webhooks[0].token" in one for one in loaded.warnings)


@given(st.sets(NAMES))
@example({"a,b", " c "})
def test_sync_key_keeps_the_names_of_standbys(names):
    text = sync_document(SyncDraft(leader="x", standbys=tuple(names), quorum=0))
    assert set(cluster_view({SYNC: StoredKey(text, "1")}).sync.standbys) == names


@examples(20)
@given(database=TEXTS.filter(str.strip))
@example(database="100%?a#b")
def test_published_url_keeps_the_database(database, tmp_path_factory):
    content = document(postgresql={"database": database})
    url = load_config(
        content, directory=tmp_path_factory.mktemp("url")
    ).settings.conn_url
    assert parse(url) == {"host": "127.0.0.1", "port": "5432", "dbname": database}
    assert not urlsplit(url).fragment


@given(TEXTS)
@example(HOSTILE)
def test_tables_have_aligned_lines_and_no_control_characters(text):
    columns, rows = [column("a"), column("b", heading=text)], [{"a": text, "b": 1}]
    bordered = format_table(columns, rows, "pretty", title=text)
    assert not CONTROL.search(bordered)
    assert len(set(map(len, bordered.split("\n")))) == 1
    cells = [row.split("\t") for row in format_table(columns, rows, "tsv").split("\n")]
    assert list(map(len, cells)) == [2, 2]
    assert not CONTROL.search("".join(cells[0] + cells[1]))


@given(TEXTS, st.sampled_from(["plain", "json"]))
@example(HOSTILE, "plain")
@example(HOSTILE, "json")
def test_log_message_is_one_line_without_control_characters(text, kind):
    record = logging.makeLogRecord({"name": "regnal", "msg": text, "member": text})
    line = make_formatter(LogFormatOptions(type=kind)).format(record)
    assert line.isprintable()
    assert kind == "plain" or json.loads(line)["member"] == text


@pytest.mark.heavy
def test_reports_have_no_control_characters():
    report = demo_report()
    report = report.model_copy(
        update={
            "name": HOSTILE,
            "verdict": report.verdict.model_copy(update={"sentence": HOSTILE}),
            "steps": [s.model_copy(update={"member": HOSTILE}) for s in report.steps],
        }
    )
    assert not CONTROL.search(render_markdown(report, is_full=True))
    assert not CONTROL.search(render_text(report, width=100, is_full=True))


def test_commands_print_only_their_own_control_sequences():
    program = LazyGroup(lazy_commands={}, invoke_without_command=True)

    def show():
        click.echo(CLEAR_LINE + styled(HOSTILE, fg="red"))
        raise click.ClickException("a\rb\x1bc")

    program.callback = show
    result = CliRunner().invoke(program, [], color=True)
    escaped = "a\tb\\r\n\\u001b[2J\\u001b]0;c\\u0007\\u009b\\u007f"
    assert result.stdout == f"\x1b[G\x1b[K\x1b[31m{escaped}\x1b[0m\n"
    assert result.stderr == "Error: a\\rb\\u001bc\n"


@pytest.mark.heavy
def test_prompt_on_a_terminal_is_escaped():
    program = (
        "import click; from regnal.cli.terminal import escaping_output\n"
        "with escaping_output(): click.confirm('Restart a\\x07b?')"
    )
    controller, terminal = pty.openpty()
    with (
        os.fdopen(controller, "r+b", buffering=0) as user,
        os.fdopen(terminal) as device,
    ):
        user.write(b"y\n")
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), device)
        subprocess.run([sys.executable, "-c", program], check=True, **streams)
        shown = b""
        while b"[y/N]" not in shown:
            shown += user.read(1024)
    assert b"Restart a\\u0007b?" in shown


@given(NAMES.filter(lambda name: "`" not in name))
def test_suggested_command_in_a_reason_quotes_names(name):
    terms = {"own": "a", "own_timeline": 1, "holder": "b", "timeline": 2}
    text = str(because("TERM_FORKED", scope=name, member=name, **terms))
    assert shlex.split(text.split("`")[1]) == ["regnalctl", "reinit", name, name]


@given(NAMES)
@example("123")
def test_suggested_command_for_an_absent_member_names_it(name):
    (finding,) = absence_findings(
        cluster_view({}), settings(), (KnownMember(name=name),)
    )
    *_, assignment = shlex.split(finding.remedy.partition("run ")[2])
    assert yaml.safe_load(assignment.removeprefix("retired_members=")) == [name]
