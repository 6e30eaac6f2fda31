"""List every option: `python -m tests.option_list` generates docs/options.md from the
configuration schema and its defaults."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from regnal.bridges.dcs.raft.settings import RaftTimings
from regnal.bridges.schema.types import (
    Boolean,
    Choice,
    Integer,
    Items,
    Node,
    Option,
    OptionType,
    Real,
    Section,
    Size,
    Time,
)
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.environment import OLD_NAMES, VARIABLES
from regnal.configuration.legacy_names import DYNAMIC_ALIASES, LOCAL_ALIASES
from regnal.configuration.schema import DYNAMIC_SCHEMA, LOCAL_SCHEMA
from regnal.configuration.schema_postgresql import DYNAMIC_POSTGRESQL, LOCAL_POSTGRESQL
from regnal.journal.options import DAY, JournalOptions
from regnal.messages.cluster import Tags

PAGE = Path(__file__).parent.parent / "docs" / "options.md"
Path_ = tuple[str, ...]

HEAD = """\
# Options

This page lists every option that Regnal reads. Its values are in parentheses, with the default first.
*Effect* is its effect on outages and data loss; if none is stated, the option has none. `make lists`
generates this page from the code. [The configuration guide](configuration.md) describes where options
can be set and how invalid values are handled.

- Times are in seconds unless they have a unit (`us`, `ms`, `s`, `min`, `h`, `d`). Sizes are in
  bytes unless they have a unit (`B`, `kB`, `MB`, `GB`, `TB`; multiples of 1024).
- `true`, `yes` and `1` are synonyms of `on`; `false`, `no` and `0` are synonyms of `off`.
- Cluster options are stored in the DCS. All other options are set in each member's configuration
  file or in an environment variable, which takes precedence.
- A variable's name ends with the option's name in uppercase. For example, `PATRONI_LOG_...` means
  that the variable for `log.level` is `PATRONI_LOG_LEVEL`. An empty variable is treated as unset.
- In a variable, a list is YAML or separated by commas, and a mapping is a YAML flow mapping whose braces
  are optional. `log.format` is a list unless it contains `%(`.
