"""`regnal rules` and `regnal states`: print the election's rule tables and the
supervisor's transition table.

Both are generated from the code that the daemon runs, so they cannot be out of date.
"""

import inspect
import json
from collections.abc import Sequence
from itertools import count

import click

from regnal.actors.election.common_rules import COMMON, RULES_BEFORE_INITIAL_STATE
from regnal.actors.election.rule_table import ElectionRule, Sublist, Table
from regnal.actors.election.rules import RULES
from regnal.actors.election.situations import SITUATIONS
from regnal.actors.postgres_supervisor.transitions import TRANSITIONS, Transition

TEXT, MERMAID, JSON = "text", "mermaid", "json"
_format_option = click.option(
    "-f",
    "--format",
    "form",
    type=click.Choice([TEXT, MERMAID, JSON]),
    default=TEXT,
    show_default=True,
    help="Output format. mermaid produces a diagram for Markdown.",
)


_SITUATIONS = {table.name: table for table in SITUATIONS}


@click.command(
    "rules",
    epilog=f"Situations: {', '.join(_SITUATIONS)}.\n\n"
    "Example:  regnal rules primary-with-lease",
)
@click.argument(
    "situation",
    required=False,
    type=click.Choice(list(_SITUATIONS)),
    metavar="[SITUATION]",
)
@_format_option
def rules_command(situation: str | None, form: str) -> None:
    """Print the election's rules in order of priority, or only those of one SITUATION.

    A member evaluates the common rules, and then the table of the first situation whose
    condition holds. The first rule that applies makes the decision. The journal, the log and
    `regnal explain` identify a decision by the name of its rule.
    """
    tables = (COMMON, _SITUATIONS[situation]) if situation else (COMMON, *SITUATIONS)
    rules = (*COMMON.rules, *tables[1].rules) if situation else RULES
    if form == JSON:
        rows = [
            {
                "rule": rule.__name__,
                "why": _rule_summary(rule),
                "tables": [t.name for t in (COMMON, *SITUATIONS) if rule in t.rules],
            }
            for rule in rules
        ]
        click.echo(json.dumps(rows, indent=2))
    elif form == MERMAID:
        click.echo("\n".join(_tables_as_mermaid(tables)))
    else:
        click.echo("\n".join(_tables_as_text(tables, is_complete=not situation)))


@click.command("states", epilog="Example:  regnal states -f mermaid > states.mmd")
@_format_option
def states_command(form: str) -> None:
    """Print the transition table of the PostgreSQL supervisor.

    In each phase, the supervisor uses the first row whose message (or current intent)
    and condition match.
    """
    if form == JSON:
        click.echo(json.dumps([_cells(row) for row in TRANSITIONS], indent=2))
    elif form == MERMAID:
        click.echo("\n".join(_states_as_mermaid()))
    else:
        click.echo("\n".join(_states_as_text()))


def _tables_as_text(tables: Sequence[Table], *, is_complete: bool) -> list[str]:
    """Return the tables, in which a sublist takes one line. If `is_complete`, the sublists follow."""
    entries = [entry for table in tables for entry in table.entries]
    sublists = dict.fromkeys(one for one in entries if isinstance(one, Sublist))
    sections = [(table.name, table.condition, table.entries) for table in tables]
    if is_complete:
        sections += [(one.name, one.condition, one.rules) for one in sublists]
    rows = [[_row(entry) for entry in listed] for _, _, listed in sections]
    width = max(len(name) for section in rows for name, _ in section)
    lines = []
    for (name, condition, _), section in zip(sections, rows, strict=True):
        lines.append(f"{name}: {condition}")
        lines += [
            f"{number:3}  {entry:{width}}  {summary}"
            for number, (entry, summary) in enumerate(section, 1)
        ]
        lines.append("")
    if not is_complete:
        return [
            *lines,
            "Run `regnal rules` to see the groups in parentheses.",
        ]
    names = ", ".join(sorted(rule.__name__ for rule in RULES_BEFORE_INITIAL_STATE))
    return [
        *lines,
        f"Until the member's state is fully known, only these rules apply: {names}.",
    ]


def _row(entry: ElectionRule | Sublist) -> tuple[str, str]:
    if isinstance(entry, Sublist):
        return (
            f"({entry.name}: {len(entry.rules)} rules)",
            f"Only if {entry.condition}.",
        )
    return entry.__name__, _rule_summary(entry)


def _tables_as_mermaid(tables: Sequence[Table]) -> list[str]:
    """Return the chain of the first table, which branches into those of the others."""
    lines = ["flowchart TD"]
    ends: list[int] = []
    numbers = count(1)
    for table in tables:
        arrow = f"r{ends[0]} -- {table.name} -->" if ends else ""
        for rule, number in zip(table.rules, numbers, strict=False):
            lines.append(f'  r{number}{{"{rule.__name__}?"}}')
            lines.append(f'  r{number} -- yes --> d{number}["decides"]')
            if arrow:
                lines.append(f"  {arrow} r{number}")
            arrow = f"r{number} -- no -->"
        ends.append(number)
    return lines


def _rule_summary(rule: ElectionRule) -> str:
    """Return the first paragraph of the rule's docstring as one line."""
    text = inspect.getdoc(rule) or ""
    return " ".join(text.split("\n\n")[0].split())


def _states_as_text() -> list[str]:
    header = ("phase", "on", "if", "to", "says")
    rows = [header, *(tuple(_cells(row).values()) for row in TRANSITIONS)]
    widths = [max(len(row[i]) for row in rows) for i in range(len(header))]
    return [
        "  ".join(
            f"{cell:{width}}" for cell, width in zip(row, widths, strict=True)
        ).rstrip()
        for row in rows
    ]


def _states_as_mermaid() -> list[str]:
    lines = ["stateDiagram-v2"]
    for row in TRANSITIONS:
        label = row.on.__name__
        if row.when is not None:
            label += f" [{row.when.__name__}]"
        if row.emit is not None:
            label += f" / {row.emit.__name__}"
        lines += [f"  {phase} --> {row.to}: {label}" for phase in row.phases]
    return lines


def _cells(row: Transition) -> dict[str, str]:
    action = row.emit.__name__ if row.emit is not None else ""
    if row.done:
        action = "(fulfilled)"
    elif row.failed:
        action = "(failed)"
    return {
        "phase": ", ".join(row.phases),
        "on": row.on.__name__,
        "if": row.when.__name__ if row.when is not None else "",
        "to": row.to,
        "says": action,
    }
