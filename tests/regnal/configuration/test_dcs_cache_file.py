"""The last cluster state read from the DCS is saved in the data directory (KNOW-04,
KNOW-06).
"""

import json
import shutil
from pathlib import Path

import pytest

from regnal.configuration.dcs_cache_file import FILE_NAME, ClusterCacheFile
from regnal.messages.cluster import StorePosition, SyncState
from tests.actors.builders import successor_of, term, view

DCS_LOCATION = ("etcd3", "/service/", "demo")
CLUSTER = view("pg1", "pg2")


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """Return a data directory that contains a saved cluster state."""
    directory = tmp_path / "data"
    (directory / "global").mkdir(parents=True)
    (directory / "global" / "pg_control").write_bytes(b"control")
    ClusterCacheFile(directory, DCS_LOCATION).save(CLUSTER)
    return directory


def test_saved_state_is_read_after_a_restart(data_dir):
    assert ClusterCacheFile(data_dir, DCS_LOCATION).read() == CLUSTER


def test_term_record_is_saved_where_earlier_releases_ignore_it(data_dir):
    record = successor_of(term("pg1"), "pg2")
    key = SyncState(leader=None, standbys=(), quorum=0, revision=3, term=record)
    ClusterCacheFile(data_dir, DCS_LOCATION).save(view("pg1", sync=key))

    assert ClusterCacheFile(data_dir, DCS_LOCATION).read().term == record
    saved = json.loads((data_dir / FILE_NAME).read_text())
    assert "term" not in saved["cluster"]["sync"]


def test_saved_state_is_ignored_in_a_copied_data_directory(data_dir, tmp_path):
    copy = tmp_path / "restored"
    shutil.copytree(data_dir, copy)
    assert ClusterCacheFile(copy, DCS_LOCATION).read() is None


def test_saved_state_is_ignored_for_another_cluster(data_dir):
    assert ClusterCacheFile(data_dir, ("etcd3", "/service/", "other")).read() is None


def test_state_of_another_type_of_dcs_is_read_without_its_revisions(data_dir):
    key = SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision=3)
    saved = view("pg1", sync=key, position=StorePosition(revision=9, store="1"))
    ClusterCacheFile(data_dir, DCS_LOCATION).save(saved)

    found = ClusterCacheFile(data_dir, ("consul", *DCS_LOCATION[1:])).read()

    assert found.sync == key.model_copy(update={"revision": 0})
    assert found.position == StorePosition(revision=0)


def test_saving_does_not_recreate_a_removed_data_directory(data_dir):
    shutil.rmtree(data_dir)
    saved = ClusterCacheFile(data_dir, DCS_LOCATION)
    assert saved.read() is None
    saved.save(CLUSTER)
    assert not data_dir.exists()


@pytest.mark.parametrize("text", ["", "{", "[]", '{"of": 1}'])
def test_malformed_file_is_ignored(data_dir, text):
    (data_dir / FILE_NAME).write_text(text)
    assert ClusterCacheFile(data_dir, DCS_LOCATION).read() is None


def test_state_is_saved_again_after_the_data_is_replaced(data_dir):
    """A rewind overwrites the file with that of the source member."""
    saved = ClusterCacheFile(data_dir, DCS_LOCATION)
    saved.save(CLUSTER)
    (data_dir / FILE_NAME).write_text("from another member")
    saved.rewrite()
    assert ClusterCacheFile(data_dir, DCS_LOCATION).read() == CLUSTER
