"""Aligning the hosts' clocks preserves the order of events that cross hosts."""

from hypothesis import given
from hypothesis import strategies as st

from regnal.replay.evidence.clock_alignment import MIN_REPORTED_SKEW, align_clocks
from regnal.replay.evidence.member_history import (
    BootTime,
    DaemonRun,
    MemberHistory,
    ObservedStamp,
)

HOSTS = ("pg1", "pg2", "pg3")

offsets = st.floats(min_value=-1e6, max_value=1e6)
wall_errors = st.floats(min_value=-86400, max_value=86400)


def host(name: str, boot_offset: float, wall_error: float) -> MemberHistory:
    """Return the member history of a host whose boot clock reads `true time -
    boot_offset` and whose wall clock is off by `wall_error`.
    """
    start = BootTime(f"boot-{name}", -boot_offset)
    track = MemberHistory(member=name)
    track.runs.append(
        DaemonRun(
            incarnation=1,
            boot=start.boot,
            started=start,
            last=BootTime(start.boot, 1000.0 - boot_offset),
            wall_offset=boot_offset + wall_error,
            last_record=100,
        )
    )
    return track


def at(name: str, true_time: float, boot_offset: float) -> BootTime:
    return BootTime(f"boot-{name}", true_time - boot_offset)


def test_old_stamp_that_is_read_after_a_boot_shows_no_skew():
    lost, booted = host("pg1", 0.0, 0.0), host("pg2", 90.0, 0.0)
    lost.published["stamp"] = at("pg1", 92.0, 0.0)
    seen = at("pg2", 100.0, 90.0)
    booted.record_change("store", seen, "reachable", 1)
    booted.observed_stamps.append(ObservedStamp("pg1", "stamp", seen))
    assert align_clocks([lost, booted]).skews == ()


@given(
    st.tuples(offsets, offsets, offsets),
    st.tuples(wall_errors, wall_errors, wall_errors),
    st.lists(
        st.tuples(
            st.sampled_from(HOSTS),
            st.sampled_from(HOSTS),
            st.floats(min_value=0, max_value=900),
            st.floats(min_value=0.001, max_value=5),
        ),
        max_size=30,
    ),
)
def test_nothing_is_seen_before_it_was_written(
    boots: tuple[float, ...],
    walls: tuple[float, ...],
    crossings: list[tuple[str, str, float, float]],
) -> None:
    """This holds even if wall clocks are hours off, for any boot clock origin."""
    offset = dict(zip(HOSTS, boots, strict=True))
    tracks = {
        name: host(name, offset[name], wall)
        for name, wall in zip(HOSTS, walls, strict=True)
    }
    # Add one heartbeat in each direction between all hosts as a reference.
    for writer in HOSTS:
        for reader in HOSTS:
            if writer != reader:
                crossings = [*crossings, (writer, reader, 500.0, 0.01)]
    pairs = []
    for number, (writer, reader, written, latency) in enumerate(crossings):
        if writer == reader:
            continue
        sent = at(writer, written, offset[writer])
        seen = at(reader, written + latency, offset[reader])
        tracks[writer].published[str(number)] = sent
        tracks[reader].observed_stamps.append(ObservedStamp(writer, str(number), seen))
        pairs.append((sent, seen))
    clocks = align_clocks(tracks.values())
    for sent, seen in pairs:
        assert clocks.to_timestamp(sent) <= clocks.to_timestamp(seen) + 0.02


def test_wall_clock_that_is_hours_off_is_outvoted_and_reported() -> None:
    tracks = [host("pg1", 5.0, 0.0), host("pg2", 700.0, 7200.0), host("pg3", 90.0, 0.1)]
    exchange(tracks, (5.0, 700.0, 90.0))
    clocks = align_clocks(tracks)
    assert [skew.member for skew in clocks.skews] == ["pg2"]
    assert abs(clocks.skews[0].ahead - 7200) < MIN_REPORTED_SKEW
    same_time = [
        clocks.to_timestamp(at("pg1", 100, 5.0)),
        clocks.to_timestamp(at("pg2", 100, 700.0)),
    ]
    assert abs(same_time[0] - same_time[1]) < 0.01


def test_without_shared_timestamps_the_wall_clock_is_used_and_marked_unsure() -> None:
    tracks = [host("pg1", 5.0, 0.0), host("pg2", 700.0, 0.0)]
    clocks = align_clocks(tracks)
    aligned = [clocks.is_aligned(f"boot-{name}") for name in ("pg1", "pg2")]
    assert sorted(aligned) == [False, True]
    assert abs(clocks.to_timestamp(at("pg2", 10.0, 700.0)) - 10.0) < 0.001


def test_timestamp_that_was_read_late_does_not_shift_a_clock() -> None:
    """pg2 was partitioned and reads a timestamp 47 s late; its own is read immediately."""
    first, second = host("pg1", 5.0, 0.0), host("pg2", 700.0, 0.0)
    first.published["old"] = at("pg1", 71.0, 5.0)
    second.record_change("store", at("pg2", 118.0, 700.0), "reachable", 1)
    second.observed_stamps.append(ObservedStamp("pg1", "old", at("pg2", 118.0, 700.0)))
    second.published["new"] = at("pg2", 118.1, 700.0)
    first.observed_stamps.append(ObservedStamp("pg2", "new", at("pg1", 118.104, 5.0)))
    clocks = align_clocks([first, second])
    assert clocks.skews == ()
    assert abs(clocks.to_timestamp(at("pg2", 50.0, 700.0)) - 50.0) < 0.01


def test_one_host_needs_no_alignment() -> None:
    first, second = host("pg1", 5.0, 0.0), host("pg1", 5.0, 0.0)
    second.member = "pg2"
    clocks = align_clocks([first, second])
    assert clocks.is_aligned("boot-pg1")
    assert clocks.skews == ()


def test_no_journals_yield_no_skew() -> None:
    assert align_clocks([]).skews == ()


def exchange(tracks: list[MemberHistory], offset: tuple[float, ...]) -> None:
    """Make every host publish a timestamp that the others see 4 ms later."""
    for writer, writer_offset in zip(tracks, offset, strict=True):
        sent = at(writer.member, 50.0, writer_offset)
        writer.published["stamp"] = sent
        for reader, reader_offset in zip(tracks, offset, strict=True):
            if reader is not writer:
                seen = at(reader.member, 50.004, reader_offset)
                reader.observed_stamps.append(
                    ObservedStamp(writer.member, "stamp", seen)
                )
