"""An option is defined by one schema entry, from which everything else is derived."""

from regnal.bridges.schema.types import Integer, Option, Section
from regnal.configuration.environment import Variable, section_variables
from regnal.configuration.json_schema import section_schema
from regnal.configuration.tree import ConfigurationTree
from regnal.configuration.validation import validate_tree
from tests.option_list import Table, table_of

SECTION = Section(
    {"kept": Option(Integer(minimum=1), default=20, description="How many are kept.")}
)


def test_schema_entry_defines_the_environment_variable() -> None:
    variables = dict(section_variables(SECTION, "REGNAL_THINGS_", ("things",)))
    assert variables == {
        "REGNAL_THINGS_KEPT": Variable(("things", "kept"), "scalar"),
    }


def test_schema_entry_defines_validation_with_path_and_remedy() -> None:
    checked = validate_tree(SECTION, ConfigurationTree({"kept": 0}))
    assert [(problem.path, problem.remedy) for problem in checked.problems] == [
        ("kept", "specify 1 or more")
    ]


def test_schema_entry_defines_the_json_schema_and_documentation() -> None:
    shown = section_schema(SECTION, ())["properties"]["kept"]
    assert (shown["default"], shown["description"]) == (20, "How many are kept.")
    assert "- **`kept`** (`20`): How many are kept.\n" in table_of(
        Table("Things", "", SECTION, ("things",))
    )
