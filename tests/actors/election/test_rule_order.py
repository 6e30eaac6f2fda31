"""The pairs of election rules whose order matters for safety.

Only the first rule that applies fires. In each pair, both rules can apply to the same
state, and the later rule does not repeat the check of the earlier one. Tests of single
rules cannot detect a swap.
"""

from typing import NamedTuple

import pytest

from regnal.actors.election import rules
from regnal.actors.election.common_rules import COMMON
from regnal.actors.election.situations import PAUSED, SITUATIONS


class Precedence(NamedTuple):
    earlier: str
    later: str
    reason: str
    """What could happen if `later` fired instead of `earlier`."""


def before(later: tuple[str, ...], **reasons: str) -> list[Precedence]:
    """Return the pairs in which each keyword's rule precedes each rule in `later`."""
    return [
        Precedence(earlier, one, reason)
        for earlier, reason in reasons.items()
        for one in later
    ]


PRECEDENCES = (
    *before(
        (
            "claim_the_term_of_the_primary",
            "claim_the_sync_key",
            "promote_with_the_lease",
            "start_the_primary_again",
        ),
        release_a_lease_without_a_claim=(
            "A restored leader key would make a replaced member the holder."
        ),
        check_for_a_later_term=(
            "A member would claim before it has heard of a term that the DCS has lost."
        ),
    ),
    *before(
        ("promote_the_candidate_in_pause",),
        claim_the_sync_key="Members without the new commits would remain eligible.",
    ),
    *before(
        ("retake_a_deleted_lease", "start_as_standby"),
        wait_until_the_pause_is_applied=(
            "A daemon that starts during a pause would stop or start PostgreSQL."
        ),
    ),
    *before(
        ("wait_for_the_supervisor", "stop_postgres_for_the_shutdown"),
        step_down_when_the_lease_is_refused=(
            "A primary without the lease would accept writes during a slow operation."
        ),
        step_down_when_another_leads=(
            "Two primaries would accept writes during a slow operation."
        ),
        step_down_before_the_lease_ends=(
            "A slow operation or a clean shutdown could outlast the lease."
        ),
        step_down_without_a_lease=(
            "A primary that never got the lease would continue past its deadline."
        ),
        step_down_before_the_standbys_take_over=(
            "The primary could still be running when a standby takes over."
        ),
    ),
    *before(
        ("stop_postgres_for_the_shutdown",),
        leave_postgres_alone_when_paused=(
            "Stopping the daemon during a pause would stop PostgreSQL."
        ),
    ),
    *before(
        (
            "stop_postgres_for_the_shutdown",
            "restart_this_member",
            "reinitialize_this_member",
        ),
        let_commits_do_without_us=(
            "Commits would block on a synchronous standby that was stopped on purpose."
        ),
    ),
    *before(
        ("let_the_lease_go_at_the_end",),
        hand_the_lease_over=(
            "The lease would be released instead of going to the standby with all WAL."
        ),
    ),
    *before(
        (
            "take_up_our_lease",
            "retake_a_deleted_lease",
            "acquire_as_the_best_candidate",
            "promote_with_the_lease",
            "start_the_primary_again",
            "start_as_standby",
        ),
        refuse_data_of_another_cluster=(
            "Another cluster's data would be served, or overwritten by a rewind."
        ),
    ),
    *before(
        ("refuse_data_of_another_cluster",),
        stop_a_primary_of_another_cluster=(
            "A primary would keep accepting writes without a daemon."
        ),
    ),
    *before(
        ("take_over_an_existing_primary",),
        refuse_to_guess_whether_data_take_writes=(
            "A cluster configured as a standby cluster could become a second primary."
        ),
    ),
    *before(
        ("promote_with_the_lease", "start_the_primary_again"),
        release_what_was_taken_to_let_it_go=(
            "A stale leader key would make this member a primary without an election."
        ),
    ),
    *before(
        (
            "acquire_as_the_best_candidate",
            "promote_with_the_lease",
            "start_the_primary_again",
            "start_as_standby",
            "clone_this_member",
        ),
        leave_the_data_to_a_restore=(
            "Data would be served or changed during a point-in-time recovery."
        ),
    ),
    *before(
        (
            "take_the_free_lease_in_pause",
            "acquire_as_the_best_candidate",
            "claim_the_sync_key",
            "promote_with_the_lease",
            "promote_the_candidate_in_pause",
            "start_on_request",
            "start_the_primary_again",
            "start_as_standby",
            "follow_the_leader",
        ),
        wait_for_the_outcome_of_the_upgrade=(
            "The old data would change although the upgrade can still be committed."
        ),
        keep_obsolete_data_stopped="Two major versions could accept writes.",
        wait_for_the_new_version_to_stop=(
            "The data that are held back would be compared with the new version's."
        ),
    ),
    *before(
        ("promote_with_the_lease", "start_the_primary_again"),
        change_the_system_identifier=(
            "A member that does not know the record would start obsolete data."
        ),
        commit_the_undo="The old data would accept writes that `--finish` can discard.",
    ),
    *before(
        ("wait_for_the_outcome_of_the_upgrade",),
        step_down_before_the_lease_ends=(
            "The primary would outlast its lease while the new cluster is created."
        ),
    ),
    *before(
        ("clone_over_obsolete_data",),
        install_the_upgraded_data="A standby that can be linked would be cloned.",
    ),
    *before(
        ("acquire_as_the_best_candidate", "promote_with_the_lease"),
        leave_the_lease_to_a_primary_without_a_store=(
            "A standby would be promoted while the primary continues in failsafe mode."
        ),
    ),
    *before(
        ("claim_the_sync_key",),
        release_without_fencing=(
            "A member that cannot be promoted would make all others ineligible."
        ),
        leave_a_lease_that_sync_does_not_allow=(
            "A member that lacks acknowledged commits would write itself into sync."
        ),
        wait_for_the_voters_to_detach=(
            "The old primary could acknowledge commits that the new one never gets."
        ),
        release_the_lease_if_the_voters_do_not_detach=(
            "After the wait, a member would be promoted although a voter is ahead."
        ),
        wait_for_the_first_standbys=(
            "No standby could replace a leader that fails right after its promotion."
        ),
        wait_for_postgres_before_the_claim=(
            "A member whose server hangs would make all others ineligible."
        ),
    ),
    *before(
        (
            "claim_the_sync_key",
            "promote_with_the_lease",
            "promote_the_candidate_in_pause",
        ),
        wait_for_the_last_record=(
            "The promotion would discard WAL that is still arriving."
        ),
        leave_a_lease_without_the_last_record=(
            "A switchover would lose the former leader's last commits."
        ),
    ),
    *before(
        ("claim_the_sync_key",),
        leave_a_lease_without_space_for_the_promotion=(
            "A member that cannot be promoted would make all others ineligible."
        ),
    ),
    *before(
        ("leave_a_lease_without_the_last_record",),
        wait_for_the_last_record=(
            "A switchover would fail whenever the last WAL was still in flight."
        ),
    ),
    *before(
        ("release_after_a_failed_promotion",),
        take_a_promotion_for_done=(
            "Another member would start a second timeline with the same number."
        ),
    ),
    *before(
        ("acquire_as_the_best_candidate", "acquire_as_the_next_candidate"),
        stand_back_for_a_running_primary=(
            "A standby would be promoted while another primary is known to run."
        ),
        wait_for_members_that_are_not_back=(
            "After data loss in the DCS, a minority could elect a second primary."
        ),
        wait_while_the_term_is_disputed=(
            "A member that missed the last term could lead under a restored DCS."
        ),
        wait_for_members_that_sync_may_omit=(
            "After data loss in the DCS, a former synchronous standby could be promoted."
        ),
        wait_for_a_leader_that_may_return=(
            "A reboot of the leader's host would lose its last commits."
        ),
        wait_for_members_that_may_have_more=(
            "WAL on a member that is still starting would be discarded."
        ),
    ),
    *before(
        ("begin_the_switchover",),
        drop_a_stale_schedule="A long overdue switchover would stop the primary.",
        probe_before_the_switchover=(
            "The successor would be chosen from outdated status responses."
        ),
    ),
    *before(
        ("clone_this_member",),
        wait_until_sync_omits_this_member=(
            "A copy without acknowledged commits would count as a synchronous standby."
        ),
    ),
    *before(
        ("create_the_initialize_key",),
        let_members_with_data_begin=(
            "After the DCS is wiped, an empty member would bootstrap an empty cluster."
        ),
    ),
    *before(
        ("start_the_primary_again", "start_as_standby"),
        read_the_store_before_a_start=(
            "A server that was stopped during a pause not yet seen would be started."
        ),
        wait_for_the_store_before_a_start=(
            "The start would not wait for the DCS read that reveals a pause."
        ),
    ),
    *before(
        ("start_the_primary_again",),
        wait_until_nobody_may_take_over=(
            "The primary would accept writes while standbys may take over unfenced."
        ),
    ),
    *before(
        ("release_the_lease_of_a_dead_primary",),
        want_fencing_before_the_start=(
            "Every crash would cause a failover, because fencing is not armed yet."
        ),
        start_the_primary_again=(
            "Every crash would cause a failover, which can lose asynchronous commits."
        ),
    ),
)


