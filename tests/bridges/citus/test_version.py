"""A version of Citus that lacks what the recovery needs is refused."""

import pytest

from regnal.bridges.citus.statements import observe
from regnal.bridges.postgres.server.connections import SessionFailed


def test_old_extension_is_not_managed():
    with pytest.raises(SessionFailed, match=r"Citus 10\.2-5 is not supported"):
        observe(lambda *_: [("10.2-5",)], None)
