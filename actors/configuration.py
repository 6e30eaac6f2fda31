"""The configuration actor, which decides when a changed configuration takes effect.

A bridge reads, merges and validates the configuration. If the `config` key disappears
from the DCS or is restored from a backup, the last known dynamic configuration remains in
effect (CFG-17, PAUSE-15, KNOW-06).
"""

from regnal.actors.facts import Facts
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import JsonText, MemberName, Message
from regnal.messages.cluster import ClusterObserved
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import frozen, replace
from regnal.messages.operations import PhaseChanged
from regnal.messages.settings import (
    ApplyDynamicConfiguration,
    ConfigurationApplied,
    KeepDynamicCopy,
    LocalConfigurationChanged,
    ReloadConfiguration,
)


@frozen
class ConfigurationState(Facts):
    dynamic: JsonText | None = None
    """The dynamic configuration that was last submitted for applying, or None if none
    was.
    """


def handle(
    before: ConfigurationState,
    configuration: ConfigurationState,
    envelope: Envelope[Message],
) -> Step[ConfigurationState]:
    match envelope.message:
        case ClusterObserved() if configuration.doubts_dcs:
            return Step(configuration)
        case ClusterObserved(view=view):
            if view.config is None or view.config == configuration.dynamic:
                return Step(configuration)
            return Step(
                replace(configuration, dynamic=view.config),
                emitted=(ApplyDynamicConfiguration(document=view.config),),
                rule="apply_the_changed_dynamic_configuration",
                facts={"revision": view.config_revision},
            )
        case ConfigurationApplied(dynamic=dynamic, is_confirmed=True):
            # A saved copy is not recorded, so that an equal `config` key confirms it.
            return Step(
                replace(configuration, dynamic=dynamic or configuration.dynamic)
            )
        case PhaseChanged(phase="primary" | "standby", previous=previous):
            if previous in ("primary", "standby", "following", "checking"):
                return Step(configuration)
            return Step(
                configuration,
                emitted=(KeepDynamicCopy(),),
                rule="keep_a_copy_beside_the_data",
            )
        case LocalConfigurationChanged():
            return Step(
                configuration,
                emitted=(ReloadConfiguration(),),
                rule="read_the_local_files_again",
            )
        case _:
            return Step(configuration)


def initial(member: MemberName) -> ConfigurationState:
    return ConfigurationState(member=member)


CONFIGURATION = ActorDefinition(
    name="configuration",
    handles=(
        ClusterObserved,
        ConfigurationApplied,
        LocalConfigurationChanged,
        PhaseChanged,
    ),
    state=ConfigurationState,
    initial=initial,
    handle=handle,
)
