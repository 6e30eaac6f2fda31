"""Write decisions and messages to the log, with the wording that monitoring tools
expect.

Each message defines its own text (`Message.log_lines`), as does each election rule
(`logged_as`). This module decides when to log and which logger to use.

One line is logged for each `loop_wait` cycle (docs/wire-contract.md, section 10) and for
each election decision. A decision has a `rule` field with the rule's name, as used in
the journal and in `regnal explain`. In plain text, that field ends the line (`...
rule=promote_with_the_lease`), so that it does not disturb the patterns that monitoring
matches.
"""

import logging
from collections.abc import Callable

from regnal.actors.election import lease
from regnal.actors.election.data_directory import refuse_an_unusable_data_directory
from regnal.actors.election.pause import has_foreign_data
from regnal.actors.election.race import leave_the_race_to_a_better_one
from regnal.actors.election.rules import IDLE, LOG_TEXTS
from regnal.actors.election.state import Election
from regnal.actors.facts import Facts
from regnal.actors.rest.restart import ACTIONS
from regnal.actors.rule_list import names_of
from regnal.actors.step import Step
from regnal.messages.base import Command, Decision, MemberName, Message
from regnal.messages.cluster import (
    ClusterObserved,
)
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.fencing import (
    WatchdogActivated,
    WatchdogFailed,
    WatchdogNotUsable,
)
from regnal.messages.operations import DemotePostgres, IntentFulfilled
from regnal.messages.postgres import (
    PostgresObserved,
)
from regnal.messages.probes import PeersProbed
from regnal.messages.reasons import Reason
from regnal.messages.timers import TimerFired
from regnal.runtime.name_collision_log import NameConflictLogger
from regnal.runtime.slot_log import SlotLogFilter
from regnal.runtime.unreachable_member_log import UnreachableMemberLogger

logger = logging.getLogger(__name__)

HEARTBEAT = "heartbeat"

DEMOTED_TEXTS = {
    rule: f"demoted self because {reason}"
    for reason, rules in (
        (
            "I do not have the lock and I was a leader",
            names_of(lease.step_down_when_another_leads),
        ),
        (
            "failed to update leader lock in DCS",
            names_of(lease.step_down_when_the_lease_is_refused),
        ),
        (
            "DCS is not accessible and I was a leader",
            names_of(
                lease.step_down_before_the_lease_ends, lease.step_down_without_a_lease
            ),
        ),
    )
    for rule in rules
}
"""The line for a completed demotion, by the rule that ordered it."""

LEVELS = logging.getLevelNamesMapping()


