"""`regnalctl upgrade`: upgrade the cluster to a new major version of PostgreSQL."""
