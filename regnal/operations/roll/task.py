"""The task that a roll performs on each member, and whether it restarts PostgreSQL."""

import os
import re
import shlex
import subprocess
from collections.abc import Sequence
from itertools import combinations
from urllib.parse import urlsplit

from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked_text
from regnal.operations.errors import CommandError

RESTART, MAYBE, NO_RESTART = EXPECTATIONS = ("restart", "maybe", "no-restart")

_RESTARTS = re.compile(
    r"(?<![a-z])(?:reboot|shutdown|poweroff|halt|kexec)(?![a-z])"
    r"|\b(?:tel)?init [06]\b|\brestart (?:regnal|patroni)(?![\w-])",
    re.IGNORECASE,
)
_SHUTDOWN = re.compile(r"\bshutdown\b([^;&|]*)")
_LOCAL_PROGRAM = re.compile(
    r"(?:(?:ba)?sh -c (?:(?:(?!ssh ).)*[;&|] *)?)?(?:sudo (?:-[gu] \S+ |-\S+ )*)?(?:/\S*bin/)?"
    r"(?:reboot|shutdown|poweroff|halt|kexec|(?:tel)?init|systemctl)(?: |$)"
)
"""The start of a command that acts on the host where it runs."""

_PLACEHOLDER = re.compile(r"\{(name|host)\}")
_SHELL_SAFE = re.compile(r"[\w:][\w.:@%+,-]*")
"""Text that is one literal word, and not an option, however often a shell parses it."""


@frozen
class RollTask:
    action: str
    """`restart`, `reload`, `by hand`, or the command as one string."""

    command: tuple[str, ...]

    @property
    def default_expectation(self) -> str:
        """Return whether the action is expected to restart PostgreSQL, if `--expect` is
        not given.

        A REST request or manual work is complete when it returns, so no later restart
        is expected. A command can return before it takes effect, so its text is
        searched for signs of a reboot.
        """
        if not self.command:
            return NO_RESTART
        return RESTART if _RESTARTS.search(" ".join(self.command)) else MAYBE

    @property
    def announced_delay(self) -> Seconds:
        """The delay of `shutdown +MINUTES`, which is one minute by default."""
        found = _SHUTDOWN.search(" ".join(self.command))
        if found is None or re.search(r"\bnow\b", found[1]):
            return 0.0
        minutes = re.search(r"\+(\d+)", found[1])
        return 60.0 * (int(minutes[1]) if minutes else 1)

    @property
    def names_no_member(self) -> bool:
        """Return True if the text of the command is the same for all members."""
        text = " ".join(self.command)
        return bool(text) and not _PLACEHOLDER.search(text) and "REGNAL_" not in text

    def reject_local_restart(self) -> None:
        """Raise CommandError if every step would restart this host or its daemon."""
        is_local = _LOCAL_PROGRAM.match(" ".join(self.command))
        if is_local and self.names_no_member and self.default_expectation == RESTART:
            raise CommandError(
                "The command would act on this host at every step, even if it is the leader's. "
                "Nothing was changed. Name the member's host, as in `-- ssh {host} reboot`"
            )

    def reject_shared_hosts(self, members: Sequence[MemberView]) -> None:
        """Raise CommandError if the command cannot distinguish two members."""
        if set(_PLACEHOLDER.findall(" ".join(self.command))) != {"host"}:
            return
        for one, other in combinations(members, 2):
            if host_of(one) == host_of(other):
                raise CommandError(
                    f"{one.name} and {other.name} are both on {host_of(one)}, so the command "
                    "would stop them together. Use --allow-outage to accept that"
                )

    def arguments_for(self, member: MemberView) -> list[str]:
        """Replace `{name}` and `{host}`. Raises CommandError for an unsafe value.

        Quoting cannot make a value safe: `ssh`, `sh -c` and `su -c` each parse their arguments
        again, and the number of levels is unknown.
        """

        def value_of(found: re.Match[str]) -> str:
            value = member.name if found[1] == "name" else host_of(member)
            if not _SHELL_SAFE.fullmatch(value):
                variable = "REGNAL_MEMBER" if found[1] == "name" else "REGNAL_HOST"
                raise CommandError(
                    f"Cannot replace {found[0]} with {value!r}: a shell or the command could "
                    f'interpret it. Use a script that reads "${variable}" instead'
                )
            return value

        return [_PLACEHOLDER.sub(value_of, argument) for argument in self.command]

    def run_on(self, member: MemberView) -> int:
        """Run the command and return its exit status. Raises OSError if it cannot start."""
        variables = {"REGNAL_MEMBER": member.name, "REGNAL_HOST": host_of(member)}
        return subprocess.run(
            self.arguments_for(member), check=False, env={**os.environ, **variables}
        ).returncode

    def display_command(self, member: MemberView) -> str:
        return masked_text(shlex.join(self.arguments_for(member)))


def host_of(member: MemberView) -> str:
    return urlsplit(member.conn_url or member.api_url or "").hostname or member.name
