"""patronictl has the same output and exit status in both products.

CTL-01 to CTL-29. docs/regnalctl.md lists the intended differences.
"""

import pytest

from tests.contract.comparison import assert_eventually_equal, run_both
from tests.contract.product import SCOPE, ProductCluster, wait
from tests.examples import slow_after

pytestmark = pytest.mark.server

QUERY = ("query", "-U", "postgres", "-c")
READ_ONLY = (
    "version",
    f"version {SCOPE} b",
    "list",
    "list -e",
    *(f"list -f {form}" for form in ("tsv", "json", "yaml", "nonsense")),
    f"list {SCOPE} absent",
    "topology",
    "dsn",
    "dsn -r replica",
    "dsn -m absent",
    "dsn -m a -r replica",
    "show-config",
    "history -f json",
    "nonsense",
    "list --nonsense",
)
SQL = (
    ("select 1 as x, 'a b' as y, null as z, 1.5 as n, true as t",),
    ("select generate_series(1, 3) as x", "--format", "json"),
    ("select pg_is_in_recovery()", "-r", "replica"),
    ("select pg_is_in_recovery()", "-m", "b", "--delimiter", ";"),
    ("select 1 / 0",),
    ("select 1", "-m", "absent"),
    ("select 1", "-m", "a", "-r", "replica"),
    ("create table contract (i int)",),
)
REJECTED = (
    "switchover --leader absent --force",
    "switchover --leader a --candidate absent --force",
    "switchover --leader a --candidate a --force",
    "switchover --leader a --scheduled 2020-01-01T00:00 --force",
    "switchover --leader a --scheduled soon --force",
    "failover --force",
    "failover --candidate absent --force",
    "failover --candidate a --force",
    f"restart {SCOPE} absent --force",
    f"restart {SCOPE} absent -r replica --force",
    f"restart {SCOPE} b --pg-version 14.0 --force",
    f"restart {SCOPE} b --timeout x --force",
    f"reload {SCOPE} absent --force",
    f"reinit {SCOPE} a --force",
    f"reinit {SCOPE} absent --force",
    f"flush {SCOPE} nonsense --force",
    f"flush {SCOPE} switchover --force",
    "edit-config -s nonsense --force",
    "resume",
    "demote-cluster --force",
    "promote-cluster --force",
)
DECLINED = (
    ("switchover", "a\nb\nnow\nn\n"),
    ("switchover", "absent\n"),
    ("failover", "b\nn\n"),
    (f"restart {SCOPE} b", "now\nn\n"),
    (f"reinit {SCOPE} b", "n\n"),
    (f"remove {SCOPE}", f"{SCOPE}\nno\n"),
    (f"remove {SCOPE}", f"{SCOPE}\nYes I am aware\nabsent\n"),
    ("edit-config -s ttl=21", "n\n"),
)
CHANGING = (
    "edit-config -s ttl=21 -p work_mem=8MB --force",
    "edit-config -s ttl=20 -p work_mem=null --force",
    "edit-config -s ttl=20 --force",
    f"reload {SCOPE} --force",
    "pause --wait",
    "pause",
    "list",
    "resume --wait",
    f"restart {SCOPE} b --scheduled 2099-01-01T00:00 --force",
    f"flush {SCOPE} restart --force",
    "switchover --leader a --candidate b --scheduled 2099-01-01T00:00 --force",
    "list -f json",
    f"flush {SCOPE} switchover --force",
)


@pytest.mark.parametrize(
    "command", [*slow_after(READ_ONLY, 6), *slow_after(REJECTED, 3)]
)
def test_command_output_and_status_match_patroni(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster, command: str
) -> None:
    assert_eventually_equal(
        lambda: run_both(regnal_cluster, patroni_cluster, *command.split())
    )


@pytest.mark.parametrize("arguments", slow_after(SQL, 2))
def test_query_output_matches_patroni(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    arguments: tuple[str, ...],
) -> None:
    regnal_result, patroni_result = run_both(
        regnal_cluster, patroni_cluster, *QUERY, *arguments, PGPASSWORD="secret"
    )
    assert regnal_result == patroni_result


@pytest.mark.slow_cases
@pytest.mark.parametrize(("command", "typed"), DECLINED)
def test_prompts_match_patroni(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    command: str,
    typed: str,
) -> None:
    regnal_result, patroni_result = run_both(
        regnal_cluster, patroni_cluster, *command.split(), typed=typed
    )
    assert regnal_result == patroni_result


@pytest.mark.slow
def test_nondisruptive_changes_match_patroni(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    """CTL-19, CTL-21, SCHED-01, SCHED-03, PAUSE-01: one after the other."""
    for command in CHANGING:
        if command.startswith("switchover"):
            wait(
                "the scheduled restart to be removed",
                lambda: not has_scheduled_restart(regnal_cluster, patroni_cluster),
            )
        regnal_result, patroni_result = run_both(
            regnal_cluster, patroni_cluster, *command.split()
        )
        assert regnal_result == patroni_result, command
        assert regnal_result.status in (0, 1)


def has_scheduled_restart(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> bool:
    """Return True if either cluster still lists a scheduled restart, which takes a loop
    to clear.
    """
    return any(
        "cheduled restart" in one.output
        for one in run_both(regnal_cluster, patroni_cluster, "list")
    )
