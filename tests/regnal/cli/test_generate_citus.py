"""Generated configurations and derived backup names for a Citus group."""

import pytest

from regnal.bridges.placeholder import PLACEHOLDER
from regnal.bridges.postgres.server.introspection import ServerInventory
from regnal.cli.generate import build_configuration
from regnal.cli.sample import sample
from regnal.configuration.backups import default_archive_parameters
from regnal.messages.settings import CitusGroup


@pytest.mark.parametrize(
    ("libraries", "citus", "expected"),
    [
        ("citus", CitusGroup(group=2, database="app"), {"group": 2, "database": "app"}),
        ("citus, auto_explain", None, {"group": PLACEHOLDER, "database": PLACEHOLDER}),
        ("citus_columnar", None, None),
    ],
)
def test_the_section_is_generated_for_a_server_with_citus(
    libraries: str, citus: CitusGroup | None, expected: object
) -> None:
    inventory = ServerInventory(
        version=150010,
        settings={
            "port": "5432",
            "listen_addresses": "localhost",
            "data_directory": "/data",
            "config_file": "/data/postgresql.conf",
            "shared_preload_libraries": libraries,
        },
        explicit_names=frozenset(),
        bin_dir="/bin",
        pg_hba=(),
        pg_ident=(),
        user="postgres",
        password=None,
        replication_user=None,
        uses_socket=False,
        citus=citus,
    )
    assert build_configuration(inventory, "db1", []).get("citus") == expected


def test_the_sample_takes_the_section_from_the_environment() -> None:
    document = sample({"PATRONI_CITUS_GROUP": "0", "PATRONI_CITUS_DATABASE": "app"})
    assert document["citus"] == {"group": "0", "database": "app"}


@pytest.mark.parametrize(("name", "stanza"), [(None, "demo-0"), ("mine", "mine")])
def test_each_group_has_its_own_default_stanza(name: str | None, stanza: str) -> None:
    document = sample({"PATRONI_CITUS_GROUP": "0", "PATRONI_CITUS_DATABASE": "app"})
    document["backup"] = {"tool": "pgbackrest", "name": name}
    assert (
        f"--stanza={stanza} " in default_archive_parameters(document)["archive_command"]
    )
