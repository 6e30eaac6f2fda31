"""`regnal certificates`: create a certificate authority (CA) for a cluster, and a
certificate for each host.

Each host's files are in one archive, `HOST.tar`. When root extracts it, the files get
the owners and permissions that PostgreSQL, etcd and the daemon require. The certificate
and its key share one file, so a renewal cannot leave a mismatched pair.
"""

import contextlib
import ipaddress
import re
import secrets
import subprocess
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from io import BytesIO
from pathlib import Path
from typing import NamedTuple

import click

from regnal.bridges.host.files import path_exists
from regnal.journal.paths import replace_file

HELP = """\
Create TLS certificates with which the hosts of a cluster authenticate each other.

The first run also creates a certificate authority (CA). Each certificate is valid for the
name HOST, for each ADDRESS (an IP address or another DNS name), and for localhost.

\b
Examples:
  regnal certificates pg1=10.0.0.11 pg2=10.0.0.12 pg3=10.0.0.13
  regnal certificates pg4=10.0.0.14,pg4.example.com    add a host, with the same CA
  regnal certificates --renew                          renew all host certificates
  regnal certificates --renew pg1=10.0.0.21            change a host's address
"""

NEXT_STEPS = """
Copy each archive to its host, and run there as root:  tar -xf HOST.tar -C /etc/regnal
Keep {directory} on a machine outside the cluster, and back it up.
Its authority.key grants access to the cluster and is required to renew certificates."""

CA_VALIDITY_DAYS = 20 * 365
LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")
"""Names that every certificate includes, so that local clients can connect."""

OPENSSL_CONFIGURATION = """\
[req]
prompt = no
distinguished_name = subject
[subject]
CN = {subject}
[authority]
basicConstraints = critical, CA:TRUE, pathlen:0
keyUsage = critical, keyCertSign, cRLSign
subjectKeyIdentifier = hash
[host]
basicConstraints = critical, CA:FALSE
keyUsage = critical, digitalSignature
extendedKeyUsage = serverAuth, clientAuth
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid
subjectAltName = {names}
"""
"""The OpenSSL configuration, which is used instead of the system's."""

NEW_KEY_OPTIONS = (
    *("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"),
    *("-keyout", "-"),  # printed before the request or certificate
)

OWNERS = {"host.pem": "postgres", "etcd.pem": "etcd"}
"""The owner of each copy of the host's key and certificate. There are two copies,
because each server requires a key that only its own user can read.
"""

_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]{0,61}[A-Za-z0-9])?")
_SUBJECT_ALT_NAME = re.compile(r"(?:DNS|IP Address):([^,\s]+)")


class CertificateHost(NamedTuple):
    name: str
    names: tuple[str, ...]
    """All DNS names and IP addresses for which the certificate is valid."""


@click.command("certificates", help=HELP)
@click.argument("hosts", nargs=-1, metavar="[HOST[=ADDRESS,...]]...")
@click.option(
    "--renew", is_flag=True, help="Renew the certificate of each HOST, or of all hosts."
)
@click.option(
    "--directory",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path("certificates"),
    show_default=True,
    help="Directory that holds the CA and the archives. It is created if necessary.",
)
@click.option(
    "--days",
    type=click.IntRange(1, CA_VALIDITY_DAYS),
    default=730,
    show_default=True,
    help="Validity period of the host certificates, in days.",
)
def certificates_command(
    hosts: tuple[str, ...], renew: bool, directory: Path, days: int
) -> None:
    try:
        selected = (_hosts_to_renew if renew else _hosts_to_create)(directory, hosts)
        ca = _CertificateAuthority(directory, may_create=not renew)
        for host in selected:
            pem = ca.issue(host, days)
            replace_file(
                _archive_path(directory, host), _build_archive(ca.certificate, pem)
            )
    except OSError as error:
        location = error.filename or directory
        raise click.ClickException(f"{location}: {error.strerror}") from error
    end = datetime.now(UTC) + timedelta(days=days)
    for host in selected:
        names = ", ".join(name for name in host.names if name not in LOCAL_NAMES)
        click.echo(
            f"{_archive_path(directory, host)}: for {names}; until {end:%Y-%m-%d}"
        )
    click.echo(NEXT_STEPS.format(directory=directory.absolute()))


def _hosts_to_create(
    directory: Path, arguments: Iterable[str]
) -> tuple[CertificateHost, ...]:
    hosts = tuple(map(_parse_host, arguments))
    names = [host.name for host in hosts]
    if not hosts:
        raise click.UsageError("Specify at least one host, such as pg1=10.0.0.11.")
    for host in hosts:
        if names.count(host.name) > 1:
            raise click.UsageError(f"{host.name} is specified more than once.")
        if _exists(_archive_path(directory, host)):
            raise click.ClickException(
                f"{_archive_path(directory, host)} already exists, and nothing was changed; "
                f"`--renew {host.name}` replaces it"
            )
    return hosts


def _exists(path: Path) -> bool:
    """Return True if the path exists. A symbolic link to an unmounted volume counts as
    existing. Raise OSError if this cannot be determined.
    """
    return path_exists(path) or path.is_symlink()


def _parse_host(argument: str) -> CertificateHost:
    """Parse an argument such as `pg1=10.0.0.11,pg1.example.com`."""
    name, _, others = argument.partition("=")
    names = (name, *filter(None, others.split(",")))
    for one in names:
        if not _is_address(one) and not _NAME.fullmatch(one):
            raise click.UsageError(
                f"{one!r} is neither a host name nor an IP address; "
                "use the form pg1=10.0.0.11, without a port."
            )
    return CertificateHost(name, tuple(dict.fromkeys(names + LOCAL_NAMES)))


