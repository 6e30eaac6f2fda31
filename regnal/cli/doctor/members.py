"""Check that the cluster's members and the DCS servers are reachable from this host."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from urllib.parse import urlsplit

from regnal.bridges.http.auth import MEMBERS_ONLY, MEMBERS_ONLY_REMEDY
from regnal.bridges.http.member_pools import (
    CertificateExpired,
    CertificateRejected,
    CertificateUnusable,
    MemberPools,
    NoMemberResponse,
    read_some,
)
from regnal.bridges.http.options import ClientOptions, RestOptions
from regnal.bridges.schema.addresses import HostPort, is_loopback
from regnal.cli.doctor.findings import DoctorFinding
from regnal.messages.base import Bytes, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.rest_client import api_base
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.reachability import connect_failure, dcs_endpoints

PROBE_TIMEOUT: Seconds = 3.0
MAX_STATUS_SIZE: Bytes = 1 << 20
MAXIMUM_CLOCK_SKEW: Seconds = 1.0
"""The maximum tolerated clock skew between two hosts."""


def check_access(options: RestOptions) -> Iterator[DoctorFinding]:
    """Point out that other hosts may do less than with Patroni."""
    if options.is_members_only and not is_loopback(options.listen_host):
        yield DoctorFinding(
            "note",
            "configuration",
            f"{MEMBERS_ONLY}; Patroni accepts them from any host",
            "for a Kubernetes operator, a pooler agent or regnalctl at another address, "
            + MEMBERS_ONLY_REMEDY,
        )


def check_members(view: ClusterView, options: ClientOptions) -> Iterator[DoctorFinding]:
    """Check the REST API and the PostgreSQL port of all members in parallel."""
    with ThreadPoolExecutor(max_workers=16) as pool:
        for found in pool.map(
            lambda one: list(_check_member(one, options)), view.members
        ):
            yield from found


def _check_member(
    member: MemberView, options: ClientOptions
) -> Iterator[DoctorFinding]:
    yield from _check_api(member, options)
    address = _postgres_address(member)
    failure = address and connect_failure(address, PROBE_TIMEOUT)
    if failure and member.is_running:
        yield DoctorFinding(
            "warning",
            member.name,
            f"its PostgreSQL cannot be reached from here at {address}: {failure}",
            "open the port between the hosts; otherwise this host cannot replicate from it",
        )


def _check_api(member: MemberView, options: ClientOptions) -> Iterator[DoctorFinding]:
    base = api_base(member)
    if base is None:
        return
    pools = MemberPools(options, "regnal doctor")
    try:
        sent_at = time.time()
        response = pools.request("GET", f"{base}/liveness", read_timeout=PROBE_TIMEOUT)
        response.release_conn()
        yield from check_clock_skew(
            member.name, response.headers.get("Date", ""), sent_at, time.time()
        )
        yield from _check_credentials(member, base, pools)
    except CertificateExpired as error:
        yield DoctorFinding(
            "warning",
            member.name,
            f"its REST API at {base} cannot be used: {error}",
            "install a new certificate on that host, and send SIGHUP to its daemon",
        )
    except CertificateRejected as error:
        yield DoctorFinding(
            "warning",
            member.name,
            f"the certificate of its REST API at {base} is not trusted here: {error}",
            "set ctl.cacert to the CA that signed it; failsafe mode and elections need that",
        )
    except (NoMemberResponse, CertificateUnusable) as error:
        yield DoctorFinding(
            "warning",
            member.name,
            f"its REST API cannot be reached from here at {base}: {error}",
            "start the member, or open the port between the hosts; failsafe mode and "
            "elections need it",
        )
    finally:
        pools.close()


def _check_credentials(
    member: MemberView, base: str, pools: MemberPools
) -> Iterator[DoctorFinding]:
    """Send a protected request that does nothing. Patroni has none."""
    response = pools.request("HEAD", f"{base}/candidates", read_timeout=PROBE_TIMEOUT)
    response.release_conn()
    if response.status == HTTPStatus.UNAUTHORIZED:
        yield DoctorFinding(
            "warning",
            member.name,
            "it rejects this host's REST API password, so failsafe mode and regnalctl fail",
            "give all members the same restapi.authentication",
        )
    elif response.status == HTTPStatus.FORBIDDEN:
        yield DoctorFinding(
            "note",
            member.name,
            "it rejects changes from this host, and may reject its failsafe requests",
            "set ctl.certfile if it requires a client certificate; otherwise add the "
            "address from which this host connects to its restapi.allowlist",
        )


def check_clock_skew(
    name: str, date: str, sent_at: float, received_at: float
) -> Iterator[DoctorFinding]:
    """Warn if a member's clock differs from the local one.

    `date` is the HTTP `Date` header of its response, which is truncated to whole
    seconds. `sent_at` and `received_at` are the local times of the request and the
    response.
    """
    try:
        remote_time = parsedate_to_datetime(date).timestamp()
    except ValueError, TypeError:
        return
    behind, ahead = sent_at - (remote_time + 1), remote_time - received_at
    if max(behind, ahead) > MAXIMUM_CLOCK_SKEW:
        yield DoctorFinding(
            "warning",
            name,
            f"its clock differs from this host's by {max(behind, ahead):.0f} s or more",
            "synchronize both hosts with the same NTP servers",
        )


def _postgres_address(member: MemberView) -> HostPort | None:
    with suppress(ValueError):
        parts = urlsplit(member.conn_url or "")
        if parts.hostname and "," not in parts.netloc:
            return HostPort(parts.hostname, parts.port or 5432)
    return None


def check_dcs_servers(dcs: DCSOptions) -> Iterator[DoctorFinding]:
    """Warn about each unreachable DCS server. One failed server is harmless, but the
    next failure can cost the DCS its quorum.
    """
    try:
        endpoints = dcs_endpoints(dcs)
    except ValueError:
        return  # already reported by the configuration check
    with ThreadPoolExecutor(max_workers=16) as pool:
        failures = list(
            pool.map(lambda one: connect_failure(one, PROBE_TIMEOUT), endpoints)
        )
    for endpoint, failure in zip(endpoints, failures, strict=True):
        if failure:
            yield DoctorFinding(
                "warning",
                "store",
                f"the server {endpoint} cannot be reached from here: {failure}",
                "start it, or open the port; the loss of another one may stop all writes",
            )
    if dcs.section == "nats_kv":
        # A NATS client cannot query this server setting, so always show the note.
        yield DoctorFinding(
            "note",
            "store",
            "by default, NATS does not flush the last two minutes of writes to disk, so a "
            "power failure can lose them",
            "set sync_interval: always in the jetstream section of each NATS server",
        )


def running_daemon(document_name: str, api: str, options: ClientOptions) -> str | None:
    """Return the product name of the daemon that is serving this member's REST API, or
    None if none responds. Raise CertificateExpired if that keeps it from being identified.
    """
    pools = MemberPools(options, "regnal doctor")
    try:
        response = pools.request("GET", api, read_timeout=PROBE_TIMEOUT)
        status = json.loads(read_some(response, MAX_STATUS_SIZE))
    except CertificateExpired:
        raise
    except NoMemberResponse, CertificateUnusable, ValueError:
        return None
    finally:
        pools.close()
    if status.get("patroni", {}).get("name") != document_name:
        return None
    return str(response.headers.get("Server", "")).partition("/")[0]
