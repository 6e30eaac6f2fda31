"""The options page matches the configuration schema and describes every option."""

import re

from regnal.bridges.postgres.pgdata.controlled_parameters import CONTROLLED
from tests.option_list import PAGE, page


def test_options_page_is_up_to_date() -> None:
    """An option without a description raises KeyError."""
    assert PAGE.read_text(encoding="utf-8") == page(), "run `make lists`"


def test_the_parameters_that_regnal_controls_are_listed_with_their_defaults() -> None:
    reference = PAGE.parent / "configuration.md"
    rows = re.findall(
        r"^\| `(\w+)`[^|]*\| ([^|]*) \|", reference.read_text(encoding="utf-8"), re.M
    )
    listed = {
        (name, default.split()[0].strip("`"))
        for name, defaults in rows
        for default in defaults.split("; ")
    }
    assert {(one.name, one.default) for one in CONTROLLED} - listed == set()
