"""The PLACE arguments, with which every command that reads journals locates them.

A command is decorated with `source_options`, builds `SourceOptions` from its keyword
arguments, and passes them to `open_sources`.
"""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import click

from regnal.bridges.http.options import ClientOptions
from regnal.cli.analysis.journal_filter import JournalNotReadable, parse_time_option
from regnal.cli.progress import show_progress
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.tree import Document
from regnal.journal.progress import Progress
from regnal.messages.frozen import frozen, replace
from regnal.replay.sources.journal_set import JournalSet, open_journals
from regnal.replay.sources.locations import SOURCE_KINDS
from regnal.replay.sources.problems import SourceProblem
lazy from regnal.bridges.nats.options import NatsOptions
lazy from regnal.bridges.otlp.options import OtlpOptions
lazy from regnal.configuration.cross_validation import otel_problems
lazy from regnal.configuration.local import LocalSource
lazy from regnal.configuration.schema_publishing import NATS, OTEL
lazy from regnal.configuration.source import ConfigurationSource
lazy from regnal.configuration.validation import with_defaults
lazy from regnal.runtime.client_options import ctl_options
lazy from regnal.runtime.export_options import nats_client_options, otel_client_options
lazy from regnal.runtime.options import journal_options

JOURNAL_DIR_VARIABLE = "REGNAL_JOURNAL_DIR"
"""The environment variable that names the journal directory if no PLACE is given."""

SOURCES_HELP = f"""\
A PLACE is a member's journal directory or a parent of several, a bundle from
`regnal journal export -o FILE`, http(s)://HOST:PORT for the REST API of any member (the others
are discovered), or nats://HOST:PORT/CLUSTER for a stream. `explain` also accepts logs of
Patroni, PostgreSQL and etcd (files, directories, or - for standard input). You can give
several; the default is {JOURNAL_DIR_VARIABLE}, or else the journal of the member that -c
configures. An unreadable PLACE is reported and skipped.
"""
"""The description of PLACE that the commands include in their help."""


@frozen
class SourceOptions:
    """The values of `source_options`."""

    places: tuple[str, ...]
    since: str | None
    until: str | None
    config_file: Path | None
    insecure: bool
    group: int | None = None


def _default_to_environment(
    context: click.Context, parameter: click.Parameter, places: tuple[str, ...]
) -> tuple[str, ...]:
    if places or context.resilient_parsing:
        return places
    from_variable = os.environ.get(JOURNAL_DIR_VARIABLE)
    if from_variable:
        return (from_variable,)
    config_file = context.params.get("config_file")
    if isinstance(config_file, Path):
        return (str(_find_configured_journal(config_file)),)
    raise click.UsageError(
        f"no PLACE is given: specify {SOURCE_KINDS}; or set {JOURNAL_DIR_VARIABLE}"
    )


def _find_configured_journal(config_file: Path) -> Path:
    """Return the journal directory of the member that the file configures."""
    try:
        effective = ConfigurationSource(config_file, dict(os.environ)).load()
    except ConfigurationError as error:
        raise click.UsageError(
            f"no PLACE is given, and {config_file} does not configure a member: {error}"
        ) from error
    return journal_options(effective).directory


sources_argument = click.argument(
    "places", nargs=-1, metavar="PLACE...", callback=_default_to_environment
)

since_option = click.option(
    "--since",
    callback=parse_time_option,
    metavar="MOMENT",
    help="Start time: 2026-11-23T07:31 or 07:31 (UTC), or an age such as 10m, 2h or 1d.",
)
until_option = click.option(
    "--until",
    callback=parse_time_option,
    metavar="MOMENT",
    help="End time (exclusive), in the format of --since.",
)
config_option = click.option(
    "-c",
    "--config",
    "config_file",
    type=click.Path(exists=True, path_type=Path),
    is_eager=True,  # the default of PLACE depends on it
    help=(
        "Configuration file with connection settings for members (ctl), NATS (nats) and "
        "an OpenTelemetry collector (otel)."
    ),
)
insecure_option = click.option(
    "-k", "--insecure", is_flag=True, help="Do not verify the certificates of members."
)

