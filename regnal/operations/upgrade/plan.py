"""Check every member, and print the plan of an upgrade."""

import json
from http import HTTPStatus
from multiprocessing.pool import ThreadPool

from pydantic import ValidationError

from regnal.actors.shared.standby_clusters import defines_standby_cluster
from regnal.messages.application_name import sender_key
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import VERSION_CHANGE, ClusterView, MemberView
from regnal.messages.frozen import frozen
from regnal.messages.upgrade import UpgradeCheck
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.session import ClusterHandle, Session
from regnal.operations.settings import ClusterSettings
from regnal.operations.upgrade.progress import REPORT_INTERVAL, report
from regnal.operations.upgrade.slots import (
    blocked_logical_slots,
    lost_physical_slots,
    slots_that_would_be_dropped,
)
from regnal.operations.waiting import wait_while

CHECK_TIMEOUT: Seconds = 4 * 3600.0
"""The rehearsal takes as long as a dump and two restores of the schema."""

MAX_PARALLEL_CHECKS = 16

SETTLE_TIMEOUT: Seconds = 5.0
"""Time for which a standby may be reconnecting."""

POLL_INTERVAL: Seconds = 0.25

OVERHEAD: Seconds = 3.0
"""The time for stopping and starting the primary, and for upgrading the first standby."""

CATALOG_OVERHEAD = 1.1
"""The factor on pg_upgrade's time for copying the new catalogs, which grows with them too."""

STANDBY_WAIT: Seconds = 30.0
"""Time for which commits wait for the first upgraded standby. The time of the rehearsal is
added, because both depend on the size of the catalogs.
"""

USUAL_HOLD: Seconds = 9.0
"""The default of `pooler.resume_after`, which PgBouncer's timeouts are expected to exceed."""

REBUILD = (
    "stop its daemons, run `regnalctl remove` for it, move its data directories away, point "
    "postgresql.bin_dir to the new version, and start the daemons"
)

_UNSUPPORTED = (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED)


@frozen
class UpgradePlan:
    leader: MemberName
    standbys: tuple[MemberName, ...]
    """The standbys that are upgraded in place at once."""

    clones: tuple[MemberName, ...]
    """The standbys that are cloned at once."""

    is_synchronous: bool
    is_strict: bool
    has_synchronous_in_place: bool
    """True if one of `standbys` may be synchronous."""

    held: MemberName | None
    old_version: int
    new_version: int
    seconds: Seconds
    """The time that pg_upgrade took in the rehearsal."""

    notes: tuple[str, ...]

    @property
    def standby_wait(self) -> Seconds:
        """Return the value for `UpgradeRecord.standby_wait`."""
        is_expected = self.is_synchronous and self.has_synchronous_in_place
        return float(round(STANDBY_WAIT + self.seconds)) if is_expected else 0.0


def make_plan(
    session: Session,
    view: ClusterView,
    version: int,
    held: MemberName | None,
    *,
    is_held_by_default: bool = False,
) -> UpgradePlan:
    """Run all checks. Raise CommandError with the problems, if there are any."""
    leader = view.leader_member
    assert leader is not None
    report("Checking all members, and rehearsing pg_upgrade on a copy of the schema")
    checks = _check_members(session, view, version)
    _reject(_by_text({name: check.problems for name, check in checks.items()}))
    rehearsal = checks[leader.name]
    if rehearsal.version is None or rehearsal.seconds is None:
        raise CommandError("The leader has changed: rerun this command")
    _reject(
        [
            *slots_that_would_be_dropped(view, rehearsal),
            *blocked_logical_slots(rehearsal, held),
        ]
    )
    notes = _by_text({name: check.notes for name, check in checks.items()})
    if names := rehearsal.own_standby_names:
        setting = f"your own synchronous_standby_names is {names!r}"
        if held is not None and is_held_by_default:
            choice = "give --hold-back with a standby that commits do not need, or --no-hold-back"
            _reject([f"{setting}; {choice}"])
        notes = [
            *notes,
            (
                f"{setting}, so commits wait without a limit until enough of those standbys are "
                "upgraded or cloned; one that is held back confirms none"
            ),
        ]
    others = [one for one in view.members if one.name not in (leader.name, held)]
    in_place = [one for one in others if not checks[one.name].needs_clone]
    return UpgradePlan(
        leader=leader.name,
        standbys=tuple(one.name for one in in_place),
        clones=tuple(one.name for one in others if checks[one.name].needs_clone),
        is_synchronous=_is_synchronous(view),
        is_strict=_is_strict(view),
        has_synchronous_in_place=any(one.tags.may_be_synchronous for one in in_place),
        held=held,
        old_version=rehearsal.version,
        new_version=version,
        seconds=round(rehearsal.seconds, 1),
        notes=(
            *notes,
            *_other_replicas(session, view, leader),
            *lost_physical_slots(view, rehearsal),
        ),
    )


