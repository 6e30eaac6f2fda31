"""Describe what the loss of each site would cause, for `list`, `doctor` and the console."""

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from regnal.actors.shared.cross_site import (
    REMOTE_MODES,
    effective_mode,
)
from regnal.actors.shared.failover_forecast import (
    UNCONFIRMED_COMMIT_LEVELS,
    SiteForecast,
    are_commits_remote,
    forecast_sites,
    settings_as_leader,
)
from regnal.actors.shared.sites import known_sites
from regnal.configuration.dynamic import check_dynamic
from regnal.configuration.problems import ConfigurationError
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.settings import Settings
from regnal.verdict.dcs_layout import members_with, reported_servers
from regnal.verdict.model import DCS_UNKNOWN, Verdict
from regnal.verdict.published import published_statuses

SITES = "SITES"
"""The code of the findings that `site_warnings` gives."""

_OPTION = "synchronous_cross_site"

_DCS_OUTCOMES = {
    True: "the DCS keeps its majority",
    False: "the DCS loses its majority",
    None: DCS_UNKNOWN,
}


class SiteLoss(NamedTuple):
    site: str
    outcome: str
    is_harmful: bool
    """True if commits may be lost, or writes are not expected to return by themselves."""


class SiteWarning(NamedTuple):
    text: str
    remedy: str


def site_losses(
    view: ClusterView, settings: Settings, verdict: Verdict
) -> Iterator[SiteLoss]:
    """Yield the outcome for each site."""
    dcs = reported_servers(view)
    servers = [
        members_with(one, view) if one.works else None
        for one in (dcs.servers if dcs else ())
    ]
    for one in forecast_sites(view, settings, published_statuses(view), servers):
        outage = _describe_outage(one, settings, verdict)
        parts = [outage or _describe_downtime(one, settings.ttl)]
        may_lose = not (one.keeps_commits or settings.is_standby_cluster)
        parts.append("data loss possible" if may_lose else "no data loss expected")
        parts.append(_DCS_OUTCOMES[one.keeps_dcs])
        yield SiteLoss(one.site, "; ".join(parts), may_lose or outage is not None)


def _describe_outage(
    forecast: SiteForecast, settings: Settings, verdict: Verdict
) -> str | None:
    """Return the outage that lasts until the site returns or an operator acts, if any."""
    failover, lacks_dcs = forecast.failover, forecast.keeps_dcs is False
    # The leader's host is lost with its site.
    obstacle = verdict.leader_loss and verdict.leader_loss.obstacle
    if failover is not None and (lacks_dcs or obstacle or failover.successor is None):
        return "no automatic failover"
    if lacks_dcs and not settings.paused:
        return "the leader is demoted"
    if forecast.blocks_commits:
        return "commits block (synchronous_mode_strict)"
    return None


def _describe_downtime(forecast: SiteForecast, lease: Seconds) -> str:
    if forecast.failover is None:
        if forecast.delays_commits:
            return "commits pause until the leader drops its standbys there"
        return "no downtime"
    if after := forecast.failover.takeover_after:
        return f"failover after about {after:g} s"
    return f"failover after up to {lease:g} s"


def site_warnings(view: ClusterView, settings: Settings) -> Iterator[SiteWarning]:
    """Yield the reasons why commits can stay in one site, or the option does not apply."""
    mode, leader = settings.synchronous_cross_site, view.leader_member
    has_sites = len(known_sites(view)) > 1
    if settings.is_standby_cluster or (mode == "any" and not has_sites):
        return
    with suppress(ConfigurationError):
        for problem in check_dynamic(view.config or "{}").problems:
            if problem.path == _OPTION:
                text = f"{_OPTION} has an unknown value; each member logs the one in effect"
                yield SiteWarning(text, problem.remedy)
    if mode != "any" and not settings.is_synchronous:
        text = f"{_OPTION} has no effect without synchronous_mode"
        yield SiteWarning(text, "regnalctl edit-config -s synchronous_mode=quorum")
    for member in view.members:
        yield from _member_warnings(member, member == leader, settings)
    if leader is None or not leader.site or are_commits_remote(view, settings):
        return
    text = f"commits can stay in {leader.site} and be lost with it"
    if settings.synchronous_commit in UNCONFIRMED_COMMIT_LEVELS:
        yield SiteWarning(text, "regnalctl edit-config -p synchronous_commit=on")
    elif effective_mode(settings_as_leader(leader, settings)) in REMOTE_MODES:
        yield SiteWarning(
            _describe_fallback(view, settings, leader.site),
            "start or add a standby at another site; after a change of leader or "
            "standbys, check again in a few seconds",
        )
    elif has_sites:
        yield SiteWarning(
            text, f"see synchronous_mode and {_OPTION} in docs/two-sites.md"
        )


def _describe_fallback(view: ClusterView, settings: Settings, site: str) -> str:
    mode = settings.synchronous_cross_site
    names = ", ".join(view.sync.standbys if view.sync else ())
    if settings.synchronous_mode_strict and not names:
        return f"no standby outside {site} is synchronous ({mode}, in strict mode)"
    return (
        f"commits can stay in {site} despite {mode} "
        f"(synchronous standbys: {names or 'none'})"
    )


def _member_warnings(
    member: MemberView, is_leader: bool, settings: Settings
) -> Iterator[SiteWarning]:
    mode = settings.synchronous_cross_site if settings.is_synchronous else "any"
    upgrade = f"run Regnal on {member.name}, with a site"
    if not member.protocol and mode != "any":
        text = f"{member.name} runs Patroni, which ignores {_OPTION} as the leader"
        yield SiteWarning(text, upgrade)
    if member.site:
        return
    if mode == "any":
        effect = (
            "the loss of a site is not forecast"
            if is_leader
            else "it counts as lost with each site"
        )
    elif is_leader:
        effect = f"{_OPTION} is ignored while it leads"
    elif mode in ("local_only", "remote_only"):
        effect = f"{mode} excludes it from the synchronous standbys"
    else:
        effect = f"{mode} chooses it only if other standbys are missing"
    remedy = f"set site in the configuration of {member.name}"
    yield SiteWarning(
        f"{member.name} has no site, so {effect}",
        remedy if member.runs_regnal else upgrade,
    )
