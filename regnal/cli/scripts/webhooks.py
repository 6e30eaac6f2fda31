"""`regnal webhooks`: list and resend events that could not be delivered."""

import json
import os
import time
from pathlib import Path
from typing import Any, NamedTuple

import click

from regnal.bridges.export import NotSent
from regnal.bridges.webhook.dead_letters import DeadLetters
from regnal.bridges.webhook.sender import (
    WebhookEvent,
    WebhookOptions,
    WebhookRejected,
    WebhookSender,
)
from regnal.configuration.local import LocalSource
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.schema import LOCAL_SCHEMA
from regnal.configuration.tree import Document
from regnal.configuration.validation import with_defaults
from regnal.runtime.client_options import HasConfiguration
from regnal.runtime.export_options import webhook_options
from regnal.runtime.options import journal_options
from regnal.runtime.publisher_factory import open_dead_letters

HELP = """\
List or resend events that could not be delivered to a webhook.

An event that the receiver rejects, or that is still undelivered after give_up_after, is
stored next to the journal. FILE is the daemon's configuration.

\b
Examples:
  regnal webhooks regnal.yml
  regnal webhooks regnal.yml --json
  regnal webhooks regnal.yml --resend
  regnal webhooks regnal.yml --resend --name chat
"""


class _LocalConfiguration(NamedTuple):
    document: Document


@click.command("webhooks", help=HELP)
@click.argument("file", type=click.Path(exists=True, path_type=Path))
@click.option("--name", metavar="NAME", help="Only the webhook with this name.")
@click.option("--resend", is_flag=True, help="Resend the events, oldest first.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON lines.")
def webhooks_command(file: Path, name: str | None, resend: bool, as_json: bool) -> None:
    configured = _load_configuration(file)
    directory = journal_options(configured).directory
    selected = [w for w in webhook_options(configured) if name in (None, w.name)]
    if not selected:
        missing = "no webhooks" if name is None else f"no webhook {name!r}"
        raise click.ClickException(f"there is {missing} in {file}")
    try:
        for options in selected:
            undelivered = open_dead_letters(directory, options.name)
            if resend:
                _resend(options, undelivered)
            else:
                _show(options, undelivered, as_json=as_json)
    except OSError as error:
        raise click.ClickException(
            f"the undelivered events cannot be read: {error}; run this as the user of the "
            "daemon"
        ) from error


def _show(options: WebhookOptions, undelivered: DeadLetters, *, as_json: bool) -> None:
    letters = undelivered.all()
    if as_json:
        for one in letters:
            content: dict[str, Any] = {
                "webhook": options.name,
                "at": one.at,
                "why": one.why,
                "event": json.loads(one.letter.body),
            }
            click.echo(json.dumps(content))
        return
    click.echo(f"{options.name} ({options.display_name}): {len(letters)} kept")
    for one in letters:
        click.echo(f"  {one.at}  {one.letter.id}  {one.why}")


def _resend(options: WebhookOptions, undelivered: DeadLetters) -> None:
    """Resend the undelivered events in order. On the first failure, keep that event and
    all later ones.
    """
    sender = WebhookSender(options, time.time)

    def send(letter: WebhookEvent) -> None:
        try:
            sender.post(letter)
        except (NotSent, WebhookRejected) as error:
            raise click.ClickException(
                f"{error}; {len(undelivered.all())} are still kept"
            ) from error

    try:
        count = undelivered.resend(send)
    finally:
        sender.close()
    click.echo(f"{options.name} ({options.display_name}): {count} sent")


def _load_configuration(file: Path) -> HasConfiguration:
    try:
        local = LocalSource(file, dict(os.environ)).read()
    except ConfigurationError as error:
        raise click.ClickException(str(error)) from error
    return _LocalConfiguration(with_defaults(LOCAL_SCHEMA, local.document))
