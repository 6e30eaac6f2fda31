"""The options page matches the configuration schema and describes every option."""

from regnal.bridges.postgres.pgdata.controlled_parameters import CONTROLLED
from tests.option_list import PAGE, page


def test_options_page_is_up_to_date() -> None:
    """An option without a description raises KeyError."""
    assert PAGE.read_text(encoding="utf-8") == page(), "run `make lists`"


def test_the_parameters_that_regnal_controls_are_listed_with_their_defaults() -> None:
    reference = PAGE.parent / "configuration.md"
    rows = reference.read_text(encoding="utf-8").splitlines()
    lost = [
        parameter.name
        for parameter in CONTROLLED
        if not any(
            f"`{parameter.name}`" in row and parameter.default in row for row in rows
        )
    ]
    assert lost == []