def _is_address(text: str) -> bool:
    try:
        return "%" not in text and bool(ipaddress.ip_address(text))
    except ValueError:
        return False


def _hosts_to_renew(
    directory: Path, arguments: Iterable[str]
) -> tuple[CertificateHost, ...]:
    names = tuple(arguments) or sorted(path.stem for path in directory.glob("*.tar"))
    if not names:
        raise click.ClickException(f"{directory} has no certificates to renew")
    return tuple(_host_to_renew(directory, argument) for argument in names)


def _host_to_renew(directory: Path, argument: str) -> CertificateHost:
    """Return an existing host with the given addresses, or else with its present ones."""
    name, _, addresses = argument.partition("=")
    present = CertificateHost(name, _read_alt_names(directory / f"{name}.tar"))
    return _parse_host(argument) if addresses else present


def _read_alt_names(archive: Path) -> tuple[str, ...]:
    """Return the subject alternative names of the certificate in a host's archive."""
    try:
        with tarfile.open(archive) as tar:
            pem = tar.extractfile("tls/host.pem")
            assert pem is not None
            text = _openssl(
                "x509", "-noout", "-ext", "subjectAltName", stdin=pem.read()
            )
    except (tarfile.TarError, KeyError) as error:
        raise click.ClickException(
            f"{archive} was not created by this command"
        ) from error
    return tuple(
        str(ipaddress.ip_address(name)) if _is_address(name) else name
        for name in _SUBJECT_ALT_NAME.findall(text.decode())
    )


class _CertificateAuthority:
    """The cluster's certificate authority, stored as `authority.key` and
    `authority.crt`.
    """

    def __init__(self, directory: Path, *, may_create: bool) -> None:
        self._key, self._crt = directory / "authority.key", directory / "authority.crt"
        missing = [file for file in (self._key, self._crt) if not _exists(file)]
        if may_create and len(missing) == 2:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._create()
        elif missing:
            raise click.ClickException(
                f"{missing[0]} is missing: restore it from your backup"
            )
        self.certificate = self._crt.read_bytes()

    def issue(self, host: CertificateHost, days: int) -> bytes:
        """Return a new private key and its signed certificate, in PEM format."""
        with _openssl_configuration(host.name, host.names) as file:
            output = _openssl("req", "-new", "-config", file, *NEW_KEY_OPTIONS)
            signed = _openssl(
                *("x509", "-req", "-CA", str(self._crt), "-CAkey", str(self._key)),
                *("-set_serial", f"0x{secrets.token_hex(16)}", "-days", str(days)),
                *("-extfile", file, "-extensions", "host"),
                stdin=output,
            )
        return output.partition(b"-----BEGIN CERTIFICATE REQUEST")[0] + signed

    def _create(self) -> None:
        with _openssl_configuration("Regnal", LOCAL_NAMES) as file:
            output = _openssl(
                *("req", "-new", "-x509", "-config", file, *NEW_KEY_OPTIONS),
                *("-extensions", "authority", "-days", str(CA_VALIDITY_DAYS)),
            )
        key, marker, rest = output.partition(b"-----BEGIN CERTIFICATE")
        replace_file(self._key, key)
        replace_file(self._crt, marker + rest)
        self._crt.chmod(0o644)  # public: clients need it too


@contextlib.contextmanager
def _openssl_configuration(subject: str, names: Iterable[str]) -> Iterator[str]:
    """Yield the path of a temporary OpenSSL configuration file."""
    alt_names = (f"{'IP' if _is_address(name) else 'DNS'}:{name}" for name in names)
    with tempfile.NamedTemporaryFile("w", suffix=".cnf") as file:
        file.write(
            OPENSSL_CONFIGURATION.format(subject=subject, names=", ".join(alt_names))
        )
        file.flush()
        yield file.name


def _openssl(*arguments: str, stdin: bytes = b"") -> bytes:
    """Run `openssl` and return its standard output. Raise ClickException if it fails."""
    try:
        result = subprocess.run(
            ["openssl", *arguments],
            input=stdin,
            capture_output=True,
            check=False,
            timeout=60,
        )
    except FileNotFoundError as error:
        raise click.ClickException(
            "openssl is not installed; install it, for example with apt-get install openssl"
        ) from error
    if result.returncode:
        reason = " ".join(result.stderr.decode(errors="replace").split())
        raise click.ClickException(f"openssl {arguments[0]}: {reason}")
    return result.stdout


def _archive_path(directory: Path, host: CertificateHost) -> Path:
    return directory / f"{host.name}.tar"


def _build_archive(ca: bytes, pem: bytes) -> bytes:
    """Return a tar archive of the `tls` directory that belongs in `/etc/regnal`."""
    buffer = BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        _add(tar, "tls", "root", 0o755, None)
        _add(tar, "tls/authority.crt", "root", 0o644, ca)
        for name, owner in OWNERS.items():
            _add(tar, f"tls/{name}", owner, 0o600, pem)
    return buffer.getvalue()


def _add(
    tar: tarfile.TarFile, name: str, owner: str, mode: int, content: bytes | None
) -> None:
    """Add a file, or a directory if `content` is None. The owner is stored by name,
    because numeric IDs differ between hosts.
    """
    entry = tarfile.TarInfo(name)
    entry.type = tarfile.DIRTYPE if content is None else tarfile.REGTYPE
    entry.size = len(content or b"")
    entry.mode, entry.uname, entry.gname = mode, owner, owner
    entry.mtime = int(datetime.now(UTC).timestamp())
    tar.addfile(entry, BytesIO(content or b""))
