"""Detect DCS requests that failed because of a TLS certificate or other credentials."""

import re
from collections.abc import Iterable

from regnal.messages.cluster import StoreUnreachable
from regnal.messages.lease import LeaseUnconfirmed
from regnal.replay.evidence.evidence import MemberEvent
from regnal.replay.explain import symptoms
from regnal.replay.explain.symptoms import Symptom

_CERTIFICATE_ERROR = re.compile(r"certificate|\bSSL\b|\bTLS", re.IGNORECASE)


def find_credential_error(
    events: Iterable[MemberEvent[object]],
) -> Symptom | None:
    """Return a symptom for the first request that was denied, or whose error mentions a
    certificate or TLS. Return None if there is none.
    """
    for event in events:
        if not isinstance(event.content, LeaseUnconfirmed | StoreUnreachable):
            continue
        error = event.content.error
        is_certificate = _CERTIFICATE_ERROR.search(error)
        if is_certificate or event.content.is_denied:
            return symptoms.DcsFailure(
                error="certificate" if is_certificate else "rejected",
                facts={"member": event.member, "error": error},
                shown_by=(event,),
            )
    return None
