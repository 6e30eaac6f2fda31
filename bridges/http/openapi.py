"""Build the OpenAPI description of the REST API from its route table."""

import json
from collections.abc import Mapping
from functools import cache
from typing import Any

from regnal.bridges.http.bodies import MAXIMUM_BYTES, Document
from regnal.bridges.http.endpoints import ENDPOINTS, Endpoint, Reply
from regnal.bridges.http.post_handlers import ROUTES
from regnal.bridges.http.recipient import CLUSTER_HEADER, MEMBER_HEADER, MISDIRECTED
from regnal.bridges.http.responses import JSON, Response
from regnal.bridges.http.schemas import SCHEMAS, reference

API_VERSION = "1"
"""The version of the API. It is not Regnal's, which `restapi.server_tokens` can hide."""

DESCRIPTION = (
    "The REST API of one member of a PostgreSQL cluster, which includes Patroni's. "
    "docs/api.md gives the details."
)

_PROTECTED_REPLIES = {
    401: "`restapi.authentication` is set, and the credentials are missing or wrong.",
    403: "The address, the client certificate or the origin is not allowed.",
    MISDIRECTED: f"The `{CLUSTER_HEADER}` or `{MEMBER_HEADER}` header names another "
    "recipient.",
    503: "The daemon is overloaded, or cannot serve the request now.",
    504: "There is no result yet. The operation may still be in progress.",
}

_BODY_REPLIES = {
    400: "The request is invalid. The text gives the reason.",
    411: "`Content-Length` is missing.",
    413: f"The body is larger than {MAXIMUM_BYTES} bytes.",
}


@cache
def openapi_response() -> Response:
    """Return the response to GET /openapi.json."""
    return Response(200, json.dumps(openapi_document()).encode(), JSON)


def openapi_document() -> Document:
    paths: dict[str, Document] = {}
    for (method, name), endpoint in ENDPOINTS.items():
        operations = paths.setdefault(f"/{name}", {})
        operations[method.lower()] = _operation(method, name, endpoint)
        if endpoint.is_health_check:
            for other in ("HEAD", "OPTIONS"):
                operations[other.lower()] = _status_only(other, name, endpoint)
    return {
        "openapi": "3.1.0",
        "info": {"title": "Regnal", "version": API_VERSION, "description": DESCRIPTION},
        "paths": paths,
        "components": {
            "schemas": SCHEMAS,
            "securitySchemes": {"basic": {"type": "http", "scheme": "basic"}},
        },
    }


def _operation(method: str, name: str, endpoint: Endpoint) -> Document:
    is_protected = endpoint.is_protected or method not in ("GET", "HEAD", "OPTIONS")
    replies = {
        **(_PROTECTED_REPLIES if is_protected else {}),
        **(_BODY_REPLIES if endpoint.body is not None else {}),
        **endpoint.replies,
    }
    operation: Document = {
        "operationId": f"{method.lower()}_{_identifier(name)}",
        "summary": endpoint.summary,
        "tags": ["health checks" if endpoint.is_health_check else "management"],
        "responses": {str(code): _response(replies[code]) for code in sorted(replies)},
    }
    if endpoint.parameters:
        operation["parameters"] = [
            {"name": parameter, "in": "query", "schema": schema}
            for parameter, schema in endpoint.parameters.items()
        ]
    if endpoint.body is not None:
        route = ROUTES.get((method, name))
        operation["requestBody"] = {
            "required": route is None or route.body == "mandatory",
            "content": {JSON: {"schema": reference(endpoint.body)}},
        }
    if is_protected:
        # The empty alternative stands for a member without `restapi.authentication`.
        operation["security"] = [{"basic": []}, {}]
    return operation


def _status_only(method: str, name: str, endpoint: Endpoint) -> Document:
    replies = {
        code: Reply(reply.description, {}) if isinstance(reply, Reply) else reply
        for code, reply in endpoint.replies.items()
    }
    return _operation(method, name, endpoint._replace(replies=replies))


def _identifier(name: str) -> str:
    """Return a name for generated code, which keeps `standby-leader` and
    `standby_leader` apart.
    """
    return name.replace("_", "_alias_").replace("-", "_").replace(".", "_") or "root"


def _response(reply: Reply | str) -> Mapping[str, Any]:
    description, content = Reply(reply) if isinstance(reply, str) else reply
    if not content:
        return {"description": description}
    bodies = {media_type: {"schema": schema} for media_type, schema in content.items()}
    return {"description": description, "content": bodies}
