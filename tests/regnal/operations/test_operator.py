"""Records name the person who ran a command."""

import getpass

from regnal.operations.operator import operator_name


def test_the_user_of_sudo_is_named(monkeypatch):
    monkeypatch.delenv("SUDO_USER", raising=False)
    assert operator_name().startswith(f"{getpass.getuser()}@")
    monkeypatch.setenv("SUDO_USER", "alice")
    assert operator_name().startswith("alice@")
