//! The list of the scripts in `scenarios`.

use std::collections::BTreeSet;
use std::path::Path;

use super::run_file;

fn run(name: &str) {
    run_file(&Path::new("tests/scenarios").join(name));
}

/// Creates one test for each script, and a test that the list has all scripts.
macro_rules! scripts {
    ($($name:ident)*) => {
        $(#[test] fn $name() { run(concat!(stringify!($name), ".txt")); })*

        #[test]
        fn every_script_is_run() {
            let listed = BTreeSet::from([$(concat!(stringify!($name), ".txt").to_string()),*]);
            let there = std::fs::read_dir("tests/scenarios").unwrap();
            let there = there.map(|file| file.unwrap().file_name().into_string().unwrap()).collect::<BTreeSet<_>>();
            assert_eq!(listed, there);
        }
    };
}

scripts! {
    commit_figure_8
    commit_median
    commit_own_term
    commit_verified_prefix
    damage_all_votes
    damage_barrier
    damage_barrier_late
    damage_change
    damage_cut_again
    damage_cut_restart
    damage_end
    damage_lost
    damage_never_acknowledged
    damage_nobody_intact
    damage_refill
    damage_refill_term
    damage_replaced
    damage_running
    damage_written_anew
    digest
    durability_acks
    durability_late_fsync
    election_check_quorum
    election_disturbed
    election_five
    election_hung_disk
    election_hung_disks
    election_hung_fetch
    election_slow_disks
    election_slow_rivals
    election_persist
    election_prevote
    election_prevote_terms
    election_seven
    election_stale_log
    election_stood_still
    election_tie
    election_vote_refused
    formation
    formation_alone
    formation_stale
    formation_wiped
    lease
    lease_alone
    lease_clocks
    lease_ends
    lease_new_leader
    lease_promise
    lease_restart
    lease_settings
    link_broken
    link_broken_alone
    link_broken_log
    link_broken_promise
    link_narrow
    members_alone
    members_demote
    members_joint
    members_leader_last
    members_leader_leaves
    members_learner
    members_learner_log
    members_new_leader
    members_one_at_once
    members_own_entry
    members_remove
    members_replace
    members_return
    members_return_leads
    members_rollback
    members_unaware_voter
    memory_restart
    memory_slow_follower
    read_index
    read_index_lease
    read_index_lost
    read_index_roles
    read_index_term
    read_index_unopened
    reads
    reads_minority
    reads_new_leader
    rejoin
    rejoin_damage
    rejoin_five
    rejoin_joint
    rejoin_unaware
    replication_backoff
    replication_divergent
    replication_late_answers
    replication_lost
    replication_reordered
    replication_window
    restart
    restart_idle
    space
    space_away
    space_leader
    space_stalled
    transfer
    transfer_in_vain
    transfer_late
    transfer_other_leader
    transfer_unfit
    transfer_waits
}
