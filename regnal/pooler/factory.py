"""Build the pooler agent from the configuration."""

import asyncio
import hashlib
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import psycopg2
from psycopg2.extensions import make_dsn, parse_dsn

from regnal.bridges.http.member_client import MemberClient
from regnal.bridges.pgbouncer.include_file import (
    MAX_NAME_LENGTH,
    WILDCARD,
    is_valid_name,
)
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.problems import ConfigurationError, ConfigurationProblem
from regnal.configuration.schema_pooler import POOLER
from regnal.configuration.validation import with_defaults
from regnal.pooler.agent import AgentOptions, MemberSource, PoolerAgent
from regnal.pooler.members import DCSMemberSource, RestMemberSource
from regnal.pooler.pgbouncer import PgBouncerController, PgBouncerOptions
from regnal.pooler.routing import PRIMARY, PoolerDatabase
from regnal.runtime.client_options import ctl_options, dcs_options
from regnal.runtime.open_dcs import open_reader


class _PoolerConfiguration(NamedTuple):
    document: dict[str, Any]


def create_agent(
    document: dict[str, Any], loop: asyncio.AbstractEventLoop
) -> tuple[PoolerAgent, MemberSource]:
    """Create the agent of `regnal pooler`, which keeps PgBouncer pointed at the
    primary. Return it together with the source from which it obtains the members'
    addresses.

    Raise ConfigurationError, DCSMisconfigured or UnusableOptions for an invalid
    configuration.
    """
    section = with_defaults(POOLER, document.get("pooler", {}))
    databases = _databases(section)
    resume_after = float(section["resume_after"])
    client = MemberClient(ctl_options(_PoolerConfiguration(document)))
    agent: list[PoolerAgent] = []

    def wake() -> None:
        loop.call_soon_threadsafe(agent[0].wake)

    members = _member_source(document, section, client, wake)
    options = PgBouncerOptions(
        console=_console_dsn(section),
        include=Path(section["include"]).absolute(),
        paused_databases=tuple(one.name for one in databases if one.check == PRIMARY),
        resume_after=resume_after,
    )
    name = section.get("name") or socket.gethostname()
    settings = AgentOptions(name, _instance(options), databases, resume_after)
    agent.append(PoolerAgent(settings, PgBouncerController(options), members, client))
    return agent[0], members


def _instance(options: PgBouncerOptions) -> str:
    """Return an ID that differs between agents, and is the same after a restart."""
    console = parse_dsn(options.console)
    identity = (
        socket.gethostname(),
        console.get("host"),
        console.get("port"),
        str(options.include),
    )
    return hashlib.sha256(repr(identity).encode()).hexdigest()[:12]


def _console_dsn(section: Mapping[str, Any]) -> str:
    """Return the connection string of PgBouncer's admin console. Raise
    ConfigurationError if it is invalid.
    """
    password = section.get("password")
    values = {} if password is None else {"password": password}
    try:
        return str(make_dsn(section["console"], **values))
    except psycopg2.Error:
        # libpq's message quotes the text, which can contain the password.
        reason = "it is not a valid connection string"
        remedy = "write it as `host=/run/postgresql port=6432 user=pgbouncer dbname=pgbouncer`"
        raise ConfigurationError(
            ConfigurationProblem("pooler.console", reason, remedy)
        ) from None


def _databases(section: Mapping[str, Any]) -> tuple[PoolerDatabase, ...]:
    databases = section.get("databases")
    if not databases:
        raise ConfigurationError(
            ConfigurationProblem(
                "pooler.databases",
                "is missing",
                "list the PgBouncer databases that should follow the cluster, such as "
                "`databases: {app: {}}`",
            )
        )
    return tuple(_database(name, values or {}) for name, values in databases.items())


def _database(name: str, values: Mapping[str, Any]) -> PoolerDatabase:
    if not is_valid_name(name):
        raise ConfigurationError(
            ConfigurationProblem(
                f"pooler.databases.{name}",
                "is not a name that PgBouncer can load and pause",
                f"use up to {MAX_NAME_LENGTH} letters, digits and `_.-`, with `dbname` "
                "for the name in PostgreSQL, or use `*` for all databases",
            )
        )
    for option in ("host", "port"):
        if option in values:
            raise ConfigurationError(
                ConfigurationProblem(
                    f"pooler.databases.{name}.{option}",
                    "is set by the agent",
                    "remove the line",
                )
            )
    others = {key: str(value) for key, value in values.items() if key != "check"}
    for option, value in others.items():
        if not option.isidentifier():
            raise ConfigurationError(
                ConfigurationProblem(
                    f"pooler.databases.{name}.{option}",
                    "is not the name of a PgBouncer parameter",
                    "use only letters, digits and _",
                )
            )
        if value.splitlines() != [value]:
            raise ConfigurationError(
                ConfigurationProblem(
                    f"pooler.databases.{name}.{option}",
                    "is empty or has several lines, which PgBouncer rejects",
                    "write the value on one line, or remove it",
                )
            )
    check = values.get("check", "primary").strip("/")
    defaults = {} if name == WILDCARD else {"dbname": name}
    return PoolerDatabase(name, check, {**defaults, **others})


def _member_source(
    document: dict[str, Any],
    section: Mapping[str, Any],
    client: MemberClient,
    wake: Any,
) -> MemberSource:
    urls = tuple(section.get("members", ()))
    if urls:
        return RestMemberSource(urls, client)
    section_name = selected_dcs(document)
    if section_name is None or not DCS_TYPES[section_name].is_observable:
        reason = (
            f"{section_name} can be read only by cluster members"
            if section_name
            else "no DCS is configured"
        )
        raise ConfigurationError(
            ConfigurationProblem(
                "pooler.members",
                f"is missing, and {reason}",
                "configure the cluster's DCS, or list the REST API URLs of some members",
            )
        )
    if "scope" not in document:
        raise ConfigurationError(
            ConfigurationProblem(
                "scope", "is missing", "set it to the name of the cluster"
            )
        )
    options = dcs_options(_PoolerConfiguration(document))
    reader = open_reader(
        options.section,
        options.options,
        namespace=options.namespace,
        scope=options.scope,
        group=options.group,
    )
    return DCSMemberSource(reader, wake)
