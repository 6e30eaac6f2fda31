"""PostgreSQL decides whether pg_hba and pg_ident lines are valid, and errors fail closed."""

import dataclasses
import json
import random
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions, RoleSettings
from regnal.bridges.postgres.pgdata.authentication_files import (
    HEADER,
    write_authentication,
)
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.provision.bootstrap_files import (
    BootstrapStartup,
    write_bootstrap_files,
)
from regnal.bridges.postgres.server import introspection
from regnal.bridges.postgres.server.config_files import write_configuration
from regnal.configuration.dynamic import check_dynamic
from regnal.configuration.source import ConfigurationSource
from regnal.messages.postgres import (
    DatabaseInitialised,
    InitialiseDatabase,
    OperationFailed,
    PostgresStarted,
)
from regnal.runtime.preflight import validation_problems
from tests.bridges.postgres.recorder import START_PRIMARY, MemberFactory, MemberHarness
from tests.bridges.postgres.servers import PG_HBA, connect, options_for, sql
from tests.servers.postgres import needs_postgres

pytestmark = pytest.mark.server

INVALID_REJECT = "host all guest 127.0.0.1/33 reject"
TRUST_ALL = "host all all all trust"
INITDB_RULES = "local all all trust\nhost all all 127.0.0.1/32 trust\n"


@pytest.fixture
def stopped(sandbox: Path, template: Path) -> PostgresOptions:
    """A data directory without tables, whose pg_hba.conf trusts every local client."""
    options = options_for(sandbox)
    (options.data_dir / "global").mkdir(parents=True)
    for name in ("PG_VERSION", "global/pg_control"):
        shutil.copyfile(template / name, options.data_dir / name)
    hba(options).write_text(INITDB_RULES)
    return options


def hba(options: PostgresOptions) -> Path:
    return options.config_dir / "pg_hba.conf"


def write(options: PostgresOptions, **changes: Any) -> None:
    write_configuration(
        dataclasses.replace(options, **changes),
        "primary",
        None,
        server_version=major_version(options),
        control={},
        synchronous_standby_names=None,
    )


def assert_guest_is_rejected(options: PostgresOptions) -> None:
    sql(options, "CREATE ROLE guest LOGIN PASSWORD 'secret'")
    with pytest.raises(psycopg2.OperationalError, match=r"pg_hba\.conf|password"):
        psycopg2.connect(
            host="127.0.0.1", port=options.port, user="guest", dbname="postgres"
        )


def test_quoted_method_replaces_the_rules_of_initdb(stopped: PostgresOptions) -> None:
    lines = ('"host" all all 10.3.0/16 "md5"', 'host all all all "scram-sha-256"')
    write(stopped, pg_hba=lines)
    assert "\n".join(lines) in hba(stopped).read_text()
    assert "trust" not in hba(stopped).read_text()


@pytest.mark.parametrize("detour", ["", "./", "base/../"])
def test_hba_file_may_name_the_default_location(
    stopped: PostgresOptions, detour
) -> None:
    write(
        stopped, parameters={"hba_file": f"{hba(stopped).parent}/{detour}pg_hba.conf"}
    )
    assert "\n".join(PG_HBA) in hba(stopped).read_text()


def test_rules_that_hba_file_overrides_are_reported(
    stopped: PostgresOptions, caplog: pytest.LogCaptureFixture
) -> None:
    write(stopped, parameters={"hba_file": str(stopped.data_dir / "other.conf")})
    assert hba(stopped).read_text() == INITDB_RULES
    assert "postgresql.pg_hba is ignored, because the parameter hba_file" in caplog.text


@pytest.mark.parametrize(
    ("line", "error"),
    [
        (INVALID_REJECT, "invalid CIDR mask"),
        ("host all all all md5 color=red", "unrecognized authentication option"),
        ("host all @missing all reject", "could not open"),
    ],
)
def test_invalid_line_leaves_the_previous_rules_in_effect(
    stopped: PostgresOptions, caplog: pytest.LogCaptureFixture, line: str, error: str
) -> None:
    write(stopped)
    before = hba(stopped).read_text()
    write(stopped, pg_hba=(line, TRUST_ALL))
    assert hba(stopped).read_text() == before
    assert error in caplog.text
    assert line in caplog.text or "@missing" in caplog.text


def test_promoted_member_does_not_keep_the_rules_of_a_standby(
    stopped: PostgresOptions,
) -> None:
    own = "local all all peer\nhost all app all md5\n"
    hba(stopped).write_text(own)
    lines = (TRUST_ALL,)
    by_role = {"replica": RoleSettings(parameters={}, pg_hba=lines, pg_ident=None)}
    options = dataclasses.replace(stopped, by_role=by_role)
    for _ in range(2):
        write_authentication(options, lines, None)
        assert TRUST_ALL in hba(stopped).read_text()
    assert write_authentication(options, None, None)
    assert hba(stopped).read_text() == own
    assert not write_authentication(options, None, None)


