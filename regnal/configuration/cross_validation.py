"""Consistency checks across options that are individually valid."""

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from regnal.bridges.schema.addresses import parse_address, parse_addresses
from regnal.bridges.schema.types import HEADER_NAME, Section
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.merge import local_controlled_parameters
from regnal.configuration.problems import ConfigurationProblem, format_path, quote_value
from regnal.configuration.schema import LOCAL_SCHEMA
from regnal.configuration.tree import ConfigurationTree, Document
from regnal.configuration.validation import missing_required_options
from regnal.journal.paths import is_located_in
from regnal.messages.masking import masked_text

MAXIMUM_TAGS_SIZE = 1_000_000
"""Maximum size of all tags as JSON, in bytes. The status document contains them, and
other members cannot read one that exceeds 1 MiB, so they would ignore this member's WAL.
"""


def daemon_problems(document: Document) -> list[ConfigurationProblem]:
    """Return the problems in the local options that prevent a daemon from running."""
    return [
        *missing_required_options(LOCAL_SCHEMA, document),
        *_check_dcs(document),
        *_check_names(document),
        *_check_accounts(document),
        *_check_citus(document),
        *_check_certificates(document),
        *_check_journal(document),
        *_check_bootstrap(document),
        *_check_nats(document),
        *_check_webhooks(document),
        *_check_otel(document),
        *_check_tags(document),
    ]


def dcs_problems(document: Document) -> list[ConfigurationProblem]:
    """Return the problems that prevent any program, including `regnalctl`, from
    locating the DCS.
    """
    return list(_check_dcs(document))


def consistency_warnings(document: Document) -> list[str]:
    """Return warnings about options that are usable but probably not as intended."""
    return [
        *_warn_unused(document),
        *_warn_unreachable(document),
        *_warn_incomplete_methods(document),
        *_warn_log_fields(document),
        *_warn_empty_password(document),
    ]


def duplicate_option_warnings(tree: ConfigurationTree) -> Iterator[str]:
    """Yield a warning for each duplicate option. The last occurrence is used, as in
    Patroni.
    """
    for path, _, origin in tree.replaced:
        yield f"{format_path(path)} is set twice; the last value is used ({origin})"


def lost_security_options(tree: ConfigurationTree) -> Iterator[ConfigurationProblem]:
    """Yield a problem for each API security option that is lost because a second
    `restapi` section overrides the first.
    """
    for path, value, origin in tree.replaced:
        if path != ("restapi",) or not isinstance(value, dict):
            continue
        for name in _API_SECURITY_OPTIONS:
            if value.get(name) and tree.get("restapi", name) is None:
                yield ConfigurationProblem(
                    f"restapi.{name}",
                    "is set only in the first of two restapi sections, which is ignored",
                    "merge the two sections",
                    str(origin),
                )


def unknown_security_options(tree: ConfigurationTree) -> Iterator[ConfigurationProblem]:
    """Yield a problem for each unknown `restapi` option whose name suggests that it was
    meant to secure the API.
    """
    section = tree.get("restapi")
    known = LOCAL_SCHEMA.entries["restapi"]
    if not isinstance(section, dict) or not isinstance(known, Section):
        return
    for name, value in section.items():
        if name not in known.entries and value and _SECURITY_NAME.search(name.lower()):
            origin = tree.origin(("restapi", name))
            yield ConfigurationProblem(
                f"restapi.{name}",
                "is not a known option, but looks like a security setting of the REST API",
                f"use one of {', '.join(_API_SECURITY_OPTIONS[1:])}, or remove it",
                str(origin or ""),
            )


_SECURITY_NAME = re.compile(
    r"auth|user|passw|cert|key|ssl|tls|allow|white|deny|verify|cipher|secur|token"
)
_API_SECURITY_OPTIONS = (
    "auth",
    "authentication",
    "certfile",
    "cafile",
    "verify_client",
    "allowlist",
    "allowlist_include_members",
)


def _check_dcs(document: Document) -> Iterator[ConfigurationProblem]:
    section = selected_dcs(document)
    if section is None:
        names = ", ".join(DCS_TYPES)
        yield ConfigurationProblem(
            "dcs", "no DCS is configured", f"add one of the sections {names}"
        )
        return
    addresses = DCS_TYPES[section].addresses
    if addresses and not any(document[section].get(name) for name in addresses):
        yield ConfigurationProblem(
            f"{section}.{addresses[0]}",
            "is missing",
            f"set {' or '.join(addresses)}",
        )


