# Intended changes in actor behavior since the journals in this directory were recorded.
#
# tests/replay/test_recorded_journals.py replays every journal here. It fails on an unlisted difference, and on
# a listed difference that no longer occurs.
#
#   why      the reason for the change
#   actor    the actor that changed
#   records  by journal, each record that differs, with its recorded rule
#   from     by journal, the record at which replay diverges permanently. Later inputs are
#            responses to the old behavior, so later records are not compared

- why: >-
    No server accepts writes before fencing is armed (invariant 2). A leader requests fencing first
    and promotes when the guard confirms it. These journals predate that message.
  actor: watchdog
  from:
    0.1.0-demo/pg1: 115
    0.1.0-demo/pg2: 329

- why: >-
    A key write that the DCS rejected is retried after a delay, instead of continuously until the
    watch shows the reason.
  actor: election
  records:
    0.1.0-demo/pg2:
      55: keep_following

- why: >-
    After the election actor reports the daemon's shutdown, no further rule fires. Previously
    keep_following did.
  actor: election
  records:
    0.1.0-demo/pg3:
      658: keep_following
      660: keep_following
      662: keep_following
      666: keep_following

- why: >-
    A member that reported the primary role while it was the leader is probed again once the leader
    key is free. A leader that released the lease after a crash stays down until another member is
    the leader. In these journals the crashed leader reacquired the lease.
  actor: election
  from:
    db97242/disk_full_data/0001: 269
    db97242/disk_full_data/0002: 322
    db97242/disk_full_data/0003: 272

- why: >-
    The DCS is read before a server that stopped unexpectedly is restarted. An administrator may
    have stopped it during a pause that this member has not seen yet.
  actor: election
  records:
    db97242/daemon_frozen_and_thawed/0001:
      453: keep_leading
      454: keep_leading
      455: keep_leading
      581: keep_following

- why: >-
    The successor waits for the end of the shutdown checkpoint record instead of its start.
    Previously the former leader diverged if the record arrived late.
  actor: election
  records:
    0.1.0-fencing/pg1:
      524: hand_the_lease_over
    db97242/switchover_rest/0002:
      305: hand_the_lease_over

- why: >-
    An ineligible member reports that it is ineligible, and why. Previously it reported that it
    defers to a better candidate.
  actor: election
  records:
    db97242/sync_standby_lost_too/0001:
      379: leave_the_race_to_a_better_one
      382: leave_the_race_to_a_better_one
      388: leave_the_race_to_a_better_one
      391: leave_the_race_to_a_better_one
      394: leave_the_race_to_a_better_one
      402: leave_the_race_to_a_better_one
      404: leave_the_race_to_a_better_one
      406: leave_the_race_to_a_better_one
      409: leave_the_race_to_a_better_one
      418: leave_the_race_to_a_better_one
      421: leave_the_race_to_a_better_one
      427: leave_the_race_to_a_better_one
      431: leave_the_race_to_a_better_one
      433: leave_the_race_to_a_better_one
      436: leave_the_race_to_a_better_one
      439: leave_the_race_to_a_better_one
      442: leave_the_race_to_a_better_one
      445: leave_the_race_to_a_better_one
      453: leave_the_race_to_a_better_one
      455: leave_the_race_to_a_better_one
      463: leave_the_race_to_a_better_one
      466: leave_the_race_to_a_better_one
      469: leave_the_race_to_a_better_one

- why: >-
    The leader's LSN in the DCS is compared with a local LSN sampled after it. An older sample made
    a standby that had caught up appear to lag.
  actor: rest
  records:
    0.1.0-demo/pg3:
      { 364: null, 368: null, 373: null, 450: null, 464: null, 467: null, 544: null, 549: null, 555: null, 559: null, 565: null, 572: null }
    0.1.0-fencing/pg1:
      { 387: null, 394: null, 536: look_at_the_leader, 545: null, 556: null, 569: null, 617: null, 634: null, 638: null }
    0.1.0-fencing/pg2:
      { 366: null, 430: null, 435: null, 441: null, 447: null, 455: null, 461: null }
    0.1.0-fencing/pg3:
      { 360: null, 451: null, 455: null, 542: null, 653: null, 665: null, 667: null, 711: null, 719: null, 721: null }
    db97242/daemon_frozen_and_thawed/0001:
      { 256: null, 271: null, 290: null, 370: null, 393: null, 438: null, 474: null, 490: null }
    db97242/daemon_frozen_and_thawed/0002:
      { 455: null, 502: null, 521: null, 527: null, 539: null, 541: null }
    db97242/daemon_frozen_and_thawed/0003:
      { 199: null, 207: null, 209: null, 420: null }
    db97242/disk_full_data/0003:
      { 211: null, 217: null, 219: null }
    db97242/host_lost_and_back/0001:
      { 426: null, 440: null, 498: null, 511: null, 514: null, 519: null, 522: null }
    db97242/host_lost_and_back/0003:
      { 372: null, 376: null, 382: null, 388: null }
    db97242/pre_promote_refuses/0001:
      { 266: null }
    db97242/pre_promote_refuses/0003:
      { 196: null, 202: null, 204: null }
    db97242/switchover_rest/0001:
      { 213: null, 219: null, 221: null, 241: null, 258: null, 262: null, 282: null, 294: null, 303: null, 368: null, 374: null, 380: null }
    db97242/switchover_rest/0002:
      { 256: null, 262: null, 282: null, 300: null, 302: null, 316: look_at_the_leader, 338: null, 353: null, 358: null, 368: null, 411: null, 414: null, 419: null, 431: null, 444: null }
    db97242/switchover_rest/0003:
      { 241: null, 275: null, 279: null, 289: null, 318: null, 322: null, 326: null, 339: null, 345: null, 351: null }
    db97242/sync_standby_lost_too/0002:
      { 228: null }
    db97242/sync_standby_lost_too/0003:
      { 309: null }

