//! The scenarios of the model. `--nocapture` prints the number of states of each, and the counterexample for each rule.

#[path = "leases/tests.rs"]
mod leases;

use model::properties::*;
use model::{Change, Directory, Guard, Id, Scenario};

const B0: Directory = Directory::new(Id::B, 0);
const B1: Directory = Directory::new(Id::B, 1);
const C0: Directory = Directory::new(Id::C, 0);
const C1: Directory = Directory::new(Id::C, 1);
const C2: Directory = Directory::new(Id::C, 2);
const D1: Directory = Directory::new(Id::D, 1);

/// Each of `new_directories` may rejoin once.
fn cluster(voters: u8, new_directories: &[Directory], terms_max: u8) -> Scenario {
    let rejoins_max = new_directories.len();
    Scenario { voters, new_directories: new_directories.to_vec(), terms_max, rejoins_max, ..Scenario::default() }
}

fn three_voters() -> Scenario {
    cluster(3, &[C1], 2)
}

fn five_voters() -> Scenario {
    cluster(5, &[C1], 2)
}

fn two_lost_of_three() -> Scenario {
    Scenario { lost_together: vec![B0, C0], ..cluster(3, &[B1, C1], 2) }
}

fn one_lost_of_two() -> Scenario {
    Scenario { lost_together: vec![B0], writes_max: 1, ..cluster(2, &[B1], 3) }
}

fn three_rejoins_of_one_id() -> Scenario {
    Scenario { rejoins_max: 3, ..cluster(3, &[C1, C2], 1) }
}

fn with_operator() -> Scenario {
    let changes = vec![
        Change::Add(Id::D),
        Change::Remove(Id::B),
        Change::Remove(Id::C),
        Change::Replace { old: Id::B, new: Id::D },
        Change::Replace { old: Id::C, new: Id::D },
    ];
    Scenario { changes, changes_max: 1, ..three_voters() }
}

fn with_damage(damages_max: u8) -> Scenario {
    Scenario { damages_max, ..three_voters() }
}

/// The invariants hold with the rules of the product.
mod invariants {
    use super::*;

    /// Only timing decides whether a directory keeps up, so no invariant may depend on that.
    fn check(scenario: Scenario, reaches: &[Property]) {
        Scenario { reaches: reaches.to_vec(), ..scenario }.without(Guard::RejoinWhenCurrent).assert_invariants();
    }

    #[test]
    fn a_rejoin_among_three_voters_is_safe() {
        let reaches = [REJOIN_COMPLETES, NEW_DIRECTORY_LEADS, OLD_DIRECTORY_FOLLOWS, OLD_DIRECTORY_UNDOES_REJOIN];
        check(Scenario { terms_max: 3, writes_max: 2, ..three_voters() }, &reaches);
    }

    #[test]
    fn a_rejoin_among_four_voters_is_safe() {
        check(cluster(4, &[C1], 3), &[NEW_DIRECTORY_LEADS, OLD_DIRECTORY_UNDOES_REJOIN]);
    }

    #[test]
    fn an_old_directory_forms_no_quorum_with_members_that_missed_the_change() {
        check(Scenario { terms_max: 3, ..five_voters() }, &[NEW_DIRECTORY_LEADS, OLD_DIRECTORY_GETS_VOTE]);
    }

    #[test]
    fn two_old_directories_of_five_voters_form_no_quorum() {
        check(cluster(5, &[C1, D1], 2), &[TWO_REJOINS_COMPLETE, OLD_DIRECTORY_GETS_VOTE]);
    }

    #[test]
    fn two_rejoins_of_one_id_are_safe() {
        check(cluster(3, &[C1, C2], 2), &[TWO_REJOINS_COMPLETE, NEW_DIRECTORY_LEADS]);
    }

    #[test]
    fn directories_of_one_id_never_take_turns() {
        Scenario { reaches: vec![TWO_REJOINS_COMPLETE], ..three_rejoins_of_one_id() }.assert_invariants();
    }

