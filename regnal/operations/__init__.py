"""The drivers of restore, roll and upgrade, and their access to a cluster."""
