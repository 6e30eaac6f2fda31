"""Derive and compare the secret that PostgreSQL stores for a role's password."""

import base64
import hashlib
import hmac
import os
import re
import unicodedata

SCRAM_SECRET = re.compile(r"SCRAM-SHA-256\$(\d+):([^$]+)\$[^:]+:(.+)")

SCRAM_ITERATIONS = 4096
"""PostgreSQL's default."""


def scram_secret(password: str) -> str:
    """Return a secret (RFC 5803) for a password that SASLprep leaves unchanged or prohibits."""
    salt = os.urandom(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, SCRAM_ITERATIONS)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    encoded = (base64.b64encode(one).decode() for one in (salt, stored_key, server_key))
    return "SCRAM-SHA-256${}:{}${}:{}".format(SCRAM_ITERATIONS, *encoded)


def matches_secret(role: str, password: str, secret: str | None) -> bool:
    """Return True if `secret`, a value of `pg_authid.rolpassword`, was derived from `password`."""
    scram = SCRAM_SECRET.fullmatch(secret or "")
    if scram is None:
        digest = hashlib.md5((password + role).encode(), usedforsecurity=False)
        return secret == f"md5{digest.hexdigest()}"
    salt, server_key = base64.b64decode(scram[2]), base64.b64decode(scram[3])
    # PostgreSQL normalizes a password unless it contains characters that SASLprep prohibits.
    for form in {password, unicodedata.normalize("NFKC", password)}:
        salted = hashlib.pbkdf2_hmac("sha256", form.encode(), salt, int(scram[1]))
        if hmac.digest(salted, b"Server Key", "sha256") == server_key:
            return True
    return False
