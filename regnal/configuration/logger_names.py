"""Map Patroni's names in `log.loggers` to Regnal's loggers (LOG-01)."""

from collections.abc import Iterable, Mapping

_PATRONI_LOGGERS = {
    "patroni": "regnal",
    "patroni.__main__": "regnal.runtime.decision_log",
    "patroni.ha": "regnal.runtime.decision_log",
    "patroni.daemon": "regnal.runtime.daemon",
    "patroni.config": "regnal.configuration",
    "patroni.api": "regnal.bridges.http",
    "patroni.request": "regnal.bridges.http",
    "patroni.dcs": "regnal.bridges.dcs",
    "patroni.watchdog": "regnal.bridges.watchdog",
    "patroni.postmaster": "regnal.bridges.postgres.lifecycle",
    "patroni.postgresql": "regnal.bridges.postgres",
    "patroni.postgresql.bootstrap": "regnal.bridges.postgres.provision.bootstrap",
    "patroni.postgresql.callback_executor": "regnal.bridges.postgres.server.callbacks",
    "patroni.postgresql.config": "regnal.bridges.postgres.server.config_files",
    "patroni.postgresql.postmaster": "regnal.bridges.postgres.lifecycle",
    "patroni.postgresql.rewind": "regnal.bridges.postgres.provision.rewind",
    "patroni.postgresql.slots": "regnal.bridges.postgres.server.slots",
    "patroni.postgresql.sync": "regnal.bridges.postgres.replication.synchronous",
}
"""Regnal's equivalent of each Patroni logger. An entry also covers that logger's
children.
"""


def resolve_logger_levels(levels: Iterable[tuple[str, int]]) -> Mapping[str, int]:
    """Return the levels by logger name. If several names map to one logger, the most
    verbose level wins, so that no requested output is lost.
    """
    found: dict[str, int] = {}
    for name, level in levels:
        logger = _translate_patroni_name(name)
        found[logger] = min(level, found.get(logger, level))
    return found


def _translate_patroni_name(name: str) -> str:
    """Return Regnal's equivalent of a Patroni logger, and any other name unchanged."""
    ancestor = name
    while ancestor not in _PATRONI_LOGGERS:
        ancestor = ancestor.rpartition(".")[0]
        if not ancestor:
            return name
    return _PATRONI_LOGGERS[ancestor]