def test_invalid_list_does_not_keep_the_trust_rules_of_another_role(
    stopped: PostgresOptions,
) -> None:
    """After a demotion, a clone or a rewind, the current file is the primary's."""
    rules = (TRUST_ALL, "host all app all md5")
    primary = RoleSettings(parameters={}, pg_hba=rules, pg_ident=None)
    by_role = {"primary": primary}
    write(stopped, by_role=by_role)
    lines = ("host all guest all reject", INVALID_REJECT)
    standby = dataclasses.replace(stopped, by_role=by_role)
    assert write_authentication(standby, lines, None)
    text = hba(stopped).read_text()
    assert "trust" not in text
    assert text.index(lines[0]) < text.index("host all app all md5")
    assert not write_authentication(standby, lines, None)


@pytest.mark.parametrize("value", [[{"host all all all": "md5"}], {"host": "all"}])
def test_malformed_list_in_the_dcs_does_not_leave_trust_in_effect(
    stopped: PostgresOptions, caplog: pytest.LogCaptureFixture, value: object
) -> None:
    checked = check_dynamic(json.dumps({"postgresql": {"pg_hba_primary": value}}))
    lines = tuple(checked.document["postgresql"]["pg_hba_primary"])
    primary = RoleSettings(parameters={}, pg_hba=lines, pg_ident=None)
    write(stopped, pg_hba=(TRUST_ALL,), by_role={"primary": primary})
    assert "trust" not in hba(stopped).read_text()
    assert "Cannot install postgresql.pg_hba_primary" in caplog.text


@pytest.mark.parametrize(
    "method",
    [
        "ldap ldapbindpasswd=hunter2",
        "ldap ldapbindpassword=hunter2",
        "ldap bindpw=hunter2",
        "ldap bindpw hunter2",
        "ldap ldapbindpasswd=two hunter2",
        "ldap ldapbindpasswd=two,hunter2=x",
        "ldap ldapbindpasswd:hunter2",
        'radius radiussecrets="two hunter2"',
    ],
)
def test_error_does_not_show_the_password(
    stopped: PostgresOptions, caplog: pytest.LogCaptureFixture, method: str
) -> None:
    write(stopped, pg_hba=(f"host all all all {method}",))
    assert f"host all all all {method.split()[0]}" in caplog.text
    assert "hunter2" not in caplog.text


def test_file_reference_is_relative_to_the_installed_file(
    stopped: PostgresOptions,
) -> None:
    (stopped.config_dir / "admins").write_text("alice\n")
    write(stopped, pg_hba=("host all @admins all md5",))
    assert "@admins" in hba(stopped).read_text()


@pytest.mark.parametrize("found", [INITDB_RULES, f"{HEADER}{INVALID_REJECT}\n"])
def test_start_with_an_invalid_line_succeeds_and_trusts_no_client(
    new_member: MemberFactory, found: str
) -> None:
    valid = "host all app all md5"
    member = new_member.make(pg_hba=(valid, INVALID_REJECT, TRUST_ALL))
    hba(member.options).write_text(found)
    member.do(START_PRIMARY, PostgresStarted)
    assert valid in hba(member.options).read_text()
    assert_guest_is_rejected(member.options)


@pytest.mark.parametrize("line", ["map alice", "map /( alice"])
def test_invalid_user_map_leaves_the_previous_maps_in_effect(
    stopped: PostgresOptions, caplog: pytest.LogCaptureFixture, line: str
) -> None:
    write(stopped, pg_ident=('"map" /^(.*)$ \\1',))
    write(stopped, pg_ident=(line,))
    ident = (stopped.config_dir / "pg_ident.conf").read_text()
    assert ident == f'{HEADER}"map" /^(.*)$ \\1\n'
    assert "Cannot install postgresql.pg_ident" in caplog.text


def test_validation_reports_only_what_postgresql_rejects(
    stopped: PostgresOptions,
) -> None:
    section = {
        "data_dir": str(stopped.data_dir),
        "bin_dir": str(stopped.bin_dir),
        "listen": f"127.0.0.1:{stopped.port}",
        "connect_address": f"127.0.0.1:{stopped.port}",
        "authentication": {"replication": {"username": "replicator"}},
        "pg_hba": ['host all all all "md5"'],
        "pg_hba_replica": [INVALID_REJECT],
    }
    file = stopped.data_dir.with_suffix(".yml")
    dcs = {"host": f"127.0.0.1:{stopped.port}"}
    document = {"scope": "demo", "name": "pg1", "etcd3": dcs, "postgresql": section}
    file.write_text(json.dumps({**document, "restapi": {"listen": "127.0.0.1:8008"}}))
    effective = ConfigurationSource(file, {}).load()
    problems = map(str, validation_problems(effective, with_ports=False))
    (problem,) = (text for text in problems if "pg_hba" in text)
    assert "pg_hba_replica" in problem
    assert INVALID_REJECT in problem
    assert hba(stopped).read_text() == INITDB_RULES


