"""A member's problem has the same code, whichever release has published it."""

import json

import pytest

from regnal.bridges.dcs.member_values import parse_member


@pytest.mark.parametrize(
    ("sentence", "code"),
    [
        (
            "clients cannot use PostgreSQL: its disk does not answer",
            "CLIENTS_WAIT",
        ),
        ("commits wait, since there is no synchronous standby", "COMMITS_WAIT"),
        ("commits are blocked because there is no synchronous standby", "COMMITS_WAIT"),
        ("the disk of /my data is full, and what needs room there fails", "DISK_FULL"),
        ("the disk of /data is full, so writes to it fail", "DISK_FULL"),
        (
            "waiting for PostgreSQL to stop and start again; see the server log",
            "SLOW_RESTART",
        ),
        ("could not copy: the disk of /data is full, 0 bytes", None),
    ],
)
def test_released_sentence_is_mapped_to_its_code(sentence, code):
    assert parse_member("a", json.dumps({"trouble": sentence})).problem == code


def test_published_code_does_not_depend_on_the_wording():
    document = {"trouble": "a later wording", "trouble_code": "CLIENTS_WAIT"}
    assert parse_member("a", json.dumps(document)).is_hanging
