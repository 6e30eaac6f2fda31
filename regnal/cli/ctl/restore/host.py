"""The member on whose host a restore of the whole cluster runs, and what the steps share."""

import getpass
import socket
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import click

from regnal.bridges.dcs.member_values import parse_tags
from regnal.bridges.postgres.restore.directories import RestoreDirectories
from regnal.bridges.postgres.restore.owner import restore_staging_directory
from regnal.bridges.postgres.restore.passwords import configured_roles
from regnal.bridges.postgres.restore.pending import PendingRestore, read_pending
from regnal.bridges.postgres.restore.server import RestoredServer, RunningCluster
from regnal.bridges.postgres.restore.workspace import real_directory, work_directory
from regnal.cli.ctl.backups.choice import NO_CHOICE, BackupChoice
from regnal.cli.ctl.backups.local_member import LocalMember
from regnal.cli.ctl.rest import CtlMemberClient
from regnal.cli.ctl.restore.cluster_waits import ClusterWaits
from regnal.cli.ctl.restore.replicas import OtherMembers
from regnal.cli.ctl.restore.state import write_record
from regnal.cli.ctl.session import ClusterHandle, CtlSession
from regnal.cli.ctl.times import local_time
from regnal.cli.rest_client import MemberUnreachable
from regnal.messages.base import Timeline
from regnal.messages.cluster import ClusterView
from regnal.messages.restore import RestoreRecord

NAME_TIMESTAMP_FORMAT = "%Y%m%dT%H%M%S"


class RestoreHost:
    def __init__(
        self,
        session: CtlSession,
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
            by=f"{getpass.getuser()}@{socket.gethostname()}",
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
        write_record(self.cluster, changed, record)
        return changed

    def refresh_daemon(self) -> None:
        """Make the local daemon examine its data directory now, instead of after up to
        `loop_wait` seconds.
        """
        member = self.cluster.read().member(self.member)
        if member is not None:
            with suppress(
                MemberUnreachable, click.ClickException
            ):  # It only takes longer.
                self.client.request(member, "GET", "patroni?now")

    def require_local_restore(self, record: RestoreRecord) -> None:
        if record.host != self.member:
            raise click.ClickException(
                f"The restore is in progress on the host of {record.host}: run this command there. "
                "If that host is lost, start again here with --to, or use --undo"
            )

    def reject_active_remote_restore(
        self, view: ClusterView, record: RestoreRecord
    ) -> None:
        """Raise click.ClickException if another member is running the restore and is
        still in the DCS. A restore on a failed host can be taken over.
        """
        if view.member(record.host) is not None:
            self.require_local_restore(record)


def format_start_time(record: RestoreRecord) -> str:
    return local_time(datetime.fromisoformat(record.began))
