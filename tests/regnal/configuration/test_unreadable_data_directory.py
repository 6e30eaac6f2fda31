"""The configuration loads although the data directory cannot be examined."""

from regnal.configuration.source import ConfigurationSource

FILE = """
scope: demo
name: a
bootstrap: {{dcs: {{ttl: 30}}}}
restapi: {{listen: "127.0.0.1:8008"}}
etcd3: {{hosts: ["127.0.0.1:2379"]}}
postgresql:
  listen: "127.0.0.1:5432"
  data_dir: {data_dir}
  authentication: {{superuser: {{username: postgres}}, replication: {{username: replicator}}}}
"""


def test_an_unreadable_data_directory_is_not_taken_for_a_new_cluster(tmp_path):
    """A name that is too long fails for root too, unlike a missing permission."""
    file = tmp_path / "a.yml"

    def is_synchronous(name):
        file.write_text(FILE.format(data_dir=tmp_path / name))
        return ConfigurationSource(file, {}).load().settings.is_synchronous

    assert is_synchronous("new")
    assert not is_synchronous("x" * 300)
