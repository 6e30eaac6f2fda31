"""The published list of cause codes, each with its description and its remedy.

Programs rely on the codes. A code may be added, but never renamed or given another
meaning.
"""

from collections.abc import Mapping
from typing import NamedTuple


class CauseDescription(NamedTuple):
    """The texts that describe one cause code."""

    sentence: str
    """A description of what happened. `{member}` stands for the affected member."""

    proof: str
    """The evidence in the journals that identifies this cause."""

    remedy: str
    """Advice on what to check or change."""

    def for_member(self, member: str) -> CauseDescription:
        """Return a copy with the member's name substituted in all texts."""
        return CauseDescription(*(text.format(member=member) for text in self))


CAUSES: Mapping[str, CauseDescription] = {
    # PostgreSQL.
    "postgres_crashed": CauseDescription(
        "PostgreSQL on {member} crashed",
        "the postmaster exited unexpectedly, with an error or on a signal that "
        "it caused itself",
        "check the PostgreSQL log at that time, and the core file if there is one",
    ),
    "postgres_killed": CauseDescription(
        "PostgreSQL on {member} was killed from outside (SIGKILL)",
        "the postmaster was terminated by signal 9, and the kernel counted no "
        "out-of-memory kill",
        "find out what sent the signal: a user, a script, the service manager or "
        "a container limit",
    ),
    "postgres_oom_killed": CauseDescription(
        "the kernel's OOM killer killed PostgreSQL on {member}",
        "the postmaster was terminated by signal 9 while the kernel's count of "
        "OOM kills rose",
        "add memory to the host or reduce PostgreSQL's use (shared_buffers, "
        "work_mem times connections); vm.overcommit_memory=2 protects the "
        "postmaster",
    ),
    "postgres_frozen": CauseDescription(
        "PostgreSQL on {member} was running but unresponsive",
        "new connections or statements got no response, or commits did not "
        "complete; after `frozen_after` it is terminated if another member can "
        "take over",
        "find out what hung at that time: the disk or storage, a debugger, a "
        "frozen control group or a paused virtual machine",
    ),
    "backend_crashed": CauseDescription(
        "a PostgreSQL process on {member} crashed or was killed, and PostgreSQL "
        "restarted itself",
        "the postmaster kept running and performed an unexpected crash recovery",
        "check the PostgreSQL log for the process, the signal and the statement; "
        "to end a session, use pg_terminate_backend, never kill -9",
    ),
    "backend_oom_killed": CauseDescription(
        "the kernel's OOM killer killed a PostgreSQL process on {member}, and "
        "PostgreSQL restarted itself",
        "the postmaster performed a crash recovery while the kernel's count of "
        "OOM kills rose",
        "add memory to the host or reduce PostgreSQL's use (work_mem times "
        "connections); with vm.overcommit_memory=2 the statement fails instead",
    ),
    "postgres_stopped_by_hand": CauseDescription(
        "PostgreSQL on {member} was stopped outside the daemon's control",
        "the postmaster exited cleanly, or on SIGTERM, SIGINT or SIGQUIT, "
        "without a command from the daemon",
        "stop and restart members with regnalctl; pause the cluster for manual "
        "maintenance",
    ),
    "disk_full": CauseDescription(
        "PostgreSQL's disk on {member} was full",
        "the postmaster exited, and no space was left for its data or its WAL",
        "free disk space or inodes; check for a replication slot that retains WAL, a "
        "failing archive_command, or temporary files",
    ),
    "start_failed_after_crash": CauseDescription(
        "PostgreSQL on {member} crashed and could not be restarted",
        "the restart failed, and the lease was released",
        "check the PostgreSQL log for the reason why the start failed",
    ),
    "restart_failed": CauseDescription(
        "PostgreSQL on {member} did not start again after a requested restart",
        "the new postmaster exited during startup",
        "correct the error that PostgreSQL logged; the member then starts automatically",
    ),
    "data_directory_lost": CauseDescription(
        "the data directory of {member} was empty or inaccessible",
        "its daemon stopped PostgreSQL or released the leader key for that reason",
        "check the volume of {member} and its mount; if the data is lost, fail over "
        "to a replica or restore a backup, and do not initialize a new cluster",
    ),
    # The host and the daemon.
    "host_lost": CauseDescription(
        "the host of {member} was lost",
        "the daemon, PostgreSQL and the guard disappeared together without a "
        "shutdown, or the host rebooted",
        "check the power, hardware, hypervisor and kernel, and whether the "
        "container was killed",
    ),
    "site_lost": CauseDescription(
        "the site of {member} was lost",
        "its two or more members rebooted together, or fell silent together for "
        "another site",
        "check the site's power and network; synchronous_cross_site determines whether "
        "commits wait for another site",
    ),
    "daemon_killed": CauseDescription(
        "the daemon of {member} was killed",
        "its journal ends without a shutdown, while the host and PostgreSQL kept "
        "running",
        "find out what sent the signal; configure the service manager to restart "
        "the daemon immediately (Restart=always)",
    ),
    "daemon_failed": CauseDescription(
        "the daemon of {member} exited with an error",
        "Patroni's log shows an error that prevents it from running",
        "correct the error with which Patroni's output on {member} ends",
    ),
    "daemon_frozen": CauseDescription(
        "the daemon of {member} was frozen: the process was stopped, or the "
        "machine was suspended",
        "the daemon detected a stall during which, according to the kernel, it "
        "was neither running nor waiting",
        "check for SIGSTOP, a debugger, or a snapshot or live migration of the machine",
    ),
    "daemon_stalled": CauseDescription(
        "the daemon of {member} stalled and could not renew its lease in time",
        "the daemon detected a stall, and the kernel's counters show what it "
        "waited for",
        "give the daemon enough CPU, memory and a responsive disk; the stall "
        "diagnosis shows which was lacking",
    ),
    "actor_failed": CauseDescription(
        "an actor in the daemon of {member} failed repeatedly",
        "the journal records the errors",
        "this is a bug in Regnal; report it with the file from `regnal journal export -o FILE`",
    ),
    "leader_shut_down": CauseDescription(
        "the daemon of {member} was shut down",
        "it received SIGTERM or SIGINT",
        "none if this was intended; a switchover beforehand shortens the interruption",
    ),
    "fenced_by_guard": CauseDescription(
        "the guard killed PostgreSQL on {member} because the lease or the "
        "heartbeats timed out",
        "the guard recorded the fencing",
        "find out what delayed the lease renewal or the heartbeats; the member's "
        "journal does not show it",
    ),
    "fencing_failed": CauseDescription(
        "{member} stepped down because its PostgreSQL could not have been fenced",
        "its guard, or a required watchdog, did not work",
        "check the daemon's log for the error; see docs/safety.md",
    ),
    "watchdog": CauseDescription(
        "the hardware watchdog reset the host of {member}",
        "the host rebooted, and its watchdog device reports that it caused the reset",
        "find out what prevented the daemon and the guard from running; usually "
        "the whole host hung",
    ),
    "clock_jumped": CauseDescription(
        "the wall clock of {member} jumped",
        "it changed relative to the monotonic clock",
        "run exactly one NTP client; only schedules depend on the wall clock",
    ),
    # The DCS and the network.
    "leader_cut_off_from_dcs": CauseDescription(
        "{member} could not reach the DCS in time, while other members could",
        "its requests timed out or were slow, while other members received responses",
        "check the network between {member} and the DCS; with failsafe_mode, a "
        "primary continues while all other members can reach it",
    ),
    "leader_not_heard": CauseDescription(
        "{member} lost contact with both its synchronous standbys and the DCS",
        "its standbys did not respond to its heartbeats, and it stepped down "
        "because they might take over",
        "check the network of {member}; a larger takeover_after tolerates longer "
        "interruptions",
    ),
    "leader_cut_off_from_members": CauseDescription(
        "{member} was cut off from the other members but could still reach the DCS",
        "all its replication streams ended at once, while PostgreSQL kept "
        "running and the lease was renewed",
        "check the network between the members",
    ),
    "member_cut_off_from_dcs": CauseDescription(
        "{member}, a replica, could not reach the DCS in time",
        "its requests timed out, while the leader received responses",
        "check the network between {member} and the DCS",
    ),
    "dcs_down": CauseDescription(
        "the DCS was unreachable from all members",
        "no member received a response from it",
        "check the DCS servers, their quorum and their disks; failsafe_mode lets "
        "the primary continue",
    ),
    "dcs_certificate": CauseDescription(
        "{member} and the DCS did not accept each other's certificates",
        "the errors of its requests mention a certificate or TLS",
        "renew the expired certificate, or correct the CA file; changed files "
        "are loaded at the next connection",
    ),
    "dcs_write_rejected": CauseDescription(
        "the DCS rejected the requests of {member}",
        "a request was denied, or Patroni's log shows repeated failures to acquire a "
        "free leader key",
        "check the credentials and permissions of {member} in the DCS (Kubernetes RBAC, "
        "Consul ACL, etcd role), and the space quota of etcd",
    ),
    "dcs_slow": CauseDescription(
        "the DCS responded too slowly",
        "lease renewals were slow, or only some of them received a response",
        "check the disks and the load of the DCS; a larger ttl and retry_timeout "
        "tolerate longer delays",
    ),
    "lease_not_renewed": CauseDescription(
        "{member} demoted itself because it could not renew the leader key",
        "Patroni's log shows a failed renewal, but neither a DCS error nor a stall",
        "check the logs, disks and quorum of the DCS, and the load of {member}; a "
        "larger ttl and retry_timeout tolerate longer delays",
    ),
    "dcs_key_deleted": CauseDescription(
        "the leader key of {member} was deleted",
        "the key disappeared before the lease was due to expire, while {member} "
        "was renewing it",
        "find out what deleted the key: `regnalctl remove`, a script, an "
        "operator, or a restore from a backup",
    ),
    "dcs_restored": CauseDescription(
        "the DCS reverted to older keys, as after a restore from a backup, in "
        "which {member} was not the leader",
        "a member detected the rollback (store_went_back), or the leader key of "
        "an earlier term reappeared",
        "compare the data on {member} with the new leader's before any member is "
        "rewound or reinitialized; never restore a DCS backup under a running "
        "cluster, whose members have newer state",
    ),
    "dcs_emptied": CauseDescription(
        "the DCS lost the cluster's keys",
        "keys that had existed were gone",
        "start all members that have data and wait until they recreate the keys; "
        "do not initialize a new cluster",
    ),
    "lease_ended_early": CauseDescription(
        "the DCS ended the lease of {member} prematurely",
        "a renewal by {member} was rejected before the lease was due to expire, "
        "and another member held the leader key",
        "Consul invalidates a session when its node or the node's checks fail; "
        "otherwise the key was deleted. Compare the data on {member} with the "
        "new leader's",
    ),
    # Planned or requested actions.
    "switchover": CauseDescription(
        "a switchover from {member} was requested",
        "the journal records the request",
        "none, this was intended",
    ),
    "scheduled_switchover": CauseDescription(
        "a switchover from {member} had been scheduled",
        "the journal records a request with a scheduled time",
        "none, this was intended",
    ),
    "manual_failover": CauseDescription(
        "a failover from {member} was requested",
        "the journal records a request that names a candidate and no leader",
        "none, this was intended",
    ),
    "cluster_restored": CauseDescription(
        "{member} stopped for a point-in-time recovery of the cluster",
        "it stopped because of the key `restore` in the dynamic configuration",
        "none, this was intended",
    ),
    "restore_pending": CauseDescription(
        "{member} stopped for a restore that is not yet accepted",
        "it stopped because of the key `restore`, and the journals end before an acceptance",
        "no member may lead until you run `regnalctl restore --accept` or `--undo` on the "
        "host of the restore",
    ),
    "restore_canceled": CauseDescription(
        "{member} stopped for a restore that was canceled",
        "it stopped because of the key `restore`, and writes resumed without an acceptance",
        "none; the data were not replaced",
    ),
    "major_upgrade": CauseDescription(
        "{member} stopped for a major version upgrade",
        "it stopped because of the key `upgrade` in the dynamic configuration",
        "none, this was intended",
    ),
    "upgrade_abandoned": CauseDescription(
        "{member} stopped for a major version upgrade, which was abandoned",
        "it stopped for the upgrade, and the key `upgrade` then had the step `failed`",
        "the cluster stays on the old version; correct the error in the key `upgrade` "
        "(`regnalctl show-config`), and run `regnalctl upgrade` again",
    ),
    "upgrade_interrupted": CauseDescription(
        "the daemon of {member} or its host stopped during the upgrade",
        "its journal ends, or a new run begins, while PostgreSQL is stopped for the upgrade",
        "check the host and the log of {member}, and start its daemon; `regnalctl list` "
        "shows the state of the upgrade",
    ),
    "upgrade_undo": CauseDescription(
        "a major version upgrade was undone",
        "the key `upgrade` had the step `undoing`, and then `undone` unless the undo "
        "was canceled",
        "none, this was intended",
    ),
    "cluster_demoted": CauseDescription(
        "the cluster was converted to a standby cluster, which accepts no writes",
        "`standby_cluster` was added to the configuration, and the primary then stopped",
        "none if this was intended; `regnalctl promote-cluster` makes it writable again",
    ),
    "restart_requested": CauseDescription(
        "a restart of PostgreSQL on {member} was requested",
        "the journal records an immediate or a scheduled request",
        "none, this was intended",
    ),
    "request_refused": CauseDescription(
        "a request was rejected or failed",
        "the response had an error status",
        "see the reason in the response",
    ),
    "clients_refused": CauseDescription(
        "PostgreSQL on {member} kept running, but refused new clients or their writes",
        "the daemon's probe recorded the refusal and its reason",
        "remove the reason that the report quotes; the PostgreSQL log of {member} has the "
        "errors that clients received",
    ),
    "login_failed": CauseDescription(
        "the daemon of {member} could not log in to its PostgreSQL",
        "the daemon recorded the error",
        "correct the error that `regnalctl list` quotes for {member}; if a password was "
        "changed, correct it in the configuration and reload",
    ),
    "wraparound": CauseDescription(
        "PostgreSQL on {member} ran out of transaction IDs",
        "the daemon found the oldest unfrozen transaction ID at PostgreSQL's limit",
        "remove the slot or transaction that prevents freezing, and run VACUUM in every "
        "database; a failover does not help",
    ),
    "paused": CauseDescription(
        "automatic failover was paused",
        "the configuration in effect had `pause` set",
        "after the maintenance, start the servers that were stopped for it, then "
        "run `regnalctl resume`; a stopped member may have the latest "
        "transactions",
    ),
    "configuration": CauseDescription(
        "the configuration was changed",
        "the journal records a change of the configuration in effect",
        "none",
    ),
    "bootstrap": CauseDescription(
        "{member} created the cluster", "initdb or its replacement ran", "none"
    ),
    # Reasons why no member took over.
    "promotion_failed": CauseDescription(
        "{member} acquired the lease but could not be promoted",
        "the promotion failed or timed out, and the lease was released",
        "check the PostgreSQL log of the candidate",
    ),
    "successor_lost": CauseDescription(
        "{member} held the leader key but lost it before it accepted writes",
        "the leader key named it during the outage, and then no longer did",
        "check the journal and the PostgreSQL log of {member}",
    ),
    "promotion_goes_on": CauseDescription(
        "{member} holds the lease but does not accept writes yet",
        "it holds the leader key, and its promotion is unfinished at the end of "
        "the journals",
        "check its PostgreSQL log: it is replaying WAL or waiting for its disk; "
        "do not intervene while it makes progress",
    ),
    "pre_promote_refused": CauseDescription(
        "the pre_promote hook of {member} rejected the promotion",
        "the hook exited with a nonzero status",
        "check the hook's output; the hook may depend on the component that failed",
    ),
    "failover_held": CauseDescription(
        "the failover was postponed because the previous one was too recent",
        "a candidate recorded this decision (hold_the_failover_after_a_recent_one)",
        "acknowledge the previous incident with `regnalctl ack`, or fail over "
        "manually; see incident_policy.min_time_between_failovers",
    ),
    "crash_loop": CauseDescription(
        "PostgreSQL on {member} crashed too often to remain the primary",
        "the member released its lease (give_the_lease_up_after_too_many_crashes)",
        "fix the cause of the crashes, then run `regnalctl ack`; see "
        "incident_policy.crash_loop_limit",
    ),
    "no_eligible_candidate": CauseDescription(
        "no member was eligible to replace {member}",
        "each candidate was rejected for a stated reason",
        "start the members that were down; the reasons name the relevant tags "
        "and limits (nofailover, failover_priority, maximum_lag_on_failover, the "
        "sync key). Promoting a member that is behind loses the transactions "
        "that it lacks",
    ),
    # Delays during a shutdown or a promotion.
    "start_failed": CauseDescription(
        "PostgreSQL on {member} does not start",
        "the logs show a failed start while the cluster had no primary",
        "correct the error that PostgreSQL logged on {member}, or that the bootstrap "
        "printed",
    ),
    "start_goes_on": CauseDescription(
        "PostgreSQL on {member} took long to start after a failure",
        "Patroni's log shows that it renewed the leader key during the start",
        "check in the PostgreSQL log of {member} why it stopped, and whether its "
        "recovery advances or waits for WAL",
    ),
    "recovery_goes_on": CauseDescription(
        "{member} was still in crash recovery",
        "Patroni's log shows the recovery, during which the member does not compete for the leader key",
        "wait until the recovery on {member} has replayed all WAL since the last checkpoint, "
        "or start another member",
    ),
    "shutdown_goes_on": CauseDescription(
        "PostgreSQL on {member} took long to shut down",
        "Patroni's log shows that it renewed the leader key during the demotion",
        "find out what the shutdown on {member} waits for: the checkpoint, "
        "archive_command, or a WAL sender such as that of a logical replication consumer",
    ),
    "held_up_by_consumer": CauseDescription(
        "a logical replication consumer blocked the shutdown of PostgreSQL on "
        "{member} and was disconnected",
        "the shutdown timed out waiting for it (hold_up_ended)",
        "find out why the consumer does not confirm changes, for example an "
        "unreachable target; it will resume from its slot",
    ),
    "held_up_by_copy": CauseDescription(
        "a WAL streaming client blocked the shutdown of PostgreSQL on {member} "
        "and was disconnected",
        "the shutdown timed out waiting for it (hold_up_ended)",
        "find out why the client (pg_receivewal or a streaming archiver) does "
        "not receive WAL",
    ),
    "held_up_by_standby": CauseDescription(
        "a standby that lacked WAL blocked the shutdown of PostgreSQL on "
        "{member} and was disconnected",
        "the standby stopped receiving WAL (hold_up_ended)",
        "check the standby's host, disk and network; it will receive the "
        "remaining WAL from the next primary",
    ),
    "long_replay": CauseDescription(
        "{member} had to replay WAL before it could accept writes",
        "it had received more than it had replayed when it was promoted",
        "find out what slows replay: a disk that is slower than the leader's, "
        "long queries, or recovery_min_apply_delay; monitor the replay lag",
    ),
    "held_up_by_query": CauseDescription(
        "queries on {member} delayed its promotion and were terminated",
        "replay waited for them (hold_up_ended)",
        "run long queries on a standby that is tagged nofailover, or lower "
        "max_standby_streaming_delay",
    ),
    "held_up_by_archive": CauseDescription(
        "restore_command delayed the promotion of {member}, which continued without it",
        "the command did not return (hold_up_ended)",
        "add a timeout to restore_command, such as `timeout 10`",
    ),
    "held_up_by_pause": CauseDescription(
        "paused WAL replay on {member} delayed its promotion",
        "replay was resumed, or PostgreSQL was restarted (hold_up_ended)",
        "resume replay as soon as the pause is no longer needed; restart members "
        "that have a pending restart",
    ),
    # Reasons why the new leader lacked acknowledged commits.
    "position_not_known": CauseDescription(
        "{member} had more WAL than it reported in the election",
        "it had confirmed a higher LSN to the former leader than the election used",
        "compare the data on {member} with the new leader's before {member} "
        "is rewound; a starting server reports only its replayed LSN until "
        "it streams",
    ),
    "member_was_starting": CauseDescription(
        "{member} had more WAL but was skipped because its PostgreSQL was not running",
        "it had confirmed more WAL than the new leader had, and its daemon was "
        "responding",
        "compare the data on {member} with the new leader's before {member} is rewound",
    ),
    # Other member problems.
    "replica_failed": CauseDescription(
        "PostgreSQL on {member}, a standby, was not running or not streaming",
        "the member's own status checks showed this",
        "check the PostgreSQL log of {member}",
    ),
    "replication_interrupted": CauseDescription(
        "replication to {member} was interrupted, and the journals do not show why",
        "it confirmed no WAL or lost its connection, and nothing shows that a server failed",
        "check the network and any firewall between {member} and its primary, the disk of "
        "{member}, and the PostgreSQL logs of both",
    ),
    "replication_refused": CauseDescription(
        "{member} refused replication connections",
        "a standby recorded the error",
        "correct the error: check the replication role, its password, pg_hba.conf and "
        "max_wal_senders on {member}",
    ),
    "standbys_changed": CauseDescription(
        "the synchronous standbys of {member} changed because standbys joined, "
        "left or fell behind",
        "the sync key was written",
        "none; if commits waited at that time, check the previous synchronous standby",
    ),
    "no_synchronous_standby": CauseDescription(
        "{member} had no synchronous standby, and its commits waited for one",
        "synchronous_mode_strict is on, and no standby was available to confirm "
        "commits",
        "start the standbys; to tolerate the loss of one, run one more "
        "standby than synchronous_node_count",
    ),
    "standby_silent": CauseDescription(
        "synchronous standby {member} did not confirm WAL",
        "the leader recorded that its commits waited for the standby",
        "check the standby's disk and network. With remote_apply, also look "
        "for a query that blocks replay. If there is a second standby, it "
        "replaces this one within seconds. If all standbys stopped "
        "responding at once, check the leader's network",
    ),
    "second_primary": CauseDescription(
        "PostgreSQL on {member} ran as a primary without the leader key",
        "its daemon saw it run as a primary while another member held the key",
        "keep clients away from {member} and save what they wrote there, because its rewind "
        "discards it; only a pause delays the rewind; see docs/troubleshoot.md",
    ),
    "replica_rebuilt": CauseDescription(
        "{member} was rewound or cloned",
        "the journal records the outcome of the rewind or clone",
        "none",
    ),
    "unknown": CauseDescription(
        "the journals do not show why {member} stopped accepting writes",
        "no evidence was found",
        "read the daemon's log of that time, and supply any missing journals",
    ),
}
"""All causes, keyed by cause code."""


REQUESTED_CAUSES = (
    "switchover",
    "scheduled_switchover",
    "manual_failover",
    "cluster_restored",
    "restore_pending",
    "restore_canceled",
    "cluster_demoted",
    "major_upgrade",
    "upgrade_abandoned",
    "upgrade_undo",
    "restart_requested",
)
"""Cause codes of the actions that an administrator requested."""


def sentence(code: str, member: str) -> str:
    """Return the description of cause `code` for the given member."""
    return CAUSES[code].for_member(member).sentence