    #[test]
    fn two_lost_volumes_of_three_stay_stopped() {
        check(two_lost_of_three(), &[REJOIN_BEGINS_AFTER_LOSS, TWO_REJOINS_COMPLETE]);
    }

    #[test]
    fn one_lost_volume_of_two_stays_stopped() {
        check(one_lost_of_two(), &[VOLUMES_ARE_LOST]);
    }

    #[test]
    fn a_rejoin_beside_a_change_of_the_operator_is_safe() {
        check(with_operator(), &[REJOIN_AND_CHANGE_COMPLETE, NEW_DIRECTORY_LEADS]);
    }

    #[test]
    fn a_rejoin_with_a_damaged_log_is_safe() {
        check(Scenario { terms_max: 3, writes_max: 1, ..with_damage(1) }, &[NEW_DIRECTORY_LEADS, REJOIN_IS_CUT]);
    }

    #[test]
    fn a_rejoin_among_five_voters_with_a_damaged_log_is_safe() {
        check(Scenario { damages_max: 1, ..five_voters() }, &[OLD_DIRECTORY_GETS_VOTE, REJOIN_IS_CUT]);
    }

    #[test]
    fn two_damaged_logs_give_no_term_two_leaders() {
        let scenario = Scenario { terms_max: 3, reaches: vec![UNANIMOUS_ELECTION_AFTER_REJOIN], ..with_damage(2) };
        scenario.assert_only(&[ONE_LEADER_PER_TERM]);
    }
}

/// A known limit. If both other voters lose the change from their logs, they and the old directory are all voters that
/// their logs name. A removed member can return in the same way.
#[test]
fn two_damaged_logs_can_elect_a_replaced_directory() {
    with_damage(2).assert_violates(REPLACED_DIRECTORIES_NEVER_COUNT);
}

/// Without each of these rules, the model violates the named invariant.
mod guards {
    use super::*;

    #[test]
    fn a_single_entry_allows_two_leaders() {
        three_voters().without(Guard::RejoinIsJoint).assert_violates(ONE_LEADER_PER_TERM);
    }

    #[test]
    fn a_single_entry_lets_the_old_directory_win_with_members_that_missed_it() {
        five_voters().without(Guard::RejoinIsJoint).assert_violates(REPLACED_DIRECTORIES_NEVER_COUNT);
    }

    #[test]
    fn a_single_entry_restarts_one_volume_of_two() {
        let scenario = one_lost_of_two().without(Guard::RejoinNeedsMajority);
        scenario.without(Guard::RejoinIsJoint).assert_violates(LOST_MAJORITY_STAYS_STOPPED);
    }

    #[test]
    fn a_new_directory_in_the_outgoing_set_restarts_one_volume_of_three() {
        two_lost_of_three().without(Guard::RejoinerCountsOnce).assert_violates(LOST_MAJORITY_STAYS_STOPPED);
    }

    #[test]
    fn acknowledgements_by_id_lose_an_entry() {
        three_voters().without(Guard::OtherInstanceUncounted).assert_violates(LEADERS_HAVE_COMMITTED_ENTRIES);
    }

    #[test]
    fn votes_by_id_lose_an_entry() {
        three_voters().without(Guard::FormationByAll).assert_violates(LEADERS_HAVE_COMMITTED_ENTRIES);
    }

    #[test]
    fn votes_for_the_new_directory_elect_the_old_one_unless_they_name_it() {
        three_voters().without(Guard::VoteNamesCandidate).assert_violates(REPLACED_DIRECTORIES_NEVER_COUNT);
    }

    #[test]
    fn repeated_votes_for_an_id_allow_two_leaders_after_damage() {
        with_damage(2).without(Guard::VoteForOneDirectory).assert_violates(ONE_LEADER_PER_TERM);
    }

    /// Each of the two rules suffices while the logs are intact.
    #[test]
    fn repeated_votes_for_an_id_allow_two_leaders_if_the_new_directory_campaigns_early() {
        let scenario = three_voters().without(Guard::VoteForOneDirectory);
        scenario.without(Guard::RejoinerAwaitsChange).assert_violates(ONE_LEADER_PER_TERM);
    }