def test_lines_are_written_if_postgresql_cannot_validate_them(
    stopped: PostgresOptions,
) -> None:
    (stopped.data_dir / "global/pg_control").write_bytes(b"damaged")
    write_authentication(stopped, ("host all all all method-of-a-fork",), None)
    assert "method-of-a-fork" in hba(stopped).read_text()


def test_temporary_trust_ends_after_an_interrupted_bootstrap(
    stopped: PostgresOptions,
) -> None:
    options = dataclasses.replace(stopped, pg_hba=None)
    hba(options).write_text("host all all all md5\n")
    first = BootstrapStartup(major_version(options), None, False, True, uses_trust=True)
    for _attempt in range(2):
        write_bootstrap_files(options, first)
        assert "trust" in hba(options).read_text()
    write(options)
    assert hba(options).read_text() == "host all all all md5\n"


def test_temporary_trust_is_not_installed_unless_the_file_is_saved(
    stopped: PostgresOptions,
) -> None:
    (stopped.config_dir / "pg_hba.conf.after-bootstrap").symlink_to("missing/directory")
    first = BootstrapStartup(major_version(stopped), None, False, True, uses_trust=True)
    with pytest.raises(OperationError):
        write_bootstrap_files(stopped, first)
    assert hba(stopped).read_text() == INITDB_RULES


@pytest.fixture
def restoring(sandbox: Path, template: Path) -> Iterator[Any]:
    """Create members that bootstrap by copying a data directory."""
    members: list[MemberHarness] = []

    def make(section: dict[str, Any], **changes: Any) -> MemberHarness:
        copy = {"command": f"cp -a {template} {sandbox}/pg1", "no_params": True}
        bootstrap = {"method": "copy", "copy": copy, **section}
        members.append(
            MemberHarness(options_for(sandbox, bootstrap=bootstrap, **changes))
        )
        return members[-1]

    yield make
    for member in members:
        member.close()


def test_custom_bootstrap_with_an_invalid_line_ends_temporary_trust(
    restoring: Any,
) -> None:
    member = restoring({}, pg_hba=(INVALID_REJECT, TRUST_ALL))
    member.do(InitialiseDatabase(), DatabaseInitialised)
    assert sql(
        member.options,
        "SELECT count(*) FROM pg_hba_file_rules"
        " WHERE auth_method = 'trust' OR error IS NOT NULL",
    ) == [(0,)]
    assert_guest_is_rejected(member.options)


def test_invalid_bootstrap_line_fails_the_custom_bootstrap(restoring: Any) -> None:
    member = restoring({"pg_hba": [INVALID_REJECT]}, pg_hba=None)
    failed = member.do(InitialiseDatabase(), OperationFailed)
    assert INVALID_REJECT in str(failed.reason)


@needs_postgres(14, "line continuation is new in 14")
def test_generated_configuration_joins_continued_lines(primary: MemberHarness) -> None:
    hba(primary.options).write_text(
        f"# disabled: \\\n{TRUST_ALL}\nhost all\\\n all all md5\n"
    )
    with closing(connect(primary.options)) as session:
        assert introspection._read_rules(session.cursor(), "hba_file") == (
            "host all all all md5",
        )


FIELDS = (
    ("host", '"host"', "hostssl", 'ho"st"nossl', "hostnogssenc", "hots"),
    ("all", '"all"', "a,b", "a, b", '"a b"', "replication", '"#"', "sameuser"),
    ("all", "+staff", '"a""b"', "ü", '""', "a\\\nb"),
    (
        *("all", '"10.0.0.0/8"', "10.3.0/16", "10.2.0.1 255.255.0.255", "0x7f.1/8"),
        *("::1/128", "fe80::1 ffff::", ".example.com", "10.0.0.0/33", "10.0.0.1"),
    ),
    ("md5", '"scram-sha-256"', "reject", 'tr"ust"', "peer", "cert", "ident", "MD5"),
    ("", "", "", "# comment", "map=x", '"clientcert=verify-full"', "color=red"),
)


@pytest.mark.slow
def test_line_is_installed_exactly_if_the_running_server_accepts_it(
    primary: MemberHarness,
) -> None:
    options, rng = primary.options, random.Random(600)
    good = hba(options).read_text()
    verdicts = set()
    for _ in range(600):
        line = rng.choice(" \t").join(rng.choice(field) for field in FIELDS)
        hba(options).write_text(f"{good}{line}\n")
        # The view also reports warnings, such as for hostssl without SSL.
        ((invalid,),) = sql(
            options,
            "SELECT count(*) FROM pg_hba_file_rules WHERE error IS NOT NULL"
            " AND error !~ 'cannot match because'",
        )
        hba(options).write_text(good)
        is_installed = write_authentication(options, (*PG_HBA, line), None)
        assert is_installed == (not invalid), line
        verdicts.add(is_installed)
    assert verdicts == {True, False}
