"""Secrets that are read from separate files (SEC-07)."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.bridges.schema.types import Items, Node, Option, Section
from regnal.configuration.environment import VARIABLES
from regnal.configuration.local import LocalSource
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.schema import LOCAL_SCHEMA
from regnal.configuration.tree import SECRETS
from tests.regnal.configuration.builders import document, load_config, source


def write_file(directory: Path, name: str, content: str | bytes) -> str:
    file = directory / name
    file.write_bytes(content if isinstance(content, bytes) else content.encode())
    return str(file)


def secrets_of(node: Node) -> Iterator[str]:
    match node:
        case Section():
            for name, inner in node.entries.items():
                if isinstance(inner, Option) and inner.secret:
                    yield name
                yield from secrets_of(inner)
            if node.others is not None:
                yield from secrets_of(node.others)
        case Items():
            yield from secrets_of(node.item)


def test_every_secret_option_has_a_file_variant() -> None:
    assert set(secrets_of(LOCAL_SCHEMA)) == SECRETS


def test_secret_is_read_from_its_file(tmp_path: Path) -> None:
    effective = load_config(
        document(
            postgresql={
                "authentication": {
                    "superuser": {
                        "username": "postgres",
                        "password_file": write_file(tmp_path, "a", "s3cret\n"),
                    }
                }
            },
            restapi={"auth_file": write_file(tmp_path, "b", "admin:with:colon\r\n")},
            etcd3={"password_file": write_file(tmp_path, "c", " blanks count ")},
            webhooks=[
                {"url": "http://x/", "token_file": write_file(tmp_path, "d", "\ufefft")}
            ],
        ),
        directory=tmp_path,
    )
    written = effective.document
    account = written["postgresql"]["authentication"]["superuser"]
    assert account == {"username": "postgres", "password": "s3cret"}
    assert written["restapi"]["authentication"] == {
        "username": "admin",
        "password": "with:colon",
    }
    assert written["etcd3"]["password"] == " blanks count "
    assert written["webhooks"][0]["token"] == "t"
    assert effective.warnings == ()
    for secret in ("s3cret", "with:colon", "blanks count"):
        assert secret not in effective.masked


def test_reload_reads_a_changed_password_file(tmp_path: Path) -> None:
    file = write_file(tmp_path, "password", "first")
    environ = {"PATRONI_REPLICATION_PASSWORD_FILE": file}
    configuration = source(document(), environ, directory=tmp_path)

    def password() -> str:
        found = effective.document["postgresql"]["authentication"]["replication"]
        return str(found["password"])

    effective = configuration.load()
    assert password() == "first"
    assert environ == {}
    write_file(tmp_path, "password", "second")
    effective = configuration.reload()
    assert password() == "second"
    Path(file).unlink()
    with pytest.raises(ConfigurationError, match="No such file"):
        configuration.reload()


def test_changed_secret_is_read_without_reloading_the_configuration_file(
    tmp_path: Path,
) -> None:
    """A client requests the new secret after its credentials are rejected."""
    file = write_file(tmp_path, "password", "first")
    nats = {"servers": ["10.0.0.7"], "username": "u", "password_file": file}
    written = document(etcd3={"password_file": file}, nats=nats)
    configuration = source(written, directory=tmp_path)
    configuration.load()
    assert configuration.with_new_secrets() is None
    write_file(tmp_path, "regnal.yml", "half a")
    write_file(tmp_path, "password", "second")
    effective = configuration.with_new_secrets()
    assert effective is not None
    assert effective.document["etcd3"]["password"] == "second"
    assert effective.document["nats"]["password"] == "second"
    assert configuration.with_new_secrets() is None


@pytest.mark.parametrize(
    ("above", "expected"),
    [
        pytest.param({"PATRONI_ETCD3_PASSWORD": "plain"}, "plain", id="value"),
        pytest.param({"PATRONI_ETCD3_PASSWORD_FILE": "other"}, "of other", id="file"),
    ],
)
@pytest.mark.parametrize("below", ["password", "password_file"])
def test_variable_overrides_both_the_option_and_its_file_variant(
    above: dict[str, str], expected: str, below: str, tmp_path: Path
) -> None:
    write_file(tmp_path, "other", "of other")
    section = {below: write_file(tmp_path, "below", "of below")}
    environ = above | {"CREDENTIALS_DIRECTORY": str(tmp_path)}
    effective = load_config(document(etcd3=section), environ, directory=tmp_path)
    assert effective.document["etcd3"]["password"] == expected
    assert "password_file" not in effective.document["etcd3"]


def test_bare_file_name_refers_to_a_systemd_credential(tmp_path: Path) -> None:
    write_file(tmp_path, "replicator", "r")
    effective = load_config(
        document(
            postgresql={
                "authentication": {"replication": {"password_file": "replicator"}}
            }
        ),
        {"CREDENTIALS_DIRECTORY": str(tmp_path)},
        directory=tmp_path,
    )
    account = effective.document["postgresql"]["authentication"]["replication"]
    assert account["password"] == "r"


@pytest.mark.parametrize(
    ("section", "content", "expected"),
    [
        ({"password_file": "@"}, "", "is empty; write the secret into it"),
        ({"password_file": "@"}, b"\xff\xfe", "it is not UTF-8 text; check the path"),
        ({"password_file": "@"}, "x" * 70_000, "is larger than 65536 bytes"),
        ({"password_file": "/none"}, "x", "/none cannot be read: No such file"),
        ({"password_file": [1]}, "x", "is not a file name; specify a path"),
        ({"password_file": "a\0"}, "x", "is not a file name; specify a path"),
        (
            {"password_file": "@", "password": "y"},
            "x",
            "is set together with password; set only",
        ),
    ],
)
def test_unusable_secret_file_prevents_startup_and_names_option_and_remedy(
    section: dict[str, object],
    content: str | bytes,
    expected: str,
    tmp_path: Path,
) -> None:
    file = write_file(tmp_path, "secret", content)
    written = {k: file if v == "@" else v for k, v in section.items()}
    with pytest.raises(ConfigurationError) as caught:
        load_config(document(etcd3=written), directory=tmp_path)
    assert expected in str(caught.value)
    assert str(caught.value).startswith("etcd3.password_file: ")
    assert "regnal.yml, line" in str(caught.value)


def test_auth_file_without_a_colon_is_rejected(tmp_path: Path) -> None:
    file = write_file(tmp_path, "pair", "admin")
    with pytest.raises(ConfigurationError, match="write user:password into it"):
        load_config(document(restapi={"auth_file": file}), directory=tmp_path)


def test_unreadable_secret_is_only_a_warning_for_clients(tmp_path: Path) -> None:
    section = {"password_file": str(tmp_path / "none")}
    source(document(etcd3=section), directory=tmp_path)
    local = LocalSource(tmp_path / "regnal.yml", {}).read(is_complete=False)
    assert "password" not in local.document["etcd3"]
    assert "etcd3.password_file" in "\n".join(local.warnings)


def test_arguments_of_a_custom_replica_method_are_unchanged(tmp_path: Path) -> None:
    method = {"command": "/bin/restore", "password_file": "/nowhere"}
    effective = load_config(
        document(postgresql={"create_replica_methods": ["mine"], "mine": method}),
        directory=tmp_path,
    )
    assert effective.document["postgresql"]["mine"]["password_file"] == "/nowhere"


def test_every_secret_variable_has_a_file_variant() -> None:
    for name, variable in VARIABLES.items():
        if variable.path[-1] in SECRETS:
            assert f"{name}_FILE" in VARIABLES
