"""Find the reason code of a `trouble` from a release that published only the sentence.

The patterns describe those releases, so they do not change when a sentence is reworded.
"""

import re

_PATTERNS = {
    "CLIENTS_WAIT": "clients cannot use PostgreSQL: ",
    "COMMITS_WAIT": "commits (wait, since|are blocked because) there is no synchronous",
    "UPGRADE_COMMITS_WAIT": "commits are blocked until an upgraded standby",
    "UPGRADE_COMMITS_ALONE": "commits are acknowledged without a standby",
    "DISK_FULL": "the disk of .* is full, ",
    "LEADER_SILENT": ".* receives no heartbeats from the leader ",
    "REPLICATION_REFUSED": "not streaming, because .* refuses the connection",
    "SLOW_PRE_PROMOTE": "the promotion waits for the pre_promote script",
    "SLOW_PROMOTION": "the promotion waits for PostgreSQL to replay",
    "SLOW_CHECKPOINT": "waiting for PostgreSQL to complete a checkpoint",
    "SLOW_STOP": "waiting for PostgreSQL to stop; ",
    "SLOW_RESTART": "waiting for PostgreSQL to stop and start again",
    "SLOW_CRASH_RECOVERY": "waiting for crash recovery in single-user mode",
    "SLOW_REWIND": "waiting for the rewind to finish",
    "SLOW_UPGRADE": "the data are being upgraded",
}


def find_released_code(sentence: str) -> str | None:
    """Return the code, or None if the sentence is one that is only displayed."""
    found = (code for code, start in _PATTERNS.items() if re.match(start, sentence))
    return next(found, None)
