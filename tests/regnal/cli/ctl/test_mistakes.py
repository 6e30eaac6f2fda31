"""regnalctl recognizes habitual mistakes, and completes its arguments."""

import json

import pytest
from click.shell_completion import ShellComplete

from regnal.cli.ctl.commands import ctl as ctl_group
from tests.regnal.cli.ctl.runs import Ctl, clean_environment, dcs_with  # noqa: F401
from tests.servers.memory_dcs import MemoryDCS

pytestmark = pytest.mark.usefixtures("clean_environment")


class ScopedCtl(Ctl):
    """A regnalctl whose DCS has only the cluster `demo`."""

    def _open(self, options):
        return self.store if options.scope == "demo" else MemoryDCS({})


@pytest.fixture
def ctl(tmp_path):
    return ScopedCtl(tmp_path, dcs_with({"n1": None, "n2": None}))


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("switchover demo n2 --force", "Name the new leader with --candidate."),
        ("failover demo n2 --force", "Name the new leader with --candidate."),
        ("switchover --to n2", "--candidate"),
        ("failover --new-leader=n2", "--candidate"),
        ("list -c regnal.yml", "Put it before the command"),
    ],
)
def test_misplaced_argument_is_rejected_with_advice(ctl, words, advice):
    result = ctl(*words.split())
    assert (result.exit_code, result.stdout) == (2, "")
    assert advice in result.stderr


@pytest.mark.parametrize(
    ("change", "warning"),
    [
        ("-s synchronus_mode=on", "did you mean synchronous_mode?"),
        ("-p work_mme=4MB", "did you mean work_mem?"),
        ("-p work_mem=lots", "postgresql.parameters.work_mem is not a number"),
        (
            "-s max_connections=200",
            "did you mean postgresql.parameters.max_connections?",
        ),
        (
            "-p max_connections=200",
            "must be restarted to apply a new value of max_connections;",
        ),
        ("-p autovacuum_max_workers=5", "before version 18 must be restarted"),
        ("-s ttl=5", "ttl 5 is less than 20: 20 is used"),
        ("-s retry_timeout=60", "+ 2 * retry_timeout 60: loop_wait 1 and"),
        ("-s takeover_after=2", "no effect without synchronous_mode"),
        ("-s synchronous_mode_strict=on", "no effect without synchronous_mode"),
        ("-s takeover_after=25 -s synchronous_mode=on", "more than half of ttl"),
        ("-s pg_hba=[a]", "did you mean postgresql.pg_hba?"),
        ("-s postgresql.work_mem=4MB", "did you mean postgresql.parameters.work_mem?"),
        ("-s postgresql.ttl=40", "did you mean ttl?"),
        ("-p use_slots=on", "did you mean postgresql.use_slots?"),
        (
            "-p synchronous_standby_names=n2 -s synchronous_mode=on",
            "synchronous_standby_names is ignored while synchronous_mode is enabled",
        ),
        ("-p port=5555", "postgresql.parameters.port is ignored"),
    ],
)
def test_edit_config_warns_before_it_asks(ctl, change, warning):
    result = ctl("edit-config", *change.split(), typed="n\n")
    assert warning in result.stderr
    assert result.output.index("Warning:") < result.output.index("Apply these changes?")


@pytest.mark.parametrize(
    "change",
    [
        "-p work_mem=8MB",
        "-p pg_stat_statements.max=100",
        "-s ttl=40",
        "-p max_connections='100' -p hot_standby=on -p wal_level=hot_standby",
        "-p synchronous_standby_names=n2",
    ],
)
def test_correct_change_has_no_warning(ctl, change):
    result = ctl("edit-config", "--force", "-q", *change.split())
    assert (result.stdout, result.stderr) == ("Configuration changed\n", "")


def test_other_spelling_of_a_value_needs_no_restart(ctl):
    def warnings(value):
        return ctl("edit-config", "--force", "-p", f"shared_buffers={value}").stderr

    assert "must be restarted" in warnings("1GB")
    assert warnings("1024MB") == ""
    assert "must be restarted" in warnings("null")


