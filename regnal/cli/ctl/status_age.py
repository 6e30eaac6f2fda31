"""Determine the age of each member's status in the DCS, for `list --age`.

A member key outlives its daemon by up to `ttl`, and an unchanged key is renewed without
a new timestamp. Only the daemon can therefore confirm that its key is current.
"""

import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from regnal.cli.ctl.copy_progress import ask_copy_status
from regnal.cli.ctl.member_rows import StatusAge
from regnal.cli.ctl.session import CtlSession
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.errors import CommandError
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable
from regnal.verdict.member_problems import key_age

REQUEST_TIMEOUT: Seconds = 1.0
MAXIMUM_THREADS = 32


def status_ages(
    session: CtlSession, cluster: ClusterView
) -> Mapping[MemberName, StatusAge]:
    """Ask all members in parallel, and return the age of each one's status."""
    ask = partial(_status_age, CtlMemberClient(session))
    with ThreadPoolExecutor(MAXIMUM_THREADS) as pool:
        ages = pool.map(ask, cluster.members)
    return {member.name: age for member, age in zip(cluster.members, ages, strict=True)}


def _status_age(client: CtlMemberClient, member: MemberView) -> StatusAge:
    try:
        response = client.request(member, "GET", "patroni", timeout=REQUEST_TIMEOUT)
    except (MemberUnreachable, CommandError) as error:
        return StatusAge(key_age(member, time.time()), str(error))
    seen_at = response.document().get("dcs_last_seen")
    if not isinstance(seen_at, int) or not 0 < seen_at < 2**63:
        return StatusAge(
            key_age(member, time.time()), "it reports no contact with the DCS"
        )
    copy = None if member.is_running else ask_copy_status(client, member)
    progress = None if copy is None else str(copy)
    return StatusAge(max(0.0, time.time() - seen_at), progress=progress)
