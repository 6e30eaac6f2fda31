"""The schema of the daemon's own options: REST API, logging, tags, journal and fencing."""

from dataclasses import replace

from regnal.bridges.http.options import HANDSHAKE_TIMEOUT, REQUEST_TIMEOUT
from regnal.bridges.schema.types import (
    Address,
    Anything,
    Boolean,
    Choice,
    FileMode,
    HeaderName,
    HeaderValue,
    Integer,
    Items,
    LogFormat,
    Option,
    Real,
    Scalar,
    Section,
    Size,
    Text,
    Time,
    setting,
)
from regnal.configuration.schema_publishing import ON_OFF_ALIASES

_FREE_FORM = Section(others=Option(Scalar()))
_HEADERS = Section(
    others=Option(HeaderValue(may_be_empty=True)), other_names=HeaderName()
)
SECURITY_OPTION = Option(Text(), is_critical=True)
"""A security option. An invalid value is fatal, because ignoring it could remove a
protection.
"""

PASSWORD = Option(Text(), secret=True, is_critical=True)
_CREDENTIALS = Section(
    {"username": SECURITY_OPTION, "password": PASSWORD}, is_critical=True
)
_NO_CLIENT_CERTIFICATES = {"false": "none", "off": "none", "no": "none"}

RESTAPI = Section(
    {
        "listen": Option(
            Address(),
            required=True,
            description="The `address:port` on which the REST API listens.",
        ),
        "connect_address": Option(
            Address(default_port=8008),
            is_critical=True,
            description=(
                "The address at which other members reach the REST API. Defaults to "
                "`listen`."
            ),
        ),
        "authentication": Section(
            {
                "username": Option(Text(may_be_empty=True), is_critical=True),
                "password": Option(
                    Text(may_be_empty=True), secret=True, is_critical=True
                ),
            },
            variables="PATRONI_RESTAPI_",
            is_critical=True,
            description=(
                "The `username` and `password` required for requests that make changes "
                "or read the journal."
            ),
        ),
        "certfile": replace(
            SECURITY_OPTION,
            description="The server certificate file. Setting it enables HTTPS.",
        ),
        "keyfile": replace(
            SECURITY_OPTION,
            description="The private key file, if the key is not in `certfile`.",
        ),
        "keyfile_password": replace(
            PASSWORD, description="The password of the private key."
        ),
        "cafile": replace(
            SECURITY_OPTION,
            description="The CA file for verifying client certificates.",
        ),
        "ciphers": replace(
            SECURITY_OPTION,
            description="The permitted TLS ciphers, as an OpenSSL cipher list.",
        ),
        "verify_client": Option(
            Choice(("none", "optional", "required"), _NO_CLIENT_CERTIFICATES),
            default="none",
            is_critical=True,
            description=(
                "The requests that need a client certificate: those that make changes "
                "(`optional`) or all (`required`)."
            ),
        ),
        "allowlist": Items(
            Option(Text()),
            from_text=True,
            is_critical=True,
            description=(
                "The addresses, networks and host names that may make changes. If "
                "no access control is configured, only the members' hosts may."
            ),
        ),
        "allowlist_include_members": Option(
            Boolean(),
            default=False,
            is_critical=True,
            description="Whether cluster members are added to the allowlist.",
        ),
        "http_extra_headers": replace(
            _HEADERS, description="Additional headers for every response."
        ),
        "https_extra_headers": replace(
            _HEADERS, description="Additional headers for HTTPS responses."
        ),
        "handshake_timeout": Option(
            Time(minimum=1),
            default=HANDSHAKE_TIMEOUT,
            description="The time within which a client must complete the TLS handshake.",
        ),
        "request_timeout": Option(
            Time(minimum=1),
            default=REQUEST_TIMEOUT,
            description=(
                "The time for which a client may send nothing before its request is "
                "complete. It does not limit the wait for a response."
            ),
        ),
        "request_queue_size": Option(
            Integer(minimum=1),
            default=5,
            description="The number of connections that may wait to be accepted.",
        ),
        "thread_pool_size": Option(
            Integer(minimum=5),
            default=5,
            description="Accepted for compatibility; has no effect.",
        ),
        "server_tokens": Option(
            Choice(("original", "productonly", "minimal")),
            default="original",
            description="The level of detail in the `Server` response header.",
        ),
    },
    always=True,
    required=True,
)

