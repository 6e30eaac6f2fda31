"""The table of `make bench` can be written into the manual and the README."""

import shutil

from benchmarks.comparison_table import (
    HEADLINES,
    ROOT,
    Figure,
    SavedResults,
    path_figure,
    write_documents,
)

VALUES = {"Regnal": [0.4, 0.5, 9.0], "Patroni": [10.0]}
RESULTS = {figure: VALUES for figures in HEADLINES.values() for figure in figures}


def test_manual_and_readme_get_the_same_medians(tmp_path):
    (tmp_path / "docs").mkdir()
    for name in ("README.md", "docs/compare.md", "docs/applications.md"):
        shutil.copy(ROOT / name, tmp_path / name)

    slow = {
        path_figure("libpq through HAProxy", "new"): {
            "Regnal": [7.0],
            "Patroni": [30.0],
        }
    }
    write_documents(RESULTS | slow, tmp_path)

    manual = (tmp_path / "docs/compare.md").read_text()
    assert "| sample | switchover | 0.50 s | 10.0 s |" in manual
    assert "| 1,000 health checks |" not in manual
    assert "## Loss of a site" in manual
    readme = (tmp_path / "README.md").read_text()
    assert "clients use libpq | 0.50 s | 10.0 s |" in readme
    assert "clients use HAProxy | 7.0 s | 30.0 s |" in readme
    row = "| libpq through HAProxy | 0.5 s | 0.5 s | 7.0 s | 30.0 s |"
    assert row in (tmp_path / "docs/applications.md").read_text()


def test_a_later_run_replaces_only_what_it_measures(tmp_path):
    figure = Figure("busy", "switchover")
    first, second = SavedResults(tmp_path / "saved"), SavedResults(tmp_path / "saved")
    first.add(figure, "Regnal", 9.0)
    first.add(figure, "Patroni", 4.0)

    second.add(figure, "Regnal", 1.0)
    second.add(figure, "Regnal", 2.0)

    assert second.read() == {figure: {"Regnal": [1.0, 2.0], "Patroni": [4.0]}}
