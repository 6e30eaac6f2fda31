"""What a member does where no term record can be trusted (`shared/authority.py`).

Patroni keeps no record. Beside it, and in a standby cluster, a member must
infer who led last from revisions, timelines and what its daemon has seen. Journals of earlier
releases are replayed with these rules too. A cluster of this release uses them until its first
claim, and again if a restore of the DCS leaves it without a record that it can trust.
"""
