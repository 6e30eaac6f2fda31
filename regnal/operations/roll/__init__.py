"""`regnalctl roll`: perform maintenance on all members, one at a time."""
