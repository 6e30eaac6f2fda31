"""All span and attribute names are documented."""

from pathlib import Path

from regnal.events.spans import semantic_attributes

PAGE = Path(__file__).parents[4] / "docs" / "events.md"


def test_every_name_is_in_the_documentation() -> None:
    text = PAGE.read_text(encoding="utf-8")
    attributes = {
        value
        for name, value in vars(semantic_attributes).items()
        if name.isupper() and isinstance(value, str) and name != "SCOPE_NAME"
    }
    assert len(attributes) > 35
    missing = [
        name
        for name in (
            *sorted(attributes),
            *semantic_attributes.ROOTS,
            *semantic_attributes.PHASES,
        )
        if f"`{name}`" not in text
    ]
    assert missing == []