NOT_NEEDED = {
    # The administrator has chosen the candidate, and no guard is armed.
    "paused": {
        "leave_the_lease_to_a_primary_without_a_store",
        "release_without_fencing",
        "wait_for_the_voters_to_detach",
        "release_the_lease_if_the_voters_do_not_detach",
        "leave_a_lease_without_space_for_the_promotion",
        "wait_for_the_first_standbys",
        "wait_for_postgres_before_the_claim",
    },
    # It applies only to a stopped server that has data.
    "standby-with-lease": {"take_a_promotion_for_done"},
    "no-data": {"take_a_promotion_for_done"},
}
"""For each situation, the earlier rules of pairs that its table omits deliberately."""


def names_in(table):
    return [rule.__name__ for rule in (*COMMON.rules, *table.rules)]


@pytest.mark.parametrize(
    "pair", PRECEDENCES, ids=lambda pair: f"{pair.earlier}-{pair.later}"
)
def test_safety_rule_precedes_the_rule_that_it_restricts_in_every_table(pair):
    tables = [
        table
        for table in SITUATIONS
        if pair.later in names_in(table)
        and pair.earlier not in NOT_NEEDED.get(table.name, ())
    ]
    assert tables
    for table in tables:
        names = names_in(table)
        earlier = names[: names.index(pair.later)]
        assert pair.earlier in earlier, f"{table.name}: {pair.reason}"


def test_postgres_is_neither_restarted_nor_redirected_during_a_pause():
    assert not {"start_the_primary_again", "follow_the_leader"} & {*names_in(PAUSED)}


def test_rules_used_at_startup_keep_their_relative_order() -> None:
    early = rules.RULES_BEFORE_INITIAL_STATE
    assert early == tuple(rule for rule in rules.RULES if rule in early)
