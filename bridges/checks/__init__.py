"""The checks that each member runs every few minutes (docs/checks.md)."""
