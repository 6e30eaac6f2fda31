"""Replication: promotion, timelines, synchronous standbys and slots."""
