"""Public events about fencing, the watchdog, pause mode and the configuration."""

from typing import ClassVar

from pydantic import BaseModel, ConfigDict

from regnal.events.base import Event, EventName
from regnal.messages.base import Seconds


class MemberFenced(Event):
    """The guard killed PostgreSQL because the lease or the heartbeats timed out."""

    name: ClassVar[EventName] = "member.fenced"
    pid: int
    late_seconds: Seconds
    """Time by which the kill followed the deadline."""


class GuardFailed(Event):
    """The guard is not working, so it cannot fence the primary if the daemon hangs."""

    name: ClassVar[EventName] = "guard.failed"
    error: str


class WatchdogActivated(Event):
    """The hardware watchdog is armed."""

    name: ClassVar[EventName] = "watchdog.activated"
    timeout_seconds: Seconds


class WatchdogFailed(Event):
    """The hardware watchdog is missing or unusable."""

    name: ClassVar[EventName] = "watchdog.failed"
    error: str


class PauseChanged(Event):
    """The cluster was paused or resumed, which disables or enables automatic failover."""

    name: ClassVar[EventName] = "pause.changed"
    of_cluster: ClassVar[bool] = True
    paused: bool


class SettingChange(BaseModel):
    """A setting that was added, changed or removed. Secrets in its values are masked."""

    model_config = ConfigDict(
        frozen=True, defer_build=True, use_attribute_docstrings=True
    )

    setting: str
    """The path of the setting, such as `postgresql.parameters.work_mem`."""

    before: str | None
    """The former value, in JSON unless it is a string, or null if there was none."""

    after: str | None
    """The new value, in the same format."""


class ConfigurationChanged(Event):
    """The dynamic configuration in the DCS changed, other than by the records that Regnal keeps
    there, such as the progress of a roll.
    """

    name: ClassVar[EventName] = "configuration.changed"
    of_cluster: ClassVar[bool] = True
    options: tuple[str, ...] | None = None
    """The top-level options whose values changed, or null if the configuration was
    removed.
    """

    removed: bool
    """True if the `config` key was removed. The previous settings then remain in
    effect.
    """

    by: str | None = None
    """`USER@HOST` for `regnalctl edit-config`, and `USER@ADDRESS` or `ADDRESS` for the REST
    API, as the client gave it. Null if the author is unknown.
    """

    changes: tuple[SettingChange, ...] | None = None
    """The first 100 changed settings, or null if the former or the new ones are unknown."""


class ConfigurationRejected(Event):
    """This member rejected a new configuration. The previous one remains in effect."""

    name: ClassVar[EventName] = "configuration.rejected"
    source: str
    """`file` or `dynamic`."""

    error: str