citus_group_option = click.option(
    "--group",
    type=click.IntRange(min=0),
    metavar="N",
    help="Citus group, if the journals are those of several groups.",
)


def source_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the PLACE arguments and `--since`, `--until`, `--group`, `--config` and
    `--insecure` to a command.
    """
    for option in (
        insecure_option,
        config_option,
        citus_group_option,
        until_option,
        since_option,
        sources_argument,
    ):
        command = option(command)
    return command


@contextmanager
def open_sources(
    options: SourceOptions,
    *,
    every: bool = False,
    may_be_logs: bool = False,
    reads_all_groups: bool = False,
    progress: Progress | None = None,
) -> Iterator[JournalSet]:
    """Open the sources and yield their journals. With `every`, several journals of one
    member are kept separate instead of being merged.

    Raise JournalNotReadable, listing all problems, if there is no journal. If
    `may_be_logs` is True, logs alone are sufficient. If `progress` is None, it is
    displayed on the terminal. Unless the caller `reads_all_groups`, Citus groups that
    were left out without `--group` are reported as a problem.
    """
    with ExitStack() as stack:
        with show_progress() as display:  # erased before the command prints anything
            case = stack.enter_context(
                open_journals(
                    options.places,
                    since=options.since,
                    until=options.until,
                    client=client_options(options),
                    nats=nats_options_of_sources(options),
                    progress=progress or display,
                    unmerged=every,
                    group=options.group,
                )
            )
        if not case.journals and not (may_be_logs and case.logs):
            problems = [
                *map(str, case.problems),
                *([ONLY_LOGS_MESSAGE] if case.logs else []),
            ]
            raise JournalNotReadable("\n".join(problems))
        if case.other_groups and not (case.is_group_chosen or reads_all_groups):
            case = replace(
                case, problems=(*case.problems, _describe_other_groups(case))
            )
        yield case


def _describe_other_groups(case: JournalSet) -> SourceProblem:
    others = ", ".join(str(one.group) for one in case.other_groups)
    return SourceProblem(
        "other_group",
        f"group {case.group}",
        f"only Citus group {case.group} is used; select another ({others}) with --group",
    )


ONLY_LOGS_MESSAGE = (
    "these are logs, which only `regnal explain` can read; this command needs journals"
)


def print_source_warnings(case: JournalSet) -> None:
    """Print the problems with the sources on standard error, so that they do not mix
    with machine-readable output.
    """
    for problem in case.problems:
        click.echo(f"Warning: {problem}", err=True)


class _Configuration(NamedTuple):
    document: Document


def client_options(options: SourceOptions) -> ClientOptions | None:
    """Return the options for connecting to members, or None if neither `--config` nor
    `--insecure` was given.
    """
    if options.config_file is None and not options.insecure:
        return None
    configuration = _Configuration(_read_configuration(options))
    return ctl_options(configuration, skip_verification=options.insecure)


def nats_options_of_sources(options: SourceOptions) -> NatsOptions | None:
    """Return the configured NATS client options, or None if only the URL applies."""
    document = _read_configuration(options)
    if "nats" not in document:
        return None
    return nats_client_options(with_defaults(NATS, document["nats"]))


def collector_options(
    options: SourceOptions, endpoint: str, protocol: str | None
) -> OtlpOptions:
    """Return the OTLP options from the `otel` section, if any, overridden by `endpoint`
    and `protocol`.
    """
    section = {**_read_configuration(options).get("otel", {}), "endpoint": endpoint}
    if protocol is not None:
        section["protocol"] = protocol
    problems = otel_problems(section)
    if problems:
        raise click.UsageError("\n".join(map(str, problems)))
    return otel_client_options(with_defaults(OTEL, section))


def _read_configuration(options: SourceOptions) -> Document:
    """Return the configuration from `--config`, or an empty one if the option was not
    given.
    """
    if options.config_file is None:
        return {}
    try:
        source = LocalSource(options.config_file, dict(os.environ))
        return source.read(is_complete=False).document
    except ConfigurationError as error:
        raise click.ClickException(str(error)) from error
