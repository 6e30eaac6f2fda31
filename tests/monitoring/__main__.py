"""Record the named situations again, or all of them. This needs root."""

import json
import sys

from tests.monitoring.rules import RECORDINGS
from tests.monitoring.situations import SITUATIONS, record

for name in sys.argv[1:] or SITUATIONS:
    document = record(SITUATIONS[name])._asdict()
    (RECORDINGS / f"{name}.json").write_text(json.dumps(document, indent=1) + "\n")
