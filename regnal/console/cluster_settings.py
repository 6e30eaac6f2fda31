"""Derive a cluster's settings from its dynamic configuration alone."""

from functools import lru_cache

from regnal.configuration.dynamic import check_dynamic
from regnal.configuration.merge import merge
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.settings import make_settings
from regnal.messages.base import JsonText
from regnal.messages.cluster import ClusterView
from regnal.messages.settings import CitusGroup, Settings

_PLACEHOLDER_ADDRESS = {"listen": "localhost:1"}


@lru_cache(maxsize=256)
def cluster_settings(
    scope: str, config: JsonText | None, group: int | None = None
) -> Settings:
    """Return the settings of a nameless member that sets no local option.

    Raise ConfigurationError if `config` is not a JSON object.
    """
    local = {
        "name": "",
        "scope": scope,
        "restapi": _PLACEHOLDER_ADDRESS,
        "postgresql": _PLACEHOLDER_ADDRESS,
        # `takeover_after` needs a DCS. The `sync` key shows whether the real one supports it.
        "etcd3": {"hosts": ["localhost:1"]},
    }
    dynamic = check_dynamic(config or "{}").document
    settings, _ = make_settings(merge(dynamic, local), "{}", "{}")
    if group is not None:
        settings = settings.model_copy(
            update={"citus": CitusGroup(group=group, database="")}
        )
    return settings


def judged_settings(view: ClusterView, fallback: Settings) -> Settings:
    """Return the settings by which every view judges the cluster, free of local options such as
    `fencing.lease`. `fallback` applies if the `config` key is missing or invalid.
    """
    if view.config is None:
        return fallback
    group = fallback.citus.group if fallback.citus else None
    try:
        return cluster_settings(fallback.scope, view.config, group)
    except ConfigurationError:
        return fallback
