"""Check the dates and the names in the member's certificate files."""

import ipaddress
import math
import ssl
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberRisk
from regnal.messages.frozen import frozen

WARNING_TIME: Seconds = 30 * 86400
WARNING_FRACTION = 0.25
"""Limit of the warning time as a part of the lifetime. Tools that issue short-lived certificates
renew them earlier than that.
"""

RENEWAL = "install a new certificate at the same path, and reload the member"


@frozen
class CertificateUse:
    file: Path
    host: str | None = None
    """The address that clients verify, or None if they verify none."""


def check_certificates(
    uses: Iterable[CertificateUse], now: float
) -> tuple[tuple[MemberRisk, ...], Seconds]:
    """Return the risks at the Unix time `now`, and the time until a validity begins or ends."""
    risks: list[MemberRisk] = []
    next_change = math.inf
    for use in dict.fromkeys(uses):
        try:
            # The public interface decodes only the certificates of peers and authorities.
            found = ssl._ssl._test_decode_cert(str(use.file))  # type: ignore[attr-defined]  # not in the stubs
        except OSError:
            continue  # Whatever loads the file reports that it is unusable.
        start = ssl.cert_time_to_seconds(found["notBefore"])
        end = ssl.cert_time_to_seconds(found["notAfter"])
        next_change = min([next_change, *(one for one in (start, end) if one > now)])
        risks += _check_dates(use.file, start, end, now)
        if use.host and not _names_host(found, use.host):
            risks.append(
                MemberRisk(
                    code="CERTIFICATE_NAME_MISSING",
                    text=f"its certificate {use.file} does not name its address {use.host}",
                    remedy="issue a certificate for that address, or correct connect_address",
                )
            )
    return tuple(dict.fromkeys(risks)), next_change - now


def _check_dates(
    file: Path, start: float, end: float, now: float
) -> Iterator[MemberRisk]:
    if now >= end:
        text = f"its certificate {file} expired on {_format_time(end)}"
        yield MemberRisk(code="CERTIFICATE_EXPIRED", text=text, remedy=RENEWAL)
    elif now < start:
        yield MemberRisk(
            code="CERTIFICATE_NOT_YET_VALID",
            text=f"its certificate {file} is not valid before {_format_time(start)}",
            remedy="check the clocks of this host and of the issuer",
        )
    elif end - now < min(WARNING_TIME, (end - start) * WARNING_FRACTION):
        text = f"its certificate {file} expires on {_format_time(end)}"
        yield MemberRisk(code="CERTIFICATE_EXPIRES", text=text, remedy=RENEWAL)


def _format_time(unix_time: float) -> str:
    return time.strftime("%Y-%m-%d at %H:%M UTC", time.gmtime(unix_time))


def _names_host(certificate: Mapping[str, Any], host: str) -> bool:
    """Return True if libpq or OpenSSL would accept the certificate for `host`."""
    alternatives = certificate.get("subjectAltName", ())
    names = [value for kind, value in alternatives if kind in ("DNS", "IP Address")]
    if all(kind != "DNS" for kind, _ in alternatives):
        subject = (pair for part in certificate.get("subject", ()) for pair in part)
        names += [value for key, value in subject if key == "commonName"]
    wanted = _normalize(host)
    accepted = (wanted, "*." + wanted.partition(".")[2])
    return any(_normalize(name) in accepted for name in names)


def _normalize(name: str) -> str:
    with suppress(ValueError):
        return str(ipaddress.ip_address(name.strip()))
    return name.lower().removesuffix(".")
