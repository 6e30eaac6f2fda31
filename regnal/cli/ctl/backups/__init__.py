"""`regnalctl backup`, and the options and output that it shares with `regnalctl restore`."""
