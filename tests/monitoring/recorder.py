"""Scrape the members of a real cluster as Prometheus would.

The recording passes in real time, except that `hold` makes the present state last for minutes.
"""

import itertools
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import urllib3

from regnal.bridges.http.metrics import LAST_FAILOVER_TIME
from tests.monitoring.rules import ALERTS, SCRAPE_SECONDS, Recording

SAMPLE = re.compile(r"^(\w+)\{(.*)\} (\S+)$", re.MULTILINE)


class Recorder:
    def __init__(self, cluster, members):
        self.targets = list(members)
        self._cluster = cluster
        self._metrics = set(re.findall(r"\w+", ALERTS.read_text()))
        self._http = urllib3.PoolManager(maxsize=2, timeout=4, retries=False)
        self._scrapes = []
        self._checkpoints = []
        self._times = {0.0: 0}
        """The time in the recording for each Unix time that a metric has reported."""

        self._lock = threading.Lock()
        self._is_finished = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self):
        self._scrapes += [self._scrape()] * (60 // SCRAPE_SECONDS)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._is_finished.set()
        self._thread.join()

    def metrics(self, member):
        """Return the member's metrics, or an empty text if it does not respond."""
        url = self._cluster.url(member, "metrics")
        try:
            return self._http.request("GET", url).data.decode()
        except urllib3.exceptions.HTTPError:
            return ""

    def wait_for(self, text, *members):
        """Wait until the metrics of all these members contain the text."""
        self._cluster.wait(
            text, 120, lambda: all(text in self.metrics(one) for one in members)
        )

    def wait_until_safe(self):
        def is_safe(member):
            return re.search(r"regnal_cluster_verdict\{.*\} 0", self.metrics(member))

        self._cluster.wait(
            "a safe cluster", 120, lambda: all(map(is_safe, self.targets))
        )

    def hold(self, minutes):
        """Repeat the current values for that long, and then set a checkpoint."""
        with self._lock:
            self._scrapes += [self._scrape()] * (minutes * 60 // SCRAPE_SECONDS)
            self._checkpoints.append((len(self._scrapes) - 1) * SCRAPE_SECONDS)

    def recording(self):
        with self._lock:
            names = sorted({name for scrape in self._scrapes for name in scrape})
            series = {
                name: _notation([scrape.get(name) for scrape in self._scrapes])
                for name in names
            }
            return Recording(series, list(self._checkpoints))

    def _run(self):
        while True:
            due = time.monotonic() + SCRAPE_SECONDS
            with self._lock:
                self._scrapes.append(self._scrape())
            if self._is_finished.wait(due - time.monotonic()):
                return

    def _scrape(self):
        targets, values = list(self.targets), {}
        with ThreadPoolExecutor() as pool:
            texts = list(pool.map(self.metrics, targets))
        for member, text in zip(targets, texts, strict=True):
            target = f'job="regnal",instance="{member.name}:8008"'
            values[f"up{{{target}}}"] = int(bool(text))
            for metric, labels, value in SAMPLE.findall(text):
                if metric in self._metrics:
                    values[f"{metric}{{{target},{labels}}}"] = self._value(
                        metric, value
                    )
        return values

    def _value(self, metric, text):
        if metric != LAST_FAILOVER_TIME.name:
            return text
        now, then = len(self._scrapes) * SCRAPE_SECONDS, float(text)
        return self._times.setdefault(then, max(1, round(now - (time.time() - then))))


def _notation(values):
    """Return the values in promtool's notation. A series that disappears becomes stale at once."""
    parts = []
    for value, run in itertools.groupby(values):
        repeats = len(list(run)) - 1
        if value is None:
            parts.append(f"stale _x{repeats}" if repeats else "stale")
        else:
            parts.append(f"{value}x{repeats}" if repeats else f"{value}")
    return " ".join(parts)
