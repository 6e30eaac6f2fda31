"""A superuser password with line breaks, which no password file can hold."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import psycopg2
import pytest

from regnal.messages.postgres import DatabaseInitialised, InitialiseDatabase
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER, options_for

pytestmark = pytest.mark.server


def test_initdb_and_programs_get_the_whole_password(sandbox: Path) -> None:
    superuser = replace(SUPERUSER, password="it's:\nsécret\n")
    bootstrap = {
        "initdb": ["no-sync", {"encoding": "UTF8"}, {"auth": "scram-sha-256"}],
        "post_bootstrap": f"{BIN_DIR}/psql -w -c 'CREATE TABLE made_by_hook()'",
    }
    options = options_for(sandbox, "pg1", bootstrap=bootstrap, superuser=superuser)
    with closing(MemberHarness(options)) as member:
        member.do(InitialiseDatabase(), DatabaseInitialised)

        dsn = f"host=127.0.0.1 port={options.port} user={superuser.username}"
        with closing(psycopg2.connect(dsn, password=superuser.password)) as session:
            session.cursor().execute("TABLE made_by_hook")
        with pytest.raises(psycopg2.OperationalError, match="password authentication"):
            psycopg2.connect(dsn, password="it's:")
