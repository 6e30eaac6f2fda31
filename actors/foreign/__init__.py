"""What a member does where no term record can be trusted (`shared/authority.py`).

Patroni and earlier releases keep no record. Beside them, and in a standby cluster, a member must
infer who led last from revisions, timelines and what its daemon has seen. Journals of earlier
releases are replayed with these rules too. A cluster of this release uses them only until its
first claim.
"""
