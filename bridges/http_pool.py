"""Create the connection pools of all HTTP clients that use urllib3."""

import logging
import ssl
from typing import Any

import urllib3

# A pool's size limits only the idle connections. Closing another one is no fault.
logging.getLogger("urllib3.connectionpool").addFilter(
    lambda record: not str(record.msg).startswith("Connection pool is full")
)


def create_pool(context: ssl.SSLContext | None, **options: Any) -> urllib3.PoolManager:
    """Return a pool that neither retries nor follows redirects, because only the caller knows
    whether a request may be repeated. `context` alone decides what TLS verifies.
    """
    if context is not None and not context.check_hostname:
        options["assert_hostname"] = False
    if context is not None and context.verify_mode == ssl.CERT_NONE:
        # That is an explicit choice, so do not warn on every connection.
        urllib3.disable_warnings(urllib3.exceptions.InsecureRequestWarning)
    return urllib3.PoolManager(retries=False, ssl_context=context, **options)
