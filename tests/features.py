"""The scenarios of `make test-features`, with the pages of the manual that each one covers.

`tests/test_suites.py` fails if a page in the manual's table of contents has no scenario.
Prefer a scenario that passes through many features. The longest files come first.
"""

LOST_HOST = "test_a_killed_host_is_replaced_and_rejoins_by_rewind"

PAGES_BY_TEST = {
    "scenarios/test_failover.py": {
        f"{LOST_HOST}[etcd3]": "stores causes",
        f"{LOST_HOST}[etcd]": "stores",
        f"{LOST_HOST}[zookeeper]": "stores",
        f"{LOST_HOST}[consul]": "stores",
        f"{LOST_HOST}[kubernetes]": "stores install",
        f"{LOST_HOST}[raft]": "stores",
        f"{LOST_HOST}[nats_kv]": "stores",
    },
    "applications/test_recipes.py": {
        "test_no_client_hangs_after_a_silent_loss_of_the_leader": "applications poolers",
        "test_long_queries_and_stalled_bulk_loads_continue": "applications",
        "test_sessions_survive_a_restart_of_the_leaders_daemon": "applications",
    },
    "faults/test_kubernetes.py": {
        "test_the_service_follows_a_takeover_from_a_lost_node[labels]": "stores",
    },
    "faults/test_verdict.py": {
        "test_a_lost_member_is_absent_until_it_is_retired": "verdict",
    },
    "scenarios/test_checks.py": {
        "test_member_with_other_collations_leads_only_with_consent": "checks",
    },
    "faults/test_rounds.py": {
        "test_nothing_acknowledged_is_lost_in_synchronous_mode[partition]": "safety",
    },
    "faults/test_two_sites.py": {
        "test_site_switchover_and_back_needs_no_rewind_and_loses_no_rows": "two-sites",
    },
    "scenarios/test_mixed.py": {
        "test_a_cluster_is_taken_over_member_by_member_and_given_back[etcd3]": "migrate",
    },
    "scenarios/test_package_upgrade.py": {
        "test_a_cluster_stays_available_during_an_upgrade_in_place": (
            "install contracts wire-contract explain"
        ),
    },
    "scenarios/test_upgrade.py": {
        "test_commands_of_the_manual": "upgrade",
    },
    "scenarios/test_events.py": {
        "test_nothing_is_lost_while_everything_is_killed": "events",
    },
    "scenarios/test_default_access.py": {
        "test_demo_is_private_and_its_hints_work": "install",
        "test_sample_exposes_only_its_two_ports": "configuration",
        "test_tutorial_exposes_only_the_ports_that_it_lists": "start",
    },
    "contract/test_observing.py": {"test_crash_under_patroni_is_explained": "migrate"},
    "contract/test_tls.py": {
        "test_ctl_presents_its_client_certificate[required]": "start"
    },
    "contract/test_tools.py": {"test_haproxy_follows_the_roles": "start"},
    "scenarios/test_restores.py": {
        "test_a_dropped_table_is_back_on_all_members[pgbackrest-True]": "restore backups",
    },
    "scenarios/test_slots.py": {
        "test_a_consumer_misses_nothing_through_two_switchovers": "logical-slots",
        "test_only_required_slots_exist": "configuration",
    },
    "scenarios/test_poolers.py": {
        "test_all_members_are_restarted_and_no_client_notices": (
            "poolers operate configuration options"
        ),
    },
    "scenarios/test_fencing.py": {
        "test_nothing_is_lost_in_synchronous_mode[True]": "safety",
    },
    "scenarios/test_takeover.py": {
        "test_standbys_do_not_return_to_a_primary_that_outlives_its_guard": "safety",
    },
    "scenarios/test_takeover_availability.py": {
        "test_standbys_take_over_soon_after_failsafe_mode": "safety stores",
    },
    "scenarios/test_restored_dcs.py": {
        "test_standby_that_only_the_backup_lists_is_not_promoted": "stores safety",
    },
    "scenarios/test_leadership.py": {
        "test_restored_key_does_not_make_a_replaced_primary_the_leader": "safety",
    },
    "scenarios/test_operation.py": {
        "test_no_promotion_after_pause_while_an_unmanaged_primary_runs": "operate",
    },
    "scenarios/test_equal_timelines.py": {
        "test_diverged_member_on_the_same_timeline_number_is_not_started": (
            "troubleshoot"
        ),
    },
    "scenarios/test_incidents.py": {
        "test_incident_stays_open_until_acknowledged": ("explain regnalctl"),
    },
    "scenarios/test_telemetry.py": {
        "test_a_switchover_arrives_from_all_members_as_one_trace": "events",
    },
    "scenarios/test_python_api.py": {
        "test_a_switchover_is_requested_observed_and_explained": "api",
    },
    "scenarios/test_console.py": {"test_console_follows_a_switchover": "console"},
    "scenarios/test_citus.py": {
        "test_writes_resume_while_a_primarys_host_is_lost[regnal-2]": "citus",
    },
}

SCENARIOS = {
    f"tests/{file}::{test}": {f"{page}.md" for page in pages.split()}
    for file, tests in PAGES_BY_TEST.items()
    for test, pages in tests.items()
}
"""The covered pages by node ID."""

NO_FEATURE = {
    "index.md": "lists the other pages",
    "concepts.md": "defines terms",
    "limits.md": "lists constants",
    "compare.md": "reports measurements",
    "changelog.md": "lists changes",
}
"""The pages outside the contributors' section that need no scenario, with the reason."""