- why: >-
    A candidate's LSN is at least the one that it acknowledged to the leader, regardless of its last
    probe response.
  actor: election
  records:
    0.1.0-fencing/pg1:
      { 487: begin_the_switchover }

- why: >-
    A primary in synchronous mode publishes its effective synchronous_standby_names, so that a
    standby that shuts down can see that commits no longer wait for it.
  actor: dcs_watcher
  records:
    db97242/sync_standby_lost_too/0003:
      { 172: show_our_member, 220: show_our_member, 245: null, 299: show_our_member }

- why: >-
    A standby polls its own server when the leader publishes a higher LSN, because other members
    query its position.
  actor: election
  records:
    0.1.0-demo/pg3:
      { 366: keep_following, 454: follow_the_leader, 537: keep_following }
    0.1.0-fencing/pg2:
      { 364: follow_the_leader, 432: keep_following }
    0.1.0-fencing/pg3:
      { 359: keep_following, 449: take_up_our_lease }
    db97242/daemon_frozen_and_thawed/0003:
      { 419: keep_following }
    db97242/host_lost_and_back/0003:
      { 371: keep_following }
    db97242/switchover_rest/0001:
      { 245: take_up_our_lease }
    db97242/switchover_rest/0003:
      { 317: keep_following }

- why: >-
    A crashed former primary is compared with the new leader before crash recovery. Crash recovery
    writes WAL, which would force a rewind of a data directory that had not diverged.
  actor: postgres_supervisor
  records:
    0.1.0-fencing/pg2:
      { 237: take_transition, 263: take_transition }
    db97242/daemon_frozen_and_thawed/0001:
      { 477: take_transition, 493: take_transition }
    db97242/host_lost_and_back/0002:
      { 271: take_transition, 292: take_transition }

- why: >-
    A probe of a leader that is stopping for a switchover times out after half a second, because the
    leader may not respond until it has stopped.
  actor: election
  records:
    db97242/switchover_rest/0003:
      { 231: probe_the_members_on_suspicion }

- why: >-
    A leader whose PostgreSQL stopped cleanly releases the lease on exit, even if no standby has its
    last WAL record. A standby without that record waits for it until the lease would have expired.
  actor: election
  from:
    0.1.0-fencing/pg3: 828

- why: >-
    The slot positions in the status key are the former leader's until the new leader writes the
    key. Until then a slot is advanced to the position that its member publishes.
  actor: slot_manager
  records:
    0.1.0-fencing/pg2:
      { 411: advance_unused_slots }
    db97242/daemon_frozen_and_thawed/0003:
      { 404: null, 433: advance_unused_slots }

- why: >-
    The sync key can contain the early takeover timeout. In this journal it is not set.
  actor: sync_standby_manager
  records:
    db97242/sync_standby_lost_too/0003:
      { 241: choose_synchronous_standbys, 250: publish_synchronous_standbys }

- why: >-
    A member that gives up leadership announces it, because the others now wait for reachable
    members that may have more WAL.
  actor: election
  records:
    db97242/pre_promote_refuses/0002:
      410: release_after_a_failed_promotion
      460: keep_following
      545: release_after_a_failed_promotion
      597: keep_following
      697: release_after_a_failed_promotion
      739: keep_following
      827: release_after_a_failed_promotion
    db97242/pre_promote_refuses/0003:
      476: release_after_a_failed_promotion
      530: keep_following
      630: release_after_a_failed_promotion
      661: keep_following
      749: release_after_a_failed_promotion
      802: keep_following

- why: >-
    The reason for deferring to a better candidate is logged every time, not only the first time.
  actor: election
  records:
    db97242/pre_promote_refuses/0003:
      335: leave_the_race_to_a_better_one
      404: leave_the_race_to_a_better_one
      406: leave_the_race_to_a_better_one
      413: leave_the_race_to_a_better_one
      417: leave_the_race_to_a_better_one
      419: leave_the_race_to_a_better_one
      698: leave_the_race_to_a_better_one

