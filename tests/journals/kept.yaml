# What must be read from each journal.
#
#   journals  number of recorded steps and snapshots
#   causes    by bundle, the cause that `regnal explain` of its release reported
journals:
  0.1.0-demo/pg1: {steps: 252, states: 18}
  0.1.0-demo/pg2: {steps: 332, states: 9}
  0.1.0-demo/pg3: {steps: 257, states: 9}
  0.1.0-fencing/pg1: {steps: 362, states: 10}
  0.1.0-fencing/pg2: {steps: 268, states: 20}
  0.1.0-fencing/pg3: {steps: 354, states: 10}
  db97242/daemon_frozen_and_thawed/0001: {steps: 198, states: 10}
  db97242/daemon_frozen_and_thawed/0002: {steps: 261, states: 10}
  db97242/daemon_frozen_and_thawed/0003: {steps: 229, states: 10}
  db97242/disk_full_data/0001: {steps: 208, states: 10}
  db97242/disk_full_data/0002: {steps: 255, states: 10}
  db97242/disk_full_data/0003: {steps: 193, states: 10}
  db97242/host_lost_and_back/0001: {steps: 233, states: 10}
  db97242/host_lost_and_back/0002: {steps: 152, states: 20}
  db97242/host_lost_and_back/0003: {steps: 194, states: 10}
  db97242/pre_promote_refuses/0001: {steps: 109, states: 10}
  db97242/pre_promote_refuses/0002: {steps: 336, states: 10}
  db97242/pre_promote_refuses/0003: {steps: 327, states: 10}
  db97242/switchover_rest/0001: {steps: 163, states: 10}
  db97242/switchover_rest/0002: {steps: 192, states: 10}
  db97242/switchover_rest/0003: {steps: 138, states: 10}
  db97242/sync_standby_lost_too/0001: {steps: 185, states: 10}
  db97242/sync_standby_lost_too/0002: {steps: 85, states: 10}
  db97242/sync_standby_lost_too/0003: {steps: 126, states: 10}
  ef7dc73/all_lag/0001: {steps: 108, states: 11}
  ef7dc73/all_lag/0002: {steps: 114, states: 11}
  ef7dc73/all_lag/0003: {steps: 65, states: 11}
  ef7dc73/etcd_stopped_failsafe/0001: {steps: 222, states: 11}
  ef7dc73/etcd_stopped_failsafe/0002: {steps: 269, states: 11}
  ef7dc73/etcd_stopped_failsafe/0003: {steps: 224, states: 11}
  ef7dc73/host_lost_and_back/0001: {steps: 231, states: 11}
  ef7dc73/host_lost_and_back/0002: {steps: 134, states: 22}
  ef7dc73/host_lost_and_back/0003: {steps: 199, states: 11}
  ef7dc73/leader_isolated_healed/0001: {steps: 251, states: 11}
  ef7dc73/leader_isolated_healed/0002: {steps: 308, states: 11}
  ef7dc73/leader_isolated_healed/0003: {steps: 225, states: 11}
  ef7dc73/manual_failover_rest/0001: {steps: 208, states: 11}
  ef7dc73/manual_failover_rest/0002: {steps: 174, states: 11}
  ef7dc73/manual_failover_rest/0003: {steps: 148, states: 11}
  ef7dc73/promotion_fails/0001: {steps: 566, states: 11}
  ef7dc73/promotion_fails/0002: {steps: 116, states: 11}
  ef7dc73/promotion_fails/0003: {steps: 374, states: 11}
  38cfe64/dcs_wiped/0001: {steps: 145, states: 12}
  38cfe64/dcs_wiped/0002: {steps: 178, states: 12}
  38cfe64/dcs_wiped/0003: {steps: 150, states: 12}
  38cfe64/disk_full_data/0001: {steps: 235, states: 12}
  38cfe64/disk_full_data/0002: {steps: 297, states: 12}
  38cfe64/disk_full_data/0003: {steps: 238, states: 12}
  38cfe64/host_lost_and_back/0001: {steps: 334, states: 12}
  38cfe64/host_lost_and_back/0002: {steps: 295, states: 12}
  38cfe64/host_lost_and_back/0003: {steps: 208, states: 24}
  38cfe64/leader_isolated_healed/0001: {steps: 313, states: 12}
  38cfe64/leader_isolated_healed/0002: {steps: 296, states: 12}
  38cfe64/leader_isolated_healed/0003: {steps: 250, states: 12}
  38cfe64/switchover_rest/0001: {steps: 188, states: 12}
  38cfe64/switchover_rest/0002: {steps: 222, states: 12}
  38cfe64/switchover_rest/0003: {steps: 175, states: 12}
  0ef1748/dcs_wiped/0001: {steps: 147, states: 12}
  0ef1748/dcs_wiped/0002: {steps: 171, states: 12}
  0ef1748/dcs_wiped/0003: {steps: 142, states: 12}
  0ef1748/host_lost/0001: {steps: 206, states: 12}
  0ef1748/host_lost/0002: {steps: 115, states: 12}
  0ef1748/host_lost/0003: {steps: 202, states: 12}
  0ef1748/manual_failover_in_pause/0001: {steps: 237, states: 12}
  0ef1748/manual_failover_in_pause/0002: {steps: 260, states: 12}
  0ef1748/manual_failover_in_pause/0003: {steps: 153, states: 12}
  0ef1748/switchover_ctl/0001: {steps: 181, states: 12}
  0ef1748/switchover_ctl/0002: {steps: 200, states: 12}
  0ef1748/switchover_ctl/0003: {steps: 156, states: 12}
  b26eee5/leader_dcs_refused/0001: {steps: 252, states: 12}
  b26eee5/leader_dcs_refused/0002: {steps: 241, states: 12}
  b26eee5/leader_dcs_refused/0003: {steps: 238, states: 12}
  b26eee5/postmaster_sigkill_failover/0001: {steps: 196, states: 12}
  b26eee5/postmaster_sigkill_failover/0002: {steps: 194, states: 12}
  b26eee5/postmaster_sigkill_failover/0003: {steps: 163, states: 12}
  b26eee5/pre_promote_refuses/0001: {steps: 456, states: 12}
  b26eee5/pre_promote_refuses/0002: {steps: 102, states: 12}
  b26eee5/pre_promote_refuses/0003: {steps: 438, states: 12}
  b26eee5/switchover_rest/0001: {steps: 205, states: 12}
  b26eee5/switchover_rest/0002: {steps: 220, states: 12}
  b26eee5/switchover_rest/0003: {steps: 170, states: 12}
  ecd82c45/daemon_killed/0001: {steps: 111, states: 12}
  ecd82c45/daemon_killed/0003: {steps: 162, states: 12}
  ecd82c45/daemon_killed/0002: {steps: 246, states: 12}
  ecd82c45/leader_dcs_blackhole/0001: {steps: 196, states: 12}
  ecd82c45/leader_dcs_blackhole/0003: {steps: 203, states: 12}
  ecd82c45/leader_dcs_blackhole/0002: {steps: 258, states: 12}
  ecd82c45/oom_postmaster/0001: {steps: 147, states: 12}
  ecd82c45/oom_postmaster/0003: {steps: 197, states: 12}
  ecd82c45/oom_postmaster/0002: {steps: 149, states: 12}
  ecd82c45/scheduled_switchover_rest/0001: {steps: 195, states: 12}
  ecd82c45/scheduled_switchover_rest/0003: {steps: 246, states: 12}
  ecd82c45/scheduled_switchover_rest/0002: {steps: 214, states: 12}
  ecd82c45/simulated_recovery_skipped/0001: {steps: 443, states: 12}
  ecd82c45/simulated_recovery_skipped/0003: {steps: 458, states: 12}
  ecd82c45/simulated_recovery_skipped/0002: {steps: 348, states: 12}
