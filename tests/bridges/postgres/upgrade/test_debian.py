"""The warning about Debian's registration of the data directory."""

import pytest

from regnal.bridges.postgres.upgrade.debian import find_uninstall_hazard


@pytest.mark.parametrize(
    ("version", "suffix", "warns"),
    [("15", "", True), ("15", "2", False), ("18", "", False)],
)
def test_data_directory_of_an_old_debian_cluster_causes_a_warning(
    tmp_path, monkeypatch, version, suffix, warns
):
    directory = tmp_path / "etc" / version / "main"
    directory.mkdir(parents=True)
    (directory / "postgresql.conf").write_text("include 'postgresql.base.conf'\n")
    (directory / "postgresql.base.conf").write_text(
        f"data_directory = '{tmp_path}/data{suffix}'\n"
    )
    monkeypatch.setenv("PG_CLUSTER_CONF_ROOT", str(tmp_path / "etc"))
    hazard = find_uninstall_hazard(tmp_path / "data", 18)
    assert ("`pg_dropcluster 15 main`" in (hazard or "")) == warns
    assert (hazard is not None) == warns
