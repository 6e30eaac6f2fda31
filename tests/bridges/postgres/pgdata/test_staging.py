"""Moving a cluster's files into staging directories and back."""

from pathlib import Path

from regnal.bridges.postgres.pgdata.staging import stage_cluster, unstage


def test_tablespace_location_that_is_a_link_is_kept(tmp_path: Path) -> None:
    """Other members are cloned to that location, and may have another volume there."""
    data, location, volume = (
        tmp_path / name for name in ("data", "location", "volume")
    )
    for name in (
        "data/pg_tblspc",
        "data/pg_wal",
        "volume/lost+found",
        "volume/PG_15_202209061",
    ):
        (tmp_path / name).mkdir(parents=True)
    location.symlink_to(volume)
    link = data / "pg_tblspc" / "1"
    link.symlink_to(location)

    assert stage_cluster(data, 150000, []) != data
    unstage(data)

    assert link.readlink() == location
    assert (link / "PG_15_202209061").is_dir()
