"""The spellings of a Boolean, which PostgreSQL and Patroni share."""

from collections.abc import Mapping

BOOLEANS: Mapping[str, bool] = {
    "true": True,
    "false": False,
    "yes": True,
    "no": False,
    "on": True,
    "off": False,
    "1": True,
    "0": False,
}


def as_boolean(value: object) -> bool | None:
    """Return the Boolean that `value` spells, ignoring case and surrounding white space, or None
    if it spells none.
    """
    if not isinstance(value, str | int):
        return None
    return BOOLEANS.get(str(value).strip().lower())