CTL = Section(
    {
        "authentication": replace(
            _CREDENTIALS,
            variables="PATRONI_CTL_",
            description=(
                "The `username` and `password` for requests to the members. Defaults "
                "to those of `restapi`."
            ),
        ),
        "insecure": Option(
            Boolean(),
            default=False,
            description=(
                "Whether `regnalctl` skips the verification of the members' host names "
                "and, without a CA or a client certificate, of their certificates."
            ),
        ),
        "cacert": replace(
            SECURITY_OPTION,
            description=(
                "The CA file for verifying the members' certificates. Defaults to "
                "`restapi.cafile`."
            ),
        ),
        "certfile": replace(
            SECURITY_OPTION, description="The client certificate file."
        ),
        "keyfile": replace(
            SECURITY_OPTION,
            description="The private key file of the client certificate.",
        ),
        "keyfile_password": replace(
            PASSWORD, description="The password of the private key."
        ),
    },
    always=True,
)

_LEVELS = Choice(("DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"), {"warn": "WARNING"})

LOG = Section(
    {
        "type": Option(
            Choice(("plain", "json")),
            default="plain",
            description="The format of log lines.",
        ),
        "level": Option(
            _LEVELS, default="INFO", description="The lowest level that is logged."
        ),
        "traceback_level": Option(
            _LEVELS,
            default="ERROR",
            description=("Tracebacks are logged if `level` is at or below this level."),
        ),
        "format": Option(
            LogFormat(),
            description=(
                "A format string of Python's logging module. For `json`, a list of "
                "field names or `name: new name` pairs."
            ),
        ),
        "dateformat": Option(
            Text(), description="The `strftime` format of timestamps."
        ),
        "static_fields": replace(
            _FREE_FORM, description="Constant fields for every `json` line."
        ),
        "max_queue_size": Option(
            Integer(minimum=1),
            default=1000,
            description=(
                "The number of records that can wait for a slow disk or terminal. "
                "Further records are dropped and counted."
            ),
        ),
        "dir": Option(
            Text(),
            description="The directory for `patroni.log`. If unset, the log goes to stderr.",
        ),
        "file_num": Option(
            Integer(minimum=0),
            default=4,
            description="The number of rotated log files to keep.",
        ),
        "file_size": Option(
            Size(minimum=1),
            default=25_000_000,
            description="The size at which the log file is rotated.",
        ),
        "mode": Option(
            FileMode(),
            description=(
                "The permissions of the log files, such as `0640`. If unset, the "
                "umask applies."
            ),
        ),
        "loggers": Section(
            others=Option(_LEVELS),
            description="Log levels for individual loggers, by name.",
        ),
        "deduplicate_heartbeat_logs": Option(
            Boolean(),
            default=False,
            description=(
                "Whether the `no action` line, which is logged every `loop_wait` "
                "seconds, is suppressed while it does not change."
            ),
        ),
    },
    always=True,
)

WATCHDOG = Section(
    {
        "mode": setting(
            "watchdog_mode",
            Choice(
                ("off", "automatic", "required"),
                {
                    "true": "automatic",
                    "on": "automatic",
                    "false": "off",
                    "disable": "off",
                    "disabled": "off",
                    "auto": "automatic",
                    "require": "required",
                },
            ),
            is_critical=True,
            description=(
                "Whether a hardware watchdog resets the leader's host if it hangs. "
                "With `required`, a member without a working watchdog cannot be the "
                "leader."
            ),
            risk="Stops a primary that cannot be stopped in any other way.",
        ),
        "device": setting(
            "watchdog_device", Text(), description="The path of the watchdog device."
        ),
        "safety_margin": setting(
            "watchdog_safety_margin",
            Integer(minimum=-1),
            description=(
                "The number of seconds before the lease expires at which the watchdog "
                "resets the host. -1 means half of `ttl`."
            ),
            risk="During a DCS outage, the primary stops this much earlier.",
        ),
        "driver": setting(
            "watchdog_driver",
            Choice(("default", "testing")),
            description=(
                "The watchdog driver. `testing` writes the device commands to a pipe "
                "or file."
            ),
        ),
    },
    always=True,
    shorthand_option="mode",
    variables="",
)

