"""Run the checks of `regnal doctor` that need only the cluster's keys."""

from regnal.cli.doctor.cluster import check_cluster, check_verdict
from regnal.verdict.model import DCSLayout


def findings_of(view, effective):
    return [
        *check_verdict(view, effective.settings, DCSLayout()),
        *check_cluster(view, effective.document),
    ]
