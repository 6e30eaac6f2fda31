"""A month of routine work from a script, run twice while the alert rules watch."""

import shutil

import pytest

from tests.faults.lab import running_lab
from tests.faults.network import needs_namespaces
from tests.monitoring.recorder import Recorder
from tests.monitoring.rules import assert_alerts, needs_promtool
from tests.servers.members import postmaster_pid
from tests.servers.minor_updates import install_minor_update, link_programs

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces, needs_promtool]

PROGRAMS = "programs"
"""In a directory named `bin`, a server would look for its libraries next to that."""

QUIET_MINUTES = 35
"""The time between two tasks. It stands for days, because a routine alert would have fired."""


def test_routine_work_raises_no_alert_and_its_repetition_restarts_nothing():
    def modify(member, document):
        document["bootstrap"]["dcs"]["failsafe_mode"] = True
        document["postgresql"]["bin_dir"] = str(
            link_programs(member.directory / PROGRAMS)
        )

    with running_lab(modify=modify, synchronous=True, member_count=4) as lab:
        scenario = lab.scenario
        spare = _set_a_host_aside(lab)
        with Recorder(lab.cluster, scenario.members) as recorder:
            recorder.wait_until_safe()
            script = Script(lab, recorder, old=scenario.leader(), new=spare)
            script.run()
            first = _servers(scenario)
            script.run()
            assert _servers(scenario) == first

        assert scenario.writer.missing_rows() == []
        assert script.old.name not in scenario.ctl("list").partition("Last change")[0]
        for member in scenario.members:
            assert scenario.sql(member, "SHOW max_connections") == [("60",)]
            ((version,),) = scenario.sql(member, "SHOW server_version")
            assert version.split()[0] == script.installed[member.name]
            slots = scenario.sql(member, "SELECT slot_name FROM pg_replication_slots")
            assert (script.old.name,) not in slots
        recording = recorder.recording()
        assert_alerts(recording, [[] for _ in recording.checkpoints])


class Script:
    """Runs every command each time. Its changes to hosts are declarative, as Ansible's are."""

    def __init__(self, lab, recorder, *, old, new):
        self._lab, self._recorder, self._ctl = lab, recorder, lab.scenario.ctl
        self.old, self.new = old, new
        self.installed = {}

    def run(self):
        for task in (self._set_a_parameter, self._update, self._replace_a_host):
            task()
            self._recorder.wait_until_safe()
            assert "safe" in self._ctl("verdict")
            self._recorder.hold(QUIET_MINUTES)

    def _set_a_parameter(self):
        self._ctl("edit-config", "--force", "-p", "max_connections=60")
        self._ctl("roll", "restart", "--pending", "--force")

    def _update(self):
        self._ctl("pause", "--wait")
        for member in {*self._lab.cluster.members, self.new}:
            if member.name not in self.installed:
                _, version = install_minor_update(member.directory / PROGRAMS)
                self.installed[member.name] = version
        self._ctl("resume", "--wait")
        self._ctl("roll", "restart", "--pending", "--force")

    def _replace_a_host(self):
        cluster, recorder = self._lab.cluster, self._recorder
        if self.new not in cluster.members:
            cluster.members += (self.new,)
            cluster.start(self.new)
            self._lab.scenario.wait_until_healthy()
            recorder.targets.append(self.new)
        if self.old in cluster.members:
            self._lab.shut_down_host(self.old)
            cluster.members = tuple(one for one in cluster.members if one != self.old)
            self._lab.scenario.wait_until_healthy()
            recorder.hold(3)
            recorder.targets.remove(self.old)
        self._ctl("edit-config", "--force", "-s", f"retired_members=[{self.old.name}]")


def _set_a_host_aside(lab):
    """Return a member of which neither the cluster nor its own host has a trace."""
    cluster, scenario = lab.cluster, lab.scenario
    spare = scenario.replicas()[-1]
    cluster.stop_daemon(spare)
    cluster.members = tuple(one for one in cluster.members if one != spare)
    shutil.rmtree(spare.data)
    shutil.rmtree(spare.journal)
    scenario.ctl("edit-config", "--force", "-s", f"retired_members=[{spare.name}]")
    Recorder(cluster, cluster.members).wait_until_safe()
    scenario.ctl("edit-config", "--force", "-s", "retired_members=null")
    return spare


def _servers(scenario):
    return {
        one.name: (postmaster_pid(one), scenario.timeline(one))
        for one in scenario.members
    }
