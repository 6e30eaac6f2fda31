"""The same failover yields the same report in every common log format (LOGS-01)."""

import bz2
import gzip
import json
import lzma
import re
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.main import regnal
from regnal.replay.explain.report import Story
from tests.replay.logs.real_logs import REAL, investigate

LOG_DIR = REAL / "host-killed"
DAEMON = re.compile(r"(\S+ \S+),(\d{3}) (\w+): (.*)")
SERVER = re.compile(r"(\S+ \S+)\.(\d{3}) UTC \[(\d+)\] (\w+:  .*)")

Rewrite = Callable[[datetime, str, str, str], str]
"""Formats a line from its time, milliseconds, severity (or PID) and message."""


def real_lines(file: Path) -> list[str]:
    return gzip.decompress(file.read_bytes()).decode().splitlines()


def latest_report(*paths: Path) -> Story:
    found = investigate(*paths)
    return found.build_report(found.find("latest"))


def matches_expected_report(report: Story) -> bool:
    """Check members, cause and outage duration, allowing for whole-second timestamps."""
    assert report.outage is not None
    assert (report.former, report.leader, report.timeline) == ("pg3", "pg2", 2)
    assert report.verdict.cause == "host_lost"
    assert report.outage.seconds == pytest.approx(21.2, abs=1.1)
    return True


def rewritten(form: re.Pattern[str], rewrite: Rewrite, line: str) -> str:
    match = form.fullmatch(line)
    if match is None:
        return line
    when, milliseconds, origin, message = match.groups()
    return rewrite(
        datetime.fromisoformat(f"{when}+00:00"), milliseconds, origin, message
    )


DAEMON_FORMATS: dict[str, Rewrite] = {
    "level in brackets, logger": lambda at, ms, level, message: (
        f"{at:%Y-%m-%d %H:%M:%S},{ms} [{level}] patroni.ha: {message}"
    ),
    "dashes and a module": lambda at, ms, level, message: (
        f"[{at:%Y-%m-%d %H:%M:%S},{ms}] {{ha:1743}} {level} - {message}"
    ),
    "ISO with a zone": lambda at, ms, level, message: (
        f"{at + timedelta(hours=2):%Y-%m-%dT%H:%M:%S}+0200 {level}: {message}"
    ),
    "day-first date": lambda at, ms, level, message: (
        f"{at:%d/%b/%Y %H:%M:%S} {level}: {message}"
    ),
    "JSON": lambda at, ms, level, message: json.dumps(
        {
            "asctime": f"{at:%Y-%m-%d %H:%M:%S},{ms}",
            "levelname": level,
            "message": message,
        }
    ),
    "JSON with custom keys": lambda at, ms, level, message: json.dumps(
        {"severity": level, "when": f"{at:%Y-%m-%dT%H:%M:%S}.{ms}Z", "msg": message}
    ),
}

SERVER_FORMATS: dict[str, Rewrite] = {
    "Debian's": lambda at, ms, pid, message: (
        f"{at:%Y-%m-%d %H:%M:%S}.{ms} UTC [{pid}] app@shop {message}"
    ),
    "pgBadger's": lambda at, ms, pid, message: (
        f"{at:%Y-%m-%d %H:%M:%S} UTC [{pid}]: [7-1] user=,db=,app=,client= {message}"
    ),
    "cloud provider": lambda at, ms, pid, message: (
        f"{at:%Y-%m-%d %H:%M:%S} UTC::@:[{pid}]:{message}"
    ),
    "seconds since 1970": lambda at, ms, pid, message: (
        f"{at.timestamp():.0f}.{ms} [{pid}] {message}"
    ),
    "another zone": lambda at, ms, pid, message: (
        f"{at + timedelta(hours=1):%Y-%m-%d %H:%M:%S}.{ms} CET [{pid}] {message}"
    ),
}


@pytest.mark.parametrize("name", [*DAEMON_FORMATS, *SERVER_FORMATS])
def test_every_format_yields_the_same_report(name: str, tmp_path: Path) -> None:
    for file in LOG_DIR.glob("pg*.gz"):
        form, formats = DAEMON, DAEMON_FORMATS
        if "postgresql" in file.name:
            form, formats = SERVER, SERVER_FORMATS
        lines = real_lines(file)
        if name in formats:
            lines = [rewritten(form, formats[name], line) for line in lines]
        (tmp_path / file.stem).write_text("\n".join(lines))
    assert matches_expected_report(latest_report(tmp_path))


