"""A test CA, with server and client certificates for this machine."""

import datetime
import ipaddress
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.bridges.http.certificates import SIGNS_CERTIFICATES


class Certificates(NamedTuple):
    ca: Path
    server: tuple[Path, Path]
    client: tuple[Path, Path]


ADDRESSES = ("127.0.0.1", "10.99.0.1")
"""The IP addresses in the certificates. The second is for tests in a private network
namespace (`tests.servers.network`).
"""


def make_certificates(
    folder: Path,
    with_common_name: bool = True,
    *,
    is_expired: bool = False,
    is_strict: bool = False,
    addresses: Sequence[str] = ADDRESSES,
) -> Certificates:
    """Create the certificates in this existing directory.

    `is_strict` gives the CA a key usage, which Patroni needs and Regnal does not.
    """
    ca_key = ec.generate_private_key(ec.SECP256R1())
    ca = _certificate("authority", ca_key, None, None, is_strict=is_strict)
    (folder / "ca.pem").write_bytes(_pem(ca))
    pairs = []
    for name in ("server", "client"):
        key = ec.generate_private_key(ec.SECP256R1())
        signed = _certificate(
            name,
            key,
            ca,
            ca_key,
            with_common_name,
            is_expired=is_expired,
            addresses=addresses,
        )
        (folder / f"{name}.pem").write_bytes(_pem(signed))
        (folder / f"{name}.key").write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )
        pairs.append((folder / f"{name}.pem", folder / f"{name}.key"))
    return Certificates(folder / "ca.pem", *pairs)


def _certificate(
    name: str,
    key: ec.EllipticCurvePrivateKey,
    issuer: x509.Certificate | None,
    issuer_key: ec.EllipticCurvePrivateKey | None,
    with_common_name: bool = True,
    *,
    is_expired: bool = False,
    is_strict: bool = False,
    addresses: Sequence[str] = ADDRESSES,
) -> x509.Certificate:
    field = NameOID.COMMON_NAME if with_common_name else NameOID.ORGANIZATION_NAME
    subject = x509.Name([x509.NameAttribute(field, name)])
    now = datetime.datetime.now(datetime.UTC)
    if is_expired:
        now -= datetime.timedelta(days=2)
    names = [x509.IPAddress(ipaddress.ip_address(address)) for address in addresses]
    signer = issuer_key or key
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))
        .not_valid_after(now + datetime.timedelta(days=1))
        .add_extension(x509.BasicConstraints(issuer is None, None), critical=True)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False
        )
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()),
            critical=False,
        )
    )
    if is_strict:
        builder = builder.add_extension(SIGNS_CERTIFICATES, critical=True)
    return builder.sign(signer, hashes.SHA256())


def _pem(signed: x509.Certificate) -> bytes:
    return signed.public_bytes(serialization.Encoding.PEM)
