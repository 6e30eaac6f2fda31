"""A dynamic configuration that is too large cannot be created, but is applied."""

import difflib
import json

import pytest

from regnal.configuration.dynamic import check_dynamic
from regnal.runtime.dynamic_validation import dynamic_configuration_error
from regnal.runtime.dynamic_warnings import dynamic_configuration_warnings
from tests.regnal.configuration.builders import document, source


def parameters(count, value=1, prefix="a.p"):
    names = (f"{prefix}{n}" for n in range(count))
    return {"postgresql": {"parameters": dict.fromkeys(names, value)}}


def slots(count):
    slot = {"type": "logical", "database": "app", "plugin": "pgoutput"}
    return {"slots": {f"s{n}": slot for n in range(count)}}


def patch_error(current, patch):
    return dynamic_configuration_error(json.dumps(current), json.dumps(patch), True)


def test_large_real_configuration_is_accepted():
    patch = slots(1000) | parameters(500)
    patch["postgresql"]["pg_hba"] = ["host all all 10.0.0.1/32 md5"] * 2000

    assert patch_error({}, patch) is None


@pytest.mark.parametrize(
    ("patch", "error"),
    [
        (parameters(2001), "postgresql.parameters: has more than 2000 entries; remove"),
        (
            {f"k{n}": 1 for n in range(2001)},
            "dynamic configuration: has more than 2000",
        ),
        (slots(5001), "slots: has more than 5000 entries; remove"),
        ({"x": [0] * 100_000}, "x: has more than 5000 entries"),
    ],
)
def test_too_large_patch_is_refused(patch, error):
    assert patch_error({}, patch).startswith(error)


def test_limits_cannot_be_passed_in_steps():
    assert patch_error(parameters(1500), parameters(1500, prefix="b.p"))


@pytest.mark.parametrize(
    "patch", [parameters(3000, None), parameters(10, None), {"pause": True}]
)
def test_too_large_configuration_can_be_changed_and_repaired(patch):
    assert patch_error(parameters(3000), patch) is None
    assert patch_error({"x": [0] * 100_000}, patch | {"postgresql": None}) is None
    assert patch_error({f"k{n}": 1 for n in range(3000)}, {"pause": True}) is None


def test_too_large_configuration_in_the_dcs_is_applied(tmp_path):
    """Patroni may have written it, and a member that starts has no earlier value."""
    running = source(document(), directory=tmp_path)
    running.load()
    stored = parameters(2001) | slots(5001) | {"pause": True, "x": [0] * 100_001}

    applied = running.with_dynamic(json.dumps(stored))

    assert "a.p2000" in applied.document["postgresql"]["parameters"]
    assert len(applied.settings.slots) == 5001
    assert applied.settings.paused


def test_unknown_options_cost_a_bounded_number_of_warnings_and_searches(monkeypatch):
    searches = []
    monkeypatch.setattr(
        difflib, "get_close_matches", lambda name, *_, **__: searches.append(name) or []
    )
    text = json.dumps({f"key{n}": 1 for n in range(5000)} | slots(1000))

    warnings = check_dynamic(text).warnings
    dynamic_configuration_warnings("{}", text, True)

    assert len(warnings) == 101
    assert warnings[-1] == "4900 more options are not known"
    assert len(searches) <= 200