causes:
  db97242/daemon_frozen_and_thawed: daemon_frozen
  db97242/disk_full_data: disk_full
  db97242/host_lost_and_back: host_lost
  db97242/pre_promote_refuses: pre_promote_refused
  db97242/switchover_rest: switchover
  db97242/sync_standby_lost_too: no_eligible_candidate
  ef7dc73/all_lag: no_eligible_candidate
  ef7dc73/etcd_stopped_failsafe: dcs_down
  ef7dc73/host_lost_and_back: host_lost
  ef7dc73/leader_isolated_healed: leader_cut_off_from_dcs
  ef7dc73/manual_failover_rest: manual_failover
  ef7dc73/promotion_fails: promotion_failed
  38cfe64/dcs_wiped: dcs_key_deleted
  38cfe64/disk_full_data: disk_full
  38cfe64/host_lost_and_back: host_lost
  38cfe64/leader_isolated_healed: leader_cut_off_from_dcs
  38cfe64/switchover_rest: switchover
  0ef1748/dcs_wiped: dcs_key_deleted
  0ef1748/host_lost: host_lost
  0ef1748/manual_failover_in_pause: manual_failover
  0ef1748/switchover_ctl: switchover
  b26eee5/leader_dcs_refused: leader_cut_off_from_dcs
  b26eee5/postmaster_sigkill_failover: postgres_killed
  b26eee5/pre_promote_refuses: pre_promote_refused
  b26eee5/switchover_rest: switchover
  ecd82c45/daemon_killed: daemon_killed
  ecd82c45/leader_dcs_blackhole: leader_cut_off_from_dcs
  ecd82c45/oom_postmaster: postgres_oom_killed
  ecd82c45/scheduled_switchover_rest: scheduled_switchover
  ecd82c45/simulated_recovery_skipped: backend_crashed
