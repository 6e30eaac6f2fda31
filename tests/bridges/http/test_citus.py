"""`POST /citus` and `POST /mpp` (P-REST-23)."""

import pytest

from regnal.messages.citus import CitusNotice
from tests.bridges.http.api_harness import PLAIN, respond_with, serving

NOTICE = {
    "type": "before_demote",
    "group": 1,
    "leader": "w1",
    "timeout": 30,
    "cooldown": 10,
}


@pytest.fixture(scope="module")
def api():
    with serving(PLAIN, responder=respond_with(200, "OK")) as running:
        yield running


@pytest.mark.parametrize("path", ["/citus", "/mpp"])
@pytest.mark.parametrize(
    ("body", "notice"),
    [(NOTICE, CitusNotice(**NOTICE)), ({"type": "of_a_later_version"}, None)],
)
def test_notice_reaches_the_actors(api, path, body, notice):
    assert api.request("POST", path, body).status == 200
    assert api.daemon.next_message().notice == notice


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("group", "1"),
        ("group", -1),
        ("leader", None),
        ("timeout", True),
        ("cooldown", 1e9),
    ],
)
def test_invalid_field_is_named(name, value):
    with serving(PLAIN) as running:
        response = running.request("POST", "/citus", {**NOTICE, name: value})
    assert (response.status, response.text.split()[0]) == (400, name)