def _check_names(document: Document) -> Iterator[ConfigurationProblem]:
    if document.get("name") == "*":
        yield ConfigurationProblem(
            "name",
            "'*' stands for every standby in synchronous_standby_names",
            "choose another name",
        )
    section = selected_dcs(document)
    if section is None or (invalid := DCS_TYPES[section].invalid_paths) is None:
        return
    for option, parent in (("namespace", ""), ("scope", ""), ("name", "members/")):
        value = document.get(option, "")
        if re.search(invalid.pattern, f"/{parent}{value}/"):
            reason = f"{quote_value(value)} cannot be part of a key in {section}"
            yield ConfigurationProblem(option, reason, invalid.remedy)


def _check_accounts(document: Document) -> Iterator[ConfigurationProblem]:
    postgresql = document.get("postgresql", {})
    if not postgresql.get("authentication", {}).get("replication", {}).get("username"):
        yield ConfigurationProblem(
            "postgresql.authentication.replication.username",
            "is missing",
            "set this option",
        )
    for name in ("restapi", "ctl"):
        account = document.get(name, {}).get("authentication", {})
        for present, other in (("username", "password"), ("password", "username")):
            if present in account and other not in account:
                # Half a credential pair would silently leave the API unprotected.
                yield ConfigurationProblem(
                    f"{name}.authentication.{other}",
                    f"is missing, but {present} is set",
                    "set both or neither",
                )


def _check_citus(document: Document) -> Iterator[ConfigurationProblem]:
    section = document.get("citus", {})
    for present, other in (("group", "database"), ("database", "group")):
        if present in section and other not in section:
            yield ConfigurationProblem(
                f"citus.{other}",
                f"is missing, but {present} is set",
                "set both, or remove the section if this is not a Citus cluster",
            )


def _check_certificates(document: Document) -> Iterator[ConfigurationProblem]:
    restapi = document.get("restapi", {})
    if restapi.get("verify_client", "none") == "none":
        return
    for name in ("certfile", "cafile"):
        if name not in restapi:
            yield ConfigurationProblem(
                f"restapi.{name}",
                "is missing, and verify_client needs it",
                "set it, or set verify_client to none",
            )


def _check_tags(document: Document) -> Iterator[ConfigurationProblem]:
    tags = document.get("tags") or {}
    if len(json.dumps(tags, default=str)) > MAXIMUM_TAGS_SIZE:
        largest = max(tags, key=lambda name: len(json.dumps(tags[name], default=str)))
        yield ConfigurationProblem(
            "tags",
            f"is larger than {MAXIMUM_TAGS_SIZE} bytes",
            f"shorten or remove the tag {quote_value(largest)}",
        )


def _check_journal(document: Document) -> Iterator[ConfigurationProblem]:
    directory = document.get("journal", {}).get("dir")
    data_dir = document.get("postgresql", {}).get("data_dir")
    if directory is None or data_dir is None:
        return
    if is_located_in(Path(directory), Path(data_dir)):
        yield ConfigurationProblem(
            "journal.dir",
            f"{directory!r} is inside the data directory, which reinitializing the "
            "member removes",
            "choose a directory outside of it",
        )


def _check_bootstrap(document: Document) -> Iterator[ConfigurationProblem]:
    bootstrap = document.get("bootstrap", {})
    method = bootstrap.get("method", "initdb")
    section = bootstrap.get(method)
    if method != "initdb" and not (section and section.get("command")):
        yield ConfigurationProblem(
            f"bootstrap.{method}.command",
            "is missing, and bootstrap.method names it",
            "set it, or set bootstrap.method to initdb",
        )


def _check_nats(document: Document) -> Iterator[ConfigurationProblem]:
    if "nats" not in document:
        return
    nats = document["nats"]
    if not nats.get("servers"):
        yield ConfigurationProblem(
            "nats.servers",
            "is missing",
            "list the servers, such as nats://10.0.0.7:4222, or remove the section",
        )
    for present, other in (
        ("username", "password"),
        ("password", "username"),
        ("keyfile", "certfile"),
    ):
        if present in nats and other not in nats:
            yield ConfigurationProblem(
                f"nats.{other}",
                f"is missing, but {present} is set",
                "set both or neither",
            )
    prefix = nats.get("subject_prefix", "")
    if prefix and not _SUBJECT.fullmatch(prefix):
        yield ConfigurationProblem(
            "nats.subject_prefix",
            f"{prefix!r} is not a subject",
            "use dot-separated words, such as regnal.events",
        )
    for name in ("stream", "journal_stream"):
        if nats.get(name) and not _STREAM.fullmatch(nats[name]):
            yield ConfigurationProblem(
                f"nats.{name}",
                f"{nats[name]!r} is not a valid stream name",
                "use only letters, digits, - and _",
            )


