"""Accepted data get the files to which the member's configuration refers (BACK-12)."""

from pathlib import Path

import pytest

from regnal.bridges.postgres.restore.configuration_files import copy_configuration


@pytest.mark.parametrize(
    ("file", "line", "needed"),
    [
        ("data/postgresql.conf", "ssl_cert_file = 'tls/a.crt'", "tls/a.crt"),
        ("data/postgresql.conf", "ssl_passphrase_command = 'cat word'", "word"),
        ("data/postgresql.conf", "include_dir 'tuning'", "tuning/memory.conf"),
        ("data/postgresql.auto.conf", "krb_server_keyfile = '{data}/tab'", "tab"),
        ("data/pg_hba.conf", "host all app,@admins ::1/128 md5", "admins"),
        ("data/pg_hba.conf", 'include "rules"', "rules"),
        ("etc/conf.d/tls.conf", "ssl_key_file = 'tls/a.key'", "tls/a.key"),
    ],
)
def test_referenced_file_is_copied(
    tmp_path: Path, file: str, line: str, needed: str
) -> None:
    old, new = tmp_path / "data", tmp_path / "restored"
    main = tmp_path / Path(file).parts[0] / "postgresql.conf"
    texts = {
        old / needed: "# present",
        old / "log" / "server.log": "",
        old / "base" / "1": "",
        main: "include_dir 'conf.d'\ninclude_dir '.'\nssl_ca_file = 'base/1'\n"
        "log_directory = 'log'\n",
    }
    texts[tmp_path / file] = texts.get(tmp_path / file, "") + line.format(data=old)
    for path, text in texts.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    new.mkdir()

    copy_configuration(old, new, main)

    assert (new / needed).read_text() == "# present"
    assert not (new / "log").exists()
    assert not (new / "base").exists()
