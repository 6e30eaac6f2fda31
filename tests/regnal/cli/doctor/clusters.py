"""Run the checks of `regnal doctor` that need only the cluster's keys."""

from regnal.cli.doctor.cluster import check_cluster, check_verdict
from tests.regnal.console.clusters import FixedCluster


def findings_of(view, effective):
    return [
        *check_verdict(FixedCluster(view, effective.settings).keys, effective.settings),
        *check_cluster(view, effective.document),
    ]
