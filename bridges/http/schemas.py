"""JSON Schemas of the REST API's request and response bodies.

Objects admit further fields, because a later release may add some.
"""

from collections.abc import Mapping
from typing import Any

Schema = Mapping[str, Any]


def typed(types: str, description: str = "", **keywords: Any) -> Schema:
    """Return a schema for the JSON types in `types`, which are separated by `|`."""
    names = types.split("|")
    described = {"description": description} if description else {}
    return {"type": names if len(names) > 1 else types, **described, **keywords}


def reference(name: str) -> Schema:
    """Return a reference to the entry of SCHEMAS with this name."""
    return {"$ref": f"#/components/schemas/{name}"}


def array(items: Schema, description: str = "") -> Schema:
    return typed("array", description, items=items)


def _object(required: str, /, **properties: Schema) -> Schema:
    """Return the schema of an object. `required` lists field names, separated by spaces."""
    return typed("object", "", properties=properties, required=required.split())


def _mapping(values: Schema, description: str) -> Schema:
    return typed("object", description, additionalProperties=values)


STRING, INTEGER, BOOLEAN = typed("string"), typed("integer"), typed("boolean")
_STRINGS = array(STRING)
_OPTIONAL_STRING = typed("string|null")
_LSN = typed("integer", "A WAL position in bytes.")
_LSN_TEXT = typed("string", "A WAL position such as `0/5000148`, or `unknown`.")
_LAG = typed("integer|string", "Bytes behind the leader, or `unknown`.")
_TROUBLE = typed("string", "Why the member is not in its expected state.")
_TIME = typed("string", "A time in ISO 8601 format, with a time zone.")
_SHARED_STATUS: Mapping[str, Schema] = {
    "timeline": INTEGER,
    "tags": typed("object"),
    "pending_restart": BOOLEAN,
    "pending_restart_reason": typed("object", "Old and new values, by parameter."),
    "scheduled_restart": typed("object", "The `schedule` and the request's filters."),
    "trouble": _TROUBLE,
}

_UNIX_TIME = typed("number", "Seconds since the Unix epoch.")

_FAILOVER = _object(
    "successor blocker",
    successor=typed("string|null", "The member that is expected to take over."),
    blocker=typed("string|null", "The reason why none is expected to."),
    doubt=typed("string|null", "A reason why the takeover may nevertheless fail."),
    knows_dcs=typed("boolean", "A member reports which DCS servers work."),
    alternatives=array(STRING, "The other eligible members."),
    ineligible=array(STRING, "The reason for each ineligible member."),
    warnings=_STRINGS,
    within=typed("number|null", "Estimated seconds until the election starts."),
    is_early=typed("boolean", "The standbys would not wait for the lease to expire."),
    timing=typed("string|null", "An explanation of `within`."),
    crash=typed("string", "What happens if only PostgreSQL crashes."),
    loss=typed(
        "string|null", "`none`, `possible`, or `upstream` in a standby cluster."
    ),
    missing_wal=typed("integer|null", "Bytes by which the successor was behind."),
    replay_backlog=typed("integer|null", "Bytes that it had yet to replay."),
)

_STATUS = _object(
    "state role",
    state=typed("string", "The state of PostgreSQL, such as `running`."),
    role=typed("string", "The role, such as `primary` or `replica`."),
    postmaster_start_time=STRING,
    server_version=INTEGER,
    xlog=_object(
        "",
        location=_LSN,
        received_location=_LSN,
        replayed_location=_LSN,
        replayed_timestamp=_OPTIONAL_STRING,
        paused=BOOLEAN,
    ),
    wal_end=_object(
        "is_known",
        location=typed("integer|null"),
        timeline=INTEGER,
        is_known=BOOLEAN,
    ),
    sync_standby=BOOLEAN,
    quorum_standby=BOOLEAN,
    replication_state=STRING,
    replication=array(
        _object(
            "application_name state sync_state",
            usename=_OPTIONAL_STRING,
            application_name=STRING,
            client_addr=_OPTIONAL_STRING,
            state=STRING,
            sync_state=STRING,
            sync_priority=INTEGER,
        ),
        "The clients that stream from this member.",
    ),
    pause=BOOLEAN,
    cluster_unlocked=typed("boolean", "No leader is known."),
    failsafe_mode_is_active=BOOLEAN,
    dcs_last_seen=typed("integer", "Unix time of the last DCS response, or 0."),
    database_system_identifier=STRING,
    patroni=_object("version scope name", version=STRING, scope=STRING, name=STRING),
    reinitialize=_object(
        "state", state={"enum": ["running", "completed", "failed"]}, error=STRING
    ),
    watchdog_failed=BOOLEAN,
    barred=typed("boolean", "The incident policy makes the member ineligible."),
    refuses_clients=typed("boolean", "PostgreSQL refuses every new session."),
    disk_full=typed("boolean", "A volume of PostgreSQL is full."),
    replay_stalled=typed("boolean", "The standby has not replayed its WAL for 2 s."),
    term=typed("object", "The last term record that this member accepted."),
    stands_aside=typed("boolean", "The member does not compete for the lease."),
    diverged=typed("boolean", "The WAL has diverged from the cluster's history."),
    dcs_lost_data=typed("boolean", "The DCS has lost data that this member has seen."),
    sync_revision=typed("integer", "The revision of the last trusted `sync` key."),
    **_SHARED_STATUS,
)

