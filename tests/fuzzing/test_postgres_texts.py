"""Damaged PostgreSQL files and program output are parsed or rejected, without a crash
or hang.
"""

import os
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from regnal.bridges.postgres.guc.describe_config import parse_descriptions
from regnal.bridges.postgres.guc.rules import parse_rules
from regnal.bridges.postgres.guc.values import parse_number
from regnal.bridges.postgres.lifecycle.crash_recovery import parse_postmaster_options
from regnal.bridges.postgres.pgdata.binary_version import parse_output
from regnal.bridges.postgres.pgdata.conf_syntax import (
    format_assignments,
    parse_assignments,
    without_assignments,
)
from regnal.bridges.postgres.pgdata.connection_string import (
    InvalidConnectionString,
    build,
    differences,
    mask_secrets,
    parse,
)
from regnal.bridges.postgres.pgdata.control_data import (
    is_shut_down,
    parse_control_data,
    parse_fields,
)
from regnal.bridges.postgres.pgdata.timeline_history import parse_history
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.pid_file import describe_mismatch, parse_pid_file
from regnal.bridges.postgres.process.processes import inspect_process
from regnal.bridges.postgres.replication.lost_commits import (
    is_commit,
    parse_record_end,
    parse_wal_end,
)
from regnal.bridges.postgres.server.monitor_query import (
    InvalidStatusResult,
    parse_status_result,
)
from regnal.bridges.postgres.server.pgpass import PassfileEntry, passfile_text
from regnal.messages.base import format_lsn
from regnal.messages.synchronous_standby_names import parse_standby_names
from tests.fuzzing.strategies import (
    NUMBERS,
    TEXTS,
    VALUES,
    damaged,
    lines,
    many_examples,
    result_or_error,
)

DATA = Path(__file__).parents[1] / "data" / "postgres"


def recorded_lines(name: str) -> list[str]:
    return (DATA / name).read_text().splitlines()


CONTROL = recorded_lines("15-in-production.txt")
LSNS = st.sampled_from(
    [
        *("16/B374D848", "0/0", "FFFFFFFF/FFFFFFFF", "-1/0", "0/-1", "1_0/0", "/", "0"),
        *("0/1FFFFFFFF", "x/y", "0/ 1", "FFFFFFFFF/0", "\u0663/0"),
    ]
)
NUMERALS = NUMBERS.map(str) | TEXTS
GEOMETRY = ("Bytes per WAL segment", "WAL block size", "Latest checkpoint location")
CHANGED = st.dictionaries(
    st.sampled_from(GEOMETRY)
    | st.sampled_from([line.partition(":")[0] for line in CONTROL]),
    LSNS | NUMERALS,
    max_size=4,
)


@many_examples
@given(lines(CONTROL))
def test_damaged_control_data_is_parsed_or_rejected(output: str) -> None:
    found = parse_control_data(parse_fields(output), DATA)
    assert found is None or found.model_validate_json(found.model_dump_json()) == found


@many_examples
@example({"Bytes per WAL segment": str(1 << 33)}, b"\x28\0\0\0")
@example({"WAL block size": "-8"}, b"\x28\0\0\0")
@given(CHANGED, st.binary(min_size=4, max_size=4))
def test_implausible_control_data_is_parsed_or_rejected(
    tmp_path_factory: pytest.TempPathFactory, changed: dict[str, str], head: bytes
) -> None:
    """The WAL segment that it refers to exists and has arbitrary content."""
    folder = tmp_path_factory.getbasetemp() / "control"
    wal = folder / "pg_wal"
    wal.mkdir(parents=True, exist_ok=True)
    (wal / "000000010000000000000000").write_bytes(head * 64)
    fields = {
        **parse_fields("\n".join(CONTROL)),
        "Latest checkpoint location": "0/28",
        **changed,
    }
    found = parse_control_data(fields, folder)
    assert found is None or found.checkpoint_end_lsn < 1 << 65


@many_examples
@given(st.binary(max_size=64))
def test_shutdown_check_accepts_any_pg_control_file(
    tmp_path_factory: pytest.TempPathFactory, data: bytes
) -> None:
    folder = tmp_path_factory.getbasetemp() / "pg_control"
    (folder / "global").mkdir(parents=True, exist_ok=True)
    (folder / "global" / "pg_control").write_bytes(data)
    assert is_shut_down(folder) in (True, False)


@many_examples
@example("1\n/data\n" + "9" * 400)
@given(
    st.lists(
        st.sampled_from(recorded_lines("15-postmaster.pid")) | NUMERALS, max_size=9
    ).map("\n".join)
)
def test_any_pid_file_is_parsed_or_rejected(text: str) -> None:
    """PG-02, PG-04: comparing it with a running process raises no error."""
    file = parse_pid_file(text)
    if file is None:
        return
    assert file.pid > 0
    inspect_process(file.pid)
    own_process = inspect_process(os.getpid())
    assert own_process is not None
    hidden = replace(own_process, directory=None, executable=None)
    for process in (own_process, hidden):
        assert describe_mismatch(process, file, DATA) is not None


@many_examples
@given(st.tuples(NUMERALS, LSNS, TEXTS).map("\t".join), st.lists(TEXTS, max_size=3))
def test_any_timeline_history_gives_lines_that_can_be_stored(
    line: str, unknown_value: list[str]
) -> None:
    text = "\n".join(
        ["1\t0/3000000\tno recovery target specified", line, *unknown_value]
    )
    found = parse_history(text.encode("utf-8", "replace").decode())
    assert found[0].lsn == 0x3000000
    for each in found:
        assert each.model_validate_json(each.model_dump_json()) == each
        assert 0 < each.timeline < 1 << 32
        assert 0 <= each.lsn < 1 << 64


