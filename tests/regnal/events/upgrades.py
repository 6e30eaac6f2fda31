"""Upgrade records as the dynamic configuration contains them."""

import json

from regnal.messages.upgrade import UpgradeStep

BEGAN = "2026-11-23T07:31:00+00:00"
OLD_SYSTEM, NEW_SYSTEM = "715", "718"


def upgrade_config(step: UpgradeStep, **fields: object) -> str:
    """Return a configuration in which pg1 upgrades from 15 to 18, and pg2 is held back."""
    record = {
        "step": step,
        "began": BEGAN,
        "by": "ann@db1",
        "leader": "pg1",
        "held": "pg2",
        "old_version": 15,
        "new_version": 18,
        "old_system": OLD_SYSTEM,
        "new_system": None if step in ("switching", "failed") else NEW_SYSTEM,
    }
    return json.dumps({"upgrade": record | fields})
