"""The response to `POST /upgrade` stays readable for the command of release 0ef1748."""

import asyncio
import json

import pytest

from regnal.bridges.http.upgrade_endpoint import UpgradeEndpoint
from regnal.messages.upgrade import CommitState, UpgradeCheck
from tests.regnal.cli.ctl.runs import dcs_with


@pytest.mark.parametrize("commits", [None, "blocked"])
def test_commits_is_omitted_if_it_is_unset(commits: CommitState | None) -> None:
    view = dcs_with({"n1": None}, leader="n1").read(0.0, consistent=True)
    check = UpgradeCheck(
        version=15, problems=(), notes=(), seconds=None, commits=commits
    )
    endpoint = UpgradeEndpoint("n1", lambda *_: check, lambda: view)

    response = asyncio.run(endpoint.respond({"version": 18}))

    assert response.status == 200
    assert ("commits" in json.loads(response.body)) == (commits is not None)
    assert UpgradeCheck.model_validate_json(response.body) == check
