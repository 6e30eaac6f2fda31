"""Derive the key that signs heartbeats from a configured secret."""

import hashlib

from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.tree import Document


def secret_option(document: Document) -> tuple[str, str] | None:
    """Return the section and name of the secret's option, or None if the DCS keeps the key."""
    dcs = selected_dcs(document)
    option = DCS_TYPES[dcs].secret_option if dcs else None
    return (dcs, option) if dcs and option else None


def configured_key(document: Document) -> bytes | None:
    """Return the key, or None if the DCS keeps it or no secret is configured. The secret defaults
    to the replication password.
    """
    if (path := secret_option(document)) is None:
        return None
    section, option = path
    replication = document["postgresql"]["authentication"].get("replication", {})
    secret = document[section].get(option) or replication.get("password")
    if not secret:
        return None  # Anyone could compute the key of an empty secret.
    text = f"{document['scope']}\n{secret}"
    return hashlib.blake2b(text.encode(), digest_size=32).digest()