def all_log_lines() -> Iterator[tuple[datetime, str, str, str]]:
    """Yield every log line as (time, host, program, line)."""
    for file in LOG_DIR.glob("pg*.gz"):
        for line in real_lines(file):
            match = DAEMON.fullmatch(line) or SERVER.fullmatch(line)
            if match is not None:
                when = datetime.fromisoformat(f"{match[1]}+00:00")
                program = "postgres" if "postgresql" in file.name else "patroni"
                yield when, file.name[:3], program, line


AGGREGATED_FORMATS: dict[str, Callable[[datetime, str, str, str], str]] = {
    "journalctl -o short-iso": lambda at, host, program, line: (
        f"{at:%Y-%m-%dT%H:%M:%S}+0000 {host} {program}[812]: {line}"
    ),
    "syslog": lambda at, host, program, line: (
        f"{at:%b %d %H:%M:%S} {host} {program}[812]: {line}"
    ),
    "journalctl -o json": lambda at, host, program, line: json.dumps(
        {
            "__REALTIME_TIMESTAMP": str(int(at.timestamp() * 1_000_000)),
            "_HOSTNAME": host,
            "SYSLOG_IDENTIFIER": program,
            "MESSAGE": line,
        }
    ),
    "docker compose logs": lambda at, host, program, line: f"{host}  | {line}",
    "kubectl logs --prefix": lambda at, host, program, line: (
        f"[pod/{host}/{program}] {line}"
    ),
}


@pytest.mark.parametrize("name", AGGREGATED_FORMATS)
def test_hosts_may_be_mixed_in_one_file(name: str, tmp_path: Path) -> None:
    lines = sorted(all_log_lines(), key=lambda line: line[0])
    text = "\n".join(AGGREGATED_FORMATS[name](*line) for line in lines)
    (tmp_path / "all.log").write_text(text)
    assert matches_expected_report(latest_report(tmp_path / "all.log"))


@pytest.mark.parametrize("pack", [gzip.compress, bz2.compress, lzma.compress])
def test_compressed_logs_are_read(
    pack: Callable[[bytes], bytes], tmp_path: Path
) -> None:
    for file in LOG_DIR.glob("pg*.gz"):
        packed = pack(gzip.decompress(file.read_bytes()))
        (tmp_path / f"{file.stem}.1.packed").write_bytes(packed)
    assert matches_expected_report(latest_report(*tmp_path.iterdir()))


def test_truncated_compressed_logs_are_read_up_to_the_damage(tmp_path):
    for file in LOG_DIR.glob("pg*.gz"):
        (tmp_path / file.name).write_bytes(file.read_bytes()[:-10])
    assert matches_expected_report(latest_report(*tmp_path.iterdir()))


@pytest.mark.parametrize("is_named", [True, False])
@pytest.mark.parametrize(
    ("magic", "remedy"), [(b"PK\x03\x04", "`unzip`"), (b"\x28\xb5\x2f\xfd", "`unzstd`")]
)
def test_unsupported_compression_is_named(magic, remedy, is_named, tmp_path):
    file = tmp_path / "patroni.log.packed"
    file.write_bytes(magic + bytes(range(256)))
    result = CliRunner().invoke(
        regnal, ["explain", str(file if is_named else tmp_path)]
    )
    assert result.exit_code != 0
    assert remedy in result.output


def test_lines_duplicated_by_rotation_are_counted_once(tmp_path: Path) -> None:
    for file in LOG_DIR.glob("pg*.gz"):
        lines = real_lines(file)
        (tmp_path / f"{file.stem}.1").write_text("\n".join(lines))
        (tmp_path / file.stem).write_text("\n".join(lines[len(lines) // 2 :]))
    assert matches_expected_report(latest_report(tmp_path))
    assert len(investigate(tmp_path).incidents) == 1


def test_concatenated_logs_are_read(tmp_path: Path) -> None:
    lines = [
        line for file in sorted(LOG_DIR.glob("pg*.gz")) for line in real_lines(file)
    ]
    (tmp_path / "pasted.log").write_text("\n".join(lines))
    assert matches_expected_report(latest_report(tmp_path / "pasted.log"))


def test_log_tails_suffice_to_identify_the_former_leader(tmp_path: Path) -> None:
    for file in LOG_DIR.glob("pg*.gz"):
        (tmp_path / file.stem).write_text("\n".join(real_lines(file)[-25:]))
    assert matches_expected_report(latest_report(tmp_path))
