"""The registry of all public events, by CloudEvents type."""

from collections.abc import Mapping

from regnal.events.base import Event, type_of
from regnal.events.citus import (
    CitusHoldEnded,
    CitusHoldStarted,
    CitusNodeChanged,
    CitusProblemsChanged,
)
from regnal.events.incidents import (
    IncidentAcknowledged,
    IncidentExplained,
    IncidentOpened,
    IncidentSettled,
    JournalGap,
)
from regnal.events.leadership import (
    CommitsReleased,
    FailoverAverted,
    FailoverCompleted,
    FailoverStarted,
    LeaderElected,
    LeaderLost,
    LeaderRecovered,
    LeaderSuspected,
    SwitchoverCompleted,
)
from regnal.events.membership import (
    DaemonStarted,
    DaemonStopped,
    MemberJoined,
    MemberLeft,
    MemberStateChanged,
    StoreBack,
    StoreLost,
)
from regnal.events.postgres import (
    PostgresCrashed,
    PostgresDiverged,
    PostgresOperationFailed,
    PostgresPromoted,
    PostgresRebuilt,
    PostgresRewound,
    SlotChanged,
    SlotRefused,
    SynchronousStandbysChanged,
)
from regnal.events.requests import (
    SwitchoverCancelled,
    SwitchoverFailed,
    SwitchoverRefused,
    SwitchoverRequested,
    SwitchoverScheduled,
)
from regnal.events.safety import (
    ConfigurationChanged,
    ConfigurationRejected,
    GuardFailed,
    MemberFenced,
    PauseChanged,
    WatchdogActivated,
    WatchdogFailed,
)
from regnal.events.service import (
    ReplicationInterrupted,
    ReplicationInterruptionEnded,
    ServiceInterrupted,
    ServiceInterruptionEnded,
)
from regnal.events.sites import CrossSiteChanged
from regnal.events.upgrades import (
    UpgradeAbandoned,
    UpgradeCommitted,
    UpgradeFinished,
    UpgradeStarted,
    UpgradeUndone,
    UpgradeUndoRequested,
)

EVENT_CLASSES: tuple[type[Event], ...] = (
    LeaderElected,
    LeaderSuspected,
    LeaderRecovered,
    LeaderLost,
    FailoverStarted,
    FailoverCompleted,
    FailoverAverted,
    SwitchoverRequested,
    SwitchoverScheduled,
    SwitchoverRefused,
    SwitchoverFailed,
    SwitchoverCancelled,
    SwitchoverCompleted,
    CommitsReleased,
    ServiceInterrupted,
    ServiceInterruptionEnded,
    ReplicationInterrupted,
    ReplicationInterruptionEnded,
    UpgradeStarted,
    UpgradeCommitted,
    UpgradeAbandoned,
    UpgradeUndoRequested,
    UpgradeUndone,
    UpgradeFinished,
    MemberJoined,
    MemberLeft,
    MemberStateChanged,
    MemberFenced,
    PostgresCrashed,
    PostgresPromoted,
    PostgresDiverged,
    PostgresRewound,
    PostgresRebuilt,
    PostgresOperationFailed,
    SynchronousStandbysChanged,
    CrossSiteChanged,
    SlotChanged,
    SlotRefused,
    StoreLost,
    StoreBack,
    GuardFailed,
    WatchdogActivated,
    WatchdogFailed,
    PauseChanged,
    ConfigurationChanged,
    ConfigurationRejected,
    IncidentOpened,
    IncidentSettled,
    IncidentAcknowledged,
    IncidentExplained,
    DaemonStarted,
    DaemonStopped,
    JournalGap,
    CitusNodeChanged,
    CitusHoldStarted,
    CitusHoldEnded,
    CitusProblemsChanged,
)
"""All event classes, in the order in which the documentation lists them."""

EVENTS: Mapping[str, type[Event]] = {type_of(word): word for word in EVENT_CLASSES}