- why: >-
    Before an election, a member polls its own server again if the last status is old, because the
    daemon may have been suspended since. In these journals the response came with the next
    heartbeat.
  actor: election
  records:
    0.1.0-demo/pg2:
      192: probe_the_members_on_suspicion
      252: probe_the_members_on_suspicion
      279: probe_the_members_on_suspicion
      297: probe_the_members_on_suspicion
      303: probe_the_members_on_suspicion
    0.1.0-demo/pg3:
      204: probe_the_members_on_suspicion
      259: probe_the_members_on_suspicion
      286: probe_the_members_on_suspicion
      304: probe_the_members_on_suspicion
      310: probe_the_members_on_suspicion
    0.1.0-fencing/pg1:
      173: probe_the_members_on_suspicion
      231: probe_the_members_on_suspicion
      237: probe_the_members_on_suspicion
      258: probe_the_members_on_suspicion
      282: probe_the_members_on_suspicion
    0.1.0-fencing/pg3:
      189: probe_the_members_on_suspicion
      243: probe_the_members_on_suspicion
      249: probe_the_members_on_suspicion
      270: probe_the_members_on_suspicion
      294: probe_the_members_on_suspicion
    db97242/daemon_frozen_and_thawed/0002:
      321: probe_the_members_on_suspicion
    db97242/daemon_frozen_and_thawed/0003:
      331: probe_the_members_on_suspicion
    db97242/host_lost_and_back/0001:
      311: probe_the_members_on_suspicion
      319: wait_for_the_answers
    db97242/host_lost_and_back/0003:
      311: probe_the_members_on_suspicion
      316: wait_for_the_answers
    db97242/pre_promote_refuses/0002:
      327: probe_the_members_on_suspicion
      334: wait_for_the_answers
      733: probe_the_members_on_suspicion
    db97242/pre_promote_refuses/0003:
      326: probe_the_members_on_suspicion
      332: leave_the_race_to_a_better_one
      694: probe_the_members_on_suspicion
      700: acquire_as_the_next_candidate
    db97242/sync_standby_lost_too/0001:
      412: probe_the_members_on_suspicion
      416: wait_for_the_answers

- why: >-
    A leader without an eligible successor polls for standbys ten times per second.
  actor: sync_standby_manager
  records:
    db97242/sync_standby_lost_too/0003:
      { 213: look_for_standbys, 236: look_for_standbys, 246: look_for_standbys }

- why: >-
    When a primary stops or its daemon is asked to stop, the member key contains the reason.
  actor: dcs_watcher
  records:
    0.1.0-fencing/pg3:
      { 770: null, 807: show_our_member }
    db97242/daemon_frozen_and_thawed/0001:
      { 285: show_our_member, 327: tell_what_changed+show_our_member, 352: show_our_member, 389: show_our_member, 514: show_our_member }
    db97242/disk_full_data/0002:
      { 314: show_our_member }

- why: >-
    `GET /cluster` reports the state of a replaced leader as unknown while its key is stale.
  actor: rest
  records:
    0.1.0-demo/pg3: { 337: null }
    0.1.0-fencing/pg1: { 326: null, 341: null, 369: null }
    0.1.0-fencing/pg3: { 325: null }

- why: >-
    A leader that shuts down cleanly remains the primary for load balancers during its checkpoints
    (REST-47).
  actor: rest
  records:
    0.1.0-fencing/pg1: { 495: null, 502: null, 512: null }
    0.1.0-fencing/pg3: { 774: null, 787: null, 795: null, 798: null, 805: null }

- why: >-
    The member key reports the role `demoted` only when PostgreSQL is asked to stop (REST-47).
  actor: dcs_watcher
  records:
    0.1.0-fencing/pg1: { 492: show_our_member }
    db97242/switchover_rest/0002: { 289: show_our_member }

- why: >-
    In asynchronous mode, a leader that has transferred the lease starts its standby only after its
    successor is promoted.
  actor: election
  records:
    0.1.0-fencing/pg1: { 554: start_as_standby, 567: wait_for_the_supervisor, 669: keep_following }
    db97242/switchover_rest/0002:
      { 356: start_as_standby, 371: wait_for_the_supervisor, 372: wait_for_the_supervisor, 483: keep_following }

