"""Make the pg_hba.conf of a new cluster demand passwords from local clients.

By default, initdb trusts them, so every user of the host could log in as the superuser. It is
therefore told to reject them, and those rules become password rules here. Asking initdb for a
password method would also change `password_encryption`.
"""

import logging
import re
from collections.abc import Iterator, Sequence
from typing import Literal, TypeAlias

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.config_paths import file_mode, read_file
from regnal.bridges.postgres.pgdata.hba import (
    LOOPBACK_NETWORKS,
    operating_system_user,
    parse_record,
    split_records,
    trusts_local_clients,
)
from regnal.bridges.postgres.pgdata.role_settings import options_for_role
from regnal.bridges.postgres.pgdata.tool_options import ToolOption, is_one_of
from regnal.bridges.postgres.server.roles import bootstrap_hba_lines, quote_identifier

logger = logging.getLogger(__name__)


ConnectionType: TypeAlias = Literal["local", "host"]
CONNECTION_TYPES: tuple[ConnectionType, ...] = ("local", "host")


def types_to_protect(
    options: PostgresOptions, initdb_options: Sequence[ToolOption]
) -> tuple[ConnectionType, ...]:
    """Return the connection types whose authentication the configuration leaves to Regnal."""
    is_replaced = options_for_role(options, "primary", None).pg_hba is not None
    if is_replaced or not options.superuser.password:
        return ()
    return tuple(
        kind
        for kind in CONNECTION_TYPES
        if not any(is_one_of(one, [f"auth-{kind}"]) for one in initdb_options)
    )


def demand_passwords(options: PostgresOptions, kinds: Sequence[ConnectionType]) -> None:
    """Replace the `reject` rules that initdb has written for `kinds`. Raises OSError."""
    if not kinds:
        return
    trusted = list(_accounts_without_password(options))
    exceptions: list[str] = []
    for kind in kinds:
        exceptions += _configured_exceptions(options, kind)
        for address in ("",) if kind == "local" else LOOPBACK_NETWORKS:
            exceptions += (f"{kind} {names} {address} trust" for names in trusted)
    user = operating_system_user()
    if "local" in kinds and options.superuser.username in (None, user):
        # Backup tools log in this way. This user owns the data directory anyway.
        exceptions.append(f"local all,replication {quote_identifier(user)} peer")
    path = options.data_dir / "pg_hba.conf"
    # The method md5 uses SCRAM if the password is stored that way.
    rules = re.sub(
        rf"(?m)^((?:{'|'.join(kinds)})\s.*\s)reject$", r"\1md5", read_file(path) or ""
    )
    text = "".join(f"{line}\n" for line in exceptions) + rules
    replace_file(path, text, file_mode(options, path))


def _accounts_without_password(options: PostgresOptions) -> Iterator[str]:
    """Yield the database and user fields for the daemon's accounts that could not log in."""
    superuser = options.superuser.username or operating_system_user()
    for section, account, databases in (
        ("replication", options.replication, ["replication"]),
        ("rewind", options.rewind, []),
    ):
        if account.username != superuser:
            databases.append("all")
        if account.username and not account.password and databases:
            logger.warning(
                "postgresql.authentication.%s.password is not set, so every user of this host "
                "can log in as %s. To prevent that, give the role a password and remove its "
                "trust rules from pg_hba.conf.",
                section,
                account.username,
            )
            yield f"{','.join(databases)} {quote_identifier(account.username)}"


def _configured_exceptions(options: PostgresOptions, kind: ConnectionType) -> list[str]:
    """Return the rules of this type in `bootstrap.pg_hba`, up to the last that trusts a local
    client.

    That list is appended to the file, where the password rules would hide such a rule. The
    rules before it are included, because they can restrict it.
    """
    records: list[str] = []
    needed_count = 0
    for record in split_records(bootstrap_hba_lines(options)):
        rule = parse_record(record)
        if rule is None or rule.kind.startswith(kind):
            records.append(record)
            if rule is not None and trusts_local_clients(rule):
                needed_count = len(records)
    return records[:needed_count]
