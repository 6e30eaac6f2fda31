"""Upgrade the local data directory to a new major version of PostgreSQL."""
