"""`regnal manual`: print a page of the installed manual, or write the man pages."""

import sys
from importlib.resources import files
from pathlib import Path

import click

from regnal.cli.ctl.commands import ctl
from regnal.cli.lazy_group import suggest_command
from regnal.cli.main import regnal
from regnal.cli.man_pages import render_man_page
from regnal.cli.wide_tables import unfold_wide_tables


@click.command(
    "manual", epilog="Examples:  regnal manual  |  regnal manual docs/safety.md"
)
@click.argument("page", required=False)
@click.option(
    "--man",
    "man_directory",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIRECTORY",
    help="Write the man pages to DIRECTORY/man1, such as ~/.local/share/man/man1.",
)
def manual_command(page: str | None, man_directory: Path | None) -> None:
    """Print a page of the manual, or list the pages.

    PAGE is a name such as `safety`, or a path from a message, such as docs/safety.md.
    """
    if man_directory is not None:
        _write_man_pages(man_directory / "man1")
        return
    directory = Path(str(files("regnal") / "docs")).resolve()
    pages = {path.stem: path for path in sorted(directory.glob("*.md"))}
    if page is None:
        click.echo(f"The manual is in {directory}. Its pages are:\n")
        for name, path in pages.items():
            title = path.read_text(encoding="utf-8").partition("\n")[0]
            click.echo(f"  {name:<26}{title.removeprefix('# ')}")
        return
    name = Path(page.partition("#")[0]).name.removesuffix(".md").lower()
    if name not in pages:
        close = suggest_command(name, pages)
        remedy = f"did you mean {close!r}?" if close else "`regnal manual` lists them"
        raise click.ClickException(f"the manual has no page {name!r}; {remedy}")
    text = pages[name].read_text(encoding="utf-8")
    if sys.stdout.isatty():
        click.echo_via_pager(unfold_wide_tables(text))
    else:
        click.echo(text, nl=False)


def _write_man_pages(directory: Path) -> None:
    try:
        directory.mkdir(parents=True, exist_ok=True)
        for name, group in (("regnal", regnal), ("regnalctl", ctl)):
            text = render_man_page(name, group)
            (directory / f"{name}.1").write_text(text, encoding="utf-8")
    except OSError as error:
        raise click.ClickException(
            f"could not write the man pages to {directory}: {error.strerror}"
        ) from error
