"""Explanations run in a separate, resource-limited process that can be canceled."""

import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest
from pydantic_core import from_json

from regnal.bridges.http.explain_endpoint import ExplainQuery
from regnal.bridges.http.options import BasicCredentials, ClientOptions
from regnal.runtime.explain_process import (
    NICENESS,
    OOM_SCORE,
    Explainer,
    ExplainProcessResult,
    ExplainRequest,
    http_status,
    lookback_start,
    run_low_priority,
)
from tests.waiting import FOREVER, TIMEOUT, wait_for

DEMO_JOURNAL = Path(__file__).parents[3] / "tests" / "journals" / "0.1.0-demo" / "pg2"


def python(program: str) -> list[str]:
    return [sys.executable, "-c", program]


def never_canceled() -> threading.Event:
    return threading.Event()


def test_stdout_of_the_process_is_the_result() -> None:
    assert run_low_priority(
        python("print('why')"), never_canceled()
    ) == ExplainProcessResult(0, b"why\n", "")


def test_failure_is_reported_with_the_stderr_of_the_process() -> None:
    failed = run_low_priority(
        python("import sys; sys.exit('Error: no such incident')"), never_canceled()
    )
    assert failed == ExplainProcessResult(1, b"", "Error: no such incident")
    assert http_status(failed) == 404


def test_crash_is_reported_as_an_internal_error() -> None:
    failed = run_low_priority(
        python("import os; os.kill(os.getpid(), 9)"), never_canceled()
    )
    assert (failed.status, failed.error) == (-9, "it exited with status -9")
    assert http_status(failed) == 500


def test_missing_program_is_reported() -> None:
    failed = run_low_priority(["/no/such/program"], never_canceled())
    assert failed.status is None
    assert "/no/such/program could not be started" in failed.error


def test_run_time_is_limited() -> None:
    failed = run_low_priority(
        python(f"import time; time.sleep({FOREVER})"), never_canceled(), timeout=0.2
    )
    assert failed == ExplainProcessResult(None, b"", "it took longer than 0 s")


def test_output_size_is_limited() -> None:
    endless = "import sys\nwhile True: sys.stdout.write('x' * 9999)"
    failed = run_low_priority(python(endless), never_canceled(), limit=100_000)
    assert failed.error == "it wrote more than 100000 bytes"


def test_captured_stderr_is_truncated() -> None:
    program = "import sys; sys.stderr.write('x' * 10**7); sys.exit(1)"
    assert len(run_low_priority(python(program), never_canceled()).error) <= 4096


def test_process_has_low_priority_and_a_memory_limit(tmp_path: Path) -> None:
    program = (
        "import os, time, resource, pathlib\n"
        "end = time.monotonic() + 20\n"
        f"while os.nice(0) < {NICENESS} and time.monotonic() < end: time.sleep(0.01)\n"
        "while pathlib.Path('/proc/self/oom_score_adj').read_text().strip() "
        f"!= '{OOM_SCORE}' and time.monotonic() < end: time.sleep(0.01)\n"
        "print(os.nice(0), resource.getrlimit(resource.RLIMIT_DATA)[0])"
    )
    niceness, memory = run_low_priority(
        python(program), never_canceled()
    ).output.split()
    assert int(niceness) == NICENESS
    assert 0 < int(memory) <= 512 * 1024**2
    assert os.nice(0) < NICENESS


def test_process_is_killed_when_the_request_is_canceled(tmp_path: Path) -> None:
    pid_file, canceled = tmp_path / "pid", threading.Event()
    program = (
        f"import os, time\nopen({str(pid_file)!r}, 'w').write(str(os.getpid()))\n"
        f"time.sleep({FOREVER})"
    )
    done: list[ExplainProcessResult] = []
    thread = threading.Thread(
        target=lambda: done.append(run_low_priority(python(program), canceled)),
        daemon=True,
    )
    thread.start()
    wait_for(
        "the process to start", lambda: pid_file.exists() and pid_file.read_text() != ""
    )
    canceled.set()
    thread.join(TIMEOUT)
    assert done[0].error == "it was canceled"
    assert not psutil.pid_exists(int(pid_file.read_text()))


def request_for(incident: str, since: str | None = None) -> ExplainRequest:
    return ExplainRequest(incident, "json", since)


@pytest.mark.slow
@pytest.mark.heavy
def test_a_journal_is_explained() -> None:
    explained = Explainer(DEMO_JOURNAL).explain(request_for("latest"), never_canceled())
    assert explained.status == 0, explained.error
    assert from_json(explained.output)["name"].startswith("reign-")
    unknown = Explainer(DEMO_JOURNAL).explain(
        request_for("reign-999"), never_canceled()
    )
    assert http_status(unknown) == 404
    assert "no incident 'reign-999'" in unknown.error


