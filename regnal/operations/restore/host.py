"""The member on whose host a restore of the whole cluster runs, and what the steps share."""

import os
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from regnal.actors.shared.restore_steps import (
    Action,
    RestoreFiles,
)
from regnal.bridges.dcs.tags import parse_tags
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.restore.directories import RestoreDirectories
from regnal.bridges.postgres.restore.owner import owner_of, restore_staging_directory
from regnal.bridges.postgres.restore.passwords import configured_roles
from regnal.bridges.postgres.restore.pending import PendingRestore, read_pending
from regnal.bridges.postgres.restore.server import RestoredServer, RunningCluster
from regnal.bridges.postgres.restore.workspace import real_directory, work_directory
from regnal.journal.restores import JournaledStep, append_step
from regnal.messages.base import Timeline
from regnal.messages.cluster import ClusterView
from regnal.messages.restore import RestoreRecord, serialize_record
from regnal.operations.backups.choice import NO_CHOICE, BackupChoice
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.errors import CommandError
from regnal.operations.frontend import warn
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.operator import operator_name
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.restore.cluster_waits import ClusterWaits
from regnal.operations.restore.replicas import OtherMembers
from regnal.operations.restore.state import read_record, write_record
from regnal.operations.session import ClusterHandle, Session
from regnal.operations.timestamps import local_time
from regnal.runtime.options import journal_directory

NAME_TIMESTAMP_FORMAT = "%Y%m%dT%H%M%S"


class RestoreHost:
    def __init__(
        self,
        session: Session,
        cluster_name: str | None,
        choice: BackupChoice = NO_CHOICE,
    ) -> None:
        self.local = local = LocalMember(session, cluster_name, choice)
        self.cluster: ClusterHandle = session.cluster(session.scope(cluster_name))
        self.member = local.name
        self.tags = parse_tags(session.document.get("tags"))
        self.others = OtherMembers(session, self.cluster, self.member, local.query)
        self.waits = ClusterWaits(self.cluster, self.member, local.data)
        self.instance = local.side_instance(restore_staging_directory(local.data))
        self.server = RestoredServer(
            self.instance,
            local.data,
            local.bin_dir,
            local.superuser,
            tuple(configured_roles(local.authentication, needs_scram=local.uses_scram)),
        )
        self.running = RunningCluster(local.complete_current_wal)
        self.client = CtlMemberClient(session)
        self.has_acted = False
        """True once this command may have changed something."""
        self.record = local.restore_record
        """The record as this command last read or wrote it, or None if there is none."""
        self._document = session.document

    @property
    def operator(self) -> str:
        return operator_name()

    @property
    def current(self) -> RestoreRecord:
        """The record, for a step that `next_step` chooses only if there is one."""
        assert self.record is not None
        return self.record

    def read_record(self, view: ClusterView) -> RestoreRecord | None:
        self.record = read_record(view)
        return self.record

    def write_record(
        self, record: RestoreRecord | None, before: RestoreRecord | None
    ) -> None:
        write_record(self.cluster, record, before)
        self.record = record

    def observe_files(self) -> RestoreFiles:
        files = RestoreFiles(self.pending is not None, self.server.is_fetched)
        if self.record is None or self.record.is_accepted:
            return files
        directories, is_own = (
            self.directories(self.record),
            self.record.host == self.member,
        )
        return files._replace(
            has_swap_begun=directories.has_begun,
            has_restored_data=directories.has_restored_data,
            has_only_restored_data=is_own and directories.has_only_restored_data,
        )

    def begin_step(
        self, action: Action, to: str, files: RestoreFiles, **facts: object
    ) -> None:
        """Journal a step before it takes effect. An unusable journal only causes a warning,
        because it must not keep the cluster down.
        """
        self.has_acted = True
        record = serialize_record(self.record and replace(self.record, previous=None))
        step = JournaledStep(
            at=datetime.now(UTC),
            by=self.operator,
            action=action,
            to=to,
            evidence={"record": record, **files._asdict(), **facts},
        )
        try:
            # During a swap, the missing data directory can hide where the daemon's journal is.
            if not path_exists(self._journal) and not files.has_swap_begun:
                owner = owner_of(self.local.data)
                self._journal.mkdir(mode=0o700)
                os.chown(self._journal, owner.get("user", -1), owner.get("group", -1))
            append_step(self._journal, step)
        except OSError as error:
            warn(f"WARNING: could not journal the step {action}: {error}")

    @property
    def _journal(self) -> Path:
        identity = {"scope": self.local.own_scope, "name": self.member}
        return journal_directory({**self._document, **identity})

    @property
    def pending(self) -> PendingRestore | None:
        return read_pending(self.server.folder)

    def kept(self, record: RestoreRecord) -> Path:
        """Return the directory in which the restore keeps the old data on this host."""
        return work_directory(self.local.data, record.kept)

    def directories(self, record: RestoreRecord) -> RestoreDirectories:
        # Resolve the path, because `--undo` opens the kept data in place through a
        # symbolic link.
        return RestoreDirectories(
            real_directory(self.local.data),
            self.server.data.resolve(),
            self.kept(record),
        )

    def highest_timeline(self, view: ClusterView) -> Timeline:
        """Return the highest timeline that the cluster is known to have used."""
        published = (one.timeline or 0 for one in view.members)
        return max(self.server.old_timeline(), view.timeline, *published)

    def initial_record(
        self, view: ClusterView, found: RestoreRecord | None, description: str
    ) -> RestoreRecord:
        """Return the record that stops the cluster for a restore. `found` is the present one.
        If it is unfinished, possibly on a failed host, it is superseded.
        """
        now = datetime.now(UTC)
        fresh = RestoreRecord(
            host=self.member,
            by=self.operator,
            began=now.isoformat(),
            to=description,
            kept=f"{self.local.data.name}.before-{now.strftime(NAME_TIMESTAMP_FORMAT)}",
            left=self.server.old_timeline(),
            above=self.highest_timeline(view),
            previous=found,
        )
        if found is None or found.is_accepted:
            return fresh
        # Keep the original start time and the original name for the old data directory.
        return replace(
            fresh,
            began=found.began,
            kept=found.kept,
            above=max(fresh.above, found.above, found.timeline),
            previous=found.previous,
        )

    def update_record(self, record: RestoreRecord, **changes: object) -> RestoreRecord:
        changed = replace(record, **changes)  # type: ignore[arg-type]
        self.write_record(changed, record)
        return changed

    def refresh_daemon(self) -> None:
        """Make the local daemon examine its data directory now, instead of after up to
        `loop_wait` seconds.
        """
        member = self.cluster.read().member(self.member)
        if member is not None:
            with suppress(MemberUnreachable, CommandError):  # It only takes longer.
                self.client.request(member, "GET", "patroni?now")

    def require_local_restore(self, record: RestoreRecord) -> None:
        if record.host != self.member:
            raise CommandError(
                f"The restore is in progress on the host of {record.host}: run this command there. "
                "If that host is lost, start again here with --to, or use --undo"
            )

    def reject_active_remote_restore(
        self, view: ClusterView, record: RestoreRecord
    ) -> None:
        """Raise CommandError if another member is running the restore and is
        still in the DCS. A restore on a failed host can be taken over.
        """
        if any(one.name == record.host for one in view.members):
            self.require_local_restore(record)


def format_start_time(record: RestoreRecord) -> str:
    return local_time(datetime.fromisoformat(record.began))
