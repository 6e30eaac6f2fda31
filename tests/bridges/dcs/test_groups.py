"""Reading all groups of a Citus cluster, on every DCS."""

import json

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.keys import KeySpace, StoredKey
from tests.waiting import TIMEOUT


def test_every_member_reads_the_leaders_and_members_of_all_groups(member_dcs):
    deadline = boottime() + TIMEOUT
    members = {"c1": 0, "w1": 1, "w2": 1, "x1": 10}
    clients = {name: member_dcs(name, group) for name, group in members.items()}
    for name, dcs in clients.items():
        document = json.dumps({"conn_url": f"postgres://{name}:5432/postgres"})
        assert dcs.touch_member(name, document, 30, deadline).written
    for name in ("c1", "w2"):
        assert clients[name].acquire_leader(name, 30, deadline).granted

    for name in ("c1", "w1"):
        assert {
            group: (view.leader_name, [member.name for member in view.members])
            for group, view in clients[name].read_groups(deadline).items()
        } == {0: ("c1", ["c1"]), 1: ("w2", ["w1", "w2"]), 10: (None, ["x1"])}
    assert [one.name for one in clients["w1"].read(deadline).members] == ["w1", "w2"]


def test_removing_a_group_leaves_the_others(member_dcs):
    deadline = boottime() + TIMEOUT
    first, tenth = member_dcs("w1", 1), member_dcs("x1", 10)
    assert first.read_groups(deadline) == {}
    for dcs in (first, tenth):
        assert dcs.write_config("{}", None, deadline).written
    first.delete_cluster(deadline)
    assert list(tenth.read_groups(deadline)) == [10]


def test_only_plain_decimal_names_are_groups():
    names = ["0", "12", "007", "-1", "1x", "members", "\u0661"]
    found = {f"/service/a/{name}/leader": StoredKey("n", 1) for name in names}
    found["/service/ab/3/leader"] = StoredKey("n", 1)
    assert list(KeySpace("service", "a", 0).groups_in(found)) == [0, 12]


def test_a_citus_cluster_is_listed_by_its_scope(member_dcs, scope):
    dcs, deadline = member_dcs("w1", 1), boottime() + TIMEOUT
    assert dcs.write_config("{}", None, deadline).written
    assert scope in dcs.list_scopes(deadline)
