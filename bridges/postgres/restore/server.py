"""The restored data of a cluster-wide restore, which stays next to the old data until
the administrator accepts it.
"""

import json
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from regnal.bridges.backups.interface import BackupTool
from regnal.bridges.backups.lineage import Lineage, local_switches
from regnal.bridges.backups.recovery_target import (
    LsnTarget,
    NamedTarget,
    RecoveryTarget,
    TimeTarget,
    recovery_settings,
)
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import remove_file, replace_file
from regnal.bridges.postgres.pgdata.barman_edits import reenable_archive_command
from regnal.bridges.postgres.pgdata.control_data import parse_control_data
from regnal.bridges.postgres.pgdata.divergence_marker import (
    MARKER_NAME as DIVERGENCE_MARKER,
)
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.pgdata.restore_marker import write_restore_marker
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.versions import data_version
from regnal.bridges.postgres.restore.backup_position import WalPosition
from regnal.bridges.postgres.restore.configuration_files import (
    copy_configuration,
    remove_restore_settings,
)
from regnal.bridges.postgres.restore.control_file import (
    checkpoint_time,
    read_control_fields,
)
from regnal.bridges.postgres.restore.directories import RestoreDirectories
from regnal.bridges.postgres.restore.errors import (
    IncompleteWal,
    RestoreError,
    UnsuitableBackup,
)
from regnal.bridges.postgres.restore.pending import write_pending
from regnal.bridges.postgres.restore.recovery import (
    ISOLATED_RECOVERY,
    RecoveryProgress,
    RestoreRecovery,
)
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.bridges.postgres.restore.side_instance import SideInstance
from regnal.bridges.postgres.restore.volumes import RestoredVolumes
from regnal.bridges.postgres.restore.wal import (
    copy_history_files,
    copy_unarchived_wal,
    copy_wal_for_replay,
    hand_over_unarchived_wal,
    has_wal_since,
    is_same_system,
    last_full_segment,
    missing_segments,
    segments_since,
    stage_unarchived_wal,
)
from regnal.bridges.postgres.restore.workspace import make_directory
from regnal.bridges.postgres.server.roles import RoleDefinition
from regnal.messages.base import LSN, Timeline, format_lsn

STATE_FILE = "fetched"
"""The name of the file that is written once a backup has been fetched completely. It
records the recovery target and the progress.
"""

FOREVER = datetime.max.replace(tzinfo=UTC)

OTHER_TARGET = "Choose another target, or use --latest"


class RunningCluster(NamedTuple):
    """A cluster that keeps running during the recovery."""

    complete_wal: Callable[[], WalPosition | None]
    """Flush the leader's WAL, and return a position after all earlier commits, or None if
    the leader does not respond.
    """


