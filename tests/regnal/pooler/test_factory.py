"""An invalid `pooler` section is rejected with the name of the option (POOL-07)."""

import asyncio
from typing import Any

import pytest

from regnal.configuration.problems import ConfigurationError
from regnal.pooler.factory import create_agent

APP = {"databases": {"app": {}}}
MEMBERS = {"members": ["http://10.0.0.1:8008"]}


@pytest.mark.parametrize(
    ("document", "field"),
    [
        ({}, "pooler.databases"),
        ({"pooler": APP}, "pooler.members"),
        ({"pooler": APP, "raft": {"self_addr": "127.0.0.1:2222"}}, "pooler.members"),
        ({"pooler": APP, "etcd3": {"host": "127.0.0.1:2379"}}, "scope"),
        (
            {"pooler": {**MEMBERS, "databases": {"app": {"host": "10.0.0.1"}}}},
            "pooler.databases.app.host",
        ),
        (
            {"pooler": {**MEMBERS, "databases": {"my app": {}}}},
            "pooler.databases.my app",
        ),
        (
            {"pooler": {**MEMBERS, "databases": {"pgbouncer": {}}}},
            "pooler.databases.pgbouncer",
        ),
        (
            {"pooler": {**MEMBERS, "databases": {"app": {"connect_query": "a;\nb"}}}},
            "pooler.databases.app.connect_query",
        ),
        (
            {"pooler": {**MEMBERS, "databases": {"app": {"user": "a\rb"}}}},
            "pooler.databases.app.user",
        ),
        (
            {"pooler": {**MEMBERS, "databases": {"app": {"host=a user": "b"}}}},
            "pooler.databases.app.host=a user",
        ),
        (
            {"pooler": {**MEMBERS, **APP, "console": "postgres"}},
            "pooler.console",
        ),
    ],
)
def test_invalid_pooler_option_is_named(document: dict[str, Any], field: str) -> None:
    async def make() -> None:
        create_agent(document, asyncio.get_running_loop())

    with pytest.raises(ConfigurationError) as caught:
        asyncio.run(make())
    assert [problem.path for problem in caught.value.problems] == [field]


@pytest.mark.parametrize(
    "console",
    ["password=two hunter2", "postgresql://u:hunter2%zz@h/x", "pg://u:hunter2@h/x"],
)
def test_malformed_console_is_not_quoted(console: str) -> None:
    async def make() -> None:
        document = {"pooler": {**MEMBERS, **APP, "console": console}}
        create_agent(document, asyncio.get_running_loop())

    with pytest.raises(ConfigurationError) as caught:
        asyncio.run(make())
    assert "hunter2" not in repr(caught.value.problems)