- why: >-
    A leader that responded as a standby before it acquired the leader key is probed again once the
    key is free, because it may have been promoted since.
  actor: election
  records:
    db97242/pre_promote_refuses/0002:
      473: keep_following
      473: keep_following
      473: keep_following
      495: acquire_as_the_best_candidate
      495: acquire_as_the_best_candidate
      495: acquire_as_the_best_candidate
      500: keep_following
      500: keep_following
      500: keep_following
      585: probe_the_members_on_suspicion
      585: probe_the_members_on_suspicion
      585: probe_the_members_on_suspicion
      610: keep_following
      610: keep_following
      610: keep_following
      636: acquire_as_the_best_candidate
      636: acquire_as_the_best_candidate
      636: acquire_as_the_best_candidate
      651: want_fencing_before_the_promotion
      653: wait_for_fencing_before_the_promotion
      759: keep_following
      759: keep_following
      759: keep_following
      773: acquire_as_the_best_candidate
      773: acquire_as_the_best_candidate
      773: acquire_as_the_best_candidate
      780: keep_following
      780: keep_following
      780: keep_following
    db97242/pre_promote_refuses/0003:
      403: leave_the_race_to_a_better_one
      403: leave_the_race_to_a_better_one
      403: leave_the_race_to_a_better_one
      422: acquire_as_the_next_candidate
      422: acquire_as_the_next_candidate
      422: acquire_as_the_next_candidate
      428: keep_following
      428: keep_following
      428: keep_following
      552: keep_following
      555: probe_the_members_on_suspicion
      555: probe_the_members_on_suspicion
      555: probe_the_members_on_suspicion
      680: keep_following
      680: keep_following
      680: keep_following
      691: leave_the_race_to_a_better_one
      691: leave_the_race_to_a_better_one
      691: leave_the_race_to_a_better_one
      813: keep_following
      813: keep_following
      813: keep_following

- why: >-
    The status and cluster documents have a `trouble` field that says why a member cannot become
    the leader.
  actor: rest
  records:
    ef7dc73/all_lag/0001:
      { 275: null, 278: null, 299: null, 326: null, 353: null }
    ef7dc73/all_lag/0002:
      { 266: null, 273: null, 276: null, 299: null, 326: null, 353: null }
    ef7dc73/promotion_fails/0001:
      { 394: null, 400: null, 413: null, 424: null, 433: null, 526: null, 538: null, 553: null,
        561: null, 574: null, 581: null, 587: null, 588: null, 602: null, 611: null, 621: null,
        626: null, 637: null, 639: null, 647: null, 657: null, 665: null, 676: null, 681: null,
        692: null, 695: null, 708: null, 712: null, 720: null, 728: null, 737: null, 741: null,
        749: null, 759: null, 768: null, 778: null, 786: null, 790: null, 796: null, 806: null,
        813: null, 828: null, 830: null, 848: null, 858: null, 868: null, 876: null, 884: null,
        892: null, 901: null, 903: null, 922: null, 927: null, 937: null, 945: null, 950: null,
        957: null, 963: null, 974: null, 981: null, 989: null, 1000: null, 1008: null,
        1012: null, 1022: null, 1029: null, 1040: null, 1045: null, 1054: null, 1059: null,
        1066: null, 1079: null, 1086: null, 1092: null, 1103: null, 1111: null, 1115: null,
        1126: null, 1133: null, 1142: null, 1150: null, 1158: null, 1161: null, 1168: null,
        1178: null, 1188: null, 1197: null, 1202: null, 1210: null, 1216: null, 1229: null,
        1234: null, 1241: null, 1249: null, 1257: null, 1262: null, 1270: null, 1284: null,
        1290: null, 1302: null, 1307: null, 1313: null, 1317: null, 1328: null, 1337: null,
        1343: null, 1351: null, 1360: null, 1368: null }
    ef7dc73/promotion_fails/0003:
      { 413: null, 419: null, 426: null, 439: null, 447: null, 504: null,
        550: null, 573: null, 577: null, 580: null, 620: null, 624: null, 627: null, 633: null,
        643: null, 650: null, 652: null, 656: null, 660: null, 662: null, 674: null, 687: null,
        690: null, 693: null, 697: null, 700: null, 703: null, 709: null, 722: null, 726: null,
        728: null, 738: null, 742: null, 744: null, 750: null, 762: null, 767: null, 769: null,
        773: null, 777: null, 779: null, 791: null, 804: null, 808: null, 810: null, 814: null,
        817: null, 824: null, 826: null, 845: null, 848: null, 851: null, 857: null, 865: null,
        870: null, 873: null, 880: null, 883: null, 886: null, 898: null, 908: null, 911: null }

- why: >-
    The status document of a former primary that runs as a standby reports the end of its WAL
    (`wal_end`) differently.
  actor: rest
  records:
    ef7dc73/leader_isolated_healed/0002:
      { 427: null, 453: null, 515: null, 533: null, 557: null, 569: null, 586: null, 597: null,
        602: null, 610: null }
    ef7dc73/manual_failover_rest/0001:
      { 501: null, 511: null, 520: null, 542: null }

- why: >-
    A leader that shuts down cleanly remains the primary for load balancers during its
    checkpoints (REST-47).
  actor: rest
  records:
    ef7dc73/manual_failover_rest/0001:
      { 334: null, 356: null }

- why: >-
    The member key reports the role `demoted` only when PostgreSQL is asked to stop (REST-47).
  actor: dcs_watcher
  records:
    ef7dc73/manual_failover_rest/0001:
      { 340: show_our_member }