- These options are specific to Regnal, and Patroni ignores them: {ours}.
- These come from Patroni's development branch, and the validator of Patroni 4.1.6 does not know them: {unreleased}.
"""

_RAFT, _JOURNAL, _TAGS = RaftTimings(), JournalOptions(), Tags()
EXTERNAL_DEFAULTS: Mapping[str, Any] = {
    "journal.dir": "<data_dir>.journal",
    "journal.max_segment_size": _JOURNAL.segment_bytes,
    "journal.max_age": _JOURNAL.segment_age,
    "journal.max_size": _JOURNAL.keep_bytes,
    "journal.retention_days": _JOURNAL.keep_age / DAY,
    "journal.patience": _JOURNAL.patience,
    "fencing.lease": "ttl",
    **{f"raft.{name}": getattr(_RAFT, name) for name in RaftTimings.__slots__},
    **{
        f"tags.{name}": getattr(_TAGS, name)
        for name in Tags.model_fields
        if name != "document"
    },
}
"""Defaults that the schema leaves to the code that uses them."""

REGNAL_ONLY = "frozen_after takeover_after incident_policy journal fencing incidents nats webhooks otel pooler nats_kv"
UNRELEASED = (
    "manage_synchronized_standby_slots",
    "primary_race_backoff",
    "postgresql.parameters_primary",
    "postgresql.pg_hba_primary",
    "postgresql.pg_ident_primary",
    "postgresql.pg_hosts_primary",
    "postgresql.rewind",
)
"""Options that Patroni has only on its development branch."""


class Table(NamedTuple):
    title: str
    text: str
    section: Section
    path: Path_ = ()
    without: frozenset[str] = frozenset()


def _section_table(name: str, title: str, text: str = "") -> Table:
    section = LOCAL_SCHEMA.entries[name]
    if isinstance(section, Items):
        assert isinstance(section.item, Section)
        return Table(title, text, section.item, (name, "*"))
    assert isinstance(section, Section)
    return Table(title, text, section, (name,))


def _postgresql() -> Iterator[Table]:
    local, dynamic = LOCAL_POSTGRESQL, DYNAMIC_POSTGRESQL
    path = ("postgresql",)
    both = frozenset(local.entries) & frozenset(dynamic.entries)
    yield Table(
        "PostgreSQL options for one member",
        "An account has `username`, `password`, and the libpq parameters `sslmode`, `sslkey`, `sslcert`, "
        "`sslpassword`, `sslrootcert`, `sslcrl`, `sslcrldir`, `sslnegotiation`, `gssencmode` and "
        "`channel_binding`.",
        Section(local.entries),
        path,
        both,
    )
    yield Table(
        "PostgreSQL options for all members",
        "Set these in the DCS or in a member's configuration file, which takes precedence. "
        "`use_slots` can be set only in the DCS.",
        dynamic,
        path,
    )


TABLES = (
    Table(
        "The cluster",
        "These options are stored in the DCS, so that all members use the same values. Change "
        "them with `regnalctl edit-config`. `bootstrap.dcs` sets them for a new cluster.",
        DYNAMIC_SCHEMA,
        without=frozenset({"postgresql"}),
    ),
    *_postgresql(),
    Table(
        "The member",
        "",
        Section(
            {
                name: node
                for name, node in LOCAL_SCHEMA.entries.items()
                if isinstance(node, Option)
            }
        ),
    ),
    _section_table(
        "tags",
        "`tags`",
        "Custom tags are also published, and "
        "[health checks](api.md#health-checks-for-load-balancers) can filter on them.",
    ),
    _section_table("fencing", "`fencing`"),
    _section_table(
        "watchdog",
        "`watchdog`",
        "See [the hardware watchdog](safety.md#the-hardware-watchdog).",
    ),
    _section_table(
        "bootstrap",
        "`bootstrap`",
        "This section is read only if the cluster does not exist yet. A member without it never "
        "creates a cluster. `dcs` contains the options that are written to the DCS.",
    ),
    _section_table("restapi", "`restapi`"),
    _section_table(
        "ctl", "`ctl`", "How `regnalctl` and the daemons connect to other members."
    ),
    _section_table("log", "`log`"),
    _section_table(
        "journal",
        "`journal`",
        "[The journal](contracts.md#journals) is stored in files called segments. "
        "A sealed segment is complete.",
    ),
    _section_table(
        "incidents",
        "`incidents`",
        "An [incident](explain.md) is a change of leader, an outage or a similar event.",
    ),
    _section_table(
        "nats",
        "`nats`",
        "These options [publish cluster events to NATS](events.md#nats).",
    ),
    _section_table(
        "webhooks",
        "`webhooks`",
        "A list of [webhooks](events.md#webhooks), which receive cluster "
        "events by HTTP. An event that could not be delivered is kept as a "
        "*dead letter*. Each webhook has these options:",
    ),
    _section_table(
        "pooler",
        "`pooler`",
        "These options configure the agent `regnal pooler`, which [points "
        "PgBouncer at the current primary](poolers.md).",
    ),
    _section_table(
        "otel",
        "`otel`",
        "These options send [telemetry](events.md#opentelemetry) to an "
        "OpenTelemetry collector.",
    ),
    *(
        _section_table(
            name,
            f"`{name}`" if name != "etcd" else "`etcd3` and `etcd`",
            "This section selects [a DCS](stores.md)."
            + (
                " The variables for `etcd3` are `PATRONI_ETCD3_...`."
                if name == "etcd"
                else ""
            ),
        )
        for name in sorted(
            DCS_TYPES, key=lambda name: (not name.startswith("etcd"), name)
        )
        if name != "etcd3"
    ),
)


def page() -> str:
    head = HEAD.format(
        ours=_list(REGNAL_ONLY.split()),
        unreleased=_list(
            [*UNRELEASED, *(f"raft.{name}" for name in RaftTimings.__slots__)]
        ),
    )
    return head + "".join(map(table_of, TABLES)) + _former()


def _list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def table_of(table: Table) -> str:
    rows = [
        (name, node)
        for name, node in described(table.section, table.path)
        if name[len(table.path)] not in table.without
    ]
    lines = []
    for name, node in rows:
        shown = ".".join(name[len(table.path) :]).replace("*", "NAME")
        effect = f" *Effect:* {node.risk}" if node.risk else ""
        lines.append(
            f"- **`{shown}`** ({_value(node, name)}): {node.description}{effect}"
        )
    text = "\n".join(filter(None, (table.text, _variables(table, rows))))
    parts = filter(None, (f"## {table.title}", text, "\n".join(lines)))
    return "".join(f"\n{part}\n" for part in parts)


def described(node: Node, path: Path_) -> Iterator[tuple[Path_, Node]]:
    """Yield each option of a section once. Raise KeyError if one has no description."""
    if not isinstance(node, Section):
        raise KeyError(".".join(path))
    others = () if node.others is None else (("*", node.others),)
    for name, inner in (*node.entries.items(), *others):
        below = (*path, name)
        if below in _DOCUMENTED_ELSEWHERE or _is_role_variant(name):
            continue
        if inner.description:
            yield below, inner
        else:
            yield from described(inner, below)


_DOCUMENTED_ELSEWHERE = {("tags", "*"), ("bootstrap", "dcs"), ("kubernetes", "*")}


def _is_role_variant(name: str) -> bool:
    """Return True for a role-specific option that the `_primary` variant documents."""
    return name.endswith(("_replica", "_standby_leader")) and name.startswith(
        ("parameters", "pg_")
    )


def _value(node: Node, name: Path_) -> str:
    """Describe the accepted values, starting with the default."""
    match node:
        case Section():
            is_short = 0 < len(node.entries) <= 7 and node.others is None
            return f"a mapping of {_list(node.entries)}" if is_short else "a mapping"
        case Items():
            default = ", ".join(map(str, node.default or ())).replace("{}", "")
            return f"`{default}`, a list" if default else "a list"
        case Option():
            default = EXTERNAL_DEFAULTS.get(".".join(name), node.default)
            written = [] if default is None else [_format_value(node.kind, default)]
            words = _choices(node.kind)
            if words or written:
                return _list(dict.fromkeys([*written, *words]))
            return f"{_kind(node.kind)}{', required' if node.required else ''}"


def _choices(kind: OptionType) -> tuple[str, ...]:
    match kind:
        case Boolean():
            return ("on", "off")
        case Choice():
            return kind.words
        case _:
            return ()


def _kind(kind: OptionType) -> str:
    match kind:
        case Integer() | Real():
            return "a number"
        case Time():
            return "a duration"
        case Size():
            return "a size"
        case _:
            return "a string"


def _format_value(kind: OptionType, value: Any) -> str:
    """Format the value as it would be written in a configuration file."""
    match kind:
        case Boolean():
            return "on" if value else "off"
        case Time() if isinstance(value, int | float):
            units = {"d": 86400, "h": 3600, "min": 60}
            return (
                _with_unit(value, units, "s")
                if value >= 1 or not value
                else f"{value * 1000:g}ms"
            )
        case Size() if isinstance(value, int) and value > 0:
            return _with_unit(value, {"GB": 1024**3, "MB": 1024**2, "kB": 1024}, "")
        case _:
            return f"{value:g}" if isinstance(value, float) else str(value)


def _with_unit(value: float, units: Mapping[str, int], smallest: str) -> str:
    for unit, is_significant in units.items():
        if value and value % is_significant == 0:
            return f"{value / is_significant:g}{unit}"
    return f"{value:.0f}{smallest}" if value else "0"


def _variables(table: Table, rows: list[tuple[Path_, Node]]) -> str:
    """Return a sentence that names the environment variables of these options."""
    shown = [name for name, _ in rows]
    by_start: dict[str, list[Path_]] = defaultdict(list)
    for variable, entry in VARIABLES.items():
        of = [one for one in shown if entry.path[: len(one)] == one]
        if of and variable not in OLD_NAMES:
            start = variable.removesuffix(entry.path[-1].upper())
            by_start[start] += [one for one in of if one not in by_start[start]]
    starts = [
        f"`{start}...`{_describe_subset(names, shown, len(table.path))}"
        for start, names in by_start.items()
    ]
    return f"Variables: {'; '.join(starts)}." if starts else ""


def _describe_subset(names: list[Path_], shown: list[Path_], depth: int) -> str:
    missing = [name for name in shown if name not in names]
    if not missing:
        return ""
    is_shorter = len(missing) < len(names)
    listed = _list(
        ".".join(name[depth:]) for name in (missing if is_shorter else names)
    )
    return f" (not {listed})" if is_shorter else f" ({listed})"


def _former() -> str:
    """Return the section on former option names that are still accepted."""
    options = {
        (".".join((*section, old)), new)
        for section, old, new in (*LOCAL_ALIASES, *DYNAMIC_ALIASES)
    }
    lines = [f"| `{old}` | `{new}` |" for old, new in sorted(options)]
    lines += [
        f"| `{old}` | `{'.'.join(entry.path)}` |" for old, entry in OLD_NAMES.items()
    ]
    head = (
        "\n## Former names\n\nA former name applies if the current name is not set.\n"
    )
    return "\n".join(
        [head, "| former name | current name |", "| --- | --- |", *lines, ""]
    )


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
