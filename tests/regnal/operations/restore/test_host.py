"""The steps of a restore are written to the daemon's journal directory."""

from pathlib import Path

from regnal.actors.shared.restore_steps import Action, RestoreFiles
from regnal.journal.restores import read_steps
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.regnal.operations.restore.test_running_cluster import host_of


def test_fallback_journal_is_found_again_after_an_interrupted_swap(
    tmp_path: Path,
) -> None:
    data, journal = tmp_path / "main", tmp_path / "home" / "regnal-demo-n1.journal"
    journal.mkdir(parents=True)
    (tmp_path / "pg_ctl").touch(0o755)
    postgresql = {
        "data_dir": str(data),
        "bin_dir": str(tmp_path),
        "pgpass": str(journal.with_name("pgpass")),
    }
    ctl = Ctl(tmp_path, dcs_with({}, leader=None))
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    host = host_of(ctl)
    files = RestoreFiles(is_pending=False, is_fetched=True, has_swap_begun=True)

    host.begin_step(
        Action.SWAP, "x", files
    )  # Without the data, the fallback is unknown.
    data.mkdir()
    host.begin_step(Action.ACCEPT, "x", files)
    host.begin_step(Action.FINISH, "x", files._replace(has_swap_begun=False))

    assert [one.action for one in read_steps(journal)][-2:] == ["accept", "finish"]
    assert list(tmp_path.rglob("*.journal")) == [journal]
