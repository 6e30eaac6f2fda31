"""How the coalesce file is rewritten."""

from contextlib import closing

import pytest

from regnal.journal.coalesce_buffer import (
    CoalesceFile,
    read_coalesce_file,
    unwritten_groups,
)
from regnal.journal.paths import COALESCE_FILE

FIRST, SECOND, THIRD = ([b'"kind":"note","hlc":"%d"' % n] for n in (1000, 20, 3))


@pytest.fixture
def file(tmp_path):
    with closing(CoalesceFile(tmp_path)) as file:
        file.rewrite([FIRST], after=1)
        yield file


def test_obsolete_content_is_overwritten_without_a_rename(file, tmp_path):
    with (tmp_path / COALESCE_FILE).open("rb") as original:
        file.rewrite([SECOND], after=2)
        file.hold(THIRD, after=2)
        content = original.read()
    assert content == read_coalesce_file(tmp_path)
    assert unwritten_groups(content, 1, ()) == []
    assert unwritten_groups(content, 2, ()) == [SECOND, THIRD]


def test_records_that_are_not_in_the_chain_survive_a_failed_rewrite(file, tmp_path):
    (tmp_path / f"{COALESCE_FILE}.new").mkdir()
    with pytest.raises(IsADirectoryError):
        file.rewrite([SECOND], after=1)
    assert unwritten_groups(read_coalesce_file(tmp_path), 1, ()) == [FIRST]