def _check_members(
    session: Session, view: ClusterView, version: int
) -> dict[MemberName, UpgradeCheck]:
    """Check all members at the same time, and report the progress."""
    # Unlike ThreadPoolExecutor, this pool does not wait for its requests after Ctrl-C.
    with ThreadPool(MAX_PARALLEL_CHECKS) as pool:
        checks = {
            one.name: pool.apply_async(check_member, (session, one, version))
            for one in view.members
        }
        # The leader takes longest.
        for name in sorted(checks, key=lambda one: one == view.leader_name):
            work = "checks and the rehearsal" if name == view.leader_name else "checks"
            checks[name].wait(REPORT_INTERVAL)
            while not checks[name].ready():
                report(f"Waiting for the {work} on {name}")
                checks[name].wait(REPORT_INTERVAL)
            has_problems = checks[name].get().problems
            report(
                f"{name} has problems"
                if has_problems
                else f"{name} has passed the {work}"
            )
        return {name: check.get() for name, check in checks.items()}


def read_fit_cluster(cluster: ClusterHandle) -> ClusterView:
    """Return a snapshot in which the cluster has a primary and healthy standbys. Raise
    CommandError if there is none within `SETTLE_TIMEOUT`.
    """
    view: ClusterView | None = None

    def find_problems() -> list[str]:
        nonlocal view
        view = cluster.read()
        return _find_cluster_problems(view)

    if problems := wait_while(
        find_problems, timeout=SETTLE_TIMEOUT, interval=POLL_INTERVAL
    ):
        _reject(problems)
    assert view is not None
    return view


def _find_cluster_problems(view: ClusterView) -> list[str]:
    problems = []
    if defines_standby_cluster(view.config):
        problems.append(
            f"this is a standby cluster; upgrade its source, then rebuild this cluster: {REBUILD}"
        )
    elif view.leader_member is None or view.leader_member.role != "primary":
        problems.append("the cluster has no primary")
    if ClusterSettings.of(view).paused:
        problems.append("the cluster is paused; resume it")
    if view.failover is not None and (view.failover.leader or view.failover.candidate):
        problems.append("a switchover is pending; let it finish, or flush it")
    for member in view.members:
        is_connected = member.name == view.leader_name or member.tags.nostream
        if not member.is_running:
            problems.append(
                f"{member.name} is {member.state}; repair it, or stop its daemon and wait until "
                "`regnalctl list` no longer shows it"
            )
        elif not is_connected and member.replication_state != "streaming":
            problems.append(
                f"{member.name} does not stream; repair it or stop its daemon"
            )
        elif _has_pending_settings(member):
            problems.append(
                f"{member.name} has a pending restart, and if those settings failed, neither "
                "version would start; apply them first with `regnalctl roll --pending restart`"
            )
    return problems


def _has_pending_settings(member: MemberView) -> bool:
    """A minor update does not count: it often comes with the packages of the new version."""
    reasons = json.loads(member.pending_restart_reason or "{}")
    return member.pending_restart and list(reasons) != [VERSION_CHANGE]


def choose_held_back(
    view: ClusterView, requested: MemberName | None
) -> MemberName | None:
    """Return the standby that keeps the old data, or None if the cluster cannot spare one."""
    standbys = [one for one in view.members if one.name != view.leader_name]
    eligible = [one for one in standbys if one.tags.may_lead and not one.tags.nostream]
    is_synchronous = _is_synchronous(view)
    needed = ClusterSettings.of(view).synchronous_node_count if is_synchronous else 1

    def can_spare(member: MemberView) -> bool:
        others = [one for one in eligible if one is not member]
        voters = [one for one in others if one.tags.may_be_synchronous]
        return len(voters if is_synchronous else others) >= needed

    if requested is not None:
        member = next((one for one in eligible if one.name == requested), None)
        if member is None:
            names = ", ".join(one.name for one in eligible) or "none"
            raise CommandError(
                f"--hold-back {requested}: give a streaming standby that may be promoted "
                f"({names})"
            )
        if _is_strict(view) and not can_spare(member):
            raise CommandError(
                f"--hold-back {requested}: commits need that standby in strict mode"
            )
        return requested
    upstreams = {one.tags.replicatefrom for one in standbys}
    spare = sorted(
        filter(can_spare, eligible),
        key=lambda one: (
            one.name not in upstreams,
            view.sync is None or not view.sync.lists(one.name),
            -one.tags.failover_priority,
        ),
    )
    return spare[-1].name if spare else None


def _is_synchronous(view: ClusterView) -> bool:
    return view.sync is not None and view.sync.leader is not None