_MEMBER = _object(
    "name role state",
    name=STRING,
    role={
        "enum": [
            "leader",
            "standby_leader",
            "sync_standby",
            "quorum_standby",
            "replica",
        ]
    },
    state=typed("string|null", "Such as `running` or `streaming`."),
    api_url=STRING,
    host=STRING,
    port=INTEGER,
    site=STRING,
    citus_problems=array(STRING, "What is wrong with the metadata of Citus."),
    slots_at_risk=_mapping(STRING, "Why a logical slot would not survive a failover."),
    lag=_LAG,
    lsn=_LSN_TEXT,
    receive_lag=_LAG,
    receive_lsn=_LSN_TEXT,
    replay_lag=_LAG,
    replay_lsn=_LSN_TEXT,
    **_SHARED_STATUS,
)

_INCIDENT = _object(
    "name what weight state open began text",
    name=STRING,
    what=typed("string", "The type, such as `reign_ended` for a change of leader."),
    weight={"description": "The severity.", "enum": ["outage", "degraded", "notice"]},
    state=STRING,
    open=typed("boolean", "The incident has not been acknowledged."),
    member=_OPTIONAL_STRING,
    leader=typed("string|null", "The leader afterward."),
    change=typed("string|null", "`planned`, `manual`, `automatic` or `none`."),
    began=_TIME,
    settled=typed("string|null", "When the cluster was healthy again."),
    text=STRING,
    includes=array(STRING, "Incidents that were the first symptoms of this one."),
    acknowledged=_OPTIONAL_STRING,
    acknowledged_by=_OPTIONAL_STRING,
    comment=_OPTIONAL_STRING,
    cause=typed("string|null", "A code from `regnal explain --causes`."),
    root=typed("string|null", "The code of the root cause."),
    is_sure=typed("boolean", "False if the root cause is only probable or unknown."),
    sentence=typed("string|null", "The diagnosis."),
    outage=typed("number|null", "Seconds without writes."),
    outage_began=typed("string", "When writes stopped."),
    outage_accuracy=typed(
        "string|null", "`measured`, `approximate`, `at_most` or `at_least`."
    ),
    commit_wait=typed(
        "number",
        "Further seconds for which commits waited. Only in diagnoses of releases up to 0.4.0.",
    ),
    loss=_object(
        "wal_bytes certainty transactions acknowledged",
        wal_bytes=typed("integer|null", "WAL that the new leader lacks."),
        certainty=typed("string", "`measured`, `at_most`, `at_least` or `unknown`."),
        transactions=typed("integer|null", "Commits in that WAL."),
        acknowledged=typed("integer|null", "Those that were acknowledged to clients."),
    ),
    author=typed("string|null", "Who requested the change."),
    holds_failover_until=_OPTIONAL_STRING,
    bars_leadership=_OPTIONAL_STRING,
)

