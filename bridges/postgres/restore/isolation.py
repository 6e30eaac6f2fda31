"""Settings that keep a restored server from acting outside its own directory.

They are passed on the command line, which overrides postgresql.conf, its includes and
postgresql.auto.conf, and leaves nothing behind in data that are accepted later.
"""

from pathlib import Path

from regnal.bridges.postgres.pgdata.binary_version import version_of
from regnal.bridges.postgres.restore.side_configuration import MAIN_CONFIGURATION

IN_PLACE_TABLESPACES_SINCE = {10: 22, 11: 17, 12: 12, 13: 8, 14: 5}
"""First minor release with `allow_in_place_tablespaces`. Before it, replay of a relocated
CREATE TABLESPACE fails, which is safe."""

REPORT_DAMAGE = {"zero_damaged_pages": "off", "ignore_checksum_failure": "off"}
"""Settings without which damaged pages would pass for intact ones."""


def isolating_settings(folder: Path, data: Path, postgres: Path) -> dict[str, str]:
    major = int((data / "PG_VERSION").read_text().split(".")[0])
    socket_directory = str(folder).replace('"', '""')
    settings = {
        "config_file": str(folder / MAIN_CONFIGURATION),
        "data_directory": str(data),
        "hba_file": str(folder / "pg_hba.conf"),
        "ident_file": str(folder / "pg_ident.conf"),
        "external_pid_file": str(folder / "external.pid"),
        "unix_socket_directories": f'"{socket_directory}"',
        "unix_socket_group": "",
        # Authentication is `trust`, and an existing directory may be open to all users.
        "unix_socket_permissions": "0700",
        "archive_command": "",
        # A subscription would consume the changes meant for the live cluster.
        "max_logical_replication_workers": "0",
        "cron.launch_active_jobs": "off",
        # The log is the evidence that the recovery target was reached.
        "log_destination": "stderr",
        "log_line_prefix": "%m ",
        "log_min_messages": "warning",
        "log_error_verbosity": "default",
        "lc_messages": "C",
        **REPORT_DAMAGE,
    }
    if major >= 17:
        settings["event_triggers"] = (
            "off"  # A login trigger may write, or act elsewhere.
        )
    if major >= 13:
        settings["ignore_invalid_pages"] = "off"
    if major >= 12:
        settings |= {
            "primary_conninfo": "",
            "primary_slot_name": "",
            "archive_cleanup_command": "",
            "recovery_end_command": "",
            "recovery_min_apply_delay": "0",
        }
    if 12 <= major < 16:
        settings["promote_trigger_file"] = ""  # PostgreSQL deletes this file.
    if major < 15:
        settings["stats_temp_directory"] = "pg_stat_tmp"
    else:
        settings["archive_library"] = ""
    if major >= 15 or version_of(postgres) % 100 >= IN_PLACE_TABLESPACES_SINCE.get(
        major, 1000
    ):
        settings["allow_in_place_tablespaces"] = "on"
    return settings
