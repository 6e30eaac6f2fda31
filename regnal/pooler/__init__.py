"""`regnal pooler`, an agent that keeps a PgBouncer pointed at the cluster."""