_RESPONSES: Mapping[str, Schema] = {
    "Status": _STATUS,
    "Member": _MEMBER,
    "Cluster": _object(
        "members scope",
        members=array(reference("Member")),
        scope=STRING,
        pause=BOOLEAN,
        group=typed("integer", "The Citus group to which the members belong."),
        scheduled_switchover=_object("at", at=_TIME, to=STRING, **{"from": STRING}),
    ),
    "History": array(
        typed(
            "array",
            "The timeline, the LSN at which it ended, the reason, and optionally the "
            "time and the next leader.",
            items=typed("integer|string"),
        )
    ),
    "Configuration": typed(
        "object",
        "The dynamic configuration. docs/options.md lists its options.",
        examples=[{"loop_wait": 5}],
    ),
    "FailsafeMembers": _mapping(STRING, "The `api_url` of each member, by name."),
    "Incident": _INCIDENT,
    "Acknowledged": _object(
        "acknowledged unknown", acknowledged=_STRINGS, unknown=_STRINGS
    ),
    "Overview": _object(
        "name scope own cluster incidents",
        name=STRING,
        scope=STRING,
        own=reference("Status"),
        cluster=reference("Cluster"),
        cluster_is_known=BOOLEAN,
        incidents=array(reference("Incident")),
        cluster_incidents=array(
            typed("object"), "The recent incidents of all members."
        ),
        incidents_unknown=typed("string|null", "Why that list may be incomplete."),
        lost_members=array(
            _object(
                "name site since incident",
                name=STRING,
                site=_OPTIONAL_STRING,
                since=_TIME,
                incident=typed("string|null", "Its unacknowledged incident."),
            )
        ),
        verdict=_object(
            "level leader_loss findings",
            level=typed("string", "`safe`, `at_risk` or `down`."),
            leader_loss=typed(
                "string|null", "What the loss of the leader's host would cost."
            ),
            findings=array(
                _object(
                    "code severity subject text remedy",
                    code=STRING,
                    severity=typed("string", "`note`, `warning` or `critical`."),
                    subject=typed("string", "A member, a feature, or `cluster`."),
                    text=STRING,
                    remedy=STRING,
                )
            ),
        ),
        lease_left=typed("number|null", "Seconds until the leader lease expires."),
        heartbeat_age=typed("number", "Seconds since the last `loop_wait` cycle."),
        ttl=typed("number"),
        store_answers=typed("boolean", "The DCS responds."),
        store_last_seen=INTEGER,
        store_age=typed("integer|null", "Seconds since the DCS last responded."),
        writes=typed(
            "string",
            "`accepted`, `refused`, `standby` or `unknown`. No commit is tested.",
        ),
        upstreams=_mapping(_OPTIONAL_STRING, "The configured upstream of each member."),
        problems=_mapping(STRING, "The problem of each member that has one."),
        blocked_actions=_mapping(STRING, "The reason why each action cannot succeed."),
    ),
    "Forecast": _object(
        "age unknown leader failover backup members",
        age=typed("number", "Seconds since the members were queried."),
        unknown=typed("string|null", "The reason why `failover` is null."),
        leader=_OPTIONAL_STRING,
        failover={**_FAILOVER, "type": ["object", "null"]},
        sites=array(
            _object(
                "site outcome is_harmful",
                site=STRING,
                outcome=typed("string", "What the loss of the site would cause."),
                is_harmful=typed(
                    "boolean", "Data loss or a lasting outage is possible."
                ),
            )
        ),
        site_warnings=array(STRING),
        backup=_object(
            "ended problem unknown",
            ended=typed("number|null", "The end of the newest backup, in Unix time."),
            problem=_OPTIONAL_STRING,
            unknown=typed("string|null", "The reason why the leader has no report."),
        ),
        members=array(
            _object(
                "name answered upstream sync_state",
                name=STRING,
                answered=typed("boolean", "The member responded."),
                upstream=typed("string|null", "The sender that reports its stream."),
                sync_state=typed("string|null", "The state that this sender reports."),
            )
        ),
    ),
    "Trends": _object(
        "since until writes lag_since lag_step lag",
        since=_UNIX_TIME,
        until=_UNIX_TIME,
        writes=array(
            _object(
                "since until state leader",
                since=_UNIX_TIME,
                until=_UNIX_TIME,
                state=typed("string", "`accepted`, `refused` or `standby`."),
                leader=_OPTIONAL_STRING,
            ),
            "Periods in chronological order. The time between them is unknown.",
        ),
        lag_since=_UNIX_TIME,
        lag_step=typed("number", "The seconds that each lag value covers."),
        lag=_mapping(array(typed("integer|null")), "Peak lag in bytes, by member."),
    ),
    "Progress": _object(
        "",
        operation={"enum": ["clone", "rewind"]},
        done_bytes=INTEGER,
        total_bytes=typed("integer", "An estimate, which `done_bytes` can exceed."),
        bytes_per_second=typed("integer", "The average rate, or 0 if it is unknown."),
    ),
    "Candidates": _object(
        "members slots",
        members=array(
            _object(
                "name answered leads may_lead",
                name=STRING,
                answered=typed("boolean", "The member responded."),
                error=_OPTIONAL_STRING,
                leads=typed("boolean", "The member is the leader."),
                may_lead=typed("boolean", "The member is eligible as leader."),
                code=_OPTIONAL_STRING,
                why=_OPTIONAL_STRING,
            )
        ),
        slots=_mapping(INTEGER, "The lag in bytes of each slot of the leader."),
    ),
    "Poolers": _object(
        "poolers",
        poolers=array(
            _object(
                "name databases blocking holds",
                name=STRING,
                databases=_STRINGS,
                blocking=array(STRING, "Clients that could not wait for a switchover."),
                holds=typed("boolean", "The pooler is pausing its clients."),
                error=STRING,
            )
        ),
        oldest_recent_transaction=typed("number", "An age in seconds."),
        oldest_report=typed("number", "An age in seconds."),
    ),
    "PoolerCommand": _object(
        "",
        hold=STRING,
        within=typed("number"),
        release=STRING,
        drain=_STRINGS,
        hold_for=typed("number"),
    ),
    "UpgradeCheck": _object(
        "version problems notes seconds needs_clone",
        version=typed("integer|null", "The major version that the member runs."),
        problems=_STRINGS,
        notes=_STRINGS,
        seconds=typed("number|null", "The duration of pg_upgrade in the rehearsal."),
        needs_clone=typed("boolean", "Whether the standby would be cloned."),
        own_standby_names=typed(
            "string", "The leader's synchronous_standby_names outside synchronous mode."
        ),
        own_standby_slots=typed(
            "string",
            "The leader's synchronized_standby_slots, unless the daemon manages it.",
        ),
        slots=array(typed("object", "A replication slot of the leader.")),
        drops_unknown_slots=typed(
            "boolean", "Whether the daemon drops undeclared logical slots."
        ),
        commits=typed(
            "string",
            "On a primary of the requested version: blocked, synchronous, asynchronous or unreplicated.",
        ),
    ),
    "DrainProgress": _object(
        "poolers",
        poolers=array(
            _object(
                "name drained readers",
                name=STRING,
                drained=BOOLEAN,
                readers=_STRINGS,
                error=_OPTIONAL_STRING,
            )
        ),
    ),
}

