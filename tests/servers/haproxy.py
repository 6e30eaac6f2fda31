"""HAProxy and the configuration that the packages contain."""

import os
import shutil

from tests.pages import ROOT

HAPROXY = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
CONFIGURATION = ROOT / "deploy" / "haproxy" / "haproxy.cfg"
