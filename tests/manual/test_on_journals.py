"""Run the manual's journal commands on recorded journals."""

import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.main import regnal
from tests.pages import PAGES, ROOT, blocks, commands

pytestmark = pytest.mark.heavy

JOURNALS = ROOT / "tests" / "journals" / "0.1.0-demo"
LOGS = ROOT / "tests" / "data" / "patroni_logs" / "host-killed"
OBSERVED = ROOT / "tests" / "data" / "observed" / "host_lost.tar.gz"
SUBSTITUTIONS = {
    "JOURNALS...": "journals",
    "LOGS...": "pg1/pg1.log.gz",
    "PLACE": "journals",
    "DIR": "pg1.journal",
    "/var/lib/postgresql/journals": "journals",
    "/var/lib/regnal-observe": str(OBSERVED),
    "../regnal-next": str(ROOT),
    "patroni-*.log": "pg1/pg1.log.gz",
    "postgresql-*.log.gz": "pg1/pg1-postgresql.log.gz",
    "etcd.log": "pg2/pg2.log.gz",
    "-": "pg3/pg3.log.gz",
}
"""The test file that replaces each placeholder or path in the manual."""

TOOLS = frozenset({"explain", "journal", "replay", "testcase", "trace"})
SKIPPED_SOURCES = (
    "http://",
    "https://",
    "nats://",
    "simulated",
    "counterexample/three",
)
"""Sources that need a running cluster or a simulation; such commands are skipped."""

DOCUMENTED_COMMANDS = tuple(
    command[1:]
    for page in PAGES
    for block in blocks(page, "sh")
    for command in commands(block.text)
    if command[0] == "regnal" and command[1] in TOOLS
    if not any(word.startswith(SKIPPED_SOURCES) for word in command)
    if command[1:3] != ("journal", "tail")
)


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    shutil.copytree(JOURNALS, "journals")
    for member in ("pg1", "pg2", "pg3"):
        Path(f"{member}.journal").symlink_to(Path("journals") / member)
        Path(member).mkdir()
        for log in LOGS.glob(f"{member}*.log.gz"):
            shutil.copy(log, member)
    (tmp_path / "tests" / "incidents").mkdir(parents=True)
    bundle = ["journal", "export", "journals", "-o", "incident.tar.gz"]
    assert CliRunner().invoke(regnal, bundle).exit_code == 0
    return tmp_path


@pytest.mark.parametrize(
    "words",
    [
        pytest.param(words, marks=pytest.mark.slow) if "what-if" in words else words
        for words in DOCUMENTED_COMMANDS
    ],
    ids=" ".join,
)
def test_documented_journal_command_works(
    words: tuple[str, ...], directory: Path
) -> None:
    """Status 1 is a valid result: something differs, or no record covers that time."""
    if "incident.tar.gz" in words and "export" in words:
        (directory / "incident.tar.gz").unlink()
    done = CliRunner().invoke(regnal, [SUBSTITUTIONS.get(word, word) for word in words])
    assert done.exit_code in {0, 1}, done.output
    assert done.exception is None or isinstance(done.exception, SystemExit)
