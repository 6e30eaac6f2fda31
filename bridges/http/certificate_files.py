"""Load certificate files, and detect changes to them."""

import hashlib
import ssl
from pathlib import Path

from regnal.bridges.http.options import ClientOptions
from regnal.bridges.tls_client import create_client_context


def member_context(options: ClientOptions) -> ssl.SSLContext:
    """Return a context for requests to members. Raise OSError on failure.

    A configured CA replaces the system's, which sign certificates for anyone.
    """
    context = create_client_context(str(options.cacert) if options.cacert else None)
    if options.certfile is not None:
        context.load_cert_chain(
            options.certfile, options.keyfile, options.keyfile_password or ""
        )
    return context


def hash_files(*files: Path | None) -> str:
    """Return a hash of the files' contents, which also detects in-place replacement."""
    digest = hashlib.sha256()
    for path in files:
        if path is not None:
            try:
                digest.update(path.read_bytes())
            except OSError as error:
                digest.update(str(error).encode())
        digest.update(b"\0")
    return digest.hexdigest()
