"""kubeconfig files for tests."""

import base64
import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import yaml

from tests.servers.scratch import SCRATCH

CONTEXT = "test"


def kubeconfig(url: str, token: str, ca: Path | None = None) -> str:
    """Return a kubeconfig. `ca` is the CA certificate file."""
    name = {"name": CONTEXT}
    cluster = {"server": url}
    if ca is not None:
        data = base64.b64encode(ca.read_bytes()).decode()
        cluster["certificate-authority-data"] = data
    return yaml.safe_dump(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": CONTEXT,
            "contexts": [name | {"context": {"cluster": CONTEXT, "user": CONTEXT}}],
            "clusters": [name | {"cluster": cluster}],
            "users": [name | {"user": {"token": token}}],
        }
    )


@contextlib.contextmanager
def in_use(text: str) -> Iterator[None]:
    """Make all programs started in the block use this kubeconfig, as any user."""
    with (
        tempfile.TemporaryDirectory(prefix="regnal-kubeconfig-", dir=SCRATCH) as folder,
        mock.patch.dict(os.environ),
    ):
        file = Path(folder) / "config"
        file.write_text(text)
        Path(folder).chmod(0o755)
        os.environ.pop("KUBERNETES_SERVICE_HOST", None)
        os.environ["KUBECONFIG"] = str(file)
        yield
