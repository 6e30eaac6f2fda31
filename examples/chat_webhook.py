#!/usr/bin/env python3
"""Receive Regnal's webhooks, and post each event to a Slack-compatible chat.

    WEBHOOK_SECRET=... CHAT_URL=https://hooks.slack.com/services/... chat_webhook.py 9000

Add this to the configuration of every member:

    webhooks:
      - url: http://127.0.0.1:9000/
        secret: ...
        events: [failover.*, switchover.*, postgres.crashed, member.fenced]

Several members report the same event with the same ID, and it is posted only once.
Requires only the Python standard library.
"""

import base64
import hashlib
import hmac
import json
import os
import sys
import time
import urllib.request
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any, ClassVar

MAXIMUM_AGE = 300
"""Maximum age of a request in seconds. An older one is rejected as a possible replay
attack.
"""

MAX_SEEN_IDS = 1000

TEMPLATES = {
    "regnal.failover.started.v1": ":rotating_light: failover begins: {text}",
    "regnal.failover.completed.v1": ":white_check_mark: {leader} leads instead of "
    "{former}, after {promoted_after_seconds:.1f} s",
    "regnal.switchover.completed.v1": ":arrows_counterclockwise: {leader} leads instead "
    "of {former}, as it was asked for",
    "regnal.postgres.crashed.v1": ":boom: PostgreSQL of {subject} ended (signal {signal})",
    "regnal.member.fenced.v1": ":no_entry: {subject} was fenced",
}


def is_authentic(headers: Mapping[str, str], body: bytes, secret: str) -> bool:
    """Return True if the request is recent and correctly signed, as specified by
    https://www.standardwebhooks.com.
    """
    ident, timestamp = headers["webhook-id"], headers["webhook-timestamp"]
    signed_content = f"{ident}.{timestamp}.".encode() + body
    digest = hmac.new(secret.encode(), signed_content, hashlib.sha256).digest()
    expected = "v1," + base64.b64encode(digest).decode()
    is_recent = abs(time.time() - int(timestamp)) < MAXIMUM_AGE
    signatures = str(headers["webhook-signature"]).split()
    return is_recent and any(hmac.compare_digest(expected, each) for each in signatures)


def format_event(event: dict[str, Any]) -> str:
    values = {**event["data"], "subject": event["subject"]}
    # For an unknown event type, post the type and the subject.
    template = TEMPLATES.get(event["type"], f"{event['type']} of {{subject}}")
    return f"[{event['source'].split('/')[2]}] {template.format(**values)}"


class Receiver(BaseHTTPRequestHandler):
    secret, chat_url = "", ""
    seen: ClassVar[dict[str, None]] = {}

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        try:
            authentic = is_authentic(self.headers, body, self.secret)
        except TypeError, ValueError, KeyError:
            authentic = False
        if not authentic:
            self.respond(401)
            return
        ident = self.headers["webhook-id"]
        if ident not in self.seen:
            try:
                self.post(format_event(json.loads(body)))
            except OSError:
                self.respond(503)  # the chat is unreachable; Regnal will retry
                return
            self.seen[ident] = None
            if len(self.seen) > MAX_SEEN_IDS:
                del self.seen[next(iter(self.seen))]
        self.respond(204)

    def post(self, text: str) -> None:
        request = urllib.request.Request(
            self.chat_url,
            data=json.dumps({"text": text}).encode(),
            headers={"content-type": "application/json"},
        )
        urllib.request.urlopen(request, timeout=5).close()

    def respond(self, status: int) -> None:
        self.send_response(status)
        self.end_headers()


def main() -> None:
    Receiver.secret = os.environ["WEBHOOK_SECRET"]
    Receiver.chat_url = os.environ["CHAT_URL"]
    server = HTTPServer(("127.0.0.1", int(sys.argv[1])), Receiver)
    print(f"listening on port {server.server_port}", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
