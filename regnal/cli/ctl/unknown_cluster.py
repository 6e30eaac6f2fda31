"""Explain a cluster name under which the DCS has no keys.

The first argument of most commands is the cluster's name. Users often give a member's
name there, or mistype the name.
"""

import difflib
import shlex
from collections.abc import Mapping

from regnal.messages.masking import masked_text

_MEMBER_ARGUMENTS: Mapping[str, str] = {
    "switchover": "--candidate",
    "failover": "--candidate",
    "query": "--member",
    "dsn": "--member",
    "restart": "",
    "reload": "",
    "reinit": "",
    "flush": "",
    "version": "",
}
"""The option with which each command takes a member, or an empty string if the member
follows the cluster's name.
"""

_READ_ONLY_COMMANDS = (
    "list",
    "topology",
    "history",
    "show-config",
    "explain",
    "incidents",
    "ui",
)
"""The commands without a member argument that are safe to suggest for the whole cluster."""


def describe_unknown_group(scope: str, group: int | None, groups: list[int]) -> str:
    """Return a hint for a Citus cluster that was read without a group, or with one that is
    not among its `groups`.
    """
    known = ", ".join(map(str, groups))
    if group is None:
        return (
            f"Hint: {scope} is a Citus cluster with the groups {known}. Give --group, or "
            "use a configuration with a `citus` section."
        )
    return f"Hint: {scope} has no Citus group {group}. Its groups are {known}."


def describe_unknown_cluster(
    name: str, scope: str | None, members: list[str], command: str, words: list[str]
) -> str:
    """Return a hint for the unknown cluster `name`. `scope` is the configured cluster,
    `members` are its members, and `words` is the command line.
    """
    text = f"Hint: the DCS has no cluster named {name}."
    if scope is None:
        return f"{text} Check the name and the namespace."
    if name in members:
        text += f" {name} is a member of {scope}."
        if command not in (*_MEMBER_ARGUMENTS, *_READ_ONLY_COMMANDS):
            # The corrected command would affect more than the user intended.
            return f"{text} This command applies to a whole cluster, not to one member."
        if words.count(name) != 1:
            return f"{text} The first argument must be the cluster's name."
        # Keep all other arguments: without -c or --scheduled, the effect would differ.
        option = _MEMBER_ARGUMENTS.get(command)
        is_given = option and any(one.startswith(option) for one in words)
        arguments = (
            [] if option is None or is_given else [*filter(None, [option]), name]
        )
        at = words.index(name)
        corrected = [*words[:at], scope, *arguments, *words[at + 1 :]]
        return f"{text} Did you mean: {shlex.join(map(masked_text, corrected))}"
    if difflib.get_close_matches(name, [scope]):
        return f"{text} Did you mean {scope}?"
    return f"{text} The configured cluster is {scope}."
