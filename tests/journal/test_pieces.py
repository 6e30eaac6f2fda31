"""Text that large records share is stored once, and is read back exactly."""

import errno
import json
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.registry import ACTORS
from regnal.journal import encoding, pieces, segment_file
from regnal.journal.appender import ChainHead
from regnal.journal.encoding import NO_HASH, encode_line, json_bytes
from regnal.journal.masked_copy import has_secrets, write_masked_copy
from regnal.journal.metadata import find_last_configuration, summarize_journal
from regnal.journal.options import JournalOptions
from regnal.journal.paths import list_segments
from regnal.journal.pieces import BLOCK_RECORDS, PieceReader, PieceWriter
from regnal.journal.reader import ALL_RECORDS, JournalRecord, JournalWindow, scan
from regnal.journal.verification import verify
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.settings import ApplyDynamicConfiguration
from regnal.replay.evidence.history_builder import build_history
from regnal.replay.simulation.world import SimulatedCluster
from tests.actors.builders import cluster_observed
from tests.actors.builders import member as member_view
from tests.examples import examples
from tests.journal.builders import Member, damages, last_segment, records

LOOKALIKES = (
    '"data_pieces":[[1,0,64]]',
    '],"hash":"',
    '],"repeats":',
    "\\",
    "é€😀",
    "è",
)


