"""The SQL that reads and changes the metadata of Citus."""

from regnal.bridges.citus.authinfo import (
    Query,
    is_authinfo_current,
    password_differs,
    write_authinfo,
)
from regnal.bridges.citus.copies import check_original
from regnal.bridges.citus.former_primaries import (
    ROUTINE_ORPHAN_AGE,
    cancel_moves_from_former_primaries,
    end_orphaned_transactions,
)
from regnal.bridges.citus.node_changes import (
    check_group,
    check_workers_can_commit,
    roll_back_earlier_attempt,
)
from regnal.bridges.citus.recovery import recover_transactions
from regnal.bridges.citus.version import reject_old_version
from regnal.bridges.postgres.options import AccountCredentials, PostgresOptions
from regnal.bridges.postgres.server.connections import SessionFailed
from regnal.messages.citus import (
    AddNode,
    CheckGroup,
    CheckOriginal,
    CitusNode,
    CitusObserved,
    CitusStatement,
    EndOrphanedTransactions,
    NodeAddress,
    RecoverTransactions,
    RemoveSecondary,
    UpdateNode,
    WriteAuthinfo,
)
from regnal.messages.reasons import Reason
from regnal.messages.settings import COORDINATOR_GROUP

NODES_QUERY = """
SELECT nodeid, groupid, nodename, nodeport, noderole::text, nodecluster::text, isactive,
       noderole = 'primary' AND isactive AND hasmetadata AND NOT metadatasynced
  FROM pg_dist_node ORDER BY nodeid"""

RECOVERS_ITSELF = (
    "SELECT current_setting('citus.recover_2pc_interval') NOT IN ('-1', '0')"
)

SYNC_MODE = "citus.metadata_sync_mode"

RESERVE_GROUP_NUMBERS = """
SELECT setval('pg_catalog.pg_dist_groupid_seq', max(groupid)) FROM pg_catalog.pg_dist_node
HAVING max(groupid) >= (SELECT last_value FROM pg_catalog.pg_dist_groupid_seq)"""
"""Statement that keeps Citus from giving the number of a group to a node that is added by hand."""


def read_nodes(query: Query) -> tuple[CitusNode, ...]:
    return tuple(
        CitusNode(
            id=node_id,
            group=group,
            address=NodeAddress(host=host, port=port),
            role=role,
            cluster=cluster,
            is_active=is_active,
            is_out_of_sync=is_stale,
        )
        for node_id, group, host, port, role, cluster, is_active, is_stale in query(
            NODES_QUERY, ()
        )
    )


def observe(query: Query, superuser: AccountCredentials) -> CitusObserved:
    reject_old_version(query)
    local_group = query("SELECT groupid FROM pg_dist_local_group", ())
    if not local_group:
        # Any row that the daemon wrote now would make citus_finish_pg_upgrade() fail.
        raise SessionFailed(
            "the metadata are empty; after pg_upgrade, call citus_finish_pg_upgrade(), "
            "on the workers first"
        )
    return CitusObserved(
        nodes=read_nodes(query),
        local_group=local_group[0][0],
        is_authinfo_current=is_authinfo_current(query, superuser),
        password_differs=password_differs(query, superuser),
        recovers_itself=query(RECOVERS_ITSELF, ())[0][0],
    )


def execute(
    query: Query, statement: CitusStatement, options: PostgresOptions
) -> list[Reason]:
    """Run the statement, and return the reasons why it has kept commit records, if any."""
    _choose_sync_mode(query, statement)
    match statement:
        case UpdateNode(node=node, address=address, cooldown=cooldown):
            query(
                "SELECT citus_update_node(%s, %s, %s, true, %s)",
                [node.id, address.host, address.port, round(cooldown * 1000)],
            )
        case CheckGroup():
            check_group(query, statement)
        case CheckOriginal():
            check_original(query, statement)
        case AddNode(group=group, address=address, role="primary") if (
            group == COORDINATOR_GROUP
        ):
            query(
                "SELECT citus_set_coordinator_host(%s, %s)",
                [address.host, address.port],
            )
        case AddNode(group=group, address=address, role=role):
            if role == "primary":
                check_workers_can_commit(query, address)
                roll_back_earlier_attempt(query, group, address)
            else:
                check_workers_can_commit(query)
            query(
                "SELECT citus_add_node(%s, %s, %s, %s, 'default')",
                [address.host, address.port, group, role],
            )
            query(RESERVE_GROUP_NUMBERS, ())
        case RemoveSecondary(node=node):
            check_workers_can_commit(query)
            # The address may have become that of a primary since the rows were read.
            query(
                "SELECT citus_remove_node(nodename, nodeport) FROM pg_dist_node "
                "WHERE nodeid = %s AND noderole = 'secondary'",
                [node.id],
            )
        case EndOrphanedTransactions(is_routine=True):
            end_orphaned_transactions(query, ROUTINE_ORPHAN_AGE)
        case EndOrphanedTransactions():
            cancel_moves_from_former_primaries(query)
            end_orphaned_transactions(query, 0.0)
        case RecoverTransactions():
            return recover_transactions(query, options)
        case WriteAuthinfo():
            write_authinfo(query, options.superuser)
    return []


def _choose_sync_mode(query: Query, statement: CitusStatement) -> None:
    """Use the configured mode only to add a primary, which copies the schema to it.

    In the mode `nontransactional`, Citus rejects every change of a secondary, and a failover
    includes one. The parameter exists since Citus 11.3.
    """
    adds_primary = isinstance(statement, AddNode) and statement.role == "primary"
    query(
        "SELECT set_config(%s, %s, false) WHERE current_setting(%s, true) IS NOT NULL",
        [SYNC_MODE, None if adds_primary else "transactional", SYNC_MODE],
    )
