"""Serve `GET /journal?whole=true` for a daemon of release 0.3.0 after a package upgrade.

That release imports this path on the first request. A current process never loads this
file; see `UPGRADE_ADAPTERS` in `regnal.deprecated_imports`.
"""

from regnal.isolated_imports import import_isolated

_output = import_isolated("regnal.journal.bundle_output")

# The caller passes its own `JournalWindow`, which has the same fields as the current one.
Bundle = _output.Bundle
BundleInput = _output.BundleInput
BundleMetadata = _output.BundleMetadata
