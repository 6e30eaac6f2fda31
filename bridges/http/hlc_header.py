"""The HTTP header in which members exchange hybrid clock timestamps.

A member sends its timestamp with a request and receives one in the response. Other
clients get none, so health checks have no extra cost. Patroni ignores the header.
"""

from dataclasses import replace

from regnal.bridges.http.responses import AnyResponse, RenderedResponse, Response

STAMP_HEADER = "Regnal-HLC"


def with_stamp(response: AnyResponse, stamp: str) -> AnyResponse:
    """Add the timestamp header to a response. Raw bytes and streams are returned
    unchanged.
    """
    match response:
        case RenderedResponse(head=head):
            line = f"{STAMP_HEADER}: {stamp}\r\n".encode("latin-1", "replace")
            return replace(response, head=head + line)
        case Response(headers=headers):
            return replace(response, headers=(*headers, (STAMP_HEADER, stamp)))
        case _:
            return response