def _is_strict(view: ClusterView) -> bool:
    """Return True if no commit succeeds without a synchronous standby."""
    return _is_synchronous(view) and ClusterSettings.of(view).is_strict


def print_plan(plan: UpgradePlan) -> None:
    pause = plan.seconds * CATALOG_OVERHEAD + OVERHEAD
    duration = f"for about {pause:.0f} s"
    if plan.is_strict and plan.clones and not plan.has_synchronous_in_place:
        duration = "until a standby has been cloned, because of synchronous_mode_strict"
    lines = [
        f"Upgrade from PostgreSQL {plan.old_version} to {plan.new_version}:",
        (
            f"  {plan.leader} stops and runs pg_upgrade. Writes pause {duration} "
            f"(pg_upgrade took {plan.seconds:.1f} s in the rehearsal)."
        ),
    ]
    if plan.standbys:
        lines.append(f"  Then upgraded in place: {', '.join(plan.standbys)}.")
    if plan.clones:
        lines.append(f"  Then cloned: {', '.join(plan.clones)}.")
    if plan.standby_wait:
        limit = f" After {plan.standby_wait:.0f} s without one, {plan.leader} acknowledges them alone."
        lines.append(
            "  The pause includes the wait of the first commits for an upgraded standby."
            + ("" if plan.is_strict else limit)
        )
    elif plan.is_synchronous and not plan.is_strict:
        lines.append(
            f"  No synchronous standby is upgraded in place, so {plan.leader} acknowledges "
            "commits alone until it has one."
        )
    if plan.held is not None:
        lines.append(
            f"  {plan.held} stays stopped on PostgreSQL {plan.old_version} for --undo, "
            "until you run --finish."
        )
        if plan.is_strict:
            lines.append(
                "  Until then, it cannot replace a synchronous standby that fails."
            )
    else:
        lines.append(
            "  No standby is held back, so the upgrade cannot be undone once the new version runs. "
            "If that fails to start, --undo needs a standby that may be promoted."
        )
    lines += (
        "  Afterward, the leader runs ANALYZE, and ALTER EXTENSION UPDATE for outdated extensions.",
        f"  Any standby cluster stops following, and must be rebuilt: {REBUILD}.",
        "  Connections that do not go through `regnal pooler` are closed.",
    )
    if pause > USUAL_HOLD:
        lines.append(
            "  Make sure that PgBouncer's query_wait_timeout, query_timeout and "
            "client_login_timeout exceed the pause."
        )
    notify("\n".join([*lines, *(f"Warning: {note}" for note in plan.notes)]))


def check_member(
    session: Session,
    member: MemberView,
    version: int,
    timeout: Seconds = CHECK_TIMEOUT,
) -> UpgradeCheck:
    """Ask a member whether it can run `version`. A failure to ask counts as a problem."""
    try:
        response = CtlMemberClient(session).request(
            member, "POST", "upgrade", {"version": version}, timeout=timeout
        )
        if response.status == HTTPStatus.OK:
            return UpgradeCheck.model_validate_json(response.text)
        problem = f"HTTP {response.status}: {response.text}"
        if response.status in _UNSUPPORTED:
            problem = (
                "it runs Patroni, which cannot take part; install "
                "Regnal there, or stop that member and reinitialize it afterward"
            )
    except (MemberUnreachable, ValidationError) as error:
        problem = f"could not check it: {error}"
    return UpgradeCheck(version=None, problems=(problem,), notes=(), seconds=None)


def _other_replicas(
    session: Session, view: ClusterView, leader: MemberView
) -> list[str]:
    """Return a note on the replication clients that are not members."""
    try:
        status = CtlMemberClient(session).request(leader, "GET", "patroni").document()
    except MemberUnreachable as error:
        return [f"could not list the replication clients: {error}"]
    members = {sender_key(one.name) for one in view.members}
    others = sorted(
        {str(row.get("application_name")) for row in status.get("replication", ())}
    )
    names = [name or "(unnamed)" for name in others if sender_key(name) not in members]
    if not names:
        return []
    return [
        (
            f"replication clients that are not members: {', '.join(names)}; a standby cluster or "
            "another physical replica among them cannot follow the upgrade, and must be created "
            "again; this does not concern logical subscribers"
        )
    ]


def _by_text(by_member: dict[MemberName, tuple[str, ...]]) -> list[str]:
    """Return one line for each distinct text, preceded by the members that reported it."""
    members: dict[str, list[MemberName]] = {}
    for name, texts in by_member.items():
        for text in texts:
            members.setdefault(text, []).append(name)
    return [f"{', '.join(names)}: {text}" for text, names in members.items()]


def _reject(problems: list[str]) -> None:
    if problems:
        lines = "".join(f"\n  {problem}" for problem in problems)
        raise CommandError(f"Cannot upgrade, and nothing was changed:{lines}")
