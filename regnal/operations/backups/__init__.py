"""Choose, assess and restore the backups of a cluster."""