TAGS = Section(
    {
        "nofailover": Option(
            Boolean(),
            fallback=True,  # an invalid value must not lift an exclusion
            description="Whether the member is excluded from promotion.",
            risk="The cluster has one failover candidate fewer.",
        ),
        "failover_priority": Option(
            Integer(),
            description=(
                "Among members at the same LSN, the one with the highest priority is "
                "promoted. 0 or less is equivalent to `nofailover`, which takes "
                "precedence if both are set."
            ),
        ),
        "clonefrom": Option(
            Boolean(),
            description=(
                "Whether new members are cloned from this member instead of the leader."
            ),
        ),
        "noloadbalance": Option(
            Boolean(),
            fallback=True,
            description="Whether the replica health checks return 503.",
        ),
        "replicatefrom": Option(
            Text(),
            description="The member from which this member streams, instead of the leader.",
        ),
        "nosync": Option(
            Boolean(),
            fallback=True,
            description="Whether the member is excluded as a synchronous standby.",
        ),
        "sync_priority": Option(
            Integer(),
            description=(
                "Members with a higher priority are preferred as synchronous standbys. "
                "0 or less is equivalent to `nosync`, which takes precedence if both "
                "are set."
            ),
        ),
        "nostream": Option(
            Boolean(),
            description="Whether the member fetches WAL only from the archive.",
            risk="The member lacks all WAL that is not archived yet.",
        ),
    },
    others=Option(Anything()),
    always=True,
    variables="",
)

# Regnal extensions.
JOURNAL = Section(
    {
        "dir": Option(
            Text(),
            description=(
                "The journal directory, which must be outside the data directory. If "
                "the default cannot be created, the home of the data directory's owner "
                "is used, with a warning."
            ),
        ),
        "max_segment_size": Option(
            Size(minimum=64 * 1024),
            description=(
                "The size at which the current segment is sealed and a new one is "
                "started. Text that is stored once counts each time that it is repeated."
            ),
        ),
        "max_age": Option(
            Time(whole=False, minimum=1),
            description="The age at which a segment is sealed.",
        ),
        "retention_days": Option(
            Real(minimum=0),
            description="The number of days for which sealed segments are kept.",
        ),
        "max_size": Option(
            Size(minimum=1024**2),
            description=(
                "The maximum total size of the segments. The oldest are deleted first. "
                "Those that cover unacknowledged incidents are counted separately, so "
                "the journal can take twice this size. The others shrink to as little "
                "as 64 MB to keep 1 GB of the volume free, or a tenth if that is less."
            ),
        ),
        "patience": Option(
            Time(whole=False, minimum=0, maximum=5),
            description=(
                "The daemon writes each action, such as a promotion, to the journal "
                "before it performs the action. This is the maximum time that it "
                "waits for that write; it then acts anyway."
            ),
            risk="A slow disk delays a failover by up to this long.",
        ),
        "fsync": Option(
            Boolean(),
            default=True,
            description=(
                "Whether decisions about which member accepts writes wait for a disk "
                "flush."
            ),
            risk=(
                "No effect on database contents. With `off`, a host crash can lose the "
                "last journal records."
            ),
        ),
    },
    always=True,
    variables="REGNAL_JOURNAL_",
)
FENCING = Section(
    {
        "guard": Option(
            Choice(("on", "off"), ON_OFF_ALIASES),
            default="on",
            description=(
                "Whether a guard process kills PostgreSQL if the lease expires and the "
                "daemon has not stopped it. With `on`, a member without a working "
                "guard cannot be the leader."
            ),
            risk=("With `off`, split-brain is possible unless there is a watchdog."),
        ),
        "margin": setting(
            "lease_margin",
            Time(whole=False, minimum=0.1),
            description=(
                "The time before the lease expires at which the daemon stops the "
                "primary. The guard acts when half of it is left. At most `ttl - "
                "loop_wait - retry_timeout`, and at most a quarter of `ttl`."
            ),
            risk="During a DCS outage, the primary stops this much earlier.",
        ),
        "lease": Option(
            Time(whole=False, minimum=3.0),
            description=(
                "The time to live of this member's keys, if shorter than `ttl`. At "
                "least `loop_wait + retry_timeout + 1` plus the watchdog's safety "
                "margin."
            ),
            risk=(
                "A failed host is replaced sooner, but so is one that only stalls. A "
                "DCS outage stops writes sooner."
            ),
        ),
    },
    always=True,
    is_critical=True,
    variables="REGNAL_FENCING_",
)
INCIDENTS = Section(
    {
        "explain": Option(
            Choice(("on", "off"), ON_OFF_ALIASES),
            default="on",
            description=(
                "Whether the leader determines the cause of each incident from the "
                "members' journals after the cluster has recovered. A former "
                "leader does so for the failures of its own PostgreSQL. `regnalctl "
                "incidents` shows the result."
            ),
        )
    },
    always=True,
    variables="REGNAL_INCIDENTS_",
)