_SUBJECT = re.compile(r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*")
_STREAM = re.compile(r"[A-Za-z0-9_-]+")


def _check_webhooks(document: Document) -> Iterator[ConfigurationProblem]:
    seen = set()
    for number, webhook in enumerate(document.get("webhooks", ())):
        url = webhook.get("url", "")
        if not url.startswith(("http://", "https://")) or not urlsplit(url).hostname:
            yield ConfigurationProblem(
                f"webhooks[{number}].url",
                "is missing" if not url else "is not a valid URL",
                "use http://HOST/PATH or https://HOST/PATH",
            )
        name = webhook.get("name") or url
        if name in seen:
            yield ConfigurationProblem(
                f"webhooks[{number}].name",
                "duplicates the name or URL of another webhook",
                "give each webhook a unique name",
            )
        seen.add(name)


def otel_problems(otel: Document) -> list[ConfigurationProblem]:
    """Return the problems that make an `otel` section unusable for the daemon and for
    `regnal trace`.
    """
    return list(_check_otel({"otel": otel}))


def _check_otel(document: Document) -> Iterator[ConfigurationProblem]:
    if "otel" not in document:
        return
    otel = document["otel"]
    reason = _endpoint_error(otel.get("endpoint", ""))
    if reason:
        yield ConfigurationProblem("otel.endpoint", reason, _ENDPOINT_REMEDY)
    if "keyfile" in otel and "certfile" not in otel:
        yield ConfigurationProblem(
            "otel.certfile", "is missing, but keyfile is set", "set both or neither"
        )
    for name, value in otel.get("headers", {}).items():
        if not HEADER_NAME.fullmatch(name):
            yield ConfigurationProblem(
                "otel.headers",
                f"{quote_value(name)} is not a valid header name",
                "use only letters, digits and -",
            )
        elif not value.isascii() or not value.isprintable():
            yield ConfigurationProblem(
                f"otel.headers.{name}",
                "contains a character that is not allowed in a header",
                "use only printable ASCII",
            )


def _endpoint_error(endpoint: str) -> str:
    """Return the reason why the endpoint is invalid, or an empty string if it is valid."""
    if not endpoint:
        return "is missing"
    quoted = quote_value(masked_text(endpoint))
    try:
        parts = urlsplit(endpoint)
        has_host = bool(parts.hostname) and parts.port != 0
    except ValueError:
        return f"{quoted} is not a valid URL"
    if parts.scheme not in ("http", "https") or not has_host:
        return f"{quoted} is not an http:// or https:// URL"
    if parts.query or parts.fragment:
        return f"{quoted} has a query or a fragment"
    if _SIGNAL.search(parts.path):
        return f"{quoted} ends with a signal-specific path"
    return ""


_ENDPOINT_REMEDY = (
    "use the collector's base URL, such as http://10.0.0.9:4318 (for grpc "
    "http://10.0.0.9:4317); paths such as /v1/traces are appended"
)
_SIGNAL = re.compile(r"/v1/(traces|metrics|logs)/?$")


def _warn_empty_password(document: Document) -> Iterator[str]:
    pair = document.get("restapi", {}).get("authentication", {})
    if "password" in pair and not pair["password"]:
        yield (
            "restapi.authentication has no password, and therefore does not count as "
            "access control; set a password"
        )


def _warn_unused(document: Document) -> Iterator[str]:
    controlled = local_controlled_parameters(document)
    if controlled:
        yield (
            f"postgresql.parameters: {', '.join(controlled)} of the local file have no "
            "effect; change them with `regnalctl edit-config`"
        )
    dcs_sections = [name for name in DCS_TYPES if name in document]
    if len(dcs_sections) > 1:
        yield f"{', '.join(dcs_sections)} are configured: only {dcs_sections[0]} is used"
    if "users" in document.get("bootstrap", {}):
        yield "bootstrap.users is deprecated: create users with bootstrap.post_bootstrap"


def _warn_unreachable(document: Document) -> Iterator[str]:
    """Warn about a wildcard `listen` address without a `connect_address`, which other
    members cannot use.
    """
    for name in ("postgresql", "restapi"):
        section: Mapping[str, Any] = document.get(name, {})
        if "listen" not in section or "connect_address" in section:
            continue
        hosts = parse_addresses(section["listen"])[0]
        if parse_address(f"[{hosts[0]}]", 1).is_wildcard:
            yield (
                f"{name}.connect_address is missing: other members cannot reach "
                f"{section['listen']}"
            )


def _warn_incomplete_methods(document: Document) -> Iterator[str]:
    postgresql = document.get("postgresql", {})
    for name in postgresql.get("create_replica_methods", ()):
        section = postgresql.get(name, {})
        if name != "basebackup" and "command" not in section:
            yield (
                f"postgresql.{name}.command is missing, so this method in "
                "create_replica_methods is skipped"
            )


def _warn_log_fields(document: Document) -> Iterator[str]:
    log = document.get("log", {})
    if isinstance(log.get("format"), list) and log.get("type") != "json":
        yield "log.format: a list of fields has no effect unless log.type is json"
