"""TAKE-26: the secret that signs heartbeats on a DCS that cannot keep one."""

from pathlib import Path

import yaml

from regnal.configuration.heartbeat_key import configured_key
from regnal.configuration.source import ConfigurationSource

FILE = Path(__file__).parents[2] / "soak/configurations/kubernetes.yml"


def load(tmp_path, **environment):
    document = yaml.safe_load(FILE.read_text())
    del document["kubernetes"]["heartbeat_secret"]
    (tmp_path / "regnal.yml").write_text(yaml.safe_dump(document))
    return ConfigurationSource(tmp_path / "regnal.yml", environment).load()


def test_without_a_secret_no_takeover_is_possible_and_the_option_is_named(tmp_path):
    settings = load(tmp_path).settings
    assert settings.takeover_after is None
    assert "kubernetes.heartbeat_secret" in settings.no_takeover


def test_a_mounted_secret_takes_precedence_over_the_replication_password(tmp_path):
    (tmp_path / "secret").write_text("mounted\n")
    (tmp_path / "secret").chmod(0o600)
    password = {"PATRONI_REPLICATION_PASSWORD": "replication"}
    secret = {"PATRONI_KUBERNETES_HEARTBEAT_SECRET_FILE": str(tmp_path / "secret")}
    loaded = [load(tmp_path, **one) for one in (password, secret, secret | password)]
    assert [one.settings.takeover_after for one in loaded] == [2, 2, 2]
    by_password, by_secret, by_both = (configured_key(one.document) for one in loaded)
    assert by_password != by_secret == by_both
