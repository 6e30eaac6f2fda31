"""Recorded journals as lists of records, which tests can cut and concatenate."""

import re
import tarfile
from collections.abc import Mapping, Sequence
from functools import cache
from itertools import takewhile
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from regnal.journal.encoding import NO_HASH, encode_line, json_bytes
from regnal.journal.paths import find_journals, segment_path
from regnal.journal.reader import JournalRecord, scan
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import Story

TESTS = Path(__file__).parents[2]
FOLDERS = ("data/observed", "journals/38cfe64", "journals/db97242", "journals/ef7dc73")
"""Another folder would change the bundle that each seed of a former failure selects."""

BUNDLES = {
    f"{path.parent.name}/{path.name.removesuffix('.tar.gz')}": path
    for folder in FOLDERS
    for path in sorted(TESTS.glob(f"{folder}/*.tar.gz"))
}

Record = dict[str, Any]
Journals = Mapping[str, Sequence[Record]]

MESSAGE_ID = re.compile(r"^([^/]+)/(\d+)/(\d+)$")


def read_records(directory: Path) -> list[Record]:
    found = scan(directory, with_held=True)
    return [one.fields for one in found if isinstance(one, JournalRecord)]


@cache
def recording(name: str) -> Journals:
    """Return the records of each member in a bundle."""
    journals = {}
    with TemporaryDirectory() as unpacked, tarfile.open(BUNDLES[name]) as bundle:
        for entry in bundle:
            if (content := bundle.extractfile(entry)) is not None:
                path = Path(unpacked, entry.name)
                path.parent.mkdir(exist_ok=True)
                path.write_bytes(content.read())
        for directory in find_journals(Path(unpacked)):
            records = read_records(directory)
            journals[records[0]["member"]] = records
    return journals


def cut(records: Sequence[Record], first: int, last: int) -> list[Record]:
    """Return `records[first:last]`, as if a segment had started at `first`."""
    kept = list(records[first:last])
    if not kept or kept[0]["kind"] == "start":
        return kept
    index = max(i for i in range(first) if records[i]["kind"] == "start")
    snapshots = takewhile(lambda one: one["kind"] == "snapshot", records[index + 1 :])
    hlc = kept[0]["hlc"]
    times = {"at": kept[0]["at"], "hlc": hlc}
    start = {**records[index], **times, "wall": hlc.partition("+")[0], "why": "size"}
    return [start, *({**one, **times} for one in snapshots), *kept]


def concatenate(earlier: Journals, later: Journals) -> Journals:
    """Append the later journals as further runs of the same members' daemons."""

    def renumber(value: Any) -> Any:
        if isinstance(value, list):
            return [renumber(one) for one in value]
        is_text = isinstance(value, str)
        return MESSAGE_ID.sub(r"\1/10\2/\3", value) if is_text else value

    def continue_with(record: Record) -> Record:
        renumbered = {key: renumber(value) for key, value in record.items()}
        if record["kind"] == "start":
            renumbered["incarnation"] = int(f"10{record['incarnation']}")
        return renumbered

    return {
        member: [*earlier.get(member, ()), *map(continue_with, later.get(member, ()))]
        for member in sorted({*earlier, *later})
    }


def investigate(journals: Journals) -> tuple[Investigation, list[Story]]:
    """Return the investigation, with the report of every incident except notices that
    had no outage.
    """
    with TemporaryDirectory() as root:
        directories = {}
        for member, records in journals.items():
            if records:
                directories[member] = Path(root, member)
                write_journal(directories[member], records)
        found = Investigation(directories)
        return found, [
            found.build_report(one)
            for one in found.incidents
            if one.outage is not None or one.severity != "notice"
        ]


def write_journal(directory: Path, records: Sequence[Record]) -> None:
    directory.mkdir()
    previous, first = NO_HASH, 1
    segments: dict[int, list[bytes]] = {}
    for number, record in enumerate(records, 1):
        fields = {key: record[key] for key in record if key not in ("n", "hash")}
        if record["kind"] == "start":
            fields["previous"], first = previous, number
        line, previous = encode_line(number, json_bytes(fields)[1:-1], previous)
        segments.setdefault(first, []).append(line)
    for first, lines in segments.items():
        segment_path(directory, first).write_bytes(b"".join(lines))