def noise(seed, size=2000):
    return Random(seed).randbytes(size // 2).hex()


def write(member, *texts):
    for text in texts:
        member.enter(StoreUnreachable(error=text, unanswered_for=1.0))
    member.ledger.write()


def texts_in(items):
    found = (one for one in items if isinstance(one, JournalRecord))
    return [
        one.fields["data"]["error"]
        for one in found
        if one.kind == "message" and not one.fields.get("recalled")
    ]


def stored_size(directory):
    return sum(path.stat().st_size for path in directory.rglob("journal-*.jsonl"))


@examples(15)
@given(st.integers(), st.integers(1, 2 * BLOCK_RECORDS))
def test_joined_pieces_equal_the_record(seed, first):
    random = Random(seed)
    words = [*LOOKALIKES, *(noise(n, random.randrange(300)) for n in range(6))]

    def value(depth):
        if not depth:
            return "".join(random.choices(words, k=random.randrange(6)))
        items = [value(depth - 1) for _ in range(random.randrange(1, 5))]
        keyed = dict(zip(("data_pieces", "hash", "data", "n"), items, strict=False))
        return random.choice([items, keyed, json.dumps(keyed), [[1, 0, 64], *items]])

    writer, reader, values = PieceWriter(), PieceReader(), [value(2) for _ in range(4)]
    for number in range(first, first + 400, 10):
        values[random.randrange(4)] = value(2)
        name = random.choice(["data", "state"])
        trailer = random.choice([{}, {"repeats": 2}, {"as_before": ["facts"]}])
        record = {"hlc": random.choice(words), name: {"data_pieces": values}, **trailer}
        body = json_bytes(record)[1:-1]
        stored, own = encode_line(number, writer.split(number, body), NO_HASH)
        envelope = {"n": number, **record, "hash": own}
        assert reader.join(stored) == json_bytes(envelope) + b"\n"
        assert json.loads(stored).items() >= {"n": number, **trailer}.items()


def test_large_value_is_stored_once_in_different_documents(tmp_path):
    member, value = Member(tmp_path).open(), noise(0, 100_000)
    documents = [
        json.dumps({"x": value}, separators=(",", ":")),
        json.dumps({"ttl": 30, "x": value, "y": 1}),
        json.dumps({"name": "pg1", "dynamic": {"x": value}, "x": value}),
    ] * 3
    write(member, *documents)
    assert texts_in(records(tmp_path)) == documents
    assert stored_size(tmp_path) < 110_000


def test_member_stores_a_large_configuration_once(tmp_path):
    cluster = SimulatedCluster(["pg1"], ACTORS, journals=tmp_path)
    cluster.start("pg1")
    cluster.run(5)
    before, keys = stored_size(tmp_path), cluster.dcs.keys
    config = json.dumps({"x": noise(0, 100_000)})
    cluster.dcs.change(keys._replace(config=(config, keys.revision + 1)))
    cluster.run(10)
    assert sum(len(one.line) for one in records(tmp_path / "pg1")) > 400_000
    assert stored_size(tmp_path) - before < 200_000


def change_size(directory, size):
    """Return the bytes that a change of one member adds to the journal, on average."""
    member = Member(directory).open()
    views = [member_view(f"pg{number:02}") for number in range(size)]
    for number in range(4 * size):
        if number == 2 * size:
            before = stored_size(directory)
        name = f"pg{number % size:02}"
        views[number % size] = member_view(
            name, xlog_location=number, hlc=noise(number, 30)
        )
        member.enter(cluster_observed(*views))
        member.ledger.release()
        member.ledger.write()
    return (stored_size(directory) - before) / (2 * size)


def test_change_of_a_member_costs_little_more_in_a_large_cluster(tmp_path):
    small, large = (change_size(tmp_path / str(size), size) for size in (3, 12))
    assert large < 1.2 * small


def simulate(directory, size):
    cluster = SimulatedCluster(
        [f"pg{number}" for number in range(1, size + 1)], ACTORS, journals=directory
    )
    cluster.start("pg1")
    cluster.run(5)
    cluster.start(*(f"pg{number}" for number in range(2, size + 1)))
    cluster.run(1)
    return cluster


def switchover_size(directory, size):
    """Return the bytes that a switchover adds to the journal of a standby."""
    cluster = simulate(directory, size)
    cluster.start_traffic()
    cluster.run(30)
    before = stored_size(directory / "pg3")
    cluster.request_switchover("pg1", "pg2")
    cluster.run(10)
    assert cluster.primaries == {"pg2"}
    return stored_size(directory / "pg3") - before


@pytest.mark.slow
def test_journal_of_a_switchover_is_linear_in_the_members(tmp_path):
    small, large = (switchover_size(tmp_path / str(size), size) for size in (3, 12))
    assert large < 4 * small


def test_summary_and_configuration_are_found_in_pieces(tmp_path):
    simulate(tmp_path, 3)
    assert summarize_journal(tmp_path / "pg3").members == ("pg1", "pg2", "pg3")
    assert find_last_configuration(list_segments(tmp_path / "pg3")) is not None


def test_small_records_stay_plain(tmp_path):
    write(Member(tmp_path).open(), *[noise(0, 900)] * 2)
    assert all(one.line == one.stored_line for one in records(tmp_path))


def test_each_segment_is_readable_alone_and_holds_a_bounded_content(tmp_path):
    member = Member(tmp_path, JournalOptions(segment_bytes=9000)).open()
    for _ in range(12):
        write(member, noise(0))
        member.dispatch_next()
    assert len(list_segments(tmp_path)) == 4
    for _ in range(3):
        list_segments(tmp_path)[0].path.unlink()
        assert damages(tmp_path) == []


def test_window_can_begin_after_the_repeated_text(tmp_path):
    write(Member(tmp_path).open(), noise(0), noise(0))
    assert texts_in(scan(tmp_path, JournalWindow(after=3))) == [noise(0)]


def test_no_reference_leads_to_a_failed_write(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, "full")

    # The long list is indexed sparsely, so a second attempt could find it in the short one.
    items = [noise(number, 20) for number in range(10_000)]
    long, short = ",".join(items), ",".join(items[5:100])
    member = Member(tmp_path).open()
    with monkeypatch.context() as patch:
        patch.setattr(segment_file, "write_all", fail)
        with pytest.raises(OSError, match="full"):
            write(member, long, short)
    write(member, long)
    assert texts_in(records(tmp_path)) == [long, short, long]


def test_torn_record_is_stored_again_after_a_crash(tmp_path):
    write(Member(tmp_path).open(), noise(0), noise(0), noise(1))
    path = last_segment(tmp_path)
    path.write_bytes(path.read_bytes()[:-50])
    write(Member(tmp_path, incarnation=2).open(), noise(1))
    assert texts_in(records(tmp_path)) == [noise(0), noise(0), noise(1)]


@pytest.mark.parametrize("replacement", [b"", b"rubbish\n", None])
def test_damaged_line_costs_only_the_records_that_repeat_it(tmp_path, replacement):
    lost, kept = noise(0), noise(1)
    write(Member(tmp_path).open(), lost, f"{lost},{kept}", kept, noise(2))
    dependent = records(tmp_path)[3]
    path = last_segment(tmp_path)
    lines = path.read_bytes().splitlines(keepends=True)
    changed = lines[2].replace(lost[:8].encode(), b"x" * 8)
    lines[2] = changed if replacement is None else replacement
    path.write_bytes(b"".join(lines))
    copy = tmp_path / "copy"
    copy.mkdir()
    write_masked_copy(tmp_path, copy)
    for directory in (tmp_path, copy):
        assert texts_in(scan(directory))[-2:] == [kept, noise(2)]
        assert not any(lost[8:] in text for text in texts_in(scan(directory)))
    result = verify(tmp_path, [ChainHead(dependent.n, dependent.hash)])
    assert [one.first for one in result.damages] == [3, 4]
    assert result.damages[1].what == "dependent"
    assert "repeats text of record 3" in result.damages[1].text
    assert not result.is_intact
    assert not result.contradicted


def test_loss_of_the_oldest_records_ends_with_their_block(tmp_path):
    write(Member(tmp_path).open(), *[noise(0)] * (BLOCK_RECORDS + 10))
    path = last_segment(tmp_path)
    lines = path.read_bytes().splitlines(keepends=True)
    path.unlink()
    (tmp_path / "journal-000000000900.jsonl").write_bytes(b"".join(lines[899:]))
    assert [one.first for one in damages(tmp_path)] == list(range(901, BLOCK_RECORDS))
    assert len(texts_in(scan(tmp_path))) == 13


def test_report_names_the_dependent_records_once(tmp_path):
    write(Member(tmp_path).open(), *[noise(0)] * 20)
    path = last_segment(tmp_path)
    path.write_bytes(path.read_bytes().replace(noise(0)[:8].encode(), b"x" * 8))
    changed, dependent = build_history(tmp_path).problems
    assert "record 3 was modified" in changed
    assert "repeat text of a lost record" in dependent


def test_secret_that_spans_pieces_is_masked_in_a_copy(tmp_path, monkeypatch):
    journal, copy = tmp_path / "journal", tmp_path / "copy"
    with monkeypatch.context() as patch:
        patch.setattr(encoding, "mask_secrets", lambda content: content)
        member = Member(journal).open()
        for last in ("d", "x"), ("s", "x"), ("d", "CANARY"):
            document = json.dumps({"x": noise(0), f"passwor{last[0]}": last[1]})
            member.deliver(ApplyDynamicConfiguration(document=document))
        member.ledger.close()
    assert has_secrets(journal, ALL_RECORDS)
    copy.mkdir()
    write_masked_copy(journal, copy)
    assert not any(b"CANARY" in one.line for one in records(copy))
    assert not has_secrets(copy, ALL_RECORDS)


def test_masks_that_span_pieces_are_not_taken_for_secrets(tmp_path):
    member = Member(tmp_path).open()
    for number in range(5):
        document = json.dumps({"x": noise(0), "password": f"secret{number}"})
        member.deliver(ApplyDynamicConfiguration(document=document))
    member.deliver(cluster_observed("pg1", "pg2"))
    member.ledger.close()
    assert not has_secrets(tmp_path, ALL_RECORDS)


def forge(directory, *values):
    """Append correctly hashed messages with these pieces."""
    last, previous = Member(directory).open().ledger.head
    with last_segment(directory).open("ab") as file:
        for number, value in enumerate(values, last + 1):
            record = {"hlc": "", "at": 1, "kind": "message", "data_pieces": value}
            line, previous = encode_line(number, json_bytes(record)[1:-1], previous)
            file.write(line)


@pytest.mark.parametrize(
    "value",
    [
        [1],
        [None],
        [[]],
        [[0, 0]],
        [[0, 0, 1, 2]],
        [["a", "b", "c"]],
        [[0, 0.5, 1]],
        [[0, 0, -1]],
        [{"2": 1}],
        ["{}\n"],
        [[0, 0, 10**30]],
        [[0, 0, 1e400]],
    ],
)
def test_malformed_pieces_are_damage(tmp_path, value):
    forge(tmp_path, value, ["{}"])
    assert [(one.what, one.first) for one in damages(tmp_path)] == [("unreadable", 3)]


def test_references_cannot_expand_without_bound(tmp_path):
    forge(
        tmp_path, ["x" * 10_000], *([[back, 0, 10_000]] * 1000 for back in range(1, 50))
    )
    joined = sum(
        len(one.line) for one in scan(tmp_path) if isinstance(one, JournalRecord)
    )
    assert joined <= pieces.MAXIMUM_JOINED
    assert "decompression bomb" in damages(tmp_path)[0].text


def test_writer_stays_within_the_limit_of_the_reader(tmp_path, monkeypatch):
    monkeypatch.setattr(pieces, "MAXIMUM_JOINED", 10_000)
    write(Member(tmp_path).open(), *[noise(0)] * 10)
    assert texts_in(records(tmp_path)) == [noise(0)] * 10