- why: >-
    A new leader writes the `initialize` key again if its last DCS snapshot does not contain
    that key.
  actor: dcs_watcher
  records:
    ef7dc73/manual_failover_rest/0001:
      { 118: null }

- why: >-
    Before an election, a member polls its own server again if the last status is old. The
    recording does not contain the response, so the following steps differ too.
  actor: election
  records:
    ef7dc73/all_lag/0001:
      { 248: probe_the_members_on_suspicion, 254: wait_for_the_answers,
        344: probe_the_members_on_suspicion, 348: wait_for_the_answers,
        350: wait_for_the_answers }
    ef7dc73/all_lag/0002:
      { 251: probe_the_members_on_suspicion, 254: wait_for_the_answers,
        344: probe_the_members_on_suspicion, 348: wait_for_the_answers,
        350: wait_for_the_answers }
    ef7dc73/host_lost_and_back/0001:
      { 330: probe_the_members_on_suspicion, 336: wait_for_the_answers,
        345: acquire_as_the_best_candidate, 348: keep_following }
    ef7dc73/host_lost_and_back/0003:
      { 338: probe_the_members_on_suspicion, 341: wait_for_the_answers }
    ef7dc73/leader_isolated_healed/0003:
      { 342: probe_the_members_on_suspicion, 352: wait_for_the_answers }
    ef7dc73/promotion_fails/0001:
      { 385: probe_the_members_on_suspicion, 395: wait_for_the_answers,
        397: wait_for_the_answers }
    ef7dc73/promotion_fails/0003:
      { 411: probe_the_members_on_suspicion, 503: keep_following,
        596: probe_the_members_on_suspicion, 665: probe_the_members_on_suspicion,
        782: probe_the_members_on_suspicion, 889: probe_the_members_on_suspicion }

- why: >-
    In asynchronous mode, a leader that has transferred the lease starts its standby only after
    its successor is promoted. The following steps differ too.
  actor: election
  records:
    ef7dc73/manual_failover_rest/0001:
      { 383: start_as_standby, 385: wait_for_the_supervisor, 386: wait_for_the_supervisor,
        388: wait_for_the_supervisor, 396: wait_for_the_supervisor,
        401: wait_for_the_supervisor, 421: wait_for_the_supervisor,
        423: wait_for_the_supervisor, 424: wait_for_the_supervisor,
        442: wait_for_the_supervisor, 443: wait_for_the_supervisor,
        447: wait_for_the_supervisor, 457: wait_for_the_supervisor, 462: follow_the_leader,
        465: wait_for_the_supervisor, 479: wait_for_the_supervisor,
        481: wait_for_the_supervisor, 488: wait_for_the_supervisor,
        497: wait_for_the_supervisor, 503: wait_for_the_supervisor,
        510: wait_for_the_supervisor, 516: wait_for_the_supervisor,
        527: wait_for_the_supervisor, 528: wait_for_the_supervisor,
        529: wait_for_the_supervisor, 533: wait_for_the_supervisor,
        534: wait_for_the_supervisor, 538: wait_for_the_supervisor,
        539: wait_for_the_supervisor, 548: wait_for_the_supervisor, 549: look_whether_we_stream
        }

- why: >-
    A demoted leader sends a request to release the lease when the result of its last lease
    request is unknown. The following steps differ too.
  actor: election
  records:
    ef7dc73/leader_isolated_healed/0002:
      { 544: keep_following, 577: take_up_our_lease, 588: follow_the_leader }

- why: >-
    The timers that are set after a lease transfer, after a failed promotion and while a standby
    waits to stream have changed.
  actor: election
  records:
    ef7dc73/leader_isolated_healed/0002:
      { 546: keep_following }
    ef7dc73/manual_failover_rest/0001:
      { 368: hand_the_lease_over, 575: keep_following }
    ef7dc73/promotion_fails/0001:
      { 497: release_after_a_failed_promotion }
    ef7dc73/promotion_fails/0003:
      { 586: look_whether_we_stream }

- why: >-
    A standby keeps the slots of the other members when the DCS has lost the `status` key and
    their member keys.
  actor: slot_manager
  records:
    38cfe64/dcs_wiped/0003:
      { 283: drop_unknown_slots }

- why: A repeated read before a bootstrap may take `retry_timeout`, because the DCS may be slow.
  actor: election
  records:
    38cfe64/disk_full_data/0003: { 47: let_members_with_data_begin, 103: keep_following }

- why: >-
    A standby that has replayed the old timeline beyond the fork fails its health checks.
  actor: rest
  records:
    38cfe64/leader_isolated_healed/0001: { 689: null, 706: null, 716: null }

- why: A switchover or failover request succeeds only once the new leader has been promoted.
  actor: rest
  records:
    38cfe64/switchover_rest/0002: { 435: look_at_the_leader, 449: null }
    ef7dc73/manual_failover_rest/0001: { 438: look_at_the_leader }

