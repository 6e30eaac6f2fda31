"""Before a switchover, report the pooler clients that would lose their connections. After
it, confirm that the poolers have followed.
"""

import time
from collections import Counter
from collections.abc import Sequence
from typing import Any, Literal

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.session import ClusterHandle, Session
from regnal.operations.timestamps import log_timestamp
from regnal.operations.waiting import on_change, wait_while

HoldMode = Literal["try", "must"]

REQUEST_TIMEOUT: Seconds = 5.0
POLL_INTERVAL: Seconds = 0.5

TRANSACTION_TIMEOUT: Seconds = 10.0
"""Limit of the wait for open transactions. The leader decides on each within 6 s."""

FOLLOW_TIMEOUT: Seconds = 15.0
"""Limit of the wait for the poolers after a switchover. They normally need under a second."""


class HoldRefused(CommandError):
    """`--hold must` was given, and it is not confirmed that all clients can be paused."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"Nothing was changed, because of --hold must: {reason}")
        self.reason = reason


def describe_missing_poolers(leader: MemberView) -> str:
    return (
        f"no pooler has registered with {leader.name} (start `regnal pooler`, or leave "
        "--hold out)"
    )


def check_pooler_clients(
    session: Session, view: ClusterView, hold: HoldMode
) -> Sequence[str]:
    """Print the clients that the poolers cannot pause during a switchover, and return the
    names of the poolers.

    With `--hold must`, raise HoldRefused unless it is confirmed that every client can
    be paused.
    """
    leader = view.leader_member
    if leader is None:
        return ()
    try:
        client = CtlMemberClient(session)
        document = (
            _settled_report(client, leader)
            if hold == "must"
            else _report(client, leader)
        )
    except MemberUnreachable as error:
        if hold == "must":
            raise HoldRefused(
                f"could not determine whether the poolers can pause their clients: {error}"
            ) from error
        return ()
    poolers = document.get("poolers", ())
    if hold == "must" and not poolers:
        raise HoldRefused(describe_missing_poolers(leader))
    unpausable = [
        f"  {pooler['name']}  {client}"
        for pooler in poolers
        for client in pooler["blocking"]
    ]
    if unpausable:
        notify("These clients cannot be paused, and will lose their connections:")
        notify("\n".join(unpausable))
    unknown = [pooler for pooler in poolers if pooler.get("error")]
    for pooler in unknown:
        notify(
            f"Could not determine whether {pooler['name']} can pause its clients: "
            f"{pooler['error']}"
        )
    if (unpausable or unknown) and hold == "must":
        raise HoldRefused(f"clients of {leader.name} could lose their connections")
    return [pooler["name"] for pooler in poolers]


def wait_for_poolers(
    session: Session,
    cluster: ClusterHandle,
    names: Sequence[str],
    former: MemberName | None,
) -> str | None:
    """Wait until the named poolers send their clients to the successor of the leader
    `former`. Return None in that case, and the remaining obstacle after `FOLLOW_TIMEOUT`.

    An agent registers with a new leader only after it has tried to update PgBouncer, so a
    report without an error is the confirmation.
    """
    client, previous = CtlMemberClient(session), ""

    def find_obstacle() -> str | None:
        try:
            return _obstacle_to_following(client, cluster.read(), names, former)
        except (MemberUnreachable, CommandError) as error:
            return f"could not query the poolers: {error}"

    @on_change
    def report(reason: str) -> None:
        notify(f"{log_timestamp()} Waiting up to {FOLLOW_TIMEOUT:g} s: {reason}")

    def report_repeated(reason: str) -> None:
        nonlocal previous
        if reason == previous:  # A single occurrence is normal.
            report(reason)
        previous = reason

    return wait_while(
        find_obstacle,
        timeout=FOLLOW_TIMEOUT,
        interval=POLL_INTERVAL,
        report=report_repeated,
    )


def _obstacle_to_following(
    client: CtlMemberClient,
    view: ClusterView,
    names: Sequence[str],
    former: MemberName | None,
) -> str | None:
    leader = view.leader_member
    if leader is None or leader.name == former:
        return "no other member has become the leader"
    poolers = _report(client, leader).get("poolers", ())
    # Several agents can have the same name.
    missing = Counter(names) - Counter(one["name"] for one in poolers)
    obstacles = [
        *(
            f"pooler {one['name']} {one['error']}"
            for one in poolers
            if one.get("error")
        ),
        *(f"pooler {name} has not registered with {leader.name}" for name in missing),
    ]
    return "; ".join(obstacles) or None


def describe_unconfirmed_poolers(obstacle: str) -> str:
    return (
        f"PgBouncer may still send its clients to the former primary: {obstacle}. Check the "
        "logs of `regnal pooler` and PgBouncer"
    )


def _settled_report(client: CtlMemberClient, leader: MemberView) -> dict[str, Any]:
    """Return the leader's report once each pooler has reported its present clients, and each
    transaction that is open now has finished or is old enough to be listed as blocking.
    Raises MemberUnreachable.
    """
    document = _report(client, leader)
    started_at, is_announced = time.monotonic(), False
    elapsed = 0.0
    while elapsed < TRANSACTION_TIMEOUT and (
        document.get("oldest_report", 0.0) > elapsed
        or (
            document.get("oldest_recent_transaction", 0.0) > elapsed
            and not any(one["blocking"] for one in document["poolers"])
        )
    ):
        if elapsed and not is_announced:
            notify(
                "Waiting up to 6 s for open transactions and the poolers' reports, because of "
                "--hold must"
            )
            is_announced = True
        time.sleep(POLL_INTERVAL)
        elapsed = time.monotonic() - started_at
        document = _report(client, leader)
    return document


def _report(client: CtlMemberClient, leader: MemberView) -> dict[str, Any]:
    return client.request(leader, "GET", "poolers", timeout=REQUEST_TIMEOUT).document()
