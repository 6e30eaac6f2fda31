"""Any text with a line of Patroni or PostgreSQL gets a report of what it shows."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.analysis.explain import explain_command
from tests.replay.logs.pasted import FOLLOWS, LEADS, OFFLINE, log

DEMOTION = log(f"0 {LEADS}\n19 Error communicating with DCS\n20 {OFFLINE}").splitlines()
CRASH = [
    "LOG:  server process (PID 81) was terminated by signal 9: Killed",
    "LOG:  terminating any other active server processes",
]
CHECKPOINT = "LOG:  checkpoint starting: time"
CUT_OFF = "leader_cut_off_from_dcs"


def explain(tmp_path: Path, text: str, *options: str) -> tuple[int, str]:
    (tmp_path / "pasted.txt").write_text(text)
    result = CliRunner().invoke(
        explain_command, [str(tmp_path / "pasted.txt"), *options]
    )
    return result.exit_code, result.stdout


SHAPES = {
    "joined": (" ".join(DEMOTION), CUT_OFF),
    "joined by escapes": ("\\n".join(DEMOTION), CUT_OFF),
    "joined with syslog": (
        " ".join(f"Mar  4 {one[11:19]} ash patroni[5]: {one}" for one in DEMOTION),
        CUT_OFF,
    ),
    "joined with a container": (
        " ".join(f"ash-1 | {one}" for one in DEMOTION),
        CUT_OFF,
    ),
    "joined without times": (" ".join([CHECKPOINT, *CRASH]), "backend_crashed"),
    "indented with tabs": ("".join(f"\t{one}\n" for one in DEMOTION), CUT_OFF),
    "no-break spaces": ("\n".join(DEMOTION).replace(" ", "\u00a0"), CUT_OFF),
    "narrow no-break spaces": ("\n".join(DEMOTION).replace(" ", "\u202f"), CUT_OFF),
    "a no-break space in a pair": (
        "\n".join([CHECKPOINT, *CRASH]).replace("  ", "\u00a0 "),
        "backend_crashed",
    ),
    "quoted in prose": (
        f"It only said '{OFFLINE.capitalize()}'.".replace("dcs", "DCS"),
        CUT_OFF,
    ),
    "without a severity": (f"* {CRASH[0][6:]}", "backend_crashed"),
    "nested JSON": (
        json.dumps(
            {
                "ts": "2025-03-04T10:00:00Z",
                "msg": "record",
                "record": {"error_severity": "LOG", "message": CRASH[0][6:]},
            }
        ),
        "backend_crashed",
    ),
    "patronictl": ("Failover failed, details: 412, no candidate", "request_refused"),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_cause_survives_the_loss_of_layout(tmp_path: Path, shape: str) -> None:
    text, cause = SHAPES[shape]
    status, output = explain(tmp_path, text, "-f", "json")
    assert (status, json.loads(output)["verdict"]["root"]) == (0, cause)


@pytest.mark.parametrize("form", ["text", "markdown", "html", "json"])
@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (log(f"0-20 {FOLLOWS}"), "it follows ash"),
        (f"INFO: {LEADS}", "holds the leader key"),
        (log(f"0 {FOLLOWS[:-10]}>"), "it follows a leader"),
        (CHECKPOINT, "checkpoint starting"),
    ],
)
def test_log_without_an_incident_is_described(
    tmp_path: Path, text: str, shown: str, form: str
) -> None:
    status, output = explain(tmp_path, text, "-f", form)
    assert status == 1
    assert shown in output
    assert "there is no failover" in " ".join(output.split())
