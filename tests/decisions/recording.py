"""A pytest plugin that gives every simulated cluster a journal, and the runs with random faults.

This file is copied into the tree of an earlier commit, and imports that commit's code.
"""

import inspect
import itertools
import os
import random
from pathlib import Path
from unittest.mock import patch
from urllib.parse import quote

import pytest

from regnal.replay.simulation.world import SimulatedCluster
from tests.soak import campaign

SEEDS = int(os.environ.get("RECORDED_SEEDS", "0"))


@pytest.fixture(autouse=True)
def record_journals(request, monkeypatch):
    # The decisions of an altered actor would differ in every replay.
    if "monkeypatch" in inspect.signature(request.function).parameters:
        pytest.skip("may alter an actor")
    monkeypatch.setattr(patch, "object", lambda *_: pytest.skip("alters an actor"))
    monkeypatch.setattr(campaign, "minimize", lambda run, result: (run, result))
    name = quote(f"{request.path.stem}.{request.node.name}", safe="[] ")[:200]
    directory = Path(os.environ["RECORDED_JOURNALS"], name)
    create, clusters = SimulatedCluster.__init__, []

    def create_with_journals(cluster, *arguments, journals=None, **options):
        journals = journals or directory / str(len(clusters))
        create(cluster, *arguments, journals=journals, **options)
        clusters.append(cluster)

    monkeypatch.setattr(SimulatedCluster, "__init__", create_with_journals)
    yield
    for cluster in clusters:
        for recorder in cluster.recorders.values():
            recorder.close()


@pytest.mark.parametrize(
    "trial",
    list(itertools.islice(campaign.trials(random.Random(0)), SEEDS)),
    ids=lambda one: f"{one.profile}-{one.configuration.stem}-{one.seed}",
)
def test_random_faults(trial):
    result, command = campaign.play(trial)
    assert not result.has_failed, command
