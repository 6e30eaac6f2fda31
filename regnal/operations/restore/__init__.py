"""Point-in-time recovery, as `regnalctl restore` performs it."""
