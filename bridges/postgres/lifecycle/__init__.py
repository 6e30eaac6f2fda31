"""Configure, start, stop and recover the local server."""
