"""Shell completion of regnalctl's arguments: clusters, members and options.

A completion that fails offers nothing, because an error message would garble the
user's command line.
"""

from collections.abc import Callable, Iterable, Iterator

import click

from regnal.bridges.schema.types import Section
from regnal.cli.ctl.dcs_connect import open_cluster_dcs
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.messages.cluster import ClusterView
from regnal.operations.errors import CommandError
lazy from regnal.bridges.postgres.guc.rules import load_rules
lazy from regnal.configuration.schema import DYNAMIC_SCHEMA

Completer = Callable[[click.Context, click.Parameter, str], list[str]]


def completer(list_words: Callable[[click.Context], Iterable[str]]) -> Completer:
    def complete(context: click.Context, _: click.Parameter, prefix: str) -> list[str]:
        try:
            return sorted(
                {word for word in list_words(context) if word.startswith(prefix)}
            )
        except CommandError:
            return []

    return complete


def open_session(context: click.Context) -> CtlSession:
    """Build a session from the global options. Click runs no command while it completes."""
    root = context.find_root()
    options = root.params
    invocation = Invocation(
        options.get("config_file"),
        options.get("dcs_url"),
        bool(options.get("insecure")),
    )
    return CtlSession(invocation, root.obj or open_cluster_dcs)


def read_cluster(session: CtlSession, context: click.Context) -> ClusterView:
    scope = session.scope(context.params.get("cluster_name"))
    return session.cluster(scope, context.params.get("group")).read()


@completer
def complete_scope(context: click.Context) -> Iterable[str]:
    return (open_session(context).scope(None),)


@completer
def complete_members(context: click.Context) -> Iterable[str]:
    session = open_session(context)
    scope = session.scope(context.params.get("cluster_name"))
    groups = session.groups(scope, context.params.get("group")).read()
    return (one.member.name for one in groups.members)


@completer
def complete_options(context: click.Context) -> Iterable[str]:
    return _list_options(DYNAMIC_SCHEMA, "")


@completer
def complete_parameters(context: click.Context) -> Iterable[str]:
    return (f"{rules[0].name}=" for rules in load_rules().values())


def _list_options(section: Section, prefix: str) -> Iterator[str]:
    for name, node in section.entries.items():
        if isinstance(node, Section):
            yield from _list_options(node, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}="
