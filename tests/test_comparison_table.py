"""The table of `make bench` can be written into the manual and the README."""

import shutil

from benchmarks.comparison_table import HEADLINES, ROOT, Figure, write_documents

VALUES = {"Regnal": [0.4, 0.5, 9.0], "release": [1.0], "Patroni": [10.0]}
RESULTS = {Figure("default", name, "s"): VALUES for name in HEADLINES.values()}


def test_manual_and_readme_get_the_same_medians(tmp_path):
    (tmp_path / "docs").mkdir()
    for name in ("README.md", "docs/compare.md"):
        shutil.copy(ROOT / name, tmp_path / name)

    write_documents(RESULTS, tmp_path)

    manual = (tmp_path / "docs/compare.md").read_text()
    assert "| default | switchover | 0.50 s | 1.00 s | 10.0 s | 0.50 | 0.05 |" in manual
    assert "| asynchronous | switchover |" not in manual
    assert "### By connection method" in manual
    quoted = "| no writes for 0.50 s | no writes for 10.0 s |"
    assert (tmp_path / "README.md").read_text().count(quoted) == len(HEADLINES)