class RestoredServer:
    """The restored data directory and its server. Operations raise RestoreError
    on failure.
    """

    def __init__(
        self,
        instance: SideInstance,
        old: Path,
        bin_dir: Path,
        user: str,
        roles: tuple[RoleDefinition, ...] = (),
    ) -> None:
        """Manage the server `instance`. `old` is the data directory that it might
        replace. `roles` get their configured passwords in the restored data.
        """
        self._instance = instance
        self._old = old
        self._bin_dir = bin_dir
        self._recovery = RestoreRecovery(instance, old, bin_dir, user, roles)
        self._volumes = RestoredVolumes(instance, old, self._changing)

    @property
    def folder(self) -> Path:
        return self._instance.folder

    @property
    def data(self) -> Path:
        return self._instance.data

    @property
    def is_fetched(self) -> bool:
        return path_exists(self.folder / STATE_FILE)

    @property
    def fetched_target(self) -> str | None:
        """Return the description of the recovery target, or None if no complete backup
        has been fetched.
        """
        state = self._state if self.is_fetched else {}
        # Earlier releases checked neither the timeline nor the WAL: fetch again.
        return str(state["to"]) if "needs" in state else None

    @property
    def backup_label(self) -> str | None:
        return self._state.get("backup")

    @property
    def backup_ended(self) -> str | None:
        """End time of the fetched backup, or None if the source is a data directory
        that an earlier restore kept.
        """
        return self._state.get("backup_ended")

    @property
    def follows_cluster(self) -> bool:
        """True if the data must still receive the cluster's last WAL, and are not promoted."""
        return "follow" in self._state

    def reject_manual_promotion(self) -> None:
        """Raise RestoreError if data that must still follow the cluster were promoted."""
        if (
            self.follows_cluster
            and not self._recovery.read_control_data(self.data).was_standby
        ):
            raise RestoreError(
                "The restored server has been promoted, so it cannot receive the cluster's last "
                "transactions. Discard it with --undo, and restore again"
            )

    @property
    def _ends_in_promotion(self) -> bool:
        """True if replay ends with a promotion. Kept data, which are linked, are not promoted then."""
        return not self.follows_cluster and not self.data.is_symlink()

    @property
    def committed(self) -> datetime | None:
        """The commit time of the last replayed transaction, or None if none was replayed
        since the backup.
        """
        found = self._state.get("committed")
        return datetime.fromisoformat(found) if found else None

    @property
    def unplaced_tablespaces(self) -> list[str]:
        return self._volumes.unplaced_tablespaces()

    def can_resume(
        self, description: str, route: RecoveryRoute, archive_end: LSN
    ) -> bool:
        """Return True if the fetched data are for this target, and from the route's backup. Data
        that were recovered to the end of the archive are not, once that end has moved.

        The name of a restore point can mean another point after a later backup.
        """
        if self.fetched_target != description:
            return False
        if self.backup_ended != route.backup.ended.isoformat():
            return False
        state = self._state
        return not state["needs"].get("warning") or archive_end <= state["end"]

    def check_location(self, tool: BackupTool) -> None:
        self._instance.check_location(tool)

    def login_options(self, user: str) -> str:
        return self._instance.login_options(user)

    def prepare(
        self, *, is_distributed: bool, locations: Mapping[str, Path] | None = None
    ) -> None:
        """Replace earlier restored data with empty directories.

        If the backup `is_distributed`, the tablespaces will be fetched to their own volumes.
        `locations` has those that the old data lack, by OID.
        """
        self.remove()
        self._instance.prepare(0)
        if is_distributed:
            self._volumes.redirect_fetch(locations or {})

    def fetch(
        self,
        tool: BackupTool,
        route: RecoveryRoute,
        target: RecoveryTarget,
        description: str,
        running: RunningCluster | None = None,
        *,
        archive_end: LSN = 0,
    ) -> None:
        """Fetch the backup into the prepared directories, add the old data's unarchived WAL,
        and configure recovery. `running` is None if the cluster is stopped.

        `archive_end` is an LSN that the archive is known to reach, so that an outage of the
        archive is not taken for its end. This can also raise BackupToolFailed.
        """
        lineage = self._instance.fetch_backup(
            tool, route, target, is_cluster_stopped=running is None
        )
        self.reject_other_version(route.backup.label, data_version(self.data))
        if path_exists(self._old):
            # PostgreSQL allows group access to its files only if the directory does.
            self.data.chmod(0o700 | self._old.stat().st_mode & 0o050)
        end, complete_until = self._end_of_old_data(lineage, running)
        archived = tool.wal_since(route.backup)
        if running is None:
            copy_unarchived_wal(self._old, self.data, archived)
        else:
            missing = missing_segments(self._old, archived)
            self._copy_wal_for_replay(missing)
        copy_history_files(self._old, self.data)
        archive = self._instance.archive
        archive.filter_local_wal()
        settings = {
            **recovery_settings(target, archive.restore_command, lineage.timeline)
        }
        if target is not None:
            settings["recovery_target_action"] = "pause"
        self._recovery.configure_isolated_standby(settings)
        needs: dict[str, Any] = {}
        match target:
            case NamedTarget():
                needs = {"named": True}
            case LsnTarget(lsn=lsn):
                needs = {"lsn": lsn}
            case TimeTarget(at=target_time) if (
                complete_until is None or complete_until < target_time
            ):
                needs = {"later_commit": True}
            case None if complete_until != FOREVER:
                needs = {"warning": True}
            case _:
                pass
        # The cluster keeps writing, and --latest must include what it writes until it stops.
        follows = target is None and running is not None and end > 0
        # Not every backup tool syncs its files. After a power failure, the saved state
        # must not describe an incomplete copy as fetched.
        self._instance.run_as_owner(
            self._instance.program("initdb"), "--sync-only", self.data
        )
        end = max(end, archive_end)
        if isinstance(target, LsnTarget):
            end = min(end, target.lsn + 1)  # later WAL may be unreadable
        self._save_state(
            to=description,
            end=end,
            needs=needs,
            backup=route.backup.label,
            backup_ended=route.backup.ended.isoformat(),
            **({"follow": lineage.timeline} if follows else {}),
        )

    def use_kept_data(
        self, kept: Path, description: str, tool: BackupTool | None = None
    ) -> None:
        """Use the data directory that an earlier restore kept, instead of a backup. It
        is linked into the prepared directory rather than moved.
        """
        self.data.rmdir()
        self.data.symlink_to(kept)
        copy_history_files(self._old, self.data)
        self._instance.archive.set_fetch_command(
            tool.restore_command(self.data) if tool else ""
        )
        self._recovery.configure_isolated_standby(ISOLATED_RECOVERY)
        self._save_state(to=description, end=0, needs={})

    def recover(self, above: Timeline) -> datetime | None:
        """Complete recovery on a timeline higher than `above`, and start the server for
        inspection.

        Kept data are not promoted until they are accepted. They outlive a canceled restore,
        after which the cluster would use the same timeline number for another history.
        Neither are data that follow the running cluster.

        Return the commit time of the last replayed transaction, or None if none was
        replayed since the backup. This can also raise UnsuitableBackup.
        """
        state = self._state
        if "committed" not in state:
            with self._instance.showing_replay(state["needs"].get("lsn", state["end"])):
                progress = self._recovery.replay(
                    state["end"],
                    may_promote=self._ends_in_promotion,
                )
            if not progress.is_standby and not self._instance.has_reached_target:
                # A promoted server cannot replay the missing WAL.
                with self._changing():
                    self._check_early_promotion(progress, state)
            elif progress.is_standby and not progress.is_at_target:
                self._check_missed_target(progress, state)
            timeline = self._recovery.read_control_data(self.data).timeline
            self._instance.archive.reserve_timelines(timeline, above)
            self._save_progress(progress)
        if self.follows_cluster:
            self.stop()  # Unattended, it could fill a volume of the cluster.
        elif not self.data.is_symlink():
            self._recovery.start_new_timeline(above, state["end"])
        self._recovery.start_for_inspection()
        return self.committed

    def catch_up(self, running: RunningCluster | None) -> None:
        """Replay what the cluster has written since recovery, if the data follow it.
        `running` is None once the cluster is stopped.
        """
        if not self.follows_cluster:
            return
        state, archive = self._state, self._instance.archive
        end, _ = self._end_of_old_data(Lineage(state["follow"], None, ""), running)
        self.stop()  # The server must not read a segment before it is filtered.
        names = segments_since(self._old, state["replayed"])
        self._copy_wal_for_replay(names)
        archive.filter_local_wal(names)
        # Each request to the archive would add to the time without writes.
        is_local = running is None and has_wal_since(self._old, state["replayed"])
        command = "" if is_local else archive.restore_command
        self._recovery.configure_isolated_standby(
            recovery_settings(None, command, state["follow"])
        )
        with self.aborting_on_failure(), self._instance.showing_replay(end):
            progress = self._recovery.replay(end)
        if progress.lsn < end:
            self.stop()
            raise IncompleteWal(
                f"Could not replay the cluster's last WAL: recovery ended at "
                f"{format_lsn(progress.lsn)}, before {format_lsn(end)}"
            )
        self._save_progress(progress)
        if running is None:
            self._save_state(**{k: v for k, v in self._state.items() if k != "follow"})

    @contextmanager
    def aborting_on_failure(self) -> Iterator[None]:
        """Stop the server if the enclosed recovery fails or is interrupted. Unattended, it
        would keep replaying WAL, and could fill a volume of the cluster.
        """
        try:
            yield
        except BaseException:
            self._instance.abort()
            raise

    def reject_dropped_databases(self, user: str, *, is_final: bool = False) -> None:
        self._instance.reject_dropped_databases(
            user, "The restored server is running", is_final=is_final
        )

    def check_volumes(self, tablespaces: Mapping[str, Path]) -> None:
        """Raise RestoreError if `place_on_volumes` would reject these locations."""
        if not self.data.is_symlink():  # Kept data are still on their volumes.
            self._volumes.check(tablespaces)

    def place_on_volumes(self, tablespaces: Mapping[str, Path]) -> None:
        """Stop the server, and move its WAL and tablespaces to the cluster's volumes.

        `tablespaces` has the locations of those that the old data lack, by OID.
        """
        self.check_volumes(tablespaces)
        self.stop()
        if not self.data.is_symlink():
            self._volumes.place(tablespaces)

    def place_on_new_host(
        self,
        tablespaces: Mapping[str, Path],
        backed_up: Collection[str],
        wal: Path | None,
    ) -> None:
        """Do `place_on_volumes` without old data. `backed_up` has the OIDs of the backup's
        tablespaces. `wal` is None if the WAL belongs on the data volume.
        """
        locations = {
            oid: location
            for oid, location in tablespaces.items()
            # Recovery may have dropped a tablespace of the backup.
            if oid not in backed_up or path_exists(self.data / "pg_tblspc" / oid)
        }
        if wal is not None:
            make_directory(wal)
            locations[wal_directory(self._old).name] = wal
        self.place_on_volumes(locations)

    def refresh_passwords(self) -> None:
        """Apply the present passwords to data that `promote` will not promote again."""
        if self._ends_in_promotion:
            self._recovery.refresh_passwords()

    def promote(self, above: Timeline) -> None:
        """Begin a timeline higher than `above`, unless `recover` has done so."""
        if self.data.is_symlink():
            copy_history_files(self._old, self.data)
        self._recovery.start_new_timeline(above, 0)

    def finalize(self, above: Timeline, tablespaces: Mapping[str, Path]) -> None:
        """Give the data their last WAL, timeline and volumes. The cluster must be stopped."""
        self.catch_up(None)
        self.promote(above)
        self.place_on_volumes(tablespaces)

    def final_timeline(self, above: Timeline) -> Timeline:
        """Return the timeline that the data will be on after `promote`."""
        timeline = self._recovery.read_control_data(self.data).timeline
        if timeline > above:
            return timeline
        return next(
            one for one in count(above + 1) if local_switches(self.data, one) is None
        )

    def reason_not_to_adopt(self, kept: Path) -> str | None:
        """Return the reason why the cluster cannot continue with `kept`, or None if it can."""
        if (mismatch := self._version_mismatch(data_version(kept))) is not None:
            return f"{kept} {mismatch}"
        control = self._recovery.read_control_data(kept)
        if read_system_identifier(self._old) not in (None, control.system_identifier):
            return None  # Each database system has its own archive.
        timeline = max(control.timeline, control.min_recovery_end_timeline)
        ancestors = (one for one, _ in local_switches(kept, timeline) or ())
        for one in (*ancestors, timeline):
            if local_switches(self._old, one) not in (None, local_switches(kept, one)):
                return (
                    f"{kept} has a timeline {one} that differs from the cluster's timeline "
                    f"{one}, so their WAL would conflict in the archive. Start a copy of it "
                    "with archiving disabled, and transfer the data with pg_dump"
                )
        return None

    def reject_other_version(self, label: str, version: int | None) -> None:
        """Raise RestoreError if a backup is known to be of another major version."""
        if (mismatch := self._version_mismatch(version)) is not None:
            raise RestoreError(
                f"The backup {label} {mismatch}. It cannot be recovered past an upgrade. To "
                "read its data, use --beside"
            )

    def _version_mismatch(self, theirs: int | None) -> str | None:
        """Describe the major versions if that of the old data is another one."""
        ours = data_version(self._old)
        if theirs is None or ours in (None, theirs):
            return None
        return f"is of PostgreSQL {theirs}, but the cluster has PostgreSQL {ours}"

    @property
    def _inherits_unarchived_wal(self) -> bool:
        return is_same_system(self._old, self.data) and not self.data.is_symlink()

    def stage_unarchived_wal(self) -> None:
        """Do most of the copying for `prepare_for_swap` while the cluster is still running."""
        if self._inherits_unarchived_wal:
            stage_unarchived_wal(self._old, self.data)

    def prepare_for_swap(self) -> Timeline:
        """Stop the server, so that its data directory can replace the old one. Return
        the new timeline.
        """
        self._recovery.stop()
        self._volumes.reject_misplaced_files()
        self._instance.archive.unfilter_local_wal()
        if self._inherits_unarchived_wal and (
            left := hand_over_unarchived_wal(self._old, self.data)
        ):
            self._instance.reporter.notify(
                f"WARNING: there is no space for a copy of {left} unarchived WAL files, so they stay "
                "with the old data, and the archive has a gap. Make a new backup"
            )
        if not self.data.is_symlink():  # Kept data have this member's own files.
            reenable_archive_command(self.data)
            copy_configuration(self._old, self.data, self._instance.live.configuration)
        remove_restore_settings(self.data)
        # Mark the data as diverged, so that it cannot become the primary before the
        # restore is accepted. This also holds if this host fails now and the restore is
        # undone from another host.
        marker, owner = self.data / DIVERGENCE_MARKER, (self.data / "PG_VERSION").stat()
        marker.write_text("the data was restored, and the restore was not accepted\n")
        os.chown(marker, owner.st_uid, owner.st_gid)
        return self._recovery.read_control_data(self.data).timeline

    def swap_back(self, directories: RestoreDirectories) -> None:
        """Stop the server, and put the old data back in place."""
        self.stop()
        directories.swap_back()

    def prepare_for_acceptance(self, *, is_next_timeline_unused: bool) -> None:
        """End the pending restore after the swap. If the archive is known to lack the next
        timeline, let the daemon promote the data without it.
        """
        if is_next_timeline_unused:
            write_restore_marker(self._old)
        write_pending(self.folder, None)

    def hand_over(
        self, directories: RestoreDirectories, wake_daemon: Callable[[], None]
    ) -> None:
        """Let the daemon use the accepted data, and clean up, unless that is already done."""
        if path_exists(self.folder):
            self.clear_divergence_marker()
            wake_daemon()
            directories.finish()
            self.remove()

    def finish_on_new_host(self, directories: RestoreDirectories) -> None:
        """Remove what the swap has left, including the empty directory that it replaced."""
        directories.finish()
        self.remove()
        with suppress(OSError):
            directories.kept.rmdir()

    def clear_divergence_marker(self) -> None:
        """Remove the divergence marker after the swap, so that the member can become
        the leader.
        """
        (self._old / DIVERGENCE_MARKER).unlink(missing_ok=True)

    def stop(self) -> None:
        self._recovery.stop()

    def discard(self) -> None:
        """Make the next attempt fetch the backup again."""
        (self.folder / STATE_FILE).unlink(missing_ok=True)

    def remove(self) -> None:
        # An interruption can leave the directory empty, without the marker file.
        if path_exists(self.folder) and any(self.folder.iterdir()):
            self._instance.remove()

    def abandon(self) -> None:
        """Stop the server, and delete the data of a canceled restore."""
        self.stop()
        self.discard()  # Partly deleted data must not be accepted.
        self.remove()

    def old_timeline(self) -> Timeline:
        control = self._recovery.read_control_data(self._old)
        return max(control.timeline, control.min_recovery_end_timeline)

    def _copy_wal_for_replay(self, names: Iterable[str]) -> None:
        check = partial(self._recovery.spare_live_volumes, "copying the cluster's WAL")
        copy_wal_for_replay(self._old, self.data, names, check)

    def _check_early_promotion(
        self, progress: RecoveryProgress, state: dict[str, Any]
    ) -> None:
        """Check that a server which never opened as a hot standby has replayed all WAL."""
        if progress.lsn < state["end"]:
            self.stop()
            raise IncompleteWal(
                f"Recovery ended at {format_lsn(progress.lsn)}, before the end of the WAL. "
                f"{self._instance.archive.describe_break(progress.lsn - 1)}. Repair "
                "the archive and rerun this command, which fetches the backup again"
            )
        self._check_missed_target(progress, state)

    def _check_missed_target(
        self, progress: RecoveryProgress, state: dict[str, Any]
    ) -> None:
        """Decide whether the end of the WAL satisfies a target that PostgreSQL did not find."""
        needs = state["needs"]
        if needs.get("warning"):
            self._instance.reporter.notify(
                "WARNING: this host does not have the last primary's WAL, so the end of the "
                f"WAL is unknown. Transactions after {format_lsn(progress.lsn)} may be missing"
            )
        elif needs.get("named"):
            self.stop()
            raise UnsuitableBackup("the target is not in the WAL that follows it")
        elif needs.get("later_commit") or progress.lsn < needs.get("lsn", 0):
            self.stop()
            last = (
                f" with a commit at {progress.committed}" if progress.committed else ""
            )
            raise RestoreError(
                f"The recovery target ({state['to']}) was not reached: the available WAL ends "
                f"at {format_lsn(progress.lsn)}{last}. {OTHER_TARGET}, with --timeline if "
                "the cluster has left the timeline of the target"
            )

    def _end_of_old_data(
        self, lineage: Lineage, running: RunningCluster | None
    ) -> tuple[LSN, datetime | None]:
        """Return an LSN that the WAL is known to reach, and the time up to which that LSN
        covers all commits. Return (0, None) if the old data are on another history, or have
        lost their WAL.
        """
        if not is_same_system(self._old, self.data):
            return 0, None
        written = running.complete_wal() if running is not None else None
        if written is not None and written.timeline == lineage.timeline:
            return written.lsn, FOREVER
        fields = read_control_fields(self._bin_dir, self._old)
        control = parse_control_data(fields, self._old) if fields else None
        if control is None or lineage.excludes(
            control.timeline, control.checkpoint_lsn
        ):
            return 0, None
        if not has_wal_since(self._old, control.checkpoint_lsn):
            return (
                0,
                None,
            )  # The files in pg_wal were deleted, so no repair can supply them.
        if control.was_standby or control.timeline != lineage.timeline:
            return control.checkpoint_lsn, checkpoint_time(fields)
        # After a crash the WAL continues past the checkpoint. The last record may be torn,
        # so only the segment before the last one is certain to be reached.
        return max(
            control.checkpoint_lsn, last_full_segment(self._old, control.timeline)
        ), FOREVER

    def _save_progress(self, progress: RecoveryProgress) -> None:
        state = self._state
        if progress.committed is not None:
            state["committed"] = progress.committed.isoformat()
        self._save_state(**{"committed": None, **state, "replayed": progress.lsn})

    @contextmanager
    def _changing(self) -> Iterator[None]:
        """Make the data count as not fetched if the enclosed change is interrupted."""
        state = self._state
        remove_file(self.folder / STATE_FILE)
        yield
        self._save_state(**state)

    @property
    def _state(self) -> dict[str, Any]:
        state: dict[str, Any] = json.loads((self.folder / STATE_FILE).read_text())
        return state

    def _save_state(self, **state: Any) -> None:
        replace_file(self.folder / STATE_FILE, json.dumps(state), 0o644)
