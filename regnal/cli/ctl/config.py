"""`show-config` and `edit-config`: display and change the cluster's dynamic
configuration.
"""

import json

import click

from regnal.actors.shared.config_changes import with_author, without_author
from regnal.actors.shared.saved_configuration import (
    with_current_records,
    without_outdated_records,
)
from regnal.cli.ctl.completion import complete_options, complete_parameters
from regnal.cli.ctl.config_edit import (
    apply_patch,
    edit_in_editor,
    read_document,
    set_values,
    without_nulls,
)
from regnal.cli.ctl.diff import show_diff
from regnal.cli.ctl.member_selection import cluster_argument, force_option, group_option
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.table import yaml_text
from regnal.configuration.growth import growth_problems
from regnal.configuration.tree import Document
from regnal.operations.operator import operator_name
from regnal.operations.settings import dynamic_configuration
from regnal.runtime.dynamic_validation import dynamic_configuration_problems
from regnal.runtime.dynamic_warnings import dynamic_configuration_warnings

STDIN = "-"


@click.command("show-config")
@cluster_argument
@group_option
@pass_session
def show_config_command(
    session: CtlSession, cluster_name: str | None, group: int | None
) -> None:
    """Show cluster configuration"""
    cluster = session.cluster(session.scope(cluster_name), group).read()
    config = dynamic_configuration(cluster)
    if config is not None:
        click.echo(yaml_text(config))


def _reject_new_problems(before: Document, after: Document) -> None:
    """Raise ClickException if the edit introduces a validation problem. Existing
    problems are tolerated, so that they can be fixed one at a time.
    """
    existing = {str(one) for one in dynamic_configuration_problems(json.dumps(before))}
    new = [str(one) for one in dynamic_configuration_problems(json.dumps(after))]
    introduced = [problem for problem in new if problem not in existing]
    introduced += map(str, growth_problems(before, after))
    if introduced:
        raise click.ClickException("\n".join(["nothing was changed", *introduced]))


@click.command("edit-config")
@cluster_argument
@group_option
@click.option("--quiet", "-q", is_flag=True, help="Do not show changes")
@click.option(
    "--set",
    "-s",
    "settings",
    multiple=True,
    shell_complete=complete_options,
    help="Set specific configuration value. Can be specified multiple times",
)
@click.option(
    "--pg",
    "-p",
    "parameters",
    multiple=True,
    shell_complete=complete_parameters,
    help="Set specific PostgreSQL parameter value. Shorthand for -s "
    "postgresql.parameters. Can be specified multiple times",
)
@click.option(
    "--apply", "apply_file", help="Apply configuration from file. Use - for stdin."
)
@click.option(
    "--replace",
    "replace_file",
    help="Apply configuration from file, replacing existing configuration. "
    "Use - for stdin.",
)
@force_option
@pass_session
def edit_config_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    quiet: bool,
    settings: tuple[str, ...],
    parameters: tuple[str, ...],
    apply_file: str | None,
    replace_file: str | None,
    force: bool,
) -> None:
    """Edit cluster configuration"""
    cluster = session.cluster(session.scope(cluster_name), group)
    view = cluster.read()
    before = dynamic_configuration(view)
    if before is None:
        raise click.ClickException(
            f"The config key does not exist in the cluster {cluster.scope}"
        )
    after = before
    if replace_file is not None:
        after = with_current_records(before, without_nulls(read_document(replace_file)))
    if apply_file is not None:
        after = apply_patch(
            after, without_outdated_records(before, read_document(apply_file))
        )
    if settings or parameters:
        after = set_values(after, settings, parameters)
    if not (settings or parameters or apply_file or replace_file):
        after = edit_in_editor(cluster.scope, before)
    after = without_author(after)
    if after == before:
        click.echo("Not changed")
        return
    _reject_new_problems(before, after)
    if not quiet:
        show_diff(yaml_text(before), yaml_text(after))
    signed = with_author(before, after, view.config_revision, operator_name())
    document = json.dumps(signed, separators=(",", ":"))
    for warning in dynamic_configuration_warnings(view.config, document, False):
        click.echo(f"Warning: {warning}", err=True)
    if not force:
        if STDIN in (apply_file, replace_file):
            click.echo("Use --force option to apply changes")
            return
        if not click.confirm("Apply these changes?"):
            return
    if not cluster.dcs.write_config(document, view.config_revision):
        raise click.ClickException(
            "Config modification aborted due to concurrent changes"
        )
    click.echo("Configuration changed")
