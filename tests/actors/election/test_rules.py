"""The decision table as a whole: names, order, and that every rule has its tests."""

from types import ModuleType
from typing import Any

from regnal.actors.election.rules import RULES, RULES_BEFORE_INITIAL_STATE
from tests.actors.election import (
    test_bootstrap,
    test_dcs_data_loss,
    test_dcs_refresh,
    test_detachment,
    test_fencing,
    test_hung_postgres,
    test_leader_shutdown,
    test_lease,
    test_pitr,
    test_policy,
    test_promotion,
    test_quiet_rules,
    test_race,
    test_replica,
    test_standby_cluster,
    test_startup,
    test_switchover,
    test_sync_standby_stop,
    test_takeover,
    test_term,
    test_unreadable_data,
    test_upgrade,
    test_wait_for_candidates,
)

TABLES = (
    test_wait_for_candidates,
    test_bootstrap,
    test_detachment,
    test_fencing,
    test_replica,
    test_hung_postgres,
    test_lease,
    test_sync_standby_stop,
    test_leader_shutdown,
    test_policy,
    test_promotion,
    test_race,
    test_dcs_refresh,
    test_pitr,
    test_dcs_data_loss,
    test_switchover,
    test_standby_cluster,
    test_startup,
    test_takeover,
    test_term,
    test_unreadable_data,
    test_upgrade,
)
"""The test modules that list rule cases in `FIRING_CASES` and `NON_FIRING_CASES`."""

ALWAYS_FIRES = ("keep_following",)


def parameters_of(test: Any) -> list[Any]:
    (mark,) = test.pytestmark
    return [getattr(case, "values", case) for case in mark.args[1]]


def rules_covered_by(where: str, module: ModuleType, *tests: str) -> set[str]:
    names = {
        case.rule.__name__
        for table in TABLES
        for case in getattr(table, where).values()
    }
    for test in tests:
        names |= {case[0].__name__ for case in parameters_of(getattr(module, test))}
    return names


def test_every_rule_has_a_case_where_it_fires() -> None:
    firing = rules_covered_by(
        "FIRING_CASES",
        test_quiet_rules,
        "test_rule_fires",
        "test_rule_fires_without_a_command",
    )
    assert [rule.__name__ for rule in RULES if rule.__name__ not in firing] == []


def test_every_rule_has_a_case_where_it_does_not_fire() -> None:
    silent = rules_covered_by(
        "NON_FIRING_CASES", test_quiet_rules, "test_rule_does_not_fire"
    )
    silent |= set(ALWAYS_FIRES)
    assert [rule.__name__ for rule in RULES if rule.__name__ not in silent] == []


def test_rules_have_unique_names_and_docstrings() -> None:
    """The name is what the journal, `explain` and the log call the decision."""
    names = [rule.__name__ for rule in RULES]
    assert len(names) == len(set(names))
    assert [rule.__name__ for rule in RULES if not rule.__doc__] == []


def test_startup_rules_are_in_main_table() -> None:
    assert [rule for rule in RULES_BEFORE_INITIAL_STATE if rule not in RULES] == []


def test_step_down_rules_come_first() -> None:
    """Invariant 1: these rules take precedence over all others."""
    names = [rule.__name__ for rule in RULES]
    first = [name for name in names if name.startswith("step_down")]
    others = [n for n in names[: len(first) + 1] if not n.startswith("step_down")]
    assert others == ["ask_the_members_before_stepping_down"]
