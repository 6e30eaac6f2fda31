"""The choice of a backup, a repository and a timeline instead of the defaults."""

from collections.abc import Sequence
from typing import NamedTuple

from regnal.bridges.backups.interface import Backup, BackupToolFailed
from regnal.bridges.backups.recovery_target import RecoveryTarget, TimeTarget
from regnal.messages.base import Timeline


class BackupChoice(NamedTuple):
    """What the user has chosen. None stands for the default."""

    label: str | None = None
    repository: int | None = None
    timeline: Timeline | None = None

    @property
    def options(self) -> dict[str, object]:
        """Return the values by option name."""
        return {
            "--backup": self.label,
            "--repo": self.repository,
            "--timeline": self.timeline,
        }

    def qualify(self, description: str) -> str:
        """Add the choice to the description of a recovery target."""
        parts = {
            "on timeline": self.timeline,
            "from the backup": self.label,
            "in repository": self.repository,
        }
        return " ".join(
            [
                description,
                *(f"{words} {value}" for words, value in parts.items() if value),
            ]
        )


NO_CHOICE = BackupChoice()


def candidate_backups(
    backups: Sequence[Backup], label: str | None, system_identifier: str | None
) -> tuple[Backup, ...]:
    """Return the backups from which a restore may choose. Raises BackupToolFailed.

    These are the backups of the cluster's database system. If it has none, the cluster may have
    been rebuilt, so the backups of the system to which the repository is assigned qualify.
    """
    if label is not None:
        named = tuple(one for one in backups if one.label == label)
        if not named:
            raise BackupToolFailed(
                f"There is no backup {label!r}: `regnalctl backup` lists them"
            )
        return named
    own = tuple(one for one in backups if one.is_of(system_identifier))
    found = own or tuple(one for one in backups if not one.is_superseded)
    if backups and not found:
        raise BackupToolFailed(
            "There is no backup of this database system. To restore the former one "
            f"({backups[-1].system_identifier}), give --backup {backups[-1].label}"
        )
    return found


def reject_target_of_former_system(
    backups: Sequence[Backup], candidates: Sequence[Backup], target: RecoveryTarget
) -> None:
    """Raise BackupToolFailed if only a backup of another database system precedes the target, as
    after a major version upgrade.
    """
    if not isinstance(target, TimeTarget):
        return
    earlier = [one for one in backups if one.ended < target.at]
    if earlier and not any(one in candidates for one in earlier):
        last = earlier[-1]
        timeline = f" --timeline {last.timeline}" if last.timeline else ""
        raise BackupToolFailed(
            "No backup of this database system precedes that time, but one of the former system "
            f"({last.system_identifier}) does. To read its data, use --beside with --backup "
            f"{last.label}{timeline}, or with a later timeline if that system had one by then"
        )


def describe_other_system(backup: Backup) -> str:
    """Return a notice that a restore would replace the cluster's database system."""
    text = (
        f"NOTE: the backup {backup.label} is of the database system {backup.system_identifier}, "
        "not of the current one"
    )
    if backup.is_superseded:
        text += ". If the cluster continues with it, run `pgbackrest stanza-upgrade` afterward"
    return text
