"""A certificate authority for tests, and server and client certificates for this machine."""

import datetime
import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

ADDRESSES = ("127.0.0.1", "10.99.0.1")
"""The IP addresses in the certificates. The second is for tests in a private network
namespace (`tests.servers.network`).
"""

DAY = datetime.timedelta(days=1)
SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


@dataclass(frozen=True)
class CertificateAuthority:
    """A certificate authority. Its own certificate is in the file `certificate`."""

    directory: Path
    key: ec.EllipticCurvePrivateKey
    certificate: Path
    name: x509.Name
    is_strict: bool = False
    """True if the certificates have the extensions of RFC 5280, which Patroni needs and Regnal does not."""

    def issue(
        self,
        name: str,
        password: str | None = None,
        *,
        with_common_name: bool = True,
        is_expired: bool = False,
        addresses: Sequence[str] = ADDRESSES,
    ) -> tuple[Path, Path]:
        """Issue a certificate for `name`, and return its file and its key file.

        Issuing it again overwrites the same files.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        field = NameOID.COMMON_NAME if with_common_name else NameOID.ORGANIZATION_NAME
        subject = x509.Name([x509.NameAttribute(field, name)])
        names = [x509.IPAddress(ipaddress.ip_address(one)) for one in addresses]
        builder = _builder(subject, self.name, key, is_expired).add_extension(
            x509.SubjectAlternativeName(names), critical=False
        )
        if self.is_strict:
            issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(
                self.key.public_key()
            )
            builder = builder.add_extension(issuer, critical=False)
        certificate = builder.sign(self.key, hashes.SHA256())
        certfile = self.directory / f"{name}.crt"
        keyfile = self.directory / f"{name}.key"
        certfile.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
        keyfile.write_bytes(_serialize_key(key, password))
        return certfile, keyfile


def create_ca(
    directory: Path, name: str = "authority", *, is_strict: bool = False
) -> CertificateAuthority:
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = _builder(subject, subject, key).add_extension(
        x509.BasicConstraints(ca=True, path_length=None), critical=True
    )
    if is_strict:
        identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        builder = builder.add_extension(identifier, critical=False)
        builder = builder.add_extension(SIGNS_CERTIFICATES, critical=True)
    certificate = builder.sign(key, hashes.SHA256())
    path = directory / f"{name}.crt"
    path.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    return CertificateAuthority(directory, key, path, subject, is_strict)


class Certificates(NamedTuple):
    ca: Path
    server: tuple[Path, Path]
    client: tuple[Path, Path]


def make_certificates(
    folder: Path, *, is_strict: bool = False, **properties
) -> Certificates:
    """Create a CA in this existing directory, and `issue` two certificates with `properties`."""
    ca = create_ca(folder, is_strict=is_strict)
    pairs = (ca.issue(name, **properties) for name in ("server", "client"))
    return Certificates(ca.certificate, *pairs)


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    is_expired: bool = False,
) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    if is_expired:
        now -= 2 * DAY
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))
        .not_valid_after(now + DAY)
    )


def _serialize_key(key: ec.EllipticCurvePrivateKey, password: str | None) -> bytes:
    encryption: serialization.KeySerializationEncryption
    encryption = serialization.NoEncryption()
    if password is not None:
        encryption = serialization.BestAvailableEncryption(password.encode())
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption
    )
