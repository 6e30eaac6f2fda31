"""Find the values of a generated configuration that the administrator has not supplied."""

from collections.abc import Iterator

from regnal.bridges.placeholder import PLACEHOLDER
from regnal.configuration.problems import ConfigurationProblem, OptionPath, format_path


def placeholder_problems(
    value: object, path: OptionPath = ()
) -> Iterator[ConfigurationProblem]:
    """Yield a problem for each option in the document `value` that is still the placeholder."""
    if value == PLACEHOLDER:
        yield ConfigurationProblem(
            format_path(path),
            f"is the placeholder {PLACEHOLDER}",
            "replace it with a real value",
        )
    elif isinstance(value, dict | list):
        inner = value.items() if isinstance(value, dict) else enumerate(value)
        for name, one in inner:
            yield from placeholder_problems(one, (*path, name))
