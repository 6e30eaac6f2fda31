"""Shell completion works as described in docs/regnalctl.md."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.heavy

BIN = Path(sys.executable).parent

# Each script runs the setup line from the manual, types the words, and presses Tab.
BASH = """\
eval "$(_{variable}_COMPLETE=bash_source {program})"
COMP_WORDS=({words}) COMP_CWORD={place}
_{program}_completion {program}
printf '%s\\n' "${{COMPREPLY[@]}}"
"""
FISH = """\
_{variable}_COMPLETE=fish_source {program} | source
complete -C "{words}"
"""
# zsh completion needs a terminal, so a nested shell runs on a pseudo-terminal.
ZSH = """\
zmodload zsh/zpty
zpty shell zsh -f -i
zpty -w shell 'PS1=; autoload -Uz compinit; compinit -u -D'
zpty -w shell 'eval "$(_{variable}_COMPLETE=zsh_source {program})"; echo re"ady"'
zpty -r shell output '*ready*'
zpty -n -w shell $'{words}\\t'
zpty -r shell output '*{expected}*'
print -r -- "$output"
"""
SHELLS = {"bash": BASH, "fish": FISH, "zsh": ZSH}


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("regnal exp", "explain"),
        ("regnal explain --form", "--format"),
        ("regnal journal ver", "verify"),
        ("regnalctl -c x.yml switch", "switchover"),
        ("regnalctl list --time", "--timestamp"),
    ],
)
def test_a_shell_completes_commands_and_options(
    shell: str, words: str, expected: str, tmp_path: Path
) -> None:
    if shutil.which(shell) is None:
        pytest.skip(f"{shell} is not installed")
    program = words.partition(" ")[0]
    script = SHELLS[shell].format(
        program=program,
        variable=program.upper(),
        words=words,
        place=words.count(" "),
        expected=expected,
    )
    done = subprocess.run(
        [shell, "-c", script],
        env={
            "PATH": f"{BIN}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "TERM": "dumb",
        },
        capture_output=True,
        text=True,
        check=True,
    )
    assert expected in done.stdout
