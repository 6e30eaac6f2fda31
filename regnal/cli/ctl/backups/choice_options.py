"""The options that choose a backup, a repository and a timeline instead of the defaults."""

from collections.abc import Callable
from functools import update_wrapper
from typing import Any

import click

from regnal.operations.backups.choice import BackupChoice


def choice_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options to a command, which receives them as the argument `choice`."""

    @click.option(
        "--backup",
        "label",
        metavar="NAME",
        help="Use this backup instead of the newest suitable one",
    )
    @click.option(
        "--repo",
        "repository",
        type=click.IntRange(1),
        help="Read only the pgBackRest repository with this number",
    )
    @click.option(
        "--timeline",
        type=click.IntRange(1, (1 << 32) - 1),
        help="Follow this timeline instead of the cluster's own",
    )
    def wrapper(
        *arguments: Any,
        label: str | None,
        repository: int | None,
        timeline: int | None,
        **options: Any,
    ) -> Any:
        return command(
            *arguments, choice=BackupChoice(label, repository, timeline), **options
        )

    added = vars(wrapper).pop("__click_params__")
    update_wrapper(wrapper, command)
    vars(wrapper).setdefault("__click_params__", []).extend(added)
    return wrapper