    #[test]
    fn a_new_directory_that_does_not_vote_blocks_a_majority() {
        three_voters().without(Guard::RejoinerVotes).assert_violates(EACH_MAJORITY_CAN_ELECT);
    }

    #[test]
    fn a_rejoin_among_two_voters_blocks_all_elections() {
        one_lost_of_two().without(Guard::RejoinNeedsMajority).assert_violates(ALL_TOGETHER_CAN_ELECT);
    }

    #[test]
    fn a_used_directory_that_asks_for_a_rejoin_counts_again() {
        let scenario = three_rejoins_of_one_id().without(Guard::OnlyNewDirectoryRejoins);
        scenario.assert_violates(REPLACED_DIRECTORIES_NEVER_COUNT);
    }

    #[test]
    fn a_directory_that_has_missed_its_own_rejoin_counts_again() {
        three_rejoins_of_one_id().without(Guard::RejoinWhenCurrent).assert_violates(REPLACED_DIRECTORIES_NEVER_COUNT);
    }

    #[test]
    fn overlapping_changes_allow_two_leaders() {
        with_operator().without(Guard::OneChangeAtOnce).assert_violates(ONE_LEADER_PER_TERM);
    }

    #[test]
    fn a_rejoin_before_the_first_commit_of_a_term_blocks_all_elections() {
        with_operator().without(Guard::ChangeAfterOwnEntry).assert_violates(ALL_TOGETHER_CAN_ELECT);
    }

    #[test]
    fn a_majority_of_the_new_voters_alone_loses_an_entry() {
        three_voters().without(Guard::BothMajorities).assert_violates(LEADERS_HAVE_COMMITTED_ENTRIES);
    }

    #[test]
    fn the_vote_of_a_suspect_directory_loses_an_entry() {
        with_damage(1).without(Guard::SuspectVoteApart).assert_violates(LEADERS_HAVE_COMMITTED_ENTRIES);
    }

    #[test]
    fn a_unanimous_election_without_the_old_directory_loses_an_entry() {
        with_damage(1).without(Guard::UnanimityIncludesReplaced).assert_violates(LEADERS_HAVE_COMMITTED_ENTRIES);
    }

    #[test]
    fn a_repair_that_ends_before_the_catch_up_target_loses_an_entry() {
        with_damage(1).without(Guard::EndSettledLate).assert_violates(LEADERS_HAVE_COMMITTED_ENTRIES);
    }

    #[test]
    fn denials_by_id_cut_a_committed_entry() {
        with_damage(1).without(Guard::DenialByDirectory).assert_violates(CUTS_SPARE_COMMITTED_ENTRIES);
    }

    #[test]
    fn denials_by_the_outgoing_voters_cut_the_committed_end_of_a_change() {
        with_damage(1).without(Guard::NewVotersMayHaveCommitted).assert_violates(CUTS_SPARE_COMMITTED_ENTRIES);
    }
}

/// No invariant needs these rules within these bounds, as long as all other rules hold.
mod redundant_guards {
    use super::*;

    #[test]
    fn the_old_directory_could_count_in_the_outgoing_set() {
        Scenario { terms_max: 3, ..three_voters() }.without(Guard::ReplacedDirectoryUncounted).assert_invariants();
        five_voters().without(Guard::ReplacedDirectoryUncounted).assert_invariants();
        with_damage(1).without(Guard::ReplacedDirectoryUncounted).assert_invariants();
    }

    #[test]
    fn the_new_directory_could_campaign_during_its_rejoin() {
        Scenario { terms_max: 3, ..three_voters() }.without(Guard::RejoinerAwaitsChange).assert_invariants();
        five_voters().without(Guard::RejoinerAwaitsChange).assert_invariants();
        with_damage(1).without(Guard::RejoinerAwaitsChange).assert_invariants();
    }
}
