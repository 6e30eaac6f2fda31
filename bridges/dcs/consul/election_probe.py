"""Notice that Consul has elected a leader while a request waits for the former one."""

from regnal.bridges.dcs.http.client import HttpClient
from regnal.bridges.dcs.http.retry import ServerFailed, send
from regnal.bridges.dcs.http.supervision import ServerProbe
from regnal.messages.base import Seconds


def election_probe(client: HttpClient) -> ServerProbe:
    """Return a probe for one call. Consul shows no Raft term, so the probe counts the leaders that
    it sees, and succeeds only when there is a new one.
    """
    leaders: set[bytes] = set()

    def has_new_leader(server: str, timeout: Seconds) -> bool:
        try:
            response = send(client, "GET", f"{server}/v1/status/leader", timeout)
        except ServerFailed:
            return False
        leader = response.body.strip(b'"\n')
        if response.status != 200 or not leader or leader in leaders:
            return False
        leaders.add(leader)
        return len(leaders) > 1

    return ServerProbe(has_new_leader, lambda: len(leaders) or 1)
