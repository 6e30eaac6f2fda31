"""`regnal rules` and `regnal states`: print the election's rule tables and the
supervisor's transition table.

Both are generated from the code that the daemon runs, so they cannot be out of date.
"""

import inspect
import json
import textwrap
from collections.abc import Callable, Sequence
from itertools import count
from typing import NamedTuple

import click

from regnal.actors.election.common_rules import COMMON, RULES_BEFORE_INITIAL_STATE
from regnal.actors.election.emissions import RULE_EMISSIONS, TASK_EMISSIONS
from regnal.actors.election.lease_renewal import PERIODIC_TASKS
from regnal.actors.election.replica import without_stale_reinitialize
from regnal.actors.election.rule_table import Sublist, Table
from regnal.actors.election.rules import RULES, common_table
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

TEXT_WIDTH = 100
NAME_WIDTH = 45
"""Columns for the name of a rule. A longer name shifts only its own row."""

type Function = Callable[..., object]


class Section(NamedTuple):
    """A table of rules, a sublist, or the tasks that run at one point of a step."""

    name: str
    condition: str
    entries: tuple[Function | Sublist, ...]


_PRELIMINARY = Section(
    "preliminary", "this task runs before the rules", (without_stale_reinitialize,)
)
_PERIODIC = Section(
    "periodic",
    "all of these tasks run after the rules, for every message",
    PERIODIC_TASKS,
)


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
    condition holds. The first rule that applies makes the decision, and the periodic tasks then
    renew the lease and set the timers. The journal, the log and `regnal explain` identify a
    decision by the name of its rule.

    An arrow precedes the messages that a rule or task can emit. A rule without one only waits or
    changes the election's state.
    """
    if situation:
        table = _SITUATIONS[situation]
        tables = [common_table(table), table]
        rules = (*tables[0].rules, *table.rules)
    else:
        tables, rules = [COMMON, *SITUATIONS], RULES
    if form == JSON:
        rows = [
            _as_json(rule, [t.name for t in (COMMON, *SITUATIONS) if rule in t.rules])
            for rule in rules
        ]
        rows += [
            _as_json(
                task,
                [one.name for one in (_PRELIMINARY, _PERIODIC) if task in one.entries],
            )
            for task in TASK_EMISSIONS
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


def _as_json(rule: Function, tables: list[str]) -> dict[str, object]:
    return {
        "rule": rule.__name__,
        "why": _rule_summary(rule),
        "emits": _emissions(rule),
        "tables": tables,
    }


def _tables_as_text(tables: Sequence[Table], *, is_complete: bool) -> list[str]:
    """Return the tables, in which a sublist takes one row. If `is_complete`, the sublists follow."""
    sections = [_PRELIMINARY, *(Section(*table) for table in tables), _PERIODIC]
    if is_complete:
        entries = [entry for table in tables for entry in table.entries]
        sublists = dict.fromkeys(one for one in entries if isinstance(one, Sublist))
        sections += [Section(one.name, one.condition, one.rules) for one in sublists]
        names = ", ".join(sorted(one.__name__ for one in RULES_BEFORE_INITIAL_STATE))
        note = (
            f"Until the member's state is fully known, only these rules apply: {names}."
        )
    else:
        note = "Run `regnal rules` to see the groups in parentheses."
    lines = [
        "The first rule that applies fires. It can emit only the messages after its arrow.",
        "",
    ]
    for section in sections:
        lines.append(f"{section.name}: {section.condition}")
        for number, entry in enumerate(section.entries, 1):
            lines += _row(number, entry)
        lines.append("")
    return [*lines, *textwrap.wrap(note, TEXT_WIDTH)]


def _row(number: int, entry: Function | Sublist) -> list[str]:
    if isinstance(entry, Sublist):
        title = f"({entry.name}: {len(entry.rules)} rules)"
        summary = f"Only if {entry.condition}."
    else:
        title, summary = entry.__name__, _rule_summary(entry)
        if emitted := _emissions(entry):
            title = f"{title:{NAME_WIDTH}}  -> {', '.join(emitted)}"
    head, indent = f"{number:3}  ", " " * 9
    under_messages = " " * (len(head) + NAME_WIDTH + len("  -> "))
    return [*_wrap(title, head, under_messages), *_wrap(summary, indent, indent)]


def _wrap(text: str, first: str, later: str) -> list[str]:
    return textwrap.wrap(
        text,
        TEXT_WIDTH,
        initial_indent=first,
        subsequent_indent=later,
        break_on_hyphens=False,
    )


def _tables_as_mermaid(tables: Sequence[Table]) -> list[str]:
    """Return the chain of the first table, which branches into those of the others, and
    the tasks.
    """
    lines = ["flowchart TD"]
    ends: list[int] = []
    numbers = count(1)
    for table in tables:
        arrow = f"r{ends[0]} -- {table.name} -->" if ends else ""
        for rule, number in zip(table.rules, numbers, strict=False):
            lines.append(f'  r{number}{{"{rule.__name__}?"}}')
            result = ", ".join(_emissions(rule)) or "no message"
            lines.append(f'  r{number} -- yes --> d{number}["{result}"]')
            if arrow:
                lines.append(f"  {arrow} r{number}")
            arrow = f"r{number} -- no -->"
        ends.append(number)
    for section in (_PRELIMINARY, _PERIODIC):
        lines.append(f'  subgraph {section.name}["{section.condition}"]')
        lines += [
            f'    t{next(numbers)}["{task.__name__}: {", ".join(_emissions(task))}"]'
            for task in TASK_EMISSIONS
            if task in section.entries
        ]
        lines.append("  end")
    return lines


def _emissions(rule: Function) -> list[str]:
    listed = (*RULE_EMISSIONS.get(rule, ()), *TASK_EMISSIONS.get(rule, ()))
    return sorted(one.__name__ for one in listed)


def _rule_summary(rule: Function) -> str:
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
