"""The data behind the web console of a daemon, an observer and `regnalctl ui`."""
