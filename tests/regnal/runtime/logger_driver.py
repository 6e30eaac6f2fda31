"""Drives a member's message logger as the daemon's bus does."""

from regnal.actors.facts import Facts
from regnal.actors.facts_update import update_facts
from regnal.runtime.decision_log import DecisionLogger


class LoggerDriver:
    def __init__(self, member):
        self._facts = Facts(member)
        self._logger = DecisionLogger(lambda: self._facts)

    def __call__(self, part, received, step):
        self._logger(part, received, step)
        if step is None:
            self._facts = update_facts(self._facts, received.message, received.at)