- why: >-
    The election actor receives writes of the `sync` key, so that it recognizes the confirmation
    that no standby may take over.
  actor: election
  records:
    db97242/sync_standby_lost_too/0003:
      { 165: null, 251: null }

- why: >-
    The status document has the fields `sync_revision` and `dcs_lost_data`, by which a candidate
    recognizes a restored DCS (KNOW-06).
  actor: rest
  records:
    38cfe64/dcs_wiped/0001:
      { 272: null, 284: null, 290: tell_what_was_seen }
    38cfe64/dcs_wiped/0002:
      { 302: null, 311: null, 327: null }
    38cfe64/dcs_wiped/0003:
      { 265: null, 274: null, 286: null }
    db97242/sync_standby_lost_too/0001:
      { 99: null, 110: null, 116: null, 121: null, 129: null, 138: null, 147: null, 151: null,
        157: null, 166: null, 177: null, 188: null, 194: null, 200: null, 205: null, 214: null,
        227: null, 240: null, 246: null, 258: null, 270: null, 282: null, 294: null, 306: null,
        318: null, 330: null, 342: null, 351: null, 360: null, 369: null, 397: null, 424: null,
        448: null }
    db97242/sync_standby_lost_too/0002:
      { 105: null, 111: null, 115: null, 125: null, 137: null, 146: null, 150: null, 158: null,
        171: null, 184: null, 188: null, 196: null, 200: null, 204: null, 216: null }

- why: >-
    At daemon shutdown, the wait for the DCS starts when PostgreSQL has stopped, which moves its
    timer. A slow stop used to leave no time for the handover or release of the lease.
  actor: election
  records:
    0.1.0-demo/pg3:
      651: complete_the_shutdown
    0.1.0-fencing/pg1:
      842: complete_the_shutdown
    0.1.0-fencing/pg2:
      619: complete_the_shutdown

- why: >-
    A member that releases the lease because its PostgreSQL does not start also clears a request
    that names it as the candidate, and records that request among the facts.
  actor: election
  records:
    38cfe64/disk_full_data/0002:
      611: release_the_lease_of_a_dead_primary

- why: >-
    The guard is disarmed as soon as a leader that has written its shutdown checkpoint has given up
    the lease. It would otherwise kill a server that is still archiving.
  actor: watchdog
  records:
    0.1.0-fencing/pg1:
      { 534: null, 561: disarm_the_guard+judge_the_fencing }
    db97242/switchover_rest/0002:
      { 309: null, 365: disarm_the_guard+judge_the_fencing }

- why: >-
    The member key has the field `disk_full`, so that an election prefers another member.
  actor: dcs_watcher
  records:
    38cfe64/disk_full_data/0002:
      504: show_our_member
      512: show_our_member
      536: show_our_member
      546: show_our_member
      572: show_our_member
      607: show_our_member
      623: show_our_member
      651: show_our_member
      696: show_our_member
      706: show_our_member
      765: show_our_member

- why: >-
    The status document has the field `disk_full`, so that an election prefers another member.
  actor: rest
  records:
    38cfe64/disk_full_data/0002:
      507: null
      515: null
      539: null
      553: null
      578: null
      581: null
      595: tell_what_was_seen
      604: null
      614: null
      619: null
      626: null
      637: null
      654: null
      673: null
      680: tell_what_was_seen
      687: null
      690: null
      699: null
      701: null
      711: null
      727: null
      731: null
      749: null
      756: null
      761: null

- why: >-
    A leader also explains the failover that began the previous term, if that term was too short
    for its leader to do so.
  actor: incidents
  records:
    0.1.0-fencing/pg3:
      626: null

- why: >-
    After the DCS has lost its data, a member reports `dcs_lost_data` until the `initialize` key has been
    rewritten, and no longer only until the leader key is back.
  actor: rest
  records:
    38cfe64/dcs_wiped/0001: { 299: null }
    38cfe64/dcs_wiped/0002: { 341: null, 357: null, 363: null }
    38cfe64/dcs_wiped/0003: { 295: null, 305: tell_what_was_seen }

- why: A standby reconnects as soon as its upstream runs again (REPL-32).
  actor: election
  records:
    38cfe64/disk_full_data/0001: { 522: wait_for_the_supervisor }

- why: The list of incidents marks a cause that is only probable (`is_sure`).
  actor: incidents
  records:
    38cfe64/host_lost_and_back/0001: { 662: null }
    ef7dc73/host_lost_and_back/0001: { 512: null }

- why: A switchover names the successor in its demotion, which waits for that member's WAL replay.
  actor: election
  records:
    0ef1748/switchover_ctl/0002: { 290: begin_the_switchover }
    38cfe64/switchover_rest/0002: { 343: begin_the_switchover }
    db97242/switchover_rest/0002: { 280: begin_the_switchover }
    ef7dc73/manual_failover_rest/0001: { 332: begin_the_switchover }

