"""Secrets never reach the journal.

Everything that leaves the host (bundles, `GET /journal`, the stream, reports) is
derived from journal lines, so it contains no secrets either.
"""

import json
from pathlib import Path
from typing import Any

import pytest

from regnal.journal.encoding import mask_secrets
from regnal.messages.base import Message
from regnal.messages.masking import SecretMask
from regnal.messages.requests import Caller, ConfigPatchRequested
from regnal.messages.settings import ApplyDynamicConfiguration, ConfigurationApplied
from tests.actors.builders import cluster_observed
from tests.journal.builders import Member, records
from tests.regnal.configuration.builders import load_config
from tests.regnal.configuration.secret_config import config_with_secrets

CANARY = "c4nary"

DYNAMIC = {
    "ttl": 30,
    "standby_cluster": {
        "host": "10.0.0.9",
        "primary_conninfo": f"host=h password={CANARY}",
    },
    "postgresql": {
        "authentication": {"replication": {"username": "r", "password": CANARY}},
        "parameters": {
            "archive_command": f"AWS_SECRET_ACCESS_KEY={CANARY} PGPASSWORD='{CANARY}' x",
            "primary_conninfo": f"postgres://r:{CANARY}@10.0.0.9/db",
            "some.token": CANARY,
            "restore_command": f"fetch --password {CANARY} %f",
        },
        "pg_hba": ["host all all 0.0.0.0/0 scram-sha-256"],
        "recovery_conf": {"primary_conninfo": f"user=x password = '{CANARY} y'"},
    },
    "secrets": {"deep": [CANARY, {"deeper": CANARY}]},
}
TEXTS = (json.dumps(DYNAMIC), json.dumps(DYNAMIC, indent=2), json.dumps([DYNAMIC]))


def messages_with(text: str) -> tuple[Message, ...]:
    caller = Caller(address="10.0.0.1", username=None, user_agent=None)
    observed = cluster_observed("pg1", "pg2")
    return (
        observed.model_copy(
            update={"view": observed.view.model_copy(update={"config": text})}
        ),
        ApplyDynamicConfiguration(document=text),
        ConfigPatchRequested(request="r", caller=caller, document=text),
    )


@pytest.mark.parametrize("text", TEXTS)
def test_no_message_writes_a_secret_to_the_journal(tmp_path: Path, text: str) -> None:
    effective = load_config(config_with_secrets(CANARY), directory=tmp_path)
    applied = ConfigurationApplied(
        settings=effective.settings.model_copy(update={"bootstrap_config": text}),
        document=effective.masked,
        postgres_changed=True,
        dynamic=text,
    )
    member = Member(tmp_path / "journal").open()
    for message in (*messages_with(text), applied):
        assert CANARY in message.model_dump_json(), "the input must contain the secret"
        member.deliver(message)
    member.ledger.rotate("asked")
    member.ledger.close()
    data_by_type: dict[str, Any] = {
        str(r.fields.get("type")): r.fields.get("data")
        for r in records(member.directory)
    }
    masked = data_by_type["apply_dynamic_configuration"]["document"]
    assert data_by_type["cluster_observed"]["view"]["config"] == masked, (
        "replay compares them"
    )
    assert data_by_type["configuration_applied"]["dynamic"] == masked
    written = b"".join(path.read_bytes() for path in (tmp_path / "journal").iterdir())
    assert b"cluster_observed" in written
    assert CANARY.encode() not in written


@pytest.mark.parametrize("text", TEXTS)
def test_masking_changes_only_secrets(text: str) -> None:
    mask = SecretMask(b"key")
    shown = mask.mask_text(text)
    found = json.loads(shown)
    found = found[0] if isinstance(found, list) else found
    assert CANARY not in shown
    assert found["ttl"] == 30
    assert found["postgresql"]["pg_hba"] == DYNAMIC["postgresql"]["pg_hba"]  # type: ignore[index]
    assert mask.mask_text(shown) == shown, "a mask is not masked again"


@pytest.mark.slow
def test_too_deeply_nested_document_is_masked_entirely() -> None:
    """Invariant 8: any client with write access to the DCS can store such a document."""
    text = '{"password":' * 50_000 + f'"{CANARY}"' + "}" * 50_000
    assert CANARY not in SecretMask(b"key").mask_text(text)


def test_a_document_without_secrets_keeps_its_bytes() -> None:
    text = b'{"data":{"config":"{ \\"ttl\\" : 30,\\n \\"tokens\\": 5 }"}}'
    assert mask_secrets(text) == text


def test_a_mask_shows_when_its_secret_changed_and_nothing_else() -> None:
    def shown(secret: str, key: bytes = b"key") -> str:
        return SecretMask(key).mask_text(json.dumps({"password": secret}))

    assert shown("one") == shown("one")
    assert shown("one") != shown("two")
    assert shown("one") != shown("one", b"another process")
    assert len(shown("a much longer secret")) == len(shown("one"))


def test_error_text_without_secret_is_unchanged() -> None:
    text = 'FATAL: password authentication failed for user "x" (token expired)'
    assert SecretMask(b"key").mask_text(text) == text
