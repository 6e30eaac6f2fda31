"""The lines about sites below the table of `list`."""

from collections.abc import Iterator

from regnal.configuration.problems import ConfigurationError
from regnal.messages.cluster import ClusterView
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.console.cluster_settings import cluster_settings
from regnal.runtime.console.shared_hosts import ensemble_hosts
from regnal.runtime.console.site_report import published_site_losses, site_warnings


def describe_sites(view: ClusterView, dcs: DCSOptions) -> Iterator[str]:
    try:
        settings = cluster_settings(dcs.scope, view.config)
    except ConfigurationError:
        return
    for warning in site_warnings(view, settings):
        yield f"Sites: {warning.text}"
    for loss in published_site_losses(
        view, settings, settings.ttl, ensemble_hosts(dcs)
    ):
        yield f"If {loss.site} is lost: {loss.outcome}"