- why: >-
    The saved copy of the keys has the timeline of each member, which shows who took part in a term
    (KNOW-12).
  actor: cluster_keeper
  records:
    0ef1748/dcs_wiped/0002:
      { 177: keep_what_the_store_says }
    0ef1748/host_lost/0001:
      { 92: null, 181: null, 211: null, 390: keep_what_the_store_says, 501: keep_what_the_store_says }
    0ef1748/host_lost/0002:
      { 210: keep_what_the_store_says }
    0ef1748/host_lost/0003:
      { 114: null, 204: null, 212: null, 398: keep_what_the_store_says, 429: keep_what_the_store_says }
    0ef1748/manual_failover_in_pause/0001:
      { 105: null, 209: null, 214: null, 517: keep_what_the_store_says, 531: keep_what_the_store_says }
    0ef1748/manual_failover_in_pause/0002:
      { 74: null, 165: null, 180: null, 522: keep_what_the_store_says, 596: keep_what_the_store_says }
    0ef1748/switchover_ctl/0001:
      { 101: null, 189: null, 201: null, 278: keep_what_the_store_says, 289: null, 375: keep_what_the_store_says }
    0ef1748/switchover_ctl/0002:
      { 178: keep_what_the_store_says, 212: null, 231: null, 357: keep_what_the_store_says, 352: null, 388: keep_what_the_store_says }
    0ef1748/switchover_ctl/0003:
      { 76: null, 170: null, 197: null, 272: keep_what_the_store_says, 281: null, 296: keep_what_the_store_says }
    b26eee5/leader_dcs_refused/0001:
      { 71: null, 117: keep_what_the_store_says, 170: null, 191: null, 422: keep_what_the_store_says, 455: keep_what_the_store_says, 522: keep_what_the_store_says, 559: null, 577: keep_what_the_store_says }
    b26eee5/leader_dcs_refused/0002:
      { 188: keep_what_the_store_says, 208: keep_what_the_store_says }
    b26eee5/leader_dcs_refused/0003:
      { 98: null, 130: keep_what_the_store_says, 200: null, 206: null, 430: keep_what_the_store_says, 452: keep_what_the_store_says, 474: keep_what_the_store_says, 478: null, 519: null, 547: keep_what_the_store_says }
    b26eee5/postmaster_sigkill_failover/0001:
      { 190: keep_what_the_store_says, 212: keep_what_the_store_says, 246: null, 265: null, 324: null, 403: keep_what_the_store_says, 430: keep_what_the_store_says, 448: keep_what_the_store_says }
    b26eee5/postmaster_sigkill_failover/0002:
      { 90: null, 128: keep_what_the_store_says, 209: null, 222: null, 273: null, 326: keep_what_the_store_says, 356: keep_what_the_store_says, 438: keep_what_the_store_says }
    b26eee5/postmaster_sigkill_failover/0003:
      { 98: keep_what_the_store_says, 125: keep_what_the_store_says, 168: null, 213: null, 268: null, 307: keep_what_the_store_says, 326: keep_what_the_store_says, 336: keep_what_the_store_says }
    b26eee5/pre_promote_refuses/0001:
      { 104: null, 125: keep_what_the_store_says, 160: null, 199: null, 382: keep_what_the_store_says, 412: keep_what_the_store_says, 488: keep_what_the_store_says, 505: keep_what_the_store_says, 527: keep_what_the_store_says, 550: keep_what_the_store_says, 582: keep_what_the_store_says, 614: keep_what_the_store_says, 691: keep_what_the_store_says, 711: keep_what_the_store_says, 731: keep_what_the_store_says, 757: keep_what_the_store_says, 780: keep_what_the_store_says, 815: keep_what_the_store_says, 891: keep_what_the_store_says, 922: keep_what_the_store_says, 942: keep_what_the_store_says, 965: keep_what_the_store_says, 987: keep_what_the_store_says, 1012: keep_what_the_store_says, 1086: keep_what_the_store_says }
    b26eee5/pre_promote_refuses/0002:
      { 170: keep_what_the_store_says, 187: keep_what_the_store_says }
    b26eee5/pre_promote_refuses/0003:
      { 104: null, 117: keep_what_the_store_says, 181: null, 191: null, 369: keep_what_the_store_says, 385: keep_what_the_store_says, 416: keep_what_the_store_says, 459: keep_what_the_store_says, 482: keep_what_the_store_says, 560: keep_what_the_store_says, 588: keep_what_the_store_says, 608: keep_what_the_store_says, 631: keep_what_the_store_says, 662: keep_what_the_store_says, 684: keep_what_the_store_says, 762: keep_what_the_store_says, 784: keep_what_the_store_says, 806: keep_what_the_store_says, 829: keep_what_the_store_says, 866: keep_what_the_store_says, 901: keep_what_the_store_says, 980: keep_what_the_store_says, 991: keep_what_the_store_says, 1007: keep_what_the_store_says, 1036: keep_what_the_store_says }
    b26eee5/switchover_rest/0001:
      { 119: null, 129: keep_what_the_store_says, 187: null, 209: null, 295: keep_what_the_store_says, 304: null, 340: keep_what_the_store_says, 394: keep_what_the_store_says, 426: null, 443: null, 485: keep_what_the_store_says }
    b26eee5/switchover_rest/0002:
      { 208: keep_what_the_store_says, 217: keep_what_the_store_says, 237: null, 246: null, 376: keep_what_the_store_says, 389: null, 414: keep_what_the_store_says, 422: keep_what_the_store_says, 426: null, 443: null, 499: null, 526: keep_what_the_store_says }
    b26eee5/switchover_rest/0003:
      { 125: null, 135: keep_what_the_store_says, 211: null, 215: null, 291: keep_what_the_store_says, 299: null, 317: keep_what_the_store_says, 327: keep_what_the_store_says, 358: null, 374: null, 397: keep_what_the_store_says }
    38cfe64/dcs_wiped/0001:
      { 92: keep_what_the_store_says, 101: keep_what_the_store_says }
    38cfe64/dcs_wiped/0002:
      { 203: keep_what_the_store_says }
    38cfe64/dcs_wiped/0003:
      { 94: keep_what_the_store_says, 104: keep_what_the_store_says }
    38cfe64/disk_full_data/0001:
      { 137: keep_what_the_store_says, 149: keep_what_the_store_says, 303: null, 404: null,
        461: keep_what_the_store_says, 508: null, 579: keep_what_the_store_says }
    38cfe64/disk_full_data/0002:
      { 248: keep_what_the_store_says, 420: null, 421: null, 590: null,
        665: keep_what_the_store_says, 718: null, 747: keep_what_the_store_says }
    38cfe64/disk_full_data/0003:
      { 199: keep_what_the_store_says, 346: null, 466: null, 522: keep_what_the_store_says,
        556: null, 577: keep_what_the_store_says }
    38cfe64/host_lost_and_back/0001:
      { 105: null, 233: null, 410: keep_what_the_store_says, 529: keep_what_the_store_says,
        535: null, 780: keep_what_the_store_says }
    38cfe64/host_lost_and_back/0002:
      { 103: null, 234: null, 240: null, 424: keep_what_the_store_says,
        461: keep_what_the_store_says, 465: null, 505: null, 658: keep_what_the_store_says }
    38cfe64/host_lost_and_back/0003:
      { 378: keep_what_the_store_says, 402: keep_what_the_store_says, 431: keep_what_the_store_says
        }
    38cfe64/leader_isolated_healed/0001:
      { 216: keep_what_the_store_says, 237: keep_what_the_store_says, 681: keep_what_the_store_says,
        704: keep_what_the_store_says }
    38cfe64/leader_isolated_healed/0002:
      { 141: keep_what_the_store_says, 149: keep_what_the_store_says, 272: null,
        464: keep_what_the_store_says, 558: keep_what_the_store_says, 569: null,
        615: keep_what_the_store_says }
    38cfe64/leader_isolated_healed/0003:
      { 89: keep_what_the_store_says, 102: keep_what_the_store_says, 227: null, 228: null,
        408: keep_what_the_store_says, 440: keep_what_the_store_says, 444: null, 481: null,
        502: keep_what_the_store_says }
    38cfe64/switchover_rest/0001:
      { 93: keep_what_the_store_says, 167: null, 209: null, 278: keep_what_the_store_says,
        290: null, 377: keep_what_the_store_says }
    38cfe64/switchover_rest/0002:
      { 198: keep_what_the_store_says, 259: null, 298: null, 429: keep_what_the_store_says,
        443: keep_what_the_store_says }
    38cfe64/switchover_rest/0003:
      { 105: keep_what_the_store_says, 211: null, 229: null, 299: keep_what_the_store_says,
        307: null, 332: keep_what_the_store_says }

- why: A DCS outage begins with the first failed request, not with the last response.
  actor: incidents
  records:
    38cfe64/disk_full_data/0003:
      54: open_when_the_store_stays_away
      377: settle_what_is_over
      524: open_when_a_reign_ends+note_the_successor
    38cfe64/leader_isolated_healed/0001:
      375: open_when_the_store_stays_away
      683: open_when_a_reign_ends+note_the_successor
    b26eee5/leader_dcs_refused/0002:
      296: open_when_the_store_stays_away
    ef7dc73/etcd_stopped_failsafe/0001:
      276: open_when_the_store_stays_away
      480: settle_what_is_over
    ef7dc73/etcd_stopped_failsafe/0002:
      358: open_when_the_store_stays_away
      619: settle_what_is_over+explain_what_has_settled
      624: null
    ef7dc73/etcd_stopped_failsafe/0003:
      324: open_when_the_store_stays_away
      520: settle_what_is_over
    ef7dc73/leader_isolated_healed/0002:
      299: open_when_the_store_stays_away
      571: open_when_a_reign_ends+note_the_successor
