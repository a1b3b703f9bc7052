//! The members after each kind of change, and the refusals of impossible changes.

use super::*;
use crate::testing::{instance, members, node};

fn done(members: &Members, change: MemberChange) -> Members {
    changed(members, &change, &[]).unwrap().expect("something changes")
}

fn why(members: &Members, change: MemberChange) -> String {
    let refused = changed(members, &change, &[]).expect_err("it is refused");
    assert!(refused.reason.is_none_or(|reason| refused.error.message.contains(&reason.to_string())), "{refused:?}");
    refused.error.message
}

fn ids(set: &[Member]) -> Vec<u32> {
    set.iter().map(|member| member.id.get()).collect()
}

fn join(id: u32, directory: u32) -> MemberChange {
    MemberChange::Join { id: node(id), address: format!("h:{id}").into(), instance: instance(directory) }
}

#[test]
fn a_new_node_is_a_learner_until_it_keeps_up() {
    let joined = done(&members(), join(6, 6));
    assert_eq!((ids(&joined.voters), ids(&joined.learners)), (vec![1, 2, 3, 4, 5], vec![6]));
    assert_eq!(changed(&joined, &join(6, 6), &[]), Ok(None), "a node asks again after a restart");
    let voter = promoted(&joined, node(6));
    assert_eq!((ids(&voter.voters), voter.learners.len(), voter.joining.len()), (vec![1, 2, 3, 4, 5, 6], 0, 0));
}

#[test]
fn an_id_returns_with_another_directory_only_after_its_removal() {
    let text = why(&members(), join(3, 33));
    assert!(
        text.contains("run raftkv member remove 3, and this node joins by itself; with TLS, it needs a new id"),
        "{text}"
    );
    let without = done(&members(), MemberChange::Remove { id: node(3) });
    assert_eq!(ids(&without.voters), [1, 2, 4, 5]);
    let returned = done(&without, join(3, 33));
    assert_eq!(returned.get(node(3)).unwrap().instance, None, "the node itself must show its directory");
    assert!(changed(&identified(&returned, node(3), instance(34)), &join(3, 33), &[]).is_err());
}

#[test]
fn a_replaced_voter_leaves_in_the_moment_in_which_the_new_one_votes() {
    let replace = |address: Option<&str>| MemberChange::Replace {
        old: node(2),
        new: node(9),
        address: address.map(|address| address.into()),
    };
    assert!(why(&members(), replace(None)).contains("raftkv member replace 2 9=HOST:PORT"));
    let waiting = done(&members(), replace(Some("new:9")));
    assert_eq!((ids(&waiting.voters), ids(&waiting.learners)), (vec![1, 2, 3, 4, 5], vec![9]));
    let why = why(&waiting, MemberChange::Promote { id: node(9) });
    assert!(why.contains("has not reached node 9 at new:9"), "{why}");
    let replaced = promoted(&identified(&waiting, node(9), instance(9)), node(9));
    assert_eq!((ids(&replaced.voters), replaced.learners.len()), (vec![1, 3, 4, 5, 9], 0));
    assert_eq!(changed(&replaced, &replace(None), &[]), Ok(None), "it is done already");
}

#[test]
fn an_addition_replaces_no_member_even_after_an_earlier_replacement() {
    let add = || MemberChange::Add { id: node(9), address: "h:9".into() };
    let replace = MemberChange::Replace { old: node(2), new: node(9), address: Some("h:9".into()) };
    let corrected = done(&done(&members(), replace), add());
    assert_eq!(corrected.joining, [Joining { id: node(9), replaces: None }]);
    assert_eq!(changed(&corrected, &add(), &[]), Ok(None));
}

#[test]
fn a_demoted_voter_stays_a_learner() {
    let demoted = done(&members(), MemberChange::Demote { id: node(5) });
    assert_eq!((ids(&demoted.voters), ids(&demoted.learners), demoted.joining.len()), (vec![1, 2, 3, 4], vec![5], 0));
    assert_eq!(done(&demoted, MemberChange::Promote { id: node(5) }), members());
}

#[test]
fn the_members_name_the_last_entry_without_the_address_of_a_moved_node() {
    let change = |members: &Members, index: u64, change: MemberChange| {
        let mut next = done(members, change);
        note_moves(members, LogIndex(index), &mut next);
        next
    };
    let first = change(&members(), 4, MemberChange::Move { id: node(2), address: "new:2".into() });
    assert_eq!(first.moved, [Moved { id: node(2), from: "h:2".into(), after: LogIndex(4) }]);
    let other = change(&first, 6, MemberChange::Demote { id: node(5) });
    assert_eq!(other.moved, first.moved, "another change keeps it");
    let second = change(&other, 9, MemberChange::Move { id: node(2), address: "newer:2".into() });
    assert_eq!(second.moved, [Moved { id: node(2), from: "new:2".into(), after: LogIndex(9) }]);
    assert!(change(&second, 12, MemberChange::Remove { id: node(2) }).moved.is_empty());
}

#[test]
fn a_node_may_take_the_address_of_a_member_that_has_left_it() {
    let changes = [
        MemberChange::Move { id: node(1), address: "h:2".into() },
        MemberChange::Replace { old: node(2), new: node(9), address: Some("h:2".into()) },
        MemberChange::Join { id: node(9), address: "h:2".into(), instance: instance(9) },
    ];
    for change in changes {
        assert!(changed(&members(), &change, &[node(2)]).is_ok_and(|next| next.is_some()), "{change:?}");
        assert!(
            changed(&members(), &change, &[node(3)]).is_err_and(|why| why.error.message.contains("stop node 2")),
            "{change:?}"
        );
    }
}

#[test]
fn impossible_changes_name_the_way_out() {
    let mut alone = members();
    alone.voters.truncate(1);
    assert!(why(&alone, MemberChange::Remove { id: node(1) }).contains("the only voter"));
    assert!(why(&members(), MemberChange::Remove { id: node(8) }).contains("the members are nodes 1, 2, 3, 4, 5"));
    let taken = MemberChange::Move { id: node(1), address: "h:2".into() };
    assert!(why(&members(), taken).contains("node 2 is a member at h:2"));
    let mut full = members();
    for id in [6, 7] {
        full = promoted(&done(&full, join(id, id)), node(id));
    }
    assert!(why(&full, join(8, 8)).contains("raftkv member replace OLD 8=h:8"));
    let replace = MemberChange::Replace { old: node(1), new: node(8), address: Some("h:8".into()) };
    assert_eq!(ids(&done(&full, replace).learners), [8], "a full cluster can replace nodes");
}