@many_examples
@given(LSNS | TEXTS)
def test_parsed_lsn_is_in_range_and_round_trips(text: str) -> None:
    lsn = result_or_error(ValueError, lambda: parse_lsn(text))
    if lsn is not None:
        assert 0 <= lsn < 1 << 64
        assert parse_lsn(format_lsn(lsn)) == lsn


@many_examples
@example("", "error in WAL record at 0/1: invalid record length at " + "9" * 9 + "/1")
@example("rmgr: Transaction len (rec/tot): 1/ 34, tx: 7, lsn: x/y, prev 0/0", "")
@given(
    lines(recorded_lines("15-waldump.txt")), lines(recorded_lines("15-waldump-end.txt"))
)
def test_damaged_pg_waldump_output_raises_no_error(output: str, errors: str) -> None:
    for line in output.splitlines():
        is_commit(line)
        end = parse_record_end(line)
        assert end is None or end > 0
    parse_wal_end(errors)


ASSIGNMENTS = st.sampled_from(
    [
        "port = 5432",
        "primary_conninfo = 'host=pg2 password=''x'''",
        "a.b = on # comment",
        r"x = '\8'",
        r"x = '\\777\n\q\60'",
        "x = '\u00b2\\\u00b2'",
        "include 'other.conf'",
        "x 'unfinished",
        "x=" + " " * 2000 + "'",
    ]
)


@many_examples
@example(r"x = '\8'")
@given(st.lists(ASSIGNMENTS | ASSIGNMENTS.flatmap(damaged) | TEXTS).map("\n".join))
def test_any_configuration_file_can_be_read_and_cleaned(text: str) -> None:
    found = parse_assignments(text)
    cleaned = without_assignments(text, {"port", "primary_conninfo"})
    assert not {"port", "primary_conninfo"} & parse_assignments(cleaned).keys()
    assert without_assignments(cleaned, {"port", "primary_conninfo"}) == cleaned
    storable = {name: value for name, value in found.items() if "\0" not in value}
    assert parse_assignments(format_assignments(storable)) == storable


CONNINFO = st.sampled_from(
    [
        "host=pg2 port=5432 user=replicator password='a b' application_name=pg1",
        "postgresql://u:p%20w@pg1:5432,[::1]:5433/db?sslmode=require&target=x",
        "postgres://h?ssl=true",
        r"host = 'it\'s'",
        r"user=a\ b password=\\",
    ]
)


@many_examples
@given(CONNINFO | CONNINFO.flatmap(damaged) | TEXTS, CONNINFO)
def test_any_connection_string_is_parsed_or_rejected(text: str, other: str) -> None:
    parameters = result_or_error(InvalidConnectionString, lambda: parse(text))
    mask_secrets(text)
    if parameters is not None:
        assert parse(build(parameters)) == parameters
        differences(parameters, parse(other), 170000)


@many_examples
@example(PassfileEntry("evil\n*:*:*:postgres", "5432", "u", "p"))
@given(st.builds(PassfileEntry, TEXTS, TEXTS, TEXTS, TEXTS))
def test_passfile_entry_cannot_inject_lines_or_fields(entry: PassfileEntry) -> None:
    for line in passfile_text([entry]).split("\n")[:-1]:
        plain = line.replace("\\\\", "").replace("\\:", "")
        assert len(plain.split(":")) == 5


@many_examples
@given(st.sampled_from(['ANY 2 (pg1, "Pg 2")', "FIRST 1 (*)", "a,b"]).flatmap(damaged))
def test_any_synchronous_standby_names_is_parsed_or_rejected(text: str) -> None:
    found = parse_standby_names(text)
    assert found is None or found.count >= 0


@many_examples
@given(TEXTS, NUMERALS)
@example("0B", "0B")
def test_other_program_output_raises_no_error(text: str, number: str) -> None:
    parse_output(f"postgres (PostgreSQL) {number}")
    parse_postmaster_options(f'/bin/postgres "-c" "{text}={number}" --{text}')
    parse_descriptions("\t".join([text, "sighup", "", "INTEGER", *([number] * 4)]))
    list(parse_rules(f"{text}  {number}  integer  {number}..{number}", "x"))
    parse_number(number, text)


HEARTBEAT_ROW: dict[str, Any] = {
    "in_recovery": True,
    "started_at": "2030-01-02 03:04:05.000000+00:00",
    "system_identifier": "7301234567890123456",
    "wal_file": "000000010000000000000001",
    **dict.fromkeys(("write_lsn", "received_lsn", "replayed_lsn"), "0/3000148"),
    "replayed_at": None,
    "replay_paused": False,
    "receiver": {
        "pid": 7,
        "status": "streaming",
        "slot_name": "pg1",
        "received_tli": 1,
        "latest_end_lsn": "0/3000148",
        "sender_host": "pg2",
        "sender_port": 5432,
    },
    "senders": None,
    "slots": [],
    "synchronous_standby_names": "",
    "settings": {},
    "pending_restart": {},
    "conninfo": "host=pg2 port=5432",
    "primary_slot_name": "pg1",
}
NAMES = st.sampled_from(sorted(HEARTBEAT_ROW))


@many_examples
@example({"receiver": 1}, set())
@given(st.dictionaries(NAMES, VALUES, max_size=3), st.sets(NAMES, max_size=2))
def test_any_heartbeat_result_is_parsed_or_rejected(
    changed: dict[str, Any], missing: set[str]
) -> None:
    """A patched server or an intermediate pooler must not crash the daemon."""
    row = {n: v for n, v in {**HEARTBEAT_ROW, **changed}.items() if n not in missing}
    found = result_or_error(
        InvalidStatusResult, lambda: parse_status_result(row, 150000)
    )
    if found is not None:
        status = found.status
        assert type(status).model_validate_json(status.model_dump_json()) == status
