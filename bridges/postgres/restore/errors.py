"""Exceptions that end a step of a restore."""


class RestoreError(Exception):
    """A step was refused or has failed. The message gives the cause and the remedy."""


class IncompleteWal(RestoreError):
    """Replay has ended before WAL that is known to exist."""


class VolumeFull(RestoreError):
    """The restore has reached the space that is reserved for the running cluster."""


class DatabaseDropped(RestoreError):
    """Recovery has replayed the beginning of a DROP DATABASE. The server keeps running."""


class UnsuitableBackup(Exception):
    """The target cannot be reached from this backup, but an older one may work."""
