"""For each kind of fault in the simulator, the causes that are true of it and its usual sizes."""

STALLED = {"daemon_frozen", "daemon_stalled", "fenced_by_guard"}
CUT_OFF = {"leader_cut_off_from_dcs", "member_cut_off_from_dcs"}
NOT_HEARD = {"leader_not_heard", "leader_cut_off_from_members", "fenced_by_guard"}
ISOLATED = CUT_OFF | NOT_HEARD
SLOW_DCS = {"dcs_slow", "dcs_down"}
EMPTIED = {"dcs_emptied", "dcs_key_deleted"}
DRILLED = {"leader_shut_down", "host_lost"}

TRUE_CAUSES = {
    "kill_host": {"host_lost"},
    "kill_site": {"host_lost", "site_lost"},
    "replace_host": {"host_lost", "data_directory_lost"},
    "suspend_host": STALLED,
    "kill_daemon": {"daemon_killed", "fenced_by_guard"},
    "kill_daemon_and_guard": {"daemon_killed"},
    "kill_container": {"host_lost", "daemon_killed"},
    "freeze_daemon": STALLED,
    "kill_postgres": {"postgres_killed", "postgres_crashed"},
    "kill_backend": {"backend_crashed"},
    "freeze_postgres": {"postgres_frozen", "start_failed_after_crash"},
    "full_disk": {"disk_full"},
    "unreadable_data": {"clients_refused", "login_failed"},
    "refuse_clients": {"clients_refused"},
    "full_connections": {"clients_refused"},
    "cut_from_store": CUT_OFF,
    "cut_from_peers": NOT_HEARD,
    "cut_off": ISOLATED,
    "cut_off_site": {"site_lost", *ISOLATED},
    "cut_pair": NOT_HEARD,
    "cut_replication": {"leader_cut_off_from_members"},
    "cut_one_way": NOT_HEARD,
    "mute": ISOLATED,
    "deafen": ISOLATED,
    "slow_network": {"dcs_slow", *ISOLATED},
    "lossy_network": {"dcs_slow", *ISOLATED},
    "store_down": {"dcs_down"},
    "stall_store": {"dcs_down", "dcs_slow"},
    "store_unreachable": {"dcs_down"},
    "lose_answers": SLOW_DCS | CUT_OFF,
    "late_request": {"dcs_slow", *CUT_OFF},
    "stuck_store": {"lease_ended_early", "dcs_key_deleted", *CUT_OFF},
    "slow_watch": {"dcs_slow"},
    "slow_reads": {"dcs_slow"},
    "wipe_store": EMPTIED,
    "empty_store": {"dcs_down", *EMPTIED},
    "restore_store": {"dcs_down", "dcs_restored"},
    "end_session": {"lease_ended_early", "dcs_key_deleted"},
    "delete_leader_key": {"dcs_key_deleted"},
    "delete_sync_key": {"dcs_key_deleted"},
    "set_clock": {"clock_jumped"},
    "switchover": {"switchover"},
    "failover": {"manual_failover"},
    "pause": {"paused"},
    "careless_pause": {"paused"},
    "drill": DRILLED,
    "drill_on_dcs_copy": DRILLED,
    "drill_on_dcs_export": DRILLED,
    "drill_on_snapshot": {"host_lost"},
    "restore_disk": {"host_lost"},
    "restore_by_hand": {"postgres_stopped_by_hand", "paused"},
    "under_patroni": {"leader_shut_down", "daemon_killed"},
    "stop_daemon": {"leader_shut_down"},
    "stop_postgres": {"postgres_stopped_by_hand"},
    "restart_postgres": {"restart_requested"},
    "upgrade": {"major_upgrade", "upgrade_abandoned", "upgrade_interrupted"},
    "undo_upgrade": {"upgrade_undo"},
}
"""A kind that is not listed is the cause of no incident. It only changes the course of one."""

TRACELESS = {
    *(
        "host_lost",
        "daemon_killed",
        "postgres_crashed",
        "postgres_killed",
        "leader_shut_down",
    ),
    *("dcs_down", *STALLED, *ISOLATED),
}
"""The causes that can only be guessed without the journal of the member."""

CONSEQUENCES = {
    "standby_silent",
    "replica_failed",
    "replication_interrupted",
    "no_eligible_candidate",
    "no_synchronous_standby",
    "request_refused",
}
"""The causes of minor incidents that state an observation, which any fault can lead to."""

CAUSES_OF = {
    "daemon_interrupted": {
        "host_lost",
        "site_lost",
        "daemon_killed",
        "upgrade_interrupted",
    },
    "stall": STALLED,
    "store_outage": {"dcs_down", *CUT_OFF},
}
"""The causes that name each kind of `LastingFault`."""

COMMON = (
    *("kill_host", "kill_host", "kill_postgres", "kill_backend", "freeze_postgres"),
    *("kill_daemon", "freeze_daemon", "suspend_host", "stop_daemon", "stop_postgres"),
    *("cut_off", "cut_from_store", "store_down", "switchover", "restart_postgres"),
)
"""The faults that are drawn most often, because they begin an outage by themselves."""

AMOUNTS = {"seconds": (1, 20), "MB/s": (1, 10), "times": (3, 300), "share": (0.05, 0.5)}
"""The range of a fault's amount by its unit, unless `AMOUNTS_BY_KIND` has one."""

AMOUNTS_BY_KIND = {
    "slow_network": (0.05, 1),
    "slow_watch": (0.1, 5),
    "slow_reads": (0.1, 5),
    "set_ttl": (30, 60),
    "set_lease": (10, 30),
    "set_clock": (1, 7200),
}

DURATIONS_BY_KIND = {"under_patroni": (60, 100)}
"""The durations of the faults whose own steps take longer than the usual 3 to 50 s."""