def test_other_members_are_queried_with_the_configured_credentials(
    tmp_path: Path,
) -> None:
    """The password is passed through a pipe because other users can read the command
    line.
    """
    echo_input = "import sys; print(sys.argv[1:], open('/dev/stdin').read())"
    explainer = Explainer(tmp_path, python(echo_input))
    client = ClientOptions(
        credentials=BasicCredentials("ann", "se:cret"),
        insecure=True,
        cacert=Path("/ca.pem"),
        certfile=None,
        keyfile=None,
        keyfile_password=None,
    )
    explainer.reconfigure("http://10.0.0.7:8008/patroni", client)
    shown = explainer.explain(
        request_for("reign-10", "2026-11-28"), never_canceled()
    ).output.decode()
    arguments, document = shown.split("] ")
    assert "cret" not in arguments
    for expected in ("--since=2026-11-28", "http://10.0.0.7:8008/patroni"):
        assert expected in arguments
    assert json.loads(document)["ctl"] == {
        "insecure": True,
        "cacert": "/ca.pem",
        "authentication": {"username": "ann", "password": "se:cret"},
    }


@pytest.mark.slow
@pytest.mark.heavy
def test_local_journal_is_used_if_no_member_responds() -> None:
    explainer = Explainer(DEMO_JOURNAL)
    anonymous = ClientOptions(
        credentials=None,
        insecure=False,
        cacert=None,
        certfile=None,
        keyfile=None,
        keyfile_password=None,
    )
    explainer.reconfigure("http://127.0.0.1:1/patroni", anonymous)
    explained = explainer.explain(request_for("latest"), never_canceled())
    assert explained.status == 0, explained.error
    assert from_json(explained.output)["name"].startswith("reign-")


def test_search_for_a_cause_starts_before_the_incident() -> None:
    assert lookback_start("2026-11-28T07:31:02+00:00") == "2026-11-28T07:21:02+00:00"
    assert lookback_start("soon") == "soon"


@pytest.mark.slow_cases
@pytest.mark.heavy
@pytest.mark.parametrize("name", ["--full", "-h", "--causes"])
def test_incident_name_is_never_parsed_as_an_option(name: str) -> None:
    explained = Explainer(DEMO_JOURNAL).explain(request_for(name), never_canceled())
    assert "there is no incident" in explained.error


def test_client_waits_for_the_daemons_own_explanation(tmp_path: Path) -> None:
    log = tmp_path / "log"
    program = (
        f"import sys, time; print(sys.argv[1], file=open({str(log)!r}, 'a'), flush=True); "
        f"time.sleep({FOREVER} * sys.argv[1].endswith('own'))"
    )
    explainer, stop = Explainer(tmp_path, python(program)), threading.Event()
    with ThreadPoolExecutor() as pool:
        pool.submit(explainer.explain, request_for("own"), stop)
        wait_for("the first process", log.exists)
        query = ExplainQuery("client", "html", None)
        patient = pool.submit(explainer.respond, query, never_canceled())
        leaving = threading.Event()
        leaving.set()
        abandoned = explainer.respond(query._replace(incident="gone"), leaving)
        stop.set()
    assert (patient.result().status, abandoned.status) == (200, 500)
    assert log.read_text().split() == ["--incident=own", "--incident=client"]


def test_terminal_signals_do_not_reach_the_process() -> None:
    """It runs in its own session, so Ctrl-C sent to the daemon does not reach it."""
    program = "import os; print(os.getsid(0) == os.getpid())"
    assert run_low_priority(python(program), never_canceled()).output == b"True\n"


@pytest.mark.slow
def test_incident_before_migration_is_explained_from_the_observer_journal(
    tmp_path: Path,
) -> None:
    recording = DEMO_JOURNAL.parents[2] / "data" / "observed" / "host_lost.tar.gz"
    explainer = Explainer(
        DEMO_JOURNAL, observer_directories=(tmp_path / "nobody", recording)
    )
    explained = explainer.explain(request_for("reign-10"), never_canceled())
    assert from_json(explained.output)["verdict"]["cause"] == "host_lost"
    assert explainer.explain(request_for("reign-999"), never_canceled()).status == 1


def test_temporary_files_of_a_killed_process_are_removed(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", None)
    program = (
        "import tempfile, time; print(tempfile.mkdtemp(), flush=True); "
        f"time.sleep({FOREVER})"
    )

    result = run_low_priority(python(program), never_canceled(), limit=1)

    assert result.error == "it wrote more than 1 bytes"
    assert list(tmp_path.iterdir()) == []


def test_process_runs_without_temporary_storage(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))

    assert run_low_priority(python("print(1)"), never_canceled()).output == b"1\n"
