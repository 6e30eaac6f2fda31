"""The cookie with which a browser opens reports after its user has signed in."""

from dataclasses import replace

import pytest

from regnal.bridges.http.explain_endpoint import ExplainResult
from regnal.bridges.http.options import BasicCredentials
from regnal.bridges.http.report_passes import LIFETIME_SECONDS, ReportPasses
from regnal.bridges.http.request import HttpRequest
from tests.bridges.http.api_harness import serving
from tests.bridges.http.test_requests import WITH_PASSWORD, basic

SIGN_IN = HttpRequest("GET", "/access", {"host": "pg1:8008"}, address="10.0.0.9")


def cookie_of(passes: ReportPasses, request: HttpRequest = SIGN_IN) -> str:
    return passes.issue(WITH_PASSWORD, request)[1].partition(";")[0]


def report_request(cookie: str) -> HttpRequest:
    headers = SIGN_IN.headers | {"cookie": f"other=1; {cookie}"}
    return replace(SIGN_IN, target="/explain?format=html", headers=headers)


def test_pass_needs_the_password_and_admits_only_reports() -> None:
    report = ExplainResult(200, b"{}")
    with serving(WITH_PASSWORD, explain=lambda query, canceled: report) as api:
        denied = api.request("GET", "/access", None, basic("admin:wrong"))
        assert (denied.status, denied.headers.get("set-cookie")) == (401, None)
        granted = api.request("GET", "/access", None, basic("admin:se:cret"))
        cookie, *attributes = granted.headers["set-cookie"].split("; ")
        assert attributes == ["HttpOnly", "SameSite=Strict"]

        def status(method: str, path: str, **headers: str) -> int:
            return api.request(method, path, None, {"Cookie": cookie, **headers}).status

        assert status("GET", "/explain") == 200
        assert status("GET", "/explain", Origin="http://elsewhere") == 403
        for path in ("/access", "/journal", "/events", "/candidates"):
            assert status("GET", path) == 401
        assert status("DELETE", "/switchover") == 401


def test_pass_expires() -> None:
    now = [1000.0]
    passes = ReportPasses(lambda: now[0])
    request = report_request(cookie_of(passes))
    now[0] += LIFETIME_SECONDS - 1
    assert passes.admits(WITH_PASSWORD, request)
    now[0] += 1
    assert not passes.admits(WITH_PASSWORD, request)


def test_pass_is_valid_for_one_server_password_and_address() -> None:
    passes = ReportPasses()
    request = report_request(cookie_of(passes))
    assert passes.admits(WITH_PASSWORD, request)
    assert not ReportPasses().admits(WITH_PASSWORD, request)
    changed = replace(WITH_PASSWORD, credentials=BasicCredentials("admin", "new"))
    assert not passes.admits(changed, request)
    assert not passes.admits(WITH_PASSWORD, replace(request, address="10.0.0.8"))


@pytest.mark.parametrize("damage", ["=9", "=é", "=.", ""])
def test_altered_pass_is_rejected(damage: str) -> None:
    passes = ReportPasses()
    cookie = cookie_of(passes).replace("=", damage)
    assert not passes.admits(WITH_PASSWORD, report_request(cookie))


def test_members_on_one_host_do_not_overwrite_each_others_pass() -> None:
    passes, neighbor = ReportPasses(), replace(SIGN_IN, headers={"host": "pg1:8009"})
    names = {cookie_of(passes, one).partition("=")[0] for one in (SIGN_IN, neighbor)}
    assert len(names) == 2