_NAME = typed("string", "The name of a member.", minLength=1, examples=["pg2"])
_LEADER = {**_NAME, "description": "The current leader.", "examples": ["pg1"]}
_CANDIDATE = {
    **_NAME,
    **typed("string|null", "The new leader. Null is the same as omitting it."),
}
_SITE = typed("string", "Select the best member at this site, instead of `candidate`.")

_REQUESTS: Mapping[str, Schema] = {
    "SwitchoverRequest": _object(
        "leader",
        leader=_LEADER,
        candidate=_CANDIDATE,
        site=_SITE,
        scheduled_at=_TIME,
        accept_collations=typed(
            "boolean", "Consent to a named candidate that has other collations."
        ),
    ),
    "FailoverRequest": {
        **_object(
            "",
            candidate=_CANDIDATE,
            site=_SITE,
            leader={**_LEADER, "description": "Makes the request a switchover."},
            scheduled_at={**_TIME, "description": "Allowed only with `leader`."},
        ),
        "minProperties": 1,
    },
    "RestartRequest": {
        **_object(
            "",
            schedule=_TIME,
            role={
                "description": "Restart only in this role.",
                "enum": ["primary", "standby_leader", "replica"],
            },
            postgres_version=typed("string", "Restart only if the server is older."),
            restart_pending=typed("boolean", "Restart only if a restart is pending."),
            timeout=typed("number|string", "Replaces `primary_start_timeout`."),
        ),
        "additionalProperties": False,
    },
    "ReinitializeRequest": _object(
        "",
        force=typed("boolean", "Cancel an operation that is in progress."),
        from_leader=typed("boolean", "Clone the leader, and not another replica."),
    ),
    "FailsafeRequest": _object(
        "name conn_url api_url",
        name=_LEADER,
        conn_url=STRING,
        api_url=STRING,
        slots=_mapping(_LSN, "The position of each slot."),
    ),
    "CitusNotice": _object(
        "type group leader timeout cooldown",
        type=typed("string", enum=["before_demote", "before_promote", "after_promote"]),
        group=INTEGER,
        leader=typed("string", "The sender."),
        timeout=typed("number", "Seconds for which the group's writes may be held."),
        cooldown=typed(
            "number", "Seconds after which a blocking transaction is terminated."
        ),
    ),
    "AcknowledgeRequest": _object(
        "acknowledge",
        acknowledge=typed(
            "array|string", "Names of incidents, or `all`.", items=STRING, minItems=1
        ),
        comment=STRING,
    ),
    "PoolerReport": _object(
        "name",
        name=STRING,
        instance=STRING,
        databases=_STRINGS,
        blocking=_STRINGS,
        held=_OPTIONAL_STRING,
        failed=_OPTIONAL_STRING,
        error=_OPTIONAL_STRING,
        sessions=_mapping(STRING, "The clients, by backend PID."),
        drained=_STRINGS,
        readers=_STRINGS,
    ),
    "UpgradeRequest": _object(
        "version",
        version=typed("integer", "The new major version.", minimum=10, maximum=99),
    ),
    "DrainRequest": _object(
        "member ttl",
        member=_NAME,
        ttl=typed("number", "Seconds; 0 cancels the drain.", minimum=0, maximum=3600),
    ),
}

SCHEMAS: Mapping[str, Schema] = {**_RESPONSES, **_REQUESTS}
