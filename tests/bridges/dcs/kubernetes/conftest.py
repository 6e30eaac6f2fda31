from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.bridges.dcs.kubernetes.members import LABELS
from tests.servers.fake_kubernetes import KubernetesApi


@pytest.fixture
def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[KubernetesApi]:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    with KubernetesApi() as running:
        (tmp_path / "kubeconfig").write_text(running.kubeconfig)
        running.add_pod("pg-0", {**LABELS, "cluster-name": "demo"})
        yield running
