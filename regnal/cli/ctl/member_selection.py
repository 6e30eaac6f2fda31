"""Select the members that a command applies to, and ask the user for confirmation."""

from collections.abc import Callable, Sequence
from typing import Any

import click

from regnal.cli.ctl.completion import complete_members, complete_scope
from regnal.cli.ctl.invocation import failures, print_hint
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.frontend import confirm_or_abort
from regnal.operations.groups import GroupMember, Groups
from regnal.operations.settings import ClusterSettings

ROLES = ("leader", "primary", "standby-leader", "replica", "standby", "any")
_OLD_NAMES = {"master": "primary"}


class RoleChoice(click.Choice):  # type: ignore[type-arg]  # not generic in click 8.1
    """The values of `--role`. It also accepts `master`, which older scripts use."""

    def __init__(self) -> None:
        super().__init__(ROLES)

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> Any:
        return super().convert(_OLD_NAMES.get(value, value), param, ctx)


def role_option[F: Callable[..., Any]](text: str) -> Callable[[F], F]:
    return click.option("--role", "-r", type=RoleChoice(), default=None, help=text)


group_option = click.option("--group", type=int, default=None, help="Citus group")
hold_option = click.option(
    "--hold",
    type=click.Choice(("try", "must")),
    default="try",
    show_default=True,
    help="If a pooler cannot pause all of its clients, continue (try) or abort (must). With must, also fail if a pooler does not follow the switchover",
)

force_option = click.option(
    "--force", is_flag=True, help="Do not ask for confirmation at any point"
)
cluster_argument = click.argument(
    "cluster_name", required=False, shell_complete=complete_scope
)
one_cluster_argument = click.argument("cluster_name", shell_complete=complete_scope)
members_argument = click.argument(
    "member_names", nargs=-1, shell_complete=complete_members
)


def members_with_role(cluster: ClusterView, role: str | None) -> list[MemberView]:
    """Return the members that have the role, sorted by name.

    `leader` matches the holder of the leader key. So does `primary` in a normal
    cluster, and `standby-leader` in a standby cluster.
    """
    leader = cluster.leader_member
    is_standby = ClusterSettings.of(cluster).is_standby_cluster
    match role:
        case None | "any":
            return list(cluster.members)
        case "replica" | "standby":
            return [one for one in cluster.members if one.name != cluster.leader_name]
        case "primary" if is_standby:
            return []
        case "standby-leader" if not is_standby:
            return []
        case _:
            return [leader] if leader else []


def group_members_with_role(groups: Groups, role: str | None) -> list[GroupMember]:
    """Apply `members_with_role` to each group, starting with the coordinator."""
    return [
        GroupMember(group, view, member)
        for group, view in groups.views.items()
        for member in members_with_role(view, role)
    ]


def select_members(
    groups: Groups, names: Sequence[MemberName], role: str | None
) -> list[GroupMember]:
    """Return the members that have the role, restricted to `names` if any are given.

    A name that does not match is skipped with a warning, and is a failure if no member
    has it. Raise ClickException if no member remains.
    """
    scope, members = groups.scope, group_members_with_role(groups, role)
    if not members:
        raise click.ClickException(f"{scope} cluster doesn't have any members")
    if not names:
        return members
    found = [one for one in members if one.member.name in names]
    known = [one.member.name for one in groups.members]
    unknown = [name for name in names if name not in known]
    failures().update(unknown)
    if not found:
        if unknown:
            print_hint(
                f"Hint: {scope} has no member named {', '.join(unknown)}. "
                f"Its members are {', '.join(dict.fromkeys(known))}."
            )
        raise click.ClickException(f"No {role or 'any'!r} among provided members")
    for name in names:
        if all(name != one.member.name for one in found):
            expected = "a member" if role in (None, "any") else f"a {role}"
            click.echo(
                f"Warning: {name} is not {expected} of {scope}, skipped", err=True
            )
    return found


def confirm_members(
    action: str, members: Sequence[GroupMember], *, force: bool
) -> None:
    """Ask the user to confirm the action on these members, unless `force` is set. Raise
    CommandError if the user declines.
    """
    names = ", ".join(one.member.name for one in members)
    confirm_or_abort(
        f"Are you sure you want to {action} members {names}?",
        f"Aborted {action}",
        force=force,
    )