class DecisionLogger:
    """A bus listener that logs messages and election decisions."""

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._last_watchdog_message: Message | None = None
        self._last_rule = ""
        self._demoted_text: str | None = None
        self._reason: object = None
        """The reason that the last rule gave, or None if it gave none."""

        self._names = NameConflictLogger()
        self._peers = UnreachableMemberLogger()
        self._slots = SlotLogFilter()

    def __call__(
        self, part: PartName, received: Envelope[Message], step: Step[object] | None
    ) -> None:
        if step is not None and isinstance(step.state, Election):
            self._log_election_step(received, step, step.state)
        for message in (received.message,) if step is None else step.emitted:
            self._forward(message)
            loggable = self._loggable_part(message)
            if loggable is not None:
                self._log(loggable)

    def _forward(self, message: Message) -> None:
        """Pass the message to the loggers that combine information from several
        messages.
        """
        facts = self._facts()
        match message:
            case ClusterObserved(view=view):
                self._peers.update_urls(view)
                if facts.is_synchronous:
                    self._names.check_members(view)
            case PostgresObserved(status=status):
                if facts.is_synchronous and status.in_recovery is False:
                    self._names.check_senders(status, facts.cluster)
            case PeersProbed():
                self._peers.receive(message)
            case IntentFulfilled(intent="demote_postgres") if self._demoted_text:
                logger.info("%s", self._demoted_text)
                self._demoted_text = None

    def _loggable_part(self, message: Message) -> Message | None:
        """Return the part of a message that is worth logging, or None for a repetition,
        such as the same watchdog error in every `loop_wait` cycle.
        """
        if not isinstance(message, WatchdogFailed | WatchdogActivated):
            return self._slots.filter_message(message)
        before, self._last_watchdog_message = self._last_watchdog_message, message
        is_repeated = isinstance(message, WatchdogFailed) and message == before
        return None if is_repeated else message

    def _log(self, message: Message) -> None:
        for line in message.log_lines():
            level = "debug" if self._is_irrelevant(message) else line.level
            logger.log(LEVELS[level.upper()], "%s", line.text)

    def _is_irrelevant(self, message: Message) -> bool:
        """Return True for a watchdog problem when the watchdog is not required, which
        is logged at debug level (P-LOG-06).
        """
        if not isinstance(message, WatchdogFailed | WatchdogNotUsable):
            return False
        settings = self._facts().settings
        return settings is None or settings.watchdog_mode != "required"

    def _log_election_step(
        self, received: Envelope[Message], step: Step[object], state: Election
    ) -> None:
        rule = step.rule or ""
        if any(isinstance(one, DemotePostgres) for one in step.emitted):
            self._demoted_text = DEMOTED_TEXTS.get(rule)
        is_heartbeat = (
            isinstance(received.message, TimerFired)
            and received.message.name == HEARTBEAT
        )
        decisions = [m for m in step.emitted if isinstance(m, Decision)]
        commands = [m for m in step.emitted if isinstance(m, Command) and not m.routine]
        if (
            not decisions
            and not commands
            and not is_heartbeat
            and rule not in LOGGED_IMMEDIATELY
        ):
            return
        reason = step.facts.get("reason") or _verdict(step, state.member)
        if reason is not None or rule != self._last_rule:
            self._reason = reason
        text = self._result_text(rule, state)
        if rule == self._last_rule and not decisions and not is_heartbeat:
            return
        self._last_rule = rule
        if rule not in IDLE or not is_heartbeat:
            logger.info("Lock owner: %s; I am %s", state.leader, state.member)
        # The formatter appends extra fields to a plain line, or adds them as keys of a
        # JSON line.
        fields = {} if rule in IDLE else {"rule": rule}
        logger.info("%s%s", "PAUSE: " if state.paused else "", text, extra=fields)
        if is_heartbeat and state.paused and has_foreign_data(state):
            logger.warning(
                "system ID has changed while in paused mode: the data directory does not "
                "have the cluster's system identifier"
            )
        if rule == "keep_following" and _awaits_lease_expiry(state):
            logger.info(
                "The leader %s does not respond; waiting for it to return or for its "
                "lease to expire",
                state.leader,
            )

    def _result_text(self, rule: str, state: Election) -> str:
        leader, is_down = state.leader, state.phase in ("absent", "stopped")
        values = {
            "me": state.member,
            "leader": leader,
            "kind": "standby leader" if state.is_standby_cluster else "leader",
            "reason": self._reason,
            "action": ACTIONS.get(state.phase, "an action on PostgreSQL"),
        }
        if rule in IDLE and state.store_lost_at is not None and not state.has_lease:
            # The last known leader may be out of date.
            return "DCS is not accessible"
        if rule in IDLE and state.has_lease and state.failsafe.active:
            return (
                "continue to run as a leader because failsafe mode is enabled and all "
                "members are accessible"
            )
        if state.paused and rule in IDLE:
            if is_down or leader is None:
                return f"no action. I am ({state.member})"
            rule = "keep_leading" if leader == state.member else "keep_following"
        if rule == "keep_following" and is_down and _awaits_clone_source(state):
            return "waiting for leader to bootstrap"
        if rule == "keep_following" and is_down:
            return f"no action. I am ({state.member}), and postgres is not running"
        if rule == "keep_following" and leader in (None, state.member):
            return (
                f"no action. I am ({state.member}), a secondary, and there is no leader"
            )
        text = LOG_TEXTS.get(rule, rule.replace("_", " "))
        if self._reason is None:
            text = text.removesuffix(" because {reason}")
        return text.format(**values)


def _awaits_clone_source(state: Election) -> bool:
    """Return True if this member has no data and no running leader to clone."""
    leader = state.cluster.leader_member if state.cluster else None
    return state.data_is_missing and (leader is None or not leader.is_running)


def _awaits_lease_expiry(state: Election) -> bool:
    """Return True if the leader's heartbeats are missing, or if replication has ended and the
    leader has not responded since.
    """
    race = state.race
    if race.unfit is not None and race.unfit.code == "LEADER_SILENT":
        return True
    if race.suspicious_since is None or race.peers_at < race.suspicious_since:
        return False
    if state.paused or state.store_lost_at is not None:
        return False
    return any(peer.name == state.leader and not peer.answered for peer in race.peers)


def _verdict(step: Step[object], member: MemberName) -> Reason | None:
    """Return the verdict on `member` among the step's election candidates, or None if
    there is none.
    """
    candidates = step.facts.get("candidates")
    if not isinstance(candidates, tuple):
        return None
    return next((c.verdict for c in candidates if c.member == member), None)


LOGGED_IMMEDIATELY = names_of(
    leave_the_race_to_a_better_one, refuse_an_unusable_data_directory
)
"""Rules that emit no command but are logged immediately, because other rules will apply
by the next `loop_wait` cycle.
"""
