"""The console: `GET /ui` for one cluster, and the cluster list of `regnalctl ui`.

Each page is one self-contained response, with no build step and no external resources.
It polls the server that sent it, and renders all data from members as plain text. The
scripts only present: the verdict and the forecast come from the server.
"""

import base64
import hashlib
from importlib.resources import files

from regnal.bridges.http.responses import HTML, Response

SCRIPTS = (
    "format.js",
    "api.js",
    "headline.js",
    "topology.js",
    "forecast.js",
    "incidents.js",
    "trends.js",
    "render.js",
    "actions.js",
    "account.js",
    "start.js",
)
CLUSTER_LIST_SCRIPTS = ("format.js", "headline.js", "clusters.js")


def _read(name: str) -> str:
    return (files("regnal.bridges.http.page") / name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    digest = hashlib.sha256(text.encode()).digest()
    return f"'sha256-{base64.b64encode(digest).decode()}'"


def build_page(template: str, scripts: tuple[str, ...]) -> Response:
    """Build a page, with a content security policy that forbids other scripts and
    embedding in frames.
    """
    style = _read("page.css") + _read("panels.css")
    script = '"use strict";\n' + "\n".join(map(_read, scripts))
    body = _read(template).replace("/*style*/", style).replace("/*script*/", script)
    policy = (
        f"default-src 'none'; connect-src 'self'; style-src {_hash(style)}; "
        f"script-src {_hash(script)}; img-src data:; base-uri 'none'; "
        "form-action 'none'; frame-ancestors 'none'"
    )
    return Response(
        200,
        body.encode(),
        HTML,
        (("Cache-Control", "no-cache"), ("Referrer-Policy", "no-referrer")),
        policy,
    )


PAGE = build_page("page.html", SCRIPTS)
