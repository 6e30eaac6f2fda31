"""Start a short-lived thread, which can fail while the daemon runs.

PostgreSQL's backends count toward the same limit as the daemon's threads (systemd's `TasksMax`,
a container's `pids.max`, `ulimit -u`), so a burst of clients can use it up. A healthy primary
must keep its lease meanwhile. Every caller therefore needs a way to continue without the thread.
"""

import threading
from collections.abc import Callable


def try_start_thread(name: str, target: Callable[[], None]) -> threading.Thread | None:
    """Run `target` in a new daemon thread. Return None if the system refuses to create one."""
    thread = threading.Thread(target=target, name=name, daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread
