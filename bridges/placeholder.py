"""The value that stands for a missing one in a generated or documented configuration."""

PLACEHOLDER = "#FIXME"
"""It is public, so it must never serve as a secret."""
