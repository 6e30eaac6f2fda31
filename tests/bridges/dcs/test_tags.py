"""A member, and those that read its key or its status, agree on its tags."""

import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.dcs.member_values import parse_member
from regnal.bridges.dcs.tags import parse_tags
from regnal.bridges.http.status_document import parse_status
from regnal.configuration.schema_daemon import TAGS
from regnal.messages.cluster import Tags
from tests.regnal.configuration.builders import document, load_config

VALUES = (
    st.sampled_from(["true", "off", "maybe", "", "0", "-1", "0x0", "0.4", "010"])
    | st.booleans()
    | st.integers(-2, 2)
    | st.floats(-3, 3)
    | st.lists(st.integers(), max_size=1)
)

# `patronictl switchover` of Patroni 4.1.6 offers the members with these tags, and not the others.
CANDIDATES = [
    *({"nofailover": one} for one in (False, None, 0, 0.0, "", [], {})),
    *({"failover_priority": one} for one in ("-x", 0.6, "0.6", False, "", "0s", [0])),
    *({"nofailover": one, "failover_priority": 0} for one in (False, 0, "", [])),
]
NOT_CANDIDATES = [
    *({"nofailover": one} for one in (True, 2, -1, 0.5, " true", "maybe", [1])),
    *({"failover_priority": one} for one in (0, -1, 0.4, -(2.0**40))),
    *({"failover_priority": one} for one in ("-1", " 0", "+0", "0x0", "0.4", "0e0")),
    {"nofailover": None, "failover_priority": 0},
]


@pytest.mark.parametrize("tags", CANDIDATES + NOT_CANDIDATES, ids=json.dumps)
def test_a_member_may_lead_if_patroni_allows_it(tags: dict[str, object]) -> None:
    published = json.dumps({"tags": tags})
    may_lead = json.dumps(tags) in map(json.dumps, CANDIDATES)  # 0 is not False here
    assert parse_member("a", published).tags.may_lead is may_lead
    assert parse_status("a", published.encode()).nofailover is not may_lead


@pytest.mark.parametrize("word", ["false", "off", "No", "0"])
def test_a_quoted_false_is_false_unlike_in_patroni(word: str) -> None:
    assert parse_tags({"nofailover": word}).may_lead


@pytest.mark.parametrize("value", [2, "maybe"])
def test_only_nostream_needs_a_spelling_of_true_as_in_patroni(value: object) -> None:
    tags = parse_tags(dict.fromkeys(("nosync", "noloadbalance", "nostream"), value))
    assert (tags.nosync, tags.noloadbalance, tags.nostream) == (True, True, False)


@pytest.mark.parametrize("name", ["nofailover", "nosync", "noloadbalance"])
def test_an_invalid_exclusion_takes_effect_with_a_warning(
    name: str, tmp_path: Path
) -> None:
    effective = load_config(document(tags={name: 2}), directory=tmp_path)
    assert getattr(effective.settings.tags, name)
    (warning,) = effective.warnings
    assert warning.startswith(f"treated as True: tags.{name}: 2 is not a boolean")


@given(written=st.dictionaries(st.sampled_from(sorted(TAGS.entries)), VALUES))
def test_the_others_read_the_tags_that_are_in_effect(
    written: dict[str, object], tmp_path_factory: pytest.TempPathFactory
) -> None:
    directory = tmp_path_factory.mktemp("tags")
    own = load_config(document(tags=written), directory=directory).settings.tags
    read = parse_tags(json.loads(own.document))
    assert read.model_copy(update={"document": own.document}) == own


def test_every_tag_is_an_option() -> None:
    assert Tags.model_fields.keys() - {"document"} == TAGS.entries.keys()