def test_earlier_mistake_is_not_reported_again_and_can_be_removed(ctl):
    ctl("edit-config", "--force", "-s", "synchronus_mode=on", "-p", "work_mme=4MB")
    assert (
        json.loads(ctl.store.read(0, consistent=True).config)["synchronus_mode"] is True
    )
    assert ctl("edit-config", "--force", "-s", "ttl=40").stderr == ""
    assert ctl("edit-config", "--force", "-p", "work_mme=null").stderr == ""


@pytest.mark.parametrize(
    ("command", "hint"),
    [
        ("switchover n2 --force", " switchover demo --candidate n2 --force\n"),
        ("-k restart n2 --force", "ctl.yml -k restart demo n2 --force\n"),
        ("restart n2 --pending --force", " restart demo n2 --pending --force\n"),
        ("switchover n1 --candidate n2 --force", " demo --candidate n2 --force\n"),
        ("switchover n1 --leader n1 --force", "must be the cluster's name."),
        ("list n2", " list demo\n"),
        ("show-config dmeo", "Did you mean demo?"),
        ("history other", "The configured cluster is demo."),
    ],
)
def test_unknown_cluster_gets_a_hint_on_standard_error(ctl, command, hint):
    result = ctl(*command.split())
    assert result.stderr.count("Hint:") == 1
    assert hint in result.stderr
    assert "Hint" not in result.stdout


@pytest.mark.parametrize(
    "command", ["remove n2", "pause n2", "edit-config n2 -p work_mem=8MB --force"]
)
def test_change_of_the_whole_cluster_is_not_suggested_for_a_member(ctl, command):
    result = ctl(*command.split())
    assert "applies to a whole cluster" in result.stderr
    assert "Did you mean" not in result.stderr


@pytest.mark.parametrize(
    ("command", "patronictl_error"),
    [
        ("switchover", "This cluster has no leader"),
        ("failover", "No candidates found to failover to"),
    ],
)
def test_leader_change_reports_an_unknown_cluster(ctl, command, patronictl_error):
    result = ctl(command, "n2", "--force")
    assert (result.exit_code, result.stdout) == (1, "")
    assert result.stderr.endswith("Error: The DCS has no cluster named n2\n")
    result = ctl(command, "n2", "--force", program="patronictl")
    assert (result.exit_code, result.stderr) == (1, f"Error: {patronictl_error}\n")


def test_patronictl_prints_no_hint(ctl):
    assert ctl("list", "n2", program="patronictl").stderr == ""


def test_mistyped_command_gets_a_suggestion(ctl):
    result = ctl("lst")
    assert result.exit_code == 2
    assert "Did you mean 'list'?" in result.stderr


def test_command_of_regnal_gets_a_suggestion(ctl):
    result = ctl("doctor")
    assert result.exit_code == 2
    assert "Did you mean 'regnal doctor'?" in result.stderr


def test_short_help_and_version_options(ctl):
    assert ctl.bare("-h").stdout == ctl.bare("--help").stdout
    assert ctl.bare("list", "-h").exit_code == 0
    assert ctl.bare("--version").stdout == ctl.bare("version").stdout


@pytest.mark.parametrize(
    ("typed", "prefix", "offered"),
    [
        ("restart", "", ["demo"]),
        ("restart demo", "n", ["n1", "n2"]),
        ("switchover --candidate", "n2", ["n2"]),
        ("restart other", "", []),
        ("roll demo", "re", ["reload", "restart"]),
        ("edit-config -s", "failsafe", ["failsafe_mode="]),
        ("edit-config -p", "work_m", ["work_mem="]),
    ],
)
def test_arguments_are_completed(ctl, typed, prefix, offered):
    completion = ShellComplete(ctl_group, {"obj": ctl._open}, "regnalctl", "COMPLETE")
    words = ["-c", str(ctl.file), *typed.split()]
    assert [one.value for one in completion.get_completions(words, prefix)] == offered
