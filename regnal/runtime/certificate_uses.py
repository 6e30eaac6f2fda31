"""Find the daemon's own certificates in the configuration, for the periodic checks."""

from regnal.bridges.checks.certificates import CertificateUse
from regnal.configuration.source import EffectiveConfiguration
from regnal.runtime.client_options import absolute_path, dcs_options
from regnal.runtime.options import rest_options


def certificate_uses(effective: EffectiveConfiguration) -> tuple[CertificateUse, ...]:
    """Return the certificates of the REST API, of its client and of the DCS client."""
    rest, ctl = rest_options(effective), effective.document.get("ctl", {})
    files = (ctl.get("certfile"), dcs_options(effective).options.get("cert"))
    uses = [CertificateUse(absolute_path(file)) for file in files if file]
    if rest.tls is not None:
        host = None if ctl.get("insecure") else rest.connect_host
        uses.append(CertificateUse(rest.tls.certfile, host))
    return tuple(uses)
