"""Configuration problems, each reported with its location, cause and remedy."""

from typing import TypeAlias

from regnal.messages.control_characters import escape_controls
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked_text

OptionPath: TypeAlias = tuple[str | int, ...]
"""The path of an option, as section names and list indexes."""

_MAXIMUM_VALUE_LENGTH = 80
"""Maximum number of characters shown of an invalid value."""


def format_path(path: OptionPath) -> str:
    """Format a path as the documentation does, for example `etcd3.hosts[0]`."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            text += f".{part}" if text else part
    return text or "configuration"


def quote_value(value: object) -> str:
    """Return a value's `repr`, truncated for use in a message, unless it contains a secret."""
    text = repr(value)
    if masked_text(text) != text:
        return "the value"
    if len(text) > _MAXIMUM_VALUE_LENGTH:
        text = text[:_MAXIMUM_VALUE_LENGTH] + "..."
    return text


@frozen
class ConfigurationProblem:
    """One error in the configuration, with its remedy."""

    path: str
    reason: str
    """A description of the error, which includes the invalid value unless it is a
    secret.
    """

    remedy: str
    origin: str = ""
    """The file and line or the variable, or an empty string if unknown."""

    is_fatal: bool = True
    """True if the problem must be fixed before the daemon may run."""

    substitute: str | None = None
    """The value that takes effect instead, or None if the option is treated as unset."""

    @property
    def as_warning(self) -> str:
        """Return the problem as a warning that the value is ignored or replaced."""
        if self.substitute is not None:
            return f"treated as {self.substitute}: {self}"
        return f"ignored: {self}"

    def __str__(self) -> str:
        text = f"{self.path}: {self.reason}; {self.remedy}"
        text = f"{text} ({self.origin})" if self.origin else text
        return escape_controls(text)  # a key or a file name can contain a line break


class ConfigurationError(Exception):
    """The configuration is unusable. A running daemon keeps its previous configuration."""

    def __init__(self, *problems: ConfigurationProblem) -> None:
        assert problems
        super().__init__("\n".join(str(problem) for problem in problems))
        self.problems = problems


class NothingConfigured(ConfigurationError):
    """No configuration was found in the given location or in the environment."""
