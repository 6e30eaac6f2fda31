"""The cause rules for a leader of which only the other members' observations exist.

`cause_rules.CAUSE_RULES` gives their order. Their causes are at most `probable`.
"""

from regnal.messages.frozen import replace
from regnal.replay.explain.conclusions import (
    CUT_OFF,
    MANUAL_STOP,
    shows_partly,
    suggests,
)
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.symptoms import OutsideView

PROCESSES_LOST = "probably {member} was rebooted, or all its processes were killed"
"""The description of `host_lost` for a host that is known to be up."""


def its_daemon_was_reached(seen: OutsideView) -> CauseFinding | None:
    """Infer the cause if the leader's daemon still existed."""
    if seen.daemon == "hangs":
        detail = "its host accepted a connection, but its daemon did not respond"
        return suggests(
            seen, "daemon_frozen", "daemon_stalled", "host_lost", detail=detail
        )
    if seen.daemon != "answers" or seen.dcs_lost_by is not None:
        return None
    if seen.reports_postgres_down:
        detail = "its daemon responded, but did not report PostgreSQL as running"
        if seen.postgres == "shut_down":
            return suggests(
                seen,
                MANUAL_STOP,
                "restart_failed",
                "switchover",
                CUT_OFF,
                detail=detail,
            )
        others = ("postgres_frozen", "daemon_stalled", MANUAL_STOP)
        return suggests(seen, "start_failed_after_crash", *others, detail=detail)
    detail = "its daemon responded when the leader key was free"
    if seen.claims_to_be_primary:
        return suggests(seen, "daemon_stalled", CUT_OFF, detail=detail)
    if seen.has_lease_expired:
        others = ("daemon_stalled", "dcs_slow", "host_lost")
        return suggests(seen, CUT_OFF, *others, detail=detail)
    return shows_partly(seen, "unknown", CUT_OFF, "switchover", "postgres_crashed")


def others_lost_the_store(seen: OutsideView) -> CauseFinding | None:
    if seen.dcs_lost_by is None:
        return None
    detail = f"{seen.dcs_lost_by} could not reach it"
    return suggests(seen, "dcs_down", "dcs_slow", "host_lost", CUT_OFF, detail=detail)


def its_postgres_outlived_it(seen: OutsideView) -> CauseFinding | None:
    if seen.postgres != "kept_running":
        return None
    outlived = "its PostgreSQL kept running after the daemon's last sign of life"
    if seen.daemon == "refused":
        detail = f"its port refuses connections, and {outlived}"
        return suggests(seen, "daemon_killed", detail=detail)
    # A daemon that loses the DCS also leaves no sign of life there.
    others = ("daemon_stalled", CUT_OFF)
    if seen.daemon is None:
        return suggests(
            seen,
            "daemon_frozen",
            "daemon_killed",
            *others,
            "second_primary",
            detail=outlived,
        )
    detail = f"it does not respond, and {outlived}"
    return suggests(seen, "daemon_frozen", *others, "host_lost", detail=detail)


def its_postgres_shut_down(seen: OutsideView) -> CauseFinding | None:
    if seen.postgres != "shut_down":
        return None
    detail = "its PostgreSQL closed the replication stream cleanly"
    if seen.daemon is None and seen.has_lease_expired:
        return suggests(seen, CUT_OFF, "leader_shut_down", detail=detail)
    return suggests(seen, "leader_shut_down", "switchover", CUT_OFF, detail=detail)


def its_host_responded(seen: OutsideView) -> CauseFinding | None:
    """Infer the cause if the host was up, but the daemon no longer listened."""
    if seen.daemon not in ("refused", "closed") and seen.postgres_port != "refused":
        return None
    has_vanished = seen.postgres == "vanished"
    if seen.has_lease_expired and (has_vanished or seen.daemon != "refused"):
        return _suggest_lost_processes(seen)
    if has_vanished and seen.daemon == "refused":
        # The end of the daemon alone would not have broken the streams.
        return _suggest_lost_processes(seen, "leader_shut_down")
    causes = ("leader_shut_down", "daemon_killed")
    if seen.has_lease_expired:
        causes = ("daemon_killed", "host_lost")
    detail = "its host responded, but its daemon no longer did"
    return suggests(seen, *causes, detail=detail)


def _suggest_lost_processes(seen: OutsideView, *others: str) -> CauseFinding:
    detail = "its host responded, but refused connections"
    finding = suggests(seen, "host_lost", "daemon_killed", *others, detail=detail)
    return replace(finding, headline=PROCESSES_LOST)


def its_host_did_not_respond(seen: OutsideView) -> CauseFinding:
    if seen.daemon is not None or seen.postgres_port is not None:
        verb = "resolve its name" if seen.daemon == "unresolved" else "reach it"
        detail = f"another member could not {verb}"
        causes = ("host_lost", CUT_OFF, "daemon_killed", "daemon_frozen")
        return suggests(seen, *causes, detail=detail)
    if seen.is_silent:
        detail = "its heartbeats stopped"
        return suggests(
            seen, "host_lost", "daemon_frozen", CUT_OFF, "daemon_killed", detail=detail
        )
    if seen.has_lease_expired:
        detail = "no contact with it is recorded before its key expired"
        return suggests(
            seen, "host_lost", "daemon_killed", "daemon_frozen", CUT_OFF, detail=detail
        )
    if seen.postgres == "vanished":
        return suggests(seen, "host_lost", "postgres_killed", CUT_OFF)
    others = ("daemon_killed", "postgres_killed", CUT_OFF, "leader_shut_down")
    return suggests(seen, "host_lost", *others)
