"""The footer of `list` that reports the last change of leader."""

import json
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.last_change import describe_last_change, format_age
from regnal.cli.ctl.session import CtlSession
from regnal.operations.member_client import CtlMemberClient
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.cli.ctl.test_incidents import (
    DIAGNOSIS,
    incident_record,
    serve_incidents,
)
from tests.servers.fake_member import FakeMember, fake_members
from tests.servers.memory_dcs import MemoryDCS

PROMOTED = "2026-11-28T07:31:10.000000+00:00"
PROMOTION_TIME = datetime.fromisoformat(PROMOTED)
REGNAL_FIELDS = {"hlc": "2026-11-28T07:31:02.500000Z+0/n2"}


@pytest.fixture
def members() -> Iterator[dict[str, FakeMember]]:
    with fake_members("n1", "n2") as servers:
        yield servers


def dcs_after_failover(members: dict[str, FakeMember], **fields: Any) -> MemoryDCS:
    dcs = dcs_with(members, leader="n2", n2=fields)
    dcs.put("history", json.dumps([[1, 100, "no recovery target", PROMOTED, "n2"]]))
    return dcs


def footer(dcs: MemoryDCS, after: timedelta, directory: Path) -> str | None:
    """Return the footer printed on a terminal when `after` has passed since promotion."""
    run = Ctl(directory, dcs)
    session = CtlSession(Invocation(str(run.file), None, insecure=False), run._open)
    view = session.cluster("demo").read()
    return describe_last_change(CtlMemberClient(session), view, PROMOTION_TIME + after)


def test_footer_shows_time_and_cause(
    members: dict[str, FakeMember], tmp_path: Path
) -> None:
    serve_incidents(
        members["n2"],
        incident_record(**DIAGNOSIS | {"sentence": "The host of n1 was lost; more"}),
    )
    assert footer(
        dcs_after_failover(members, **REGNAL_FIELDS), timedelta(minutes=14), tmp_path
    ) == (
        "Last change of leader 14 min ago: The host of n1 was lost (regnalctl explain)"
    )


def test_footer_shows_only_the_time_if_the_cause_is_unavailable(
    members: dict[str, FakeMember], tmp_path: Path
) -> None:
    assert footer(
        dcs_after_failover(members, **REGNAL_FIELDS), timedelta(seconds=9), tmp_path
    ) == ("Last change of leader 9 s ago (regnalctl explain)")


def test_footer_is_omitted_for_an_old_change_or_a_patroni_leader(
    members: dict[str, FakeMember], tmp_path: Path
) -> None:
    assert (
        footer(
            dcs_after_failover(members, **REGNAL_FIELDS), timedelta(days=8), tmp_path
        )
        is None
    )
    assert footer(dcs_after_failover(members), timedelta(minutes=1), tmp_path) is None


def test_footer_is_omitted_if_output_is_not_a_terminal(
    members: dict[str, FakeMember], tmp_path: Path
) -> None:
    result = Ctl(tmp_path, dcs_after_failover(members, **REGNAL_FIELDS))("list")
    assert "Last change" not in result.output
    assert members["n2"].requests == []


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0, "0 s"), (119, "119 s"), (840, "14 min"), (7200, "2 h"), (172800, "2 days")],
)
def test_ages_are_rounded(seconds: int, text: str) -> None:
    assert format_age(timedelta(seconds=seconds)) == text
