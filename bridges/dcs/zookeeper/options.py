"""Parse the `zookeeper` section."""

import importlib.util
import ssl
from collections.abc import Mapping
from typing import Any

from kazoo.security import ACL, Id, Permissions

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.dcs.options import DCSSection
from regnal.bridges.dcs.zookeeper.settings import (
    ZOOKEEPER_PORT,
    ZooKeeperSettings,
    parse_server,
)
from regnal.bridges.extras import install_command
from regnal.bridges.tls_client import create_client_context
from regnal.bridges.tls_reload import ReloadingContext, TlsSource

PERMISSIONS = ("CREATE", "READ", "WRITE", "DELETE", "ADMIN", "ALL")

ACL_SCHEMES = ("x509", "digest", "sasl", "ip", "world", "auth")
"""The schemes that may precede a principal in `set_acls`. The first is the default."""


def zookeeper_settings(options: Mapping[str, Any]) -> ZooKeeperSettings:
    """Parse the section. Raise DCSMisconfigured if it is invalid."""
    section = DCSSection("zookeeper", options)
    hosts = section.texts("hosts")
    if not hosts:
        raise DCSMisconfigured(
            "zookeeper.hosts: is not set: list the ZooKeeper servers as [host:port]"
        )
    if "://" in hosts[-1]:
        raise section.invalid("hosts", hosts[-1], "expected host or host:port")
    # As in kazoo, the last host may end with a chroot path.
    last, slash, root = hosts[-1].partition("/")
    hosts = (*hosts[:-1], last) if last else hosts[:-1]
    auth = _secret_mapping(section, options, "auth_data")
    return ZooKeeperSettings(
        section="zookeeper",
        servers=tuple(parse_server(section, host, ZOOKEEPER_PORT) for host in hosts),
        root=f"/{root.strip('/')}" if slash and root.strip("/") else "",
        tls=_tls(section) if section.flag("use_ssl") else None,
        acl=_acl(section, options),
        auth=tuple(each for each in auth if each[0] != "sasl"),
        sasl=next((_sasl(text) for scheme, text in auth if scheme == "sasl"), None),
    )


def _tls(section: DCSSection) -> ReloadingContext:
    files = tuple(map(section.text, ("cacert", "cert", "key")))
    read = TlsSource(lambda: _read_tls(section), files, DCSMisconfigured)
    return ReloadingContext(read)


def _read_tls(section: DCSSection) -> ssl.SSLContext:
    """Build the TLS context. Host names are not verified, because an ensemble often
    shares one certificate.
    """
    cacert, cert = section.text("cacert"), section.text("cert")
    try:
        context = create_client_context(cacert)
    except OSError as error:
        raise section.invalid("cacert", cacert, str(error)) from error
    context.check_hostname = False
    if not section.flag("verify", default=True):
        context.verify_mode = ssl.CERT_NONE
    if cert:
        # Always pass a password, or OpenSSL would prompt for one on the terminal.
        password = section.secret("key_password") or ""
        try:
            context.load_cert_chain(cert, section.text("key"), password)
        except OSError as error:
            remedy = f"{error}; see zookeeper.key and zookeeper.key_password as well"
            raise section.invalid("cert", cert, remedy) from error
    return context


def _acl(section: DCSSection, options: Mapping[str, Any]) -> tuple[ACL, ...] | None:
    """Parse `set_acls`, which has the form `{principal: [permission, ...]}`. A principal
    may begin with a scheme and a colon.
    """
    configured = options.get("set_acls")
    if not configured:
        return None
    if not isinstance(configured, Mapping):
        raise section.invalid(
            "set_acls", configured, "expected {principal: [permission]}"
        )
    entries = []
    for principal, names in configured.items():
        listed = DCSSection(f"{section.name}.set_acls", {str(principal): names})
        permissions = 0
        for name in listed.texts(str(principal)):
            if name.upper() not in PERMISSIONS:
                expected = f"expected {', '.join(PERMISSIONS)}"
                raise listed.invalid(str(principal), name, expected)
            permissions |= getattr(Permissions, name.upper())
        entries.append(ACL(permissions, _identity(str(principal))))
    return tuple(entries)


def _identity(principal: str) -> Id:
    scheme, colon, name = principal.partition(":")
    if colon and scheme in ACL_SCHEMES:
        return Id(scheme, name)
    return Id(ACL_SCHEMES[0], principal)


def _secret_mapping(
    section: DCSSection, options: Mapping[str, Any], option: str
) -> tuple[tuple[str, str], ...]:
    """Parse a mapping of secrets. Error messages never include its values."""
    value = options.get(option)
    if not value:
        return ()
    if not isinstance(value, Mapping):
        raise DCSMisconfigured(
            f"{section.name}.{option}: expected {{scheme: credential}}"
        )
    return tuple((str(name), str(text)) for name, text in value.items())


def _sasl(credential: str) -> Mapping[str, str]:
    username, colon, password = credential.partition(":")
    if not colon:
        raise DCSMisconfigured("zookeeper.auth_data.sasl: expected user:password")
    if importlib.util.find_spec("puresasl") is None:
        raise DCSMisconfigured(
            "zookeeper.auth_data.sasl: the Python package puresasl is not installed: "
            f"{install_command('zookeeper')}"
        )
    return {"mechanism": "DIGEST-MD5", "username": username, "password": password}
