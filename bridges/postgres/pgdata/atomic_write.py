"""Replace files atomically, so that a reader sees either the old or the new content."""

import contextlib
import hashlib
import logging
import os
import stat
import tempfile
from pathlib import Path

OWNER_ONLY = 0o600

logger = logging.getLogger(__name__)


def replace_file(path: Path, text: str, mode: int) -> bool:
    """Atomically give a file this text and mode. Return False if it already had them.

    The new file never has wider permissions, and is synced to disk before it is renamed
    into place. For a symbolic link, the target is replaced. Raises OSError.
    """
    content = text.encode(errors="surrogateescape")
    if _has_content_and_mode(path, content, mode):
        return False
    path = path.resolve()
    descriptor, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    temporary = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            os.fchmod(file.fileno(), mode)
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    except BaseException:
        with contextlib.suppress(OSError):
            temporary.unlink()
        raise
    sync_directory(path.parent)
    return True


def save_original(
    path: Path, mode: int, *, unless_starts_with: str | None = None
) -> Path | None:
    """Copy a file that is about to be overwritten to `<name>.saved-<checksum>`.

    Return the copy, or None if the file is missing, is empty, or starts with the header of
    a generated file. Raises OSError if the file cannot be read or copied; the caller must
    then leave it unchanged.
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return None
    text = content.decode(errors="surrogateescape")
    if not text.strip() or (unless_starts_with and text.startswith(unless_starts_with)):
        return None
    checksum = hashlib.sha256(content).hexdigest()[:8]
    copy = path.with_name(f"{path.name}.saved-{checksum}")
    if replace_file(copy, text, mode):
        logger.info("Saved the previous contents of %s as %s.", path, copy.name)
    return copy


def remove_file(path: Path) -> bool:
    """Remove a file durably. Return False if it did not exist. Raises OSError."""
    try:
        path.unlink()
    except FileNotFoundError:
        return False
    sync_directory(path.parent)
    return True


def sync_directory(directory: Path) -> None:
    """Flush a directory's entries to disk."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _has_content_and_mode(path: Path, content: bytes, mode: int) -> bool:
    try:
        with path.open("rb") as file:
            if stat.S_IMODE(os.fstat(file.fileno()).st_mode) != mode:
                return False
            return file.read() == content
    except FileNotFoundError:
        return False
