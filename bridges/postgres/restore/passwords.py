"""Give the daemon's roles in the restored data the passwords that are configured today.

A restore also reverts a change of a password. The daemon and the standbys could then not log in.
"""

from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Any

import psycopg2

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.side_instance import SideInstance
from regnal.bridges.postgres.server.roles import (
    REWIND_FUNCTIONS,
    RoleDefinition,
    has_password,
    no_logging_options,
    quote_identifier,
    role_statement,
)

ATTRIBUTES = {
    "superuser": ("SUPERUSER", "LOGIN"),
    "replication": ("REPLICATION", "LOGIN"),
    "rewind": ("LOGIN",),
}

ROLE_SQL = """SELECT rolpassword, rolvaliduntil < 'infinity', rolvaliduntil < pg_catalog.now()
 FROM pg_catalog.pg_authid WHERE rolname = %s"""


def configured_roles(
    authentication: Mapping[str, Any], *, needs_scram: bool = False
) -> Iterator[RoleDefinition]:
    """Yield the roles in the section `postgresql.authentication`."""
    for purpose, attributes in ATTRIBUTES.items():
        account = authentication.get(purpose) or {}
        name = account.get("username") or ("postgres" if purpose == "superuser" else "")
        password = account.get("password")
        if name:
            yield RoleDefinition(
                str(name),
                attributes,
                str(password) if password else None,
                may_rewind=purpose == "rewind",
                needs_scram=needs_scram,
            )


def update_roles(
    instance: SideInstance, user: str, roles: tuple[RoleDefinition, ...]
) -> None:
    """Create the missing roles, and set the passwords that differ, on a promoted server.

    A matching secret is left alone, because a pooler may have a copy of it. The expiry time
    of a replaced or expired password is removed. Raises RestoreError.
    """
    options = f"{no_logging_options(120000)} -c default_transaction_read_only=off"
    session = instance.connect(user, options=options)
    session.autocommit = True
    with closing(session), session.cursor() as cursor:
        for role in roles:
            cursor.execute(ROLE_SQL, [role.name])
            row = cursor.fetchone()
            secret, expires, has_expired = row or (None, False, False)
            is_usable = role.password is None or not has_expired
            if row is not None and is_usable and has_password(role, secret):
                continue
            try:
                statement = role_statement(role, exists=row is not None)
            except OperationError as error:
                raise RestoreError(
                    f"Cannot set a password in the restored data: {error}"
                ) from error
            statements = [
                f"{statement} VALID UNTIL 'infinity'" if expires else statement
            ]
            if role.may_rewind:
                grantee = quote_identifier(role.name)
                statements += [
                    f"GRANT EXECUTE ON FUNCTION pg_catalog.{function} TO {grantee}"
                    for function in REWIND_FUNCTIONS
                ]
            try:
                # Unlike an MD5 hash, a SCRAM secret works with every password method.
                cursor.execute("SET password_encryption = 'scram-sha-256'")
                cursor.execute("; ".join(statements))
            except psycopg2.Error as error:
                raise RestoreError(
                    f"Could not set the password of the role {role.name} in the restored "
                    f"data: {error.diag.message_primary}"
                ) from None  # The full error quotes the password.
            note = ", and its former VALID UNTIL is removed" if expires else ""
            instance.reporter.notify(
                f"The role {role.name} now has the password that is configured{note}"
            )


def has_outdated_password(
    instance: SideInstance, user: str, roles: tuple[RoleDefinition, ...]
) -> bool:
    """Return True if a role is missing or has another password than the configured one."""
    with closing(instance.connect(user)) as session, session.cursor() as cursor:
        for role in roles:
            cursor.execute(ROLE_SQL, [role.name])
            row = cursor.fetchone()
            if row is None or not has_password(role, row[0]):
                return True
    return False
