"""Tests of `regnalctl restore` that need no server."""
