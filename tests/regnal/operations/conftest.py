"""Let the tests call the drivers directly, with the output of regnalctl."""

import pytest

from regnal.cli.ctl.frontend import TERMINAL
from regnal.operations.frontend import install_frontend


@pytest.fixture(autouse=True, scope="package")
def terminal() -> None:
    install_frontend(TERMINAL)
